//! The two steps of retrying dead letters: a small trial, then the rest.

use std::time::Duration;

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::{Became, Cause, MessageOutcome};

use super::data::PageData;
use crate::privileges::Action;
use crate::redrive::{Phase, Redrive, Rest, StopReason, Trial, Tried};
use crate::view::{self, Visitor};
use crate::words::{capitalize, count, duration, number, pluralize};

/// The rates that the user can choose from, in messages per second.
const PACES: [u16; 3] = [10, 50, 200];
const USUAL_PACE: u16 = 50;

pub(super) fn both(data: &PageData<'_>, cause: &Cause, redrive: Option<&Redrive>, visitor: &Visitor) -> Html {
    let name = data.queue.name();
    let (first, second) = match (data.other_redrive(cause), redrive) {
        (Some(other), _) => (after(name, other, visitor), None),
        (None, None) if !visitor.may(Action::Undoable, data.queue.name()) => (by_command(name, cause), None),
        (None, Some(redrive)) if redrive.status.trial.is_none() => (progress(data, redrive, visitor), None),
        (None, _) => {
            let has_rest = match redrive {
                Some(redrive) => Some(redrive.status.total) > redrive.status.trial || !is_testing(redrive),
                None => cause.letters > u64::from(Trial(cause).size()),
            };
            let second = match redrive.filter(|redrive| !is_testing(redrive)) {
                Some(redrive) => progress(data, redrive, visitor),
                None => html! { h3 { "Then retry the rest" } },
            };
            (first_step(data, cause, redrive, visitor), has_rest.then_some(second))
        }
    };
    html! {
        div.step { b { "1" } div { (first) } }
        @if let Some(second) = second { div.step.wait[redrive.is_none_or(is_testing)] { b { "2" } div { (second) } } }
    }
}

/// Whether the redrive has not got past its trial.
fn is_testing(redrive: &Redrive) -> bool {
    matches!(redrive.phase, Phase::Trying | Phase::Failed | Phase::Stopped(StopReason::KeysTaken))
}

/// Renders a redrive that is not limited to one cause, which only the CLI and SQL can start.
pub(super) fn without_cause(data: &PageData<'_>, visitor: &Visitor) -> Html {
    html! {
        @if let Some(redrive) = data.redrive.filter(|redrive| redrive.cause().is_none()) {
            div.step { b {} div { (progress(data, redrive, visitor)) } }
        }
    }
}

fn by_command(queue: &str, cause: &Cause) -> Html {
    html! {
        h3 { "Retry a few first, then the rest" }
        p { "You have read-only access. Run this command instead:" }
        (view::command(&Trial(cause).command(queue)))
    }
}

fn after(queue: &str, other: &Redrive, visitor: &Visitor) -> Html {
    html! {
        h3 { "Another retry is in progress" }
        p {
            "A queue has one retry at a time."
            @if let Some(cause) = other.cause() {
                " In progress: " a href=(format!("/q/{queue}/dead?cause={}", cause.cause)) { (view::error_text::cause_name(cause, visitor)) }
            }
        }
    }
}

/// Wraps controls in a form that posts a redrive action. `cause` is the ID of the cause, or empty.
fn form(data: &PageData<'_>, cause: &str, inner: &Html) -> Html {
    html! {
        form method="post" action=(format!("/q/{}/dead?cause={cause}", data.queue.name())) data-step {
            input type="hidden" name="cause" value=(cause);
            (inner)
        }
    }
}

/// Renders the button that stops a redrive, or the equivalent command without write access.
fn stop(data: &PageData<'_>, redrive: &Redrive, text: &str, visitor: &Visitor) -> Html {
    match visitor.may(Action::Undoable, data.queue.name()) {
        true => form(data, redrive.cause_id(), &button("stop", text, false, Some("u"))),
        false => view::command(&format!("vtq dlq stop {}", data.queue.name())),
    }
}

