//! The first step of a retry: a trial with a few dead letters.

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::{Cause, RedrivePhase};

use super::controls::{button, form, stop, try_again, turn};
use super::data::PageData;
use super::new_error;
use crate::privileges::Action;
use crate::redrive::{Redrive, Trial, TrialOutcome};
use crate::view::{self, Visitor};
use crate::words::{duration, number};

/// Renders the button that starts a trial.
pub(super) fn offer(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Html {
    let (queue, name) = (data.queue, data.queue.name());
    if queue.metrics.is_paused || queue.metrics.is_partially_paused {
        let (path, command) = (format!("/q/{name}/resume"), format!("vtq resume {name}"));
        return html! {
            h3 { "The queue is paused" }
            p { "Resume the queue first, so that workers can process the retried messages." }
            div.act { (view::act_button(&path, "Resume the queue", true, &command, visitor.may(Action::Pause, name))) }
        };
    }
    let qty = u64::from(Trial(cause).size());
    let start = button("try", &format!("Retry {qty}"), !Reason::may_die_again(&cause.reason), Some("t"));
    html! {
        h3 { "Test with " (number(qty)) }
        p {
            @if qty == 1 { "Retries the oldest message and shows its outcome here." }
            @else { "Retries the " (number(qty)) " oldest messages, one at a time. Stops at the first failure." }
        }
        @if queue.workers == 0 { p { "This queue has no registered worker. Retried messages will wait until one starts." } }
        (form(data, &cause.cause, &start))
    }
}

/// Renders a trial that is running or has ended.
pub(super) fn progress(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let qty = redrive.status.trial.unwrap_or_default();
    let tiles = html! { ol.five { @for position in 0..qty as usize { (tile(redrive, position)) } } };
    let last = redrive.tried.last().map(|one| one.outcome);
    match redrive.phase {
        RedrivePhase::Trial => html! {
            (turn(&format!("Testing with {}", number(qty))))
            @if last == Some(TrialOutcome::Waiting) { p { (why_it_waits(data)) } }
            (tiles)
            (stop(data, redrive, "Stop", visitor))
        },
        RedrivePhase::TrialFailed => html! {
            (turn(&format!("The trial failed{}", new_error::comparison(redrive, visitor))))
            p { (whereabouts(last)) "No further messages were retried." }
            (tiles)
            (try_again(data, redrive, visitor))
        },
        _ => html! { h3 { (summary(redrive)) } (tiles) },
    }
}

fn summary(redrive: &Redrive) -> String {
    let tried = redrive.tried.len() as u64;
    match redrive.tried.iter().all(|one| matches!(one.outcome, TrialOutcome::Done(_))) {
        true if tried == 1 => "The message completed".to_owned(),
        true => format!("All {} completed", number(tried)),
        false => format!("Tested with {}", number(tried)),
    }
}

fn why_it_waits(data: &PageData<'_>) -> String {
    let metrics = &data.queue.metrics;
    match data.queue.counts().ready {
        _ if metrics.is_paused => "Waiting for the queue to be resumed.".to_owned(),
        _ if metrics.is_partially_paused => "The queue is paused on some shards.".to_owned(),
        _ if data.queue.workers == 0 => {
            "Waiting for a worker. This queue has no registered worker.".to_owned()
        }
        Some(ready) if ready.number > 1 => {
            format!("Waiting for a worker. {} ready, and the oldest is delivered first.", view::are(ready))
        }
        _ => "Waiting for a worker.".to_owned(),
    }
}

/// Says where the message is that has failed the trial.
fn whereabouts(outcome: Option<TrialOutcome>) -> &'static str {
    match outcome {
        Some(TrialOutcome::Failed) => {
            "The message has attempts left, and is dead-lettered again if they all fail. "
        }
        Some(TrialOutcome::Done(_)) => "The message completed on a later attempt. ",
        Some(TrialOutcome::DeadAgain | TrialOutcome::Restored) => {
            "The message is back in the dead-letter queue. "
        }
        _ => "",
    }
}

/// Renders one message of the trial.
fn tile(redrive: &Redrive, position: usize) -> Html {
    let Some(one) = redrive.tried.get(position) else {
        let text = if redrive.phase == RedrivePhase::Trial { "next" } else { "not retried" };
        return html! { li { span.m { "–" } (text) } };
    };
    let (class, text) = match one.outcome {
        TrialOutcome::Waiting => ("run", "waiting".to_owned()),
        TrialOutcome::Running => ("run", "in flight".to_owned()),
        TrialOutcome::Done(Some(took)) => ("ok", format!("done, {}", duration(took))),
        TrialOutcome::Done(None) => ("ok", "done".to_owned()),
        TrialOutcome::Failed | TrialOutcome::DeadAgain => ("no", "failed again".to_owned()),
        TrialOutcome::Restored => ("", "restored".to_owned()),
        TrialOutcome::Removed => ("", "removed".to_owned()),
    };
    let link = format!("/q/{}/{}", redrive.status.queue, one.id);
    html! { li class=(class) { span.m { a href=(link) { (one.id) } } (text) } }
}
