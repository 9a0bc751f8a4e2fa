//! The dead-letter page, which groups a queue's dead letters by cause and offers to retry or purge them.

mod data;
mod steps;

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::{Cause, step_advice};

pub(crate) use self::data::PageData;
use super::{View, Visitor, chart, dots};
use crate::access::Field;
use crate::privileges::Action;
use crate::redrive::{Phase, Redrive, StopReason, Trial};
use crate::watch::outage::{HOUR, RECOVERY};
use crate::watch::{DlqSummary, Example, MAX_COUNTED_CAUSES, QueueSnapshot};
use crate::words::{capitalize, count, duration, number, pluralize};

pub(crate) fn view(data: &PageData<'_>, visitor: &Visitor) -> View {
    let name = data.queue.name();
    let opened = data.opened();
    let title = title(data);
    let causes = data.causes();
    let labels = super::error_text::cause_names(&causes, visitor);
    let body = html! {
        p.crumb { (super::crumbs(name)) }
        h1 { (title) }
        @if opened.is_none() {
            p.lead { "Messages that fail permanently are kept here, with their errors, until you retry or purge them." }
        }
        (steps::without_cause(data, visitor))
        div.causes {
            @for (cause, label) in causes.iter().zip(&labels) {
                @let is_open = opened.is_some_and(|opened| opened.cause == cause.cause);
                (entry(data, cause, label, is_open, visitor))
                @if is_open { (open(data, cause, visitor)) }
            }
        }
    };
    let command = match opened.filter(|cause| data.redrive_of(cause).is_none()) {
        Some(cause) if !data.redrive.is_some_and(Redrive::is_active) => Trial(cause).command(name),
        _ if data.redrive.is_some() => format!("vtq dlq status {name}"),
        _ => format!("vtq dlq causes {name}"),
    };
    View { as_of: Some(data.dlq_summary.at), ..View::new(title, body, command) }
}

/// Renders a placeholder while the database groups the dead letters by cause.
pub(crate) fn being_grouped(queue: &QueueSnapshot) -> View {
    let name = queue.name();
    let title = queue
        .metrics
        .dead
        .map_or_else(|| uncounted(name), |dead| format!("{}.", pluralize(dead, "dead letter")));
    let body = html! {
        p.crumb { (super::crumbs(name)) }
        h1 { (title) }
        p.lead { "Grouping dead letters by cause. This can take several seconds." }
    };
    View::new(title, body, format!("vtq dlq causes {name}"))
}

fn uncounted(queue: &str) -> String {
    format!("The dead letters of {queue} cannot be counted.")
}

fn title(data: &PageData<'_>) -> String {
    if data.queue.metrics.dead.is_none() {
        return uncounted(data.queue.name());
    }
    // The queue's snapshot is from another time than the causes, so its count could contradict them.
    let (dead, causes) = (data.dlq_summary.total, data.dlq_summary.total_causes);
    let finished = data.redrive.filter(|redrive| redrive.phase == Phase::Done);
    match (finished, dead) {
        (Some(redrive), 0) => {
            format!("{}. No dead letters remain.", redrive.summary())
        }
        (Some(redrive), _) => format!("{}. {} still dead-lettered.", redrive.summary(), super::are(dead)),
        _ if data.redrive.is_some_and(|redrive| redrive.phase == Phase::Going) => {
            "Retrying dead letters…".to_owned()
        }
        (None, 0) if causes == 0 => format!("{} has no dead letters.", data.queue.name()),
        (None, _) if causes >= MAX_COUNTED_CAUSES.into() => format!("{}.", pluralize(dead, "dead letter")),
        (None, _) if causes > 1 => {
            format!("{} with {} causes.", pluralize(dead, "dead letter"), number(causes))
        }
        (None, _) => format!("{} with one cause.", pluralize(dead, "dead letter")),
    }
}

