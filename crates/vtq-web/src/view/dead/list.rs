//! The list of causes.

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::Cause;

use super::data::PageData;
use crate::view::{Visitor, chart};
use crate::watch::DlqSummary;
use crate::watch::outage::{HOUR, RECOVERY};
use crate::words::{capitalize, count};

/// Renders one cause in the list.
pub(super) fn entry(
    data: &PageData<'_>,
    cause: &Cause,
    label: &str,
    is_open: bool,
    visitor: &Visitor,
) -> Html {
    let clock = &visitor.clock;
    let mut minutes = [0; HOUR];
    for deaths in data.dlq_summary.deaths.iter().filter(|deaths| deaths.cause == cause.cause) {
        let position = (deaths.minute - data.queue.hour.from).num_minutes();
        if let Some(minute) = usize::try_from(position).ok().and_then(|position| minutes.get_mut(position)) {
            *minute = deaths.letters;
        }
    }
    let (first, last) = (clock.when(cause.first_dead_at), clock.when(cause.last_dead_at));
    let when = match (clock.since(cause.last_dead_at) < RECOVERY, first == last) {
        (true, _) => format!("since {first}"),
        (false, true) => format!("at {first}"),
        (false, false) => format!("{first} to {last}"),
    };
    html! {
        div.cause.on[is_open] {
            span.ct { (count(cause.letters)) }
            div {
                h2 {
                    a href=(format!("/q/{}/dead?cause={}#panel", data.queue.name(), cause.cause)) data-row
                        aria-current=[is_open.then_some("true")] { (label) }
                }
                p { (why(cause, data.dlq_summary)) ", " (when) }
                @if minutes.iter().any(|letters| *letters > 0) {
                    div.past { (chart::spark(&minutes, "died")) @if is_open { "last hour" } }
                }
            }
        }
    }
}

/// Describes the reason of a cause. Each message may have its own `max_attempts`, so the queue's setting is not used.
fn why(cause: &Cause, dlq_summary: &DlqSummary) -> String {
    match (cause.reason.as_str(), dlq_summary.attempts.get(&cause.example)) {
        ("attempts_exhausted", Some(1)) if cause.letters == 1 => "The only attempt failed".to_owned(),
        ("attempts_exhausted", Some(attempts)) if cause.letters == 1 => {
            format!("All {attempts} attempts failed")
        }
        ("attempts_exhausted", Some(attempts)) => {
            format!("No attempts left (the newest message had {attempts})")
        }
        _ if cause.is_crash() => "The worker crashed without recording an error".to_owned(),
        (reason, _) => capitalize(Reason::in_words(reason)),
    }
}
