//! The page that lists the steps that a retry would repeat, and asks for confirmation.

use maud::html;
use vtq::MessageId;
use vtq::admin::RepeatedStep;

use super::error_text::cut;
use super::{View, Visitor};
use crate::access::Field;
use crate::privileges::Action;
use crate::words::pluralize;

pub(crate) fn view(
    queue: &str,
    id: MessageId,
    from_step: Option<&str>,
    steps: &[RepeatedStep],
    visitor: &Visitor,
) -> View {
    let (name, ids) = (format!("{queue}/{id}"), [id]);
    let reveal = visitor.access.reveal(queue, &ids);
    let (place, path, flag) = match from_step {
        Some(step) => {
            (format!("step “{}”", cut(step, 60)), "restart", format!("--from-step={}", vtq::shell_word(step)))
        }
        None => ("the start".to_owned(), "redrive?from_start=true", "--from-start".to_owned()),
    };
    let title = format!("Retry {name} from {place}?");
    let finished = steps.iter().filter(|step| step.state == "done").count() as u64;
    let body = html! {
        p.crumb { (super::crumbs(queue)) }
        h1 { (title) }
        p.lead {
            @if finished == 0 { "No finished step would run again." }
            @else { b { (pluralize(finished, "finished step")) " would run again." } " Earlier effects, such as a charge, are not undone." }
        }
        @if !steps.is_empty() {
            table.matches.first #repeated {
                thead { tr { th { "Step" } th { "State" } th { "After the retry" } } }
                tbody {
                    @for step in steps {
                        tr {
                            td {
                                @match reveal.text(Field::Key, Some(&step.name)) {
                                    Some(name) => { bdi { (cut(name, 200)) } }
                                    None => { span.why { "Requires read access" } }
                                }
                            }
                            td { (step.state.replace('_', " ")) }
                            td { (effect(&step.kind)) }
                        }
                    }
                }
            }
        }
        div.act {
            @if visitor.may(Action::Retry, queue) {
                form method="post" action=(format!("/q/{name}/{path}")) {
                    @if let Some(step) = from_step { input type="hidden" name="step" value=(step); }
                    button.btn { "Retry" @if !steps.is_empty() { " and repeat " (pluralize(steps.len() as u64, "step")) } }
                }
            }
            a.btn.quiet href=(format!("/q/{name}")) { "Back to the job" }
        }
    };
    View { is_live: false, ..View::new(title, body, format!("vtq dlq retry {name} {flag} --dry-run")) }
}

fn effect(kind: &str) -> &'static str {
    match kind {
        "sleep" => "Sleeps again",
        "signal" => "Waits for a new signal",
        "children" => "Starts new child jobs, and cancels unfinished ones",
        "any" => "Waits again",
        _ => "Runs again",
    }
}
