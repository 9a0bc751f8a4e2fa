//! The list of schedules.

pub(crate) mod runs;

use maud::{Markup, html};
use vtq::MessageId;
use vtq::schedule::{ScheduleInfo, ScheduleOutcome, ScheduleState};

use super::{Tab, View, Visitor};
use crate::privileges::Action;
use crate::search::criteria::Params;
use crate::words::{capitalize, duration, number};

/// `sent` is the schedule that the visitor has just run, and the message that it sent.
pub(crate) fn view(
    schedules: &[(ScheduleInfo, ScheduleOutcome)],
    sent: Option<(&ScheduleInfo, MessageId)>,
    visitor: &Visitor,
) -> View {
    let clock = &visitor.clock;
    let next = schedules
        .iter()
        .map(|(schedule, _)| schedule)
        .filter(|schedule| schedule.state == ScheduleState::Active)
        .filter_map(|schedule| schedule.next_at)
        .min();
    let all = match schedules.len() {
        0 => "There are no schedules.".to_owned(),
        1 => "One schedule.".to_owned(),
        some => format!("{} schedules.", capitalize(&number(some as u64))),
    };
    let title =
        format!("{all}{}", next.map(|at| format!(" Next run: {}.", clock.when(at))).unwrap_or_default());
    let body = html! {
        h1 { (title) }
        @if let Some((schedule, id)) = sent {
            @let message = format!("{}/{id}", schedule.queue);
            div.notice #notice role="status" { p { b { bdi { (schedule.name) } } " sent the message " a.m href=(format!("/q/{message}")) { (message) } "." } }
        }
        @if schedules.is_empty() {
            p.lead { "A schedule sends a message at the times of a cron expression, or at an interval. To add one, run: " (super::command("vtq schedule add nightly --cron '30 2 * * *' --queue reports --message '\"nightly\"'")) }
        } @else {
            section.first {
                h2.sr { "Schedules" }
                table {
                    thead { tr { th { "Schedule" } th { "Queue" } th { "Cron" } th { "Next run" } th { "Last run" } th { "Last outcome" } th { "State" } @if visitor.rights.may_act { th { span.sr { "Actions" } } } } }
                    tbody {
                        @for (schedule, last) in schedules {
                            tr {
                                td { a.m href=(Params::default().with("name", &schedule.name).url("/schedules")) { (schedule.name) } }
                                td { (super::queue_link(&schedule.queue)) }
                                td { span.m { (schedule.cron) } " " (schedule.timezone) }
                                td.z[schedule.next_at.is_none()] data-l="next" {
                                    @match schedule.next_at { Some(at) => { (clock.when(at)) ", in " (duration(clock.until(at))) }, None => "–" }
                                }
                                td.z[schedule.last_tick_at.is_none()] data-l="last" { (schedule.last_tick_at.map_or_else(|| "–".to_owned(), |at| clock.when(at))) }
                                td.z[last.outcome.is_none()] data-l="outcome" {
                                    @match last.outcome { Some(outcome) => (runs::outcome(outcome)), None => "–" }
                                }
                                td.why[schedule.state == ScheduleState::Active && schedule.skip_reason().is_none()] {
                                    (schedule.state) @if let Some(why) = schedule.error.as_ref().or(schedule.pause_reason.as_ref().filter(|reason| *reason != super::PAUSE_REASON)) { ": " (why) }
                                    @if let Some(why) = schedule.skip_reason() { ": " (why) }
                                    @if schedule.skipped_total > 0 { ". Missed runs skipped: " (number(schedule.skipped_total)) }
                                    @if let Some(at) = schedule.last_overlap_at {
                                        ". Overlapping runs skipped: " (number(schedule.overlap_total)) ", most recently " (clock.when(at))
                                    }
                                }
                                @if visitor.rights.may_act { td.buttons { (buttons(schedule, visitor)) } }
                            }
                        }
                    }
                }
            }
        }
    };
    View { tab: Tab::Schedules, ..View::new(title, body, "vtq schedule list") }
}

fn buttons(schedule: &ScheduleInfo, visitor: &Visitor) -> Markup {
    if !visitor.may(Action::Plan, &schedule.queue) {
        return Markup::default();
    }
    let keys = [&schedule.unique_key, &schedule.group_key, &schedule.exclusive_key];
    let send = if keys.iter().any(|key| key.is_some()) { Action::SendWithKey } else { Action::Send };
    let button = |action: &str, text: &str| {
        html! { button.btn.quiet name="do" value=(action) aria-label=(format!("{text}: {}", schedule.name)) { (text) } }
    };
    html! {
        form method="post" action="/schedules" {
            input type="hidden" name="schedule" value=(schedule.name);
            @if schedule.state == ScheduleState::Paused { (button("resume", "Resume")) } @else { (button("pause", "Pause")) }
            @if visitor.may(send, &schedule.queue) { (button("run", "Run now")) }
        }
    }
}
