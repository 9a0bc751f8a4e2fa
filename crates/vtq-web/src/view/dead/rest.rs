//! The second step of a retry: the remaining dead letters, at a limited rate.

use std::time::Duration;

use maud::{Html, html};
use vtq::admin::RedrivePhase;

use super::controls::{button, form, stop, try_again, turn};
use super::data::PageData;
use super::new_error;
use crate::access::Field;
use crate::privileges::Action;
use crate::redrive::{Redrive, Rest};
use crate::view::{self, Visitor};
use crate::words::{capitalize, count, duration, pluralize};

/// The rates that the user can choose from, in messages per second.
const PACES: [u16; 3] = [10, 50, 200];
const USUAL_PACE: u16 = 50;

/// Renders the counts of a redrive, and the buttons that change it.
pub(super) fn progress(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let (status, left) = (&redrive.status, redrive.left());
    let stopped = turn(&format!("Stopped with {} left", pluralize(left, "dead letter")));
    let outcomes = html! {
        @if status.sent > 0 { p { "So far: " (status.outcomes()) "." } }
        (new_error::sentence(redrive, visitor))
    };
    match redrive.phase {
        RedrivePhase::Trial | RedrivePhase::TrialFailed => Html::default(),
        RedrivePhase::TrialSucceeded | RedrivePhase::TrialEnded { .. } => html! {
            (turn(&format!("Retry the remaining {}?", count(left))))
            (continuation(data, redrive, visitor))
        },
        RedrivePhase::Scheduled(at) => html! {
            (turn(&format!("Retrying {} in {} s", count(left), visitor.clock.until(at).as_secs() + 1)))
            p { "You can undo until the countdown ends." }
            (stop(data, redrive, "Undo", visitor))
        },
        RedrivePhase::Running => html! {
            (turn(&format!("{} of {} are back in the queue", count(status.sent), count(status.total))))
            (outcomes)
            p { "The retry continues if you leave this page." }
            (stop(data, redrive, "Stop", visitor))
        },
        RedrivePhase::StoppedOnRequest | RedrivePhase::StoppedByError => html! {
            (stopped)
            @if let Some(error) = &status.error { p { (database_error(error, visitor)) "." } }
            (outcomes)
            @if left > 0 { (continuation(data, redrive, visitor)) } @else { (try_again(data, redrive, visitor)) }
        },
        RedrivePhase::TooManyFailures | RedrivePhase::TooManyRetrying => html! {
            (stopped)
            (outcomes)
            p { "Fix the cause, then start a new trial." }
            (try_again(data, redrive, visitor))
        },
        RedrivePhase::KeysInUse => html! {
            (turn("These messages cannot be retried yet"))
            p { "Queued messages are using their unique keys. Try again when those messages have completed." }
            (try_again(data, redrive, visitor))
        },
        RedrivePhase::Finished(_) => html! {
            (turn(&format!("{} retried", pluralize(status.sent, "message"))))
            (new_error::sentence(redrive, visitor))
            @if status.taken > 0 {
                p { (view::were(status.taken)) " skipped, because they have expired, a newer copy has succeeded, or their unique keys are in use." }
            }
            (try_again(data, redrive, visitor))
        },
    }
}

fn database_error(error: &str, visitor: &Visitor) -> String {
    match visitor.access.reveal_in_path().allows(Field::Error) {
        true => capitalize(error),
        false => "The database returned an error".to_owned(),
    }
}

/// Renders the form that chooses a rate and retries the rest. The style sheet shows the command of the chosen rate.
fn continuation(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let left = redrive.left();
    let counts_failures = redrive.status.to_queue.is_none();
    let command =
        |per_second| view::command(&Rest { per_second, counts_failures }.command(data.queue.name()));
    if !visitor.may(Action::Undoable, data.queue.name()) {
        return command(USUAL_PACE);
    }
    let attempts = match data.dlq_summary.max_attempts {
        Some(1) => "one new attempt".to_owned(),
        Some(most) => format!("{most} new attempts"),
        None => "a new set of attempts".to_owned(),
    };
    form(
        data,
        redrive.cause_id(),
        &html! {
            p {
                "Retries the oldest first, at "
                select name="pace" aria-label="Messages per second" {
                    @for pace in PACES {
                        @let takes = Duration::from_secs(left.div_ceil(pace.into()).max(1));
                        option value=(pace) selected[pace == USUAL_PACE] { (pace) " per second (about " (duration(takes)) ")" }
                    }
                }
                @if let Some(target) = &redrive.status.to_queue { ". The messages go to queue " (target) "." }
                @else { ". Each message keeps its ID and gets " (attempts) ". The retry stops automatically if one in ten is dead-lettered again." }
            }
            (button("send", &format!("Retry {}", count(left)), true, None))
            div.paces { @for pace in PACES { div { (command(pace)) } } }
        },
    )
}
