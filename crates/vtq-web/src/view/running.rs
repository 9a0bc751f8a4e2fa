//! The list of running jobs, on the overview, on the page of a queue and on the page of the workers.

use std::time::Duration;

use maud::{Html, html};
use vtq::admin::RunningMessage;

use super::Visitor;
use super::error_text::cut;
use crate::access::Field;
use crate::watch::jobs::{MAX_RUNNING, Running};
use crate::words::{duration, worker_name};

/// The overview lists a job once it has run for this long.
const LONG: Duration = Duration::from_secs(60);
/// The number of rows on a page that is about something else.
const FEW: usize = 5;

type Job = (String, RunningMessage);

fn long_running<'a>(running: Option<&'a Running>, visitor: &Visitor) -> &'a [Job] {
    let all = running.map_or(&[][..], Vec::as_slice);
    &all[..all.partition_point(|(_, job)| visitor.clock.since(job.started_at) >= LONG)]
}

/// Renders a link to the overview's list of long jobs, which many queues push off the screen.
pub(super) fn link_to_long_jobs(running: Option<&Running>, visitor: &Visitor) -> Html {
    html! {
        @if let Some((_, job)) = long_running(running, visitor).first() {
            a.why href="#running" { "Longest running job: " (duration(visitor.clock.since(job.started_at))) }
        }
    }
}

/// Renders the jobs that have run for over a minute.
pub(super) fn on_overview(running: Option<&Running>, visitor: &Visitor) -> Html {
    let long = long_running(running, visitor);
    let more = html! { a href="/workers#running" { "All running jobs" } };
    section("Running for over a minute", &long[..long.len().min(FEW)], &more, visitor)
}

pub(super) fn of_queue(queue: &str, running: Option<&Running>, visitor: &Visitor) -> Html {
    let all = running.map_or(&[][..], Vec::as_slice);
    let more = html! { @if all.len() > FEW { a href=(format!("/q/{queue}/messages?state=in_flight")) { "All messages in flight" } } };
    section("Running, longest first", &all[..all.len().min(FEW)], &more, visitor)
}

pub(super) fn of_workers(running: Option<&Running>, visitor: &Visitor) -> Html {
    let all = running.map_or(&[][..], Vec::as_slice);
    let more = html! { @if all.len() == usize::from(MAX_RUNNING) { "Only the first " (MAX_RUNNING) " are listed." } };
    section("Running, longest first", all, &more, visitor)
}

fn section(heading: &str, jobs: &[Job], more: &Html, visitor: &Visitor) -> Html {
    html! {
        @if !jobs.is_empty() {
            section #running {
                div.heading { h2 { (heading) } span.why { (more) } }
                table {
                    thead { tr { th { "Message" } th { "Kind" } th.n { "Run time" } th { "Worker" } th { "Progress" } } }
                    tbody { @for (queue, job) in jobs { (row(queue, job, visitor)) } }
                }
            }
        }
    }
}

fn row(queue: &str, job: &RunningMessage, visitor: &Visitor) -> Html {
    let ids = [job.id];
    let note = visitor.access.reveal(queue, &ids).text(Field::ProgressNote, job.note.as_deref());
    html! {
        tr {
            td { a.m href=(format!("/q/{queue}/{}", job.id)) { (queue) "/" (job.id) } }
            td.z[job.kind.is_none()] { bdi { (cut(job.kind.as_deref().unwrap_or("–"), 60)) } }
            td.n.when data-l="run time" { (duration(visitor.clock.since(job.started_at))) }
            td.z[job.worker_id.is_none()] { span.m { (job.worker_id.as_deref().map_or("–", worker_name)) } }
            td.why {
                @match job.state.as_str() {
                    "stopping" => span.retry { "interrupted, stopping" },
                    "prefetched" => "starting or prefetched",
                    _ => {
                        @if let Some(percent) = job.percent { (percent.floor()) "% " }
                        @if let Some(note) = note { bdi { (cut(note, 80)) } " " }
                        @if let Some(at) = job.reported_at { "(" (duration(visitor.clock.since(at))) " ago)" }
                    }
                }
            }
        }
    }
}
