//! The panels: one for the expanded cause, and one for a redrive whose cause is not in the list.

use maud::{Html, html};
use vtq::admin::Cause;

use super::data::PageData;
use super::state::CauseState;
use super::{examples, retry};
use crate::privileges::Action;
use crate::redrive::Redrive;
use crate::view::{Visitor, dots, error_text};

/// Renders the state of a cause, the fields that its messages have in common, and the available actions.
pub(super) fn of_cause(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Html {
    let (name, redrive) = (data.queue.name(), data.redrive_of(cause));
    let kind = error_text::kind(cause.error_class.as_deref(), cause.error_code.as_deref());
    html! {
        div.box #panel {
            (CauseState::of(data, cause, visitor).render(data, cause, visitor))
            dl {
                @if let Some(kind) = kind { dt { "Error" } dd { span.m { (kind) } } }
                @if let Some(example) = data.example {
                    @if !example.letters.is_empty() { dt { "Examples" } dd { (examples::links(name, cause, example)) } }
                    dt { "In common" } dd { (examples::common(name, example, visitor)) }
                }
            }
            @match redrive {
                Some(redrive) => { (retry::steps(data, redrive, visitor)) }
                None => { (dots::draw(cause.letters, 0, 0)) (retry::offer(data, cause, visitor)) }
            }
            @if visitor.may(Action::Undoable, name) && !redrive.is_some_and(Redrive::is_active) { (purge(name, cause)) }
        }
    }
}

pub(super) fn of_redrive(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    html! {
        div.box.alone {
            (retry::heading(redrive, visitor))
            @if let Some(cause) = redrive.cause() {
                dl { dt { "Retried cause" } dd { bdi { (error_text::cause_name(cause, visitor)) } } }
            }
            (retry::steps(data, redrive, visitor))
        }
    }
}

/// Renders the purge form, in which the user confirms by typing the number of dead letters.
fn purge(queue: &str, cause: &Cause) -> Html {
    html! {
        details.purge {
            summary { "Purge instead" }
            form method="post" action=(format!("/q/{queue}/purge")) {
                input type="hidden" name="cause" value=(cause.cause);
                label {
                    "You can undo a purge for 24 hours on the " span.m { (queue) } " page. Type " b { (cause.letters) } " to confirm: "
                    input name="number" size="8" inputmode="numeric" autocomplete="off" required pattern=(cause.letters);
                }
                " " button.btn.quiet { "Purge" }
            }
        }
    }
}