/// Renders one cause in the list.
fn entry(data: &PageData<'_>, cause: &Cause, label: &str, is_open: bool, visitor: &Visitor) -> Html {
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
    let is_done = data.redrive_of(cause).is_some_and(|redrive| redrive.phase == Phase::Done);
    html! {
        div.cause.on[is_open] {
            span.ct.done[is_done] { (count(data.count_of(cause))) }
            div {
                h2 {
                    a href=(format!("/q/{}/dead?cause={}", data.queue.name(), cause.cause)) data-row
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
        ("worker_died" | "never_started", _) => "The worker crashed without recording an error".to_owned(),
        (reason, _) => capitalize(Reason::in_words(reason)),
    }
}

/// Renders the expanded cause: its status, the fields that its messages have in common, and the available actions.
fn open(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Html {
    let redrive = data.redrive_of(cause);
    let (verdict, says) = verdict(data, cause, redrive, visitor);
    let (done, failed) = redrive.map_or((0, 0), |redrive| (redrive.status.done, redrive.status.failed));
    let kind = super::error_text::kind(cause.error_class.as_deref(), cause.error_code.as_deref());
    html! {
        div.box {
            h2 { (verdict) }
            p { (says) }
            dl {
                @if let Some(kind) = kind { dt { "Error" } dd { span.m { (kind) } } }
                @if let Some(example) = data.example {
                    @if !example.letters.is_empty() { dt { "Examples" } dd { (such_as(data, cause, example)) } }
                    dt { "In common" } dd { (common(data.queue.name(), example, visitor)) }
                }
            }
            (dots::draw(cause.letters, done, failed))
            (steps::both(data, cause, redrive, visitor))
            (purge(data, cause, redrive, visitor))
        }
    }
}

/// Renders the purge form, in which the user confirms by typing the number of dead letters.
fn purge(data: &PageData<'_>, cause: &Cause, redrive: Option<&Redrive>, visitor: &Visitor) -> Html {
    let name = data.queue.name();
    html! {
        @if visitor.may(Action::Undoable, name) && !redrive.is_some_and(|redrive| redrive.is_active() || redrive.phase == Phase::Done) {
            details.purge {
                summary { "Purge instead" }
                form method="post" action=(format!("/q/{name}/purge")) {
                    input type="hidden" name="cause" value=(cause.cause);
                    label {
                        "You can undo a purge for 24 hours on the " span.m { (name) } " page. Type " b { (data.count_of(cause)) } " to confirm: "
                        input name="number" size="8" inputmode="numeric" autocomplete="off" required pattern=(data.count_of(cause));
                    }
                    " " button.btn.quiet { "Purge" }
                }
            }
        }
    }
}

fn verdict(
    data: &PageData<'_>,
    cause: &Cause,
    redrive: Option<&Redrive>,
    visitor: &Visitor,
) -> (&'static str, String) {
    let clock = &visitor.clock;
    let advice = cause.error_class.as_deref().and_then(step_advice);
    match (redrive.map(|redrive| &redrive.phase), cause.reason.as_str()) {
        (Some(Phase::Done), _) if redrive.is_some_and(|redrive| !redrive.counts_outcomes()) => {
            ("Retried", "The messages are back in the queue.".to_owned())
        }
        (Some(Phase::Done), _) => ("Resolved", "The retry has finished.".to_owned()),
        (Some(Phase::Failed | Phase::Stopped(StopReason::FailsAgain)), _) => {
            ("Not resolved", "The retry failed.".to_owned())
        }
        (_, "permanent_failure") if advice.is_some() => {
            ("A step could not finish", advice.unwrap_or_default().to_owned())
        }
        (_, "permanent_failure" | "undecodable") => (
            "A retry alone will not help",
            "The handler rejected these messages or could not decode them. Fix the handler before you retry."
                .to_owned(),
        ),
        (_, "worker_died" | "never_started") => (
            "These messages may crash another worker",
            "Retry one message first, and watch the worker.".to_owned(),
        ),
        // Any other reason was chosen by the caller that dead-lettered the message.
        (_, reason) if !matches!(reason, "attempts_exhausted" | "expired" | "by_operator") => (
            "Dead-lettered with a custom reason",
            "Resolve the reported problem before you retry these messages.".to_owned(),
        ),
        (_, "by_operator") => (
            "Dead-lettered by an operator",
            "Check with the operator before you retry these messages.".to_owned(),
        ),
        _ if clock.since(cause.last_dead_at) < RECOVERY => {
            let ago = duration(clock.since(cause.last_dead_at));
            let advice = match data.queue.metrics.is_paused {
                true => "The queue is paused.",
                false if super::health::advises_pause(data.queue) => {
                    "Pause the queue to stop further failures."
                }
                false => "Fix the cause before you retry.",
            };
            ("Still failing", format!("The latest message was dead-lettered {ago} ago. {advice}"))
        }
        _ => {
            let done = data.queue.done_last_minute().filter(|done| *done > 0);
            let done = done.map(|done| format!(" {} completed in the last minute.", super::were(done)));
            let since = clock.to_the_second(cause.last_dead_at);
            (
                "Appears resolved",
                format!("No new dead letters with this cause since {since}.{}", done.unwrap_or_default()),
            )
        }
    }
}

fn such_as(data: &PageData<'_>, cause: &Cause, example: &Example) -> Html {
    let name = data.queue.name();
    html! {
        @for (position, letter) in example.letters.iter().enumerate() {
            @if position > 0 { ", " }
            a.m href=(format!("/q/{name}/{}", letter.id)) { (letter.id) }
        }
        @if cause.letters > example.letters.len() as u64 {
            " " a.why href=(format!("/q/{name}/letters?cause={}", cause.cause)) { "view all" }
        }
    }
}

/// Renders the field that distinguishes these dead letters from successful messages.
fn common(queue: &str, example: &Example, visitor: &Visitor) -> Html {
    let Some(common) = example.common.first() else { return html! { "No common field found." } };
    let field = serde_json::json!({ &common.key: &common.value }).to_string();
    let kind = if common.part == "headers" { Field::Headers } else { Field::Payload };
    let key = html! { span.m { (super::error_text::cut(&common.key, 60)) } };
    html! {
        @match visitor.access.reveal(queue, &[]).masked(kind, &field) {
            Some(masked) if masked == field => {
                (key) " is " span.m { (super::error_text::cut(common.value.get(), 60)) }
                @if common.dead == common.dead_of { " in all" } @else { " in " (common.dead) " of " (common.dead_of) }
                " sampled dead letters, and in " (common.done) " of " (pluralize(common.done_of, "successful message")) "."
            }
            masked => {
                @if masked.is_some() { (key) } @else { "One field" }
                " has the same value in nearly all of these dead letters, unlike in successful messages."
            }
        }
    }
}
