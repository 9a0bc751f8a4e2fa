//! The forms and buttons that start, stop and continue a redrive.

use maud::{Html, html};

use super::data::PageData;
use crate::privileges::Action;
use crate::redrive::{Redrive, Trial};
use crate::view::{self, Visitor};

/// Wraps controls in a form that posts a redrive action. `cause` is the ID of the cause, or empty.
pub(super) fn form(data: &PageData<'_>, cause: &str, inner: &Html) -> Html {
    html! {
        form method="post" action=(format!("/q/{}/dead?cause={cause}", data.queue.name())) data-step {
            input type="hidden" name="cause" value=(cause);
            (inner)
        }
    }
}

pub(super) fn button(act: &str, text: &str, is_main: bool, key: Option<&str>) -> Html {
    html! { div.act { button.btn.quiet[!is_main] name="act" value=(act) data-key=[key] { (text) } } }
}

/// Renders the button that stops a redrive, or the equivalent command without write access.
pub(super) fn stop(data: &PageData<'_>, redrive: &Redrive, text: &str, visitor: &Visitor) -> Html {
    match visitor.may(Action::Undoable, data.queue.name()) {
        true => form(data, redrive.cause_id(), &button("stop", text, false, Some("u"))),
        false => view::command(&format!("vtq dlq stop {}", data.queue.name())),
    }
}

/// Renders the button that starts a new trial if the cause has dead letters, or the equivalent command without write access.
pub(super) fn try_again(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    match redrive.cause().filter(|_| data.has_dead_letters(redrive)) {
        Some(cause) if visitor.may(Action::Undoable, data.queue.name()) => {
            form(data, &cause.cause, &button("try", "Try again", false, Some("t")))
        }
        Some(cause) => view::command(&Trial(cause).command(data.queue.name())),
        None => Html::default(),
    }
}

/// Renders the heading of the current step. It takes the focus, so that a stray Enter submits nothing.
pub(super) fn turn(text: &str) -> Html {
    html! { h3 data-turn tabindex="-1" { (text) } }
}