/// Renders the button that starts a new trial, or the equivalent command without write access.
fn try_again(data: &PageData<'_>, redrive: &Redrive, is_main: bool, visitor: &Visitor) -> Html {
    match redrive.cause() {
        Some(cause) if visitor.may(Action::Undoable, data.queue.name()) => {
            form(data, &cause.cause, &button("try", "Try again", is_main, Some("t")))
        }
        Some(cause) => view::command(&Trial(cause).command(data.queue.name())),
        None => Html::default(),
    }
}

fn button(act: &str, text: &str, is_main: bool, key: Option<&str>) -> Html {
    html! { div.act { button.btn.quiet[!is_main] name="act" value=(act) data-key=[key] { (text) } } }
}

/// Renders the heading of the current step. It takes the focus, so that a stray Enter submits nothing.
fn turn(text: &str) -> Html {
    html! { h3 data-turn tabindex="-1" { (text) } }
}

fn first_step(data: &PageData<'_>, cause: &Cause, redrive: Option<&Redrive>, visitor: &Visitor) -> Html {
    let queue = data.queue;
    let qty = redrive.and_then(|redrive| redrive.status.trial).unwrap_or(Trial(cause).size().into());
    let many = number(qty);
    let Some(redrive) = redrive else {
        if queue.metrics.is_paused || queue.metrics.is_partially_paused {
            return html! {
                h3 { "The queue is paused" } p { "Resume the queue first, so that workers can process the retried messages." }
                div.act { (view::act_button(&format!("/q/{}/resume", queue.name()), "Resume the queue", true, &format!("vtq resume {}", queue.name()), visitor.may(Action::Pause, queue.name()))) }
            };
        }
        let text = match qty {
            1 => "Retries the oldest message and shows its outcome here.".to_owned(),
            _ => format!("Retries the {many} oldest messages, one at a time. Stops at the first failure."),
        };
        return html! {
            h3 { "Test with " (many) }
            p { (text) }
            @if queue.workers == 0 { p { "This queue has no registered worker. Retried messages will wait until one starts." } }
            (form(data, &cause.cause, &button("try", &format!("Retry {qty}"), !Reason::may_die_again(&cause.reason), Some("t"))))
        };
    };
    let tried = redrive.tried.len();
    html! {
        @match &redrive.phase {
            Phase::Trying => {
                (turn(&format!("Testing with {many}")))
                @if redrive.tried.last().is_some_and(|one| one.became() == Became::Waiting) { p { (why_it_waits(data)) } }
            }
            Phase::Failed => { (trial_failed(redrive, visitor)) }
            Phase::Stopped(StopReason::KeysTaken) if tried == 0 => {
                h3 { "These messages cannot be retried yet" }
                p { "Queued messages are using their unique keys. Try again when those messages have completed." }
            }
            _ if redrive.tried.iter().any(|one| one.became() != Became::Done) => { h3 { "Tested with " (number(tried as u64)) } }
            _ if tried == 0 => { h3 { "No message was tested" } }
            _ if tried == 1 => { h3 { "The message completed" } }
            _ => { h3 { "All " (number(tried as u64)) " completed" } }
        }
        ol.five { @for position in 0..qty as usize { (tile(redrive, position, queue.name())) } }
        @if redrive.phase == Phase::Trying { (stop(data, redrive, "Stop", visitor)) }
        @if matches!(redrive.phase, Phase::Failed | Phase::Stopped(StopReason::KeysTaken)) {
            (try_again(data, redrive, false, visitor))
        }
    }
}

fn why_it_waits(data: &PageData<'_>) -> String {
    let metrics = &data.queue.metrics;
    match metrics.ready {
        _ if metrics.is_paused => "Waiting for the queue to be resumed.".to_owned(),
        _ if metrics.is_partially_paused => "The queue is paused on some shards.".to_owned(),
        _ if data.queue.workers == 0 => {
            "Waiting for a worker. This queue has no registered worker.".to_owned()
        }
        Some(ready) if ready > 1 => {
            format!("Waiting for a worker. {} ready, and the oldest is delivered first.", view::are(ready))
        }
        _ => "Waiting for a worker.".to_owned(),
    }
}

