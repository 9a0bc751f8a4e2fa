//! The state and the buttons of a schedule, which both the list and its own page show.

use std::time::Duration;

use maud::{Html, html};
use vtq::MessageId;
use vtq::schedule::{ScheduleInfo, ScheduleState};

use crate::privileges::Action;
use crate::search::criteria::Params;
use crate::view::{PAUSE_REASON, Visitor, notice};
use crate::words::{Clock, duration, number};

/// An active schedule is shown as late when its run has been due for this long.
const LATE_AFTER: Duration = Duration::from_secs(60);

/// Returns the parameters that select what a page shows, so that an action can return to it.
pub(crate) fn selection(params: &Params) -> Params {
    let mut params = params.clone();
    params.0.retain(|(name, _)| matches!(name.as_str(), "name" | "filter" | "show" | "page"));
    params
}

/// Returns the parameters of a schedule's own page.
pub(super) fn page_of(schedule: &ScheduleInfo) -> Params {
    Params::default().with("name", &schedule.name)
}

pub(super) fn is_late(schedule: &ScheduleInfo, clock: &Clock) -> bool {
    schedule.state == ScheduleState::Active
        && schedule.next_at.is_some_and(|at| clock.since(at) >= LATE_AFTER)
}

/// Describes the time of the next run, unless that falls into a pause.
pub(super) fn next_run(schedule: &ScheduleInfo, clock: &Clock) -> Option<String> {
    let at = schedule.next_at?;
    if schedule.state == ScheduleState::Paused && schedule.paused_until.is_none_or(|until| at < until) {
        return None;
    }
    Some(match clock.until(at) {
        Duration::ZERO => format!("{}, {} ago", clock.when(at), duration(clock.since(at))),
        remaining => format!("{}, in {}", clock.when(at), duration(remaining)),
    })
}

pub(super) fn state(schedule: &ScheduleInfo, clock: &Clock) -> Html {
    html! {
        @if is_late(schedule, clock) { b.retry { "late" } } @else { (schedule.state) }
        @if let Some(until) = schedule.paused_until.filter(|_| schedule.state == ScheduleState::Paused) { " until " (clock.when(until)) }
        @if let Some(why) = schedule.error.as_ref().or(schedule.pause_reason.as_ref().filter(|reason| *reason != PAUSE_REASON)) { ": " (why) }
        @if let Some(why) = schedule.skip_reason() { ": " (why) }
        @if schedule.skipped_total > 0 { ". Missed runs skipped: " (number(schedule.skipped_total)) }
        @if let Some(at) = schedule.last_overlap_at {
            ". Overlapping runs skipped: " (number(schedule.overlap_total)) ", most recently " (clock.when(at))
        }
    }
}

/// Renders the result of the visitor's last action, if it was on this schedule and the state does not show it.
pub(super) fn report(schedule: &ScheduleInfo, params: &Params) -> Html {
    let id = params.get("id").filter(|_| params.get("ran") == Some(&schedule.name));
    html! {
        @if let Some(id) = id.and_then(|id| id.parse::<MessageId>().ok()) {
            @let message = format!("{}/{id}", schedule.queue);
            (notice(&html! { p { b { bdi { (schedule.name) } } " sent the message " a.m href=(format!("/q/{message}")) { (message) } "." } }))
        } @else if params.get("already_paused") == Some(&schedule.name) && schedule.state == ScheduleState::Paused {
            (notice(&html! { p { b { bdi { (schedule.name) } } " is already paused. Its reason and its end were not changed." } }))
        }
    }
}

/// Returns whether the page asks the visitor to confirm a run of this paused schedule.
pub(super) fn is_confirming(schedule: &ScheduleInfo, params: &Params) -> bool {
    schedule.state == ScheduleState::Paused && params.get("confirm") == Some("run")
}

pub(super) fn buttons(schedule: &ScheduleInfo, params: &Params, visitor: &Visitor) -> Html {
    if !visitor.may(Action::Plan, &schedule.queue) {
        return Html::default();
    }
    let keys = [&schedule.unique_key, &schedule.group_key, &schedule.exclusive_key];
    let send = if keys.iter().any(|key| key.is_some()) { Action::SendWithKey } else { Action::Send };
    let may_run = visitor.may(send, &schedule.queue);
    let label = |text: &str| format!("{text}: {}", schedule.name);
    let button = |action: &str, text: &str| {
        html! { button.btn.quiet name="do" value=(action) aria-label=(label(text)) { (text) } }
    };
    html! {
        form method="post" action=(selection(params).url("/schedules")) {
            input type="hidden" name="schedule" value=(schedule.name);
            @if is_confirming(schedule, params) {
                @if may_run { (button("run", "Run once")) }
                a.btn.quiet href=(page_of(schedule).url("/schedules")) { "Cancel" }
            } @else if schedule.state == ScheduleState::Paused {
                (button("resume", "Resume"))
                @if may_run { a.btn.quiet href=(page_of(schedule).with("confirm", "run").url("/schedules")) aria-label=(label("Run now")) { "Run now" } }
            } @else {
                (button("pause", "Pause"))
                @if may_run { (button("run", "Run now")) }
            }
        }
    }
}
