//! The page of one schedule, with its recent runs.

use maud::{Html, html};
use vtq::schedule::{Run, RunOutcome, ScheduleInfo};

use super::parts::{buttons, is_confirming, next_run, report, state};
use crate::access::Field;
use crate::search::criteria::Params;
use crate::view::{Tab, View, Visitor, queue_link};
use crate::words::number;

pub(crate) fn view(schedule: &ScheduleInfo, runs: &[Run], params: &Params, visitor: &Visitor) -> View {
    let name = &schedule.name;
    let body = html! {
        p.crumb { a href="/schedules" { "Schedules" } }
        h1 {
            @if is_confirming(schedule, params) { bdi { (name) } " is paused. Run it once anyway?" }
            @else { "Runs of " bdi { (name) } }
        }
        p.lead {
            "Sends to " (queue_link(&schedule.queue)) " on the schedule " b.m { (vtq::schedule::readable(&schedule.cron)) } " (" (schedule.timezone) ")."
            @if let Some(next) = next_run(schedule, &visitor.clock) { br; "Next run: " (next) }
            br; "State: " (state(schedule, &visitor.clock))
        }
        div.act { (buttons(schedule, params, visitor)) }
        (report(schedule, params))
        @if runs.is_empty() {
            p.lead { "This schedule has no recorded runs." }
        } @else {
            section.first {
                h2.sr { "Recent runs" }
                table {
                    thead { tr { th { "Due" } th { "Outcome" } th { "Message" } th { "Ended" } th { "Details" } } }
                    tbody { @for run in runs { (row(run, visitor)) } }
                }
            }
        }
    };
    let separator = if name.starts_with('-') { "-- " } else { "" };
    let command = format!("vtq schedule runs {separator}'{}'", name.replace('\'', r"'\''"));
    View { tab: Tab::Schedules, ..View::new(format!("Runs of {name}"), body, command.as_str()) }
}

fn row(run: &Run, visitor: &Visitor) -> Html {
    let error = visitor.access.reveal(&run.queue, run.id.as_slice()).text(Field::Error, run.error.as_deref());
    html! {
        tr {
            td { (visitor.clock.when(run.due_at)) @if run.is_manual { " (manual)" } }
            td { (outcome(run.outcome)) @if run.count > 1 { ", " (number(run.count)) " runs in a row" } }
            td.z[run.id.is_none()] {
                @match run.id {
                    Some(id) => { a.m href=(format!("/q/{}/{id}", run.queue)) { (run.queue) "/" (id) } },
                    None => "–",
                }
            }
            td.z[run.ended_at.is_none()] data-l="ended" {
                @match run.ended_at { Some(at) => (visitor.clock.when(at)), None => "–" }
            }
            td.why { bdi { (error.map_or_else(|| explanation(run.outcome).to_owned(), vtq::error_summary)) } }
        }
    }
}

pub(super) fn outcome(outcome: RunOutcome) -> Html {
    html! { @if outcome.is_failure() { b.dead { (outcome) } } @else { (outcome) } }
}

fn explanation(outcome: RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::Missed => "No worker sent it in time.",
        RunOutcome::Paused => "The schedule was paused.",
        RunOutcome::Overlap => {
            "An earlier message had the unique key, or the run was sent under another name."
        }
        RunOutcome::Unknown => "It was sent, but its end was not recorded.",
        _ => "",
    }
}
