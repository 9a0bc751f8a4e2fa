//! Describes a queue's health.

use maud::{Html, html};
use vtq::admin::{HealthState, QueueHealth};

use super::error_text::{cut, failed_with, name};
use super::{Visitor, blocked, kinds};
use crate::watch::QueueSnapshot;
use crate::words::{capitalize, pluralize};

/// Renders the table cell with the state of a queue.
pub(super) fn cell(queue: &QueueSnapshot, visitor: &Visitor) -> Html {
    if let Some(summary) = blocked::summary(queue) {
        return html! { td.retry { div.clipped title=(summary) { (summary) } } };
    }
    let health = &queue.health;
    let class = match health.state {
        HealthState::Healthy => "why g",
        HealthState::Unreadable | HealthState::BreakerOpen | HealthState::Failing => "dead",
        _ if health.needs_attention() => "retry",
        _ => "",
    };
    let cause =
        common_error(queue, visitor).or_else(|| last_error(health, visitor)).or_else(|| detail(health));
    html! {
        td class=(class) {
            div.clipped title=[cause.as_deref()] {
                (health.label()) (period(queue, visitor))
                @if let Some(kinds) = failing_kinds(health) { ": " bdi { (kinds) } }
                @if let Some(cause) = &cause { ": " bdi { (cause) } }
            }
        }
    }
}

/// Returns the words before and after the queue's name in a heading, without the final period.
pub(super) fn heading(queue: &QueueSnapshot, visitor: &Visitor) -> (String, String) {
    let period = period(queue, visitor);
    if let Some(kinds) = failing_kinds(&queue.health) {
        return (format!("Jobs of {kinds} in "), format!(" have been failing{period}"));
    }
    if let Some(summary) = blocked::summary(queue) {
        return (String::new(), format!(" has {summary}"));
    }
    let (before, after) = match queue.health.state {
        HealthState::Unreadable => ("", " cannot be read".into()),
        HealthState::NoWorker => ("No worker is processing ", String::new()),
        HealthState::BreakerOpen => ("The circuit breaker of ", format!(" has been open{period}")),
        HealthState::Failing | HealthState::FallingBehind => {
            ("", format!(" has been {}{period}", queue.health.label()))
        }
        _ => ("", format!(" is {}{period}", queue.health.label())),
    };
    (before.into(), after)
}

/// Names the failing kinds: `kind “sync” and 2 other kinds`.
fn failing_kinds(health: &QueueHealth) -> Option<String> {
    let (first, others) = health.failing_kinds.split_first()?;
    Some(match others.len() {
        0 => format!("kind {}", kinds::quoted(&first.kind)),
        more => format!("kind {} and {}", kinds::quoted(&first.kind), pluralize(more as u64, "other kind")),
    })
}

/// Returns the cause without the characters with which a kind could reorder the text around it.
fn detail(health: &QueueHealth) -> Option<String> {
    health.detail.as_deref().map(|detail| cut(detail, usize::MAX))
}

/// Returns a queue's state and its cause in one line, without the text of an error.
pub(super) fn summary(queue: &QueueSnapshot, visitor: &Visitor) -> String {
    let detail = detail(&queue.health).map(|detail| format!(": {detail}")).unwrap_or_default();
    let class = error_class(queue).map(|class| format!(" ({})", cut(class, 60))).unwrap_or_default();
    format!("{}{}{detail}{class}", queue.health.label(), period(queue, visitor))
}

/// Returns the class of the error with which a queue is failing.
pub(super) fn error_class(queue: &QueueSnapshot) -> Option<&str> {
    let is_failing = matches!(queue.health.state, HealthState::Failing | HealthState::BreakerOpen);
    let class =
        queue.common_error.as_ref().map_or(&queue.health.last_error_class, |error| &error.error_class);
    class.as_deref().filter(|_| is_failing)
}

/// Returns whether to advise a pause. It would also stop the jobs that succeed, so the whole queue must be failing.
pub(super) fn advises_pause(queue: &QueueSnapshot) -> bool {
    matches!(queue.health.state, HealthState::Failing | HealthState::BreakerOpen)
        && queue.health.failing_kinds.is_empty()
        && !queue.metrics.is_paused
}

/// Returns the cause of a problem and its error as sentences. It is empty if the queue has no problem.
pub(super) fn explanation(queue: &QueueSnapshot, visitor: &Visitor) -> Html {
    let health = &queue.health;
    html! {
        @if let Some(detail) = detail(health).filter(|_| health.needs_attention()) { (capitalize(&detail)) ". " }
        @if let Some(error) = common_error(queue, visitor) { "The most common error is “" bdi { (error) } "”. " }
        @else if let Some(error) = last_error(health, visitor) { "The last error was “" bdi { (error) } "”. " }
    }
}

/// Returns when a pause ends, or when a problem began.
fn period(queue: &QueueSnapshot, visitor: &Visitor) -> String {
    let (word, at) = match queue.health.state {
        HealthState::Paused => ("until", queue.metrics.paused_until),
        _ => ("since", queue.health.since),
    };
    at.map(|at| format!(" {word} {}", visitor.clock.when(at))).unwrap_or_default()
}

pub(super) fn last_error(health: &QueueHealth, visitor: &Visitor) -> Option<String> {
    name(&health.last_error_class, &None, &health.last_error, visitor)
}

fn common_error(queue: &QueueSnapshot, visitor: &Visitor) -> Option<String> {
    failed_with(queue.common_error.as_ref()?, visitor)
}