fn trial_failed(redrive: &Redrive, visitor: &Visitor) -> Html {
    let last = redrive.tried.last();
    let again = last.map(|one| with_error(redrive, &one.outcome, visitor)).unwrap_or_default();
    let then = match last.map(Tried::became) {
        Some(Became::Failed) => "The message has attempts left, and is dead-lettered again if they all fail.",
        Some(Became::Done) => "The message completed on a later attempt.",
        _ => "The message is back in the dead-letter queue.",
    };
    html! { (turn(&format!("The test failed{again}"))) p { (then) " No further messages were retried." } }
}

/// Returns the end of a sentence about a failure, which compares its error with the retried cause.
fn with_error(redrive: &Redrive, failure: &MessageOutcome, visitor: &Visitor) -> String {
    let error = view::error_text::name(&failure.error_class, &None, &failure.error_message, visitor);
    let before = redrive.cause().map(|cause| view::error_text::cause_name(cause, visitor));
    match error {
        Some(error) if Some(&error) == before.as_ref() => {
            format!(" with the same error: “{error}”")
        }
        Some(error) if before.is_none() => format!(" with the error “{error}”"),
        Some(error) => format!(" with a different error: “{error}”"),
        None => String::new(),
    }
}

/// Renders a failure since the start of the redrive, if there is one.
fn new_failure(redrive: &Redrive, visitor: &Visitor) -> Html {
    let Some(failure) = &redrive.failure else { return Html::default() };
    let link = format!("/q/{}/{}", redrive.status.queue, failure.id);
    html! {
        p {
            a href=(link) { "Message " (failure.id) }
            @if failure.became == Became::Dead { " is a dead letter again" } @else { " has attempts left after a failure" }
            (with_error(redrive, failure, visitor))
        }
    }
}

/// Renders one message of the trial.
fn tile(redrive: &Redrive, position: usize, queue: &str) -> Html {
    let Some(one) = redrive.tried.get(position) else {
        let text = if redrive.phase == Phase::Trying { "next" } else { "not retried" };
        return html! { li { span.m { "–" } (text) } };
    };
    let took = one.outcome.took;
    let (class, text) = match one.became() {
        Became::Waiting => ("run", "waiting".to_owned()),
        Became::Running => ("run", "in flight".to_owned()),
        Became::Failed | Became::Dead => ("no", "failed again".to_owned()),
        Became::Removed => ("", "removed".to_owned()),
        Became::Unknown => ("", "unknown".to_owned()),
        _ => ("ok", took.map_or_else(|| "done".to_owned(), |took| format!("done, {}", duration(took)))),
    };
    html! { li class=(class) { span.m { a href=(format!("/q/{queue}/{}", one.id)) { (one.id) } } (text) } }
}

