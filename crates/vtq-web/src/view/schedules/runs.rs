//! The recent runs of one schedule.

use maud::{Markup, html};
use vtq::schedule::{Run, RunOutcome};

use crate::access::Field;
use crate::view::{Tab, View, Visitor};
use crate::words::number;

pub(crate) fn view(name: &str, runs: &[Run], visitor: &Visitor) -> View {
    let body = html! {
        h1 { "Runs of " bdi { (name) } }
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

fn row(run: &Run, visitor: &Visitor) -> Markup {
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
            td.why { bdi { (error.unwrap_or(explanation(run.outcome))) } }
        }
    }
}

pub(super) fn outcome(outcome: RunOutcome) -> Markup {
    html! { @if outcome.is_failure() { b.dead { (outcome) } } @else { (outcome) } }
}

fn explanation(outcome: RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::Missed => "No worker sent it in time.",
        RunOutcome::Paused => "The schedule was paused.",
        RunOutcome::Overlap => "An earlier message had the unique key.",
        RunOutcome::Unknown => "It was sent, but its end was not recorded.",
        _ => "",
    }
}
