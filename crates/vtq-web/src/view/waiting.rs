//! Why messages are not running: the counts on a queue's page, and the words for a list.

use maud::{Html, html};
use vtq::admin::WaitCount;

use super::Visitor;
use super::error_text::cut;
use crate::access::Field;
use crate::search::criteria::Search;
use crate::words::{capitalize, count, duration, rounded, state_name};

/// The most rows for suspended jobs. Step names that contain an index can make thousands.
const MAX_STEPS: usize = 8;

/// Whether a reason says more than the state of its messages.
fn is_news(reason: &str) -> bool {
    !matches!(reason, "delayed" | "retrying" | "worker" | "sweep")
}

/// Renders the state of a message, or the reason why it is not running if that says more.
pub(super) fn state(state: &str, reason: Option<&str>, step_kind: Option<&str>, step: Option<&str>) -> Html {
    match reason.filter(|reason| is_news(reason)) {
        Some(reason) => html! { (words(reason, step_kind)) (step_name(step)) },
        None if reason == Some("delayed") => html! { "delayed" },
        None => html! { (state_name(state)) },
    }
}

/// Returns the query strings that list the waiting and the delayed messages. `not_due` is the number of delayed ones
/// that have the state `waiting`.
pub(super) fn filters(not_due: u64) -> [&'static str; 2] {
    match not_due {
        0 => ["state=waiting", "state=delayed"],
        _ => ["wait_reason=key", "state=delayed,waiting"],
    }
}

/// Renders the status of a job. `location` is the key `where` of `vtq.explain`.
pub(super) fn status(
    location: &str,
    reason: Option<&str>,
    step_kind: Option<&str>,
    step: Option<&str>,
) -> Html {
    match (location, reason) {
        ("live", Some("worker")) => html! { "ready" },
        ("live", Some("sweep")) => html! { "about to leave the queue" },
        ("live", Some(reason)) => html! { (words(reason, step_kind)) (step_name(step)) },
        ("live", None) => html! { "in flight" },
        ("dead_letter", _) => html! { span.dead { "dead-lettered" } },
        ("archive", _) => html! { "archived" },
        (other, _) => html! { (other) },
    }
}

fn words<'a>(reason: &'a str, step_kind: Option<&str>) -> &'a str {
    match (reason, step_kind) {
        ("suspended", Some("sleep")) => "sleeping",
        ("suspended", Some("failure")) => "retrying a step",
        ("suspended", Some("signal")) => "waiting for a signal",
        ("suspended", Some("children")) => "waiting for child jobs",
        ("suspended", Some("any")) => "waiting for one of several steps",
        ("unknown_kind", _) => "waiting for a handler",
        ("key", _) => "waiting behind its key",
        ("key_rate", _) => "held by key_rate",
        ("paused", _) => "held by the pause",
        ("max_in_flight", _) => "held by max_in_flight",
        ("rate", _) => "held by the rate limit",
        ("breaker_open", _) => "held by the circuit breaker",
        (other, _) => other,
    }
}

fn step_name(step: Option<&str>) -> Html {
    html! { @if let Some(step) = step { ": " bdi.m { (cut(step, 60)) } } }
}

/// Renders the counts that the state diagram does not have. Each links to its messages.
pub(super) fn section(queue: &str, counts: &[WaitCount], visitor: &Visitor) -> Html {
    let (suspended, others): (Vec<_>, Vec<_>) =
        counts.iter().filter(|one| is_news(&one.wait_reason)).partition(|one| one.step.is_some());
    let all_suspended = Search::new(Some(queue), None).with("wait_reason", "suspended");
    html! {
        @if !suspended.is_empty() || !others.is_empty() {
            section #waiting {
                div.heading {
                    h2 { "What jobs wait for" }
                    @if suspended.len() > MAX_STEPS {
                        a.why href=(all_suspended.url()) { "All " (count(suspended.iter().map(|one| one.messages).sum())) " suspended jobs" }
                    }
                }
                table {
                    thead { tr { th { "Reason" } th { "Kind" } th.n { "Jobs" } th.n { "Longest wait" } } }
                    tbody { @for one in suspended.iter().take(MAX_STEPS).chain(&others) { (row(queue, one, visitor)) } }
                }
            }
        }
    }
}

fn row(queue: &str, one: &WaitCount, visitor: &Visitor) -> Html {
    let step = visitor.access.reveal(queue, &[]).text(Field::Key, one.step.as_deref());
    let list = Search::new(Some(queue), None)
        .with("wait_reason", &one.wait_reason)
        .with("kind", one.kind.as_deref().unwrap_or_default())
        .with("step", step.unwrap_or_default());
    html! {
        tr {
            td { a href=(list.url()) { (capitalize(words(&one.wait_reason, one.step_kind.as_deref()))) (step_name(step)) } }
            td.z[one.kind.is_none()] { bdi { (cut(one.kind.as_deref().unwrap_or("–"), 60)) } }
            td.n data-l=(if one.messages == 1 { "job" } else { "jobs" }) {
                @if one.is_estimated { "about " (count(rounded(one.messages))) } @else { (count(one.messages)) }
            }
            td.n.z[one.since.is_none()] data-l="longest wait" {
                (one.since.map_or_else(|| "–".to_owned(), |at| duration(visitor.clock.since(at))))
            }
        }
    }
}