/// Renders the state of a redrive, and the buttons that change it.
fn progress(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let (status, left) = (&redrive.status, redrive.left());
    let outcomes = html! {
        @if redrive.counts_outcomes() {
            (count(status.done)) " completed, " @if status.failed == 0 { "none" } @else { (count(status.failed)) } " failed again. "
            @if status.pending > 0 && redrive.phase != Phase::Trying { (view::are(status.pending)) " pending. " }
        }
    };
    match &redrive.phase {
        Phase::Trying => html! {
            (turn(&format!("Testing with {}", number(status.trial.unwrap_or_default()))))
            p { (outcomes) "Started by " (status.started_by) "." }
            (stop(data, redrive, "Stop", visitor))
        },
        Phase::Failed => trial_failed(redrive, visitor),
        Phase::Stopped(StopReason::KeysTaken) => html! {
            h3 { "These messages cannot be retried yet" }
            p { "Queued messages are using their unique keys. Try again when those messages have completed." }
            (try_again(data, redrive, false, visitor))
        },
        Phase::Tried => {
            html! { (turn(&format!("Retry the remaining {}?", count(left)))) (rest(data, redrive, visitor)) }
        }
        Phase::Stopped(why) => html! {
            @match why {
                StopReason::FailsAgain => { (turn("Stopped after too many failures")) }
                _ => { (turn(&format!("Stopped with {} left", pluralize(left, "dead letter")))) }
            }
            @if let StopReason::Refused(error) = why {
                p { @if visitor.access.reveal_in_path().allows(crate::access::Field::Error) { (capitalize(error)) } @else { "The database returned an error" } "." }
            }
            @if status.sent > 0 { p { (count(status.sent)) " retried. " (outcomes) } }
            (new_failure(redrive, visitor))
            @if *why == StopReason::FailsAgain {
                p { "Fix the cause, then run the test again." }
                (try_again(data, redrive, true, visitor))
            } @else if left > 0 { (rest(data, redrive, visitor)) }
            @else { (try_again(data, redrive, false, visitor)) }
        },
        Phase::Held(until) => {
            let seconds = visitor.clock.until(*until).as_secs() + 1;
            html! {
                (turn(&format!("Retrying {} in {seconds} s", count(left))))
                p { "You can undo until the countdown ends." }
                (stop(data, redrive, "Undo", visitor))
            }
        }
        Phase::Going => html! {
            (turn(&format!("{} of {} are back in the queue", count(status.sent), count(status.total))))
            p { (outcomes) "Started by " (status.started_by) ". The retry continues if you leave this page." }
            (new_failure(redrive, visitor))
            (stop(data, redrive, "Stop", visitor))
        },
        Phase::Done => finished(data, redrive, visitor),
    }
}

/// Renders the form that chooses a rate and retries the rest. The style sheet shows the command of the chosen rate.
fn rest(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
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

/// Renders the result, and suggests a `max_attempts` that would have outlasted the outage.
fn finished(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let dlq_summary = data.dlq_summary;
    let outage = data.queue.outage.as_ref().filter(|outage| outage.died > 0);
    let enough = outage.as_ref().and_then(|outage| dlq_summary.enough_attempts(outage));
    // More attempts only help messages that ran out of attempts, not those that crashed their worker.
    let enough = enough.filter(|_| redrive.cause().is_some_and(|cause| cause.reason == "attempts_exhausted"));
    let advice = enough.zip(dlq_summary.max_attempts).zip(dlq_summary.dead_after).zip(outage);
    html! {
        h3.done data-turn tabindex="-1" { (redrive.summary()) }
        @if redrive.status.pending > 0 {
            p { (view::are(redrive.status.pending)) " waiting for another attempt, and " (count(redrive.status.failed)) " failed permanently." }
        } @else if redrive.counts_outcomes() {
            p { @if redrive.status.failed == 0 { "None" } @else { (count(redrive.status.failed)) } " failed again. No messages were lost." }
        }
        (new_failure(redrive, visitor))
        @if redrive.status.taken > 0 { p { (view::were(redrive.status.taken)) " skipped, because queued messages are using the same unique keys." } }
        @if data.dlq_summary.causes.iter().any(|cause| cause.cause == redrive.cause_id()) { (try_again(data, redrive, false, visitor)) }
        @if let Some((((enough, most), dead_after), outage)) = advice {
            @if enough as u64 > most {
                p.next {
                    @if most == 1 { "This queue does not retry. " }
                    @else { "This queue's " (most) " attempts span " (duration(dead_after.waits_expected)) ". " }
                    "The outage lasted " (duration(outage.duration())) ", and " (enough) " attempts would have outlasted it."
                }
                (view::command(&format!("vtq queue set {} --max-attempts {enough}", data.queue.name())))
            }
        }
    }
}
