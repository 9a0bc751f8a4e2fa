//! The list of workers.

use maud::{Html, html};
use vtq::admin::{WorkerInfo, WorkerState};

use super::{Tab, View, Visitor};
use crate::watch::Snapshot;
use crate::watch::jobs::Running;
use crate::words::{capitalize, count, duration, number};

pub(crate) fn view(snapshot: &Snapshot, jobs: Option<&Running>, visitor: &Visitor) -> View {
    let workers = &snapshot.workers;
    let running = workers.iter().filter(|worker| worker.state() == WorkerState::Running).count() as u64;
    let gone = workers
        .iter()
        .filter(|worker| worker.state() == WorkerState::Gone)
        .max_by_key(|worker| worker.heartbeat_at);
    let runs = match running {
        0 => "No workers are running.".to_owned(),
        1 => "One worker is running.".to_owned(),
        some => format!("{} workers are running.", capitalize(&number(some))),
    };
    let died = gone.map(|worker| {
        format!(
            " Last worker lost: {}:{}, at {}.",
            worker.host,
            worker.pid,
            visitor.clock.when(worker.heartbeat_at)
        )
    });
    let title = format!("{runs}{}", died.unwrap_or_default());
    let all: Vec<&WorkerInfo> = workers.iter().collect();
    let body = html! {
        h1 { (title) }
        @if all.is_empty() {
            p.lead { "Workers that shut down cleanly are removed from this list. To start a worker that runs a command for each message, run: " (super::command("vtq start --queues QUEUE --exec 'COMMAND'")) }
        } @else {
            section.first { h2.sr { "Workers" } (table(&all, snapshot, true, visitor)) }
            (stuck_handlers(&all, None, visitor))
        }
        (super::blocked::lost_jobs(&snapshot.queues, visitor))
        (super::running::of_workers(jobs, visitor))
    };
    View { tab: Tab::Workers, ..View::new(title, body, "vtq status") }
}

/// Renders the stuck handlers of one queue or of all, if there are any.
pub(super) fn stuck_handlers(workers: &[&WorkerInfo], queue: Option<&str>, visitor: &Visitor) -> Html {
    let all =
        workers.iter().flat_map(|worker| worker.stuck_handlers.iter().map(move |handler| (worker, handler)));
    let stuck: Vec<_> = all.filter(|(_, handler)| queue.is_none_or(|queue| queue == handler.queue)).collect();
    html! {
        @if !stuck.is_empty() {
            section {
                h2 { "Stuck handlers" }
                p.why { "These handlers are still running after their timeout and grace period. Restart their workers to stop them." }
                table {
                    thead { tr { th { "Message" } th { "Kind" } th.n { "Attempt" } th { "Started" } th { "Worker" } } }
                    tbody {
                        @for (worker, handler) in stuck {
                            tr {
                                td { a.m href=(format!("/q/{}/{}", handler.queue, handler.id)) { (handler.queue) "/" (handler.id) } }
                                td { (handler.kind.as_deref().unwrap_or("–")) }
                                td.n data-l="attempt" { (handler.attempt) }
                                td data-l="started" { (visitor.clock.when(handler.started_at)) }
                                td { span.m { (worker.id) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders one row per worker. `serves` adds a column with its queues.
pub(super) fn table(workers: &[&WorkerInfo], snapshot: &Snapshot, serves: bool, visitor: &Visitor) -> Html {
    if workers.is_empty() {
        return html! { p.why { "No registered workers. SQL workers are listed only if they set vtq.worker." } };
    }
    html! {
        table {
            thead {
                tr {
                    th { "Worker" }
                    @if serves { th { "Queues" } }
                    th.n { "In flight" } th.n { "Heartbeat" } th.n { "Last read" } th { "Started" }
                }
            }
            tbody {
                @for worker in workers {
                    @let state = worker.state();
                    tr {
                        td { span.m { (worker.id) } @if state != WorkerState::Running { " " span.retry { (state) } } }
                        @if serves { td { (worker.queues.join(", ")) } }
                        td.n data-l="in flight" { (count(in_flight(worker, snapshot))) }
                        td.n data-l="heartbeat" { (duration(worker.heartbeat_age)) " ago" }
                        td.n data-l="last read" { @match worker.last_claim_age { Some(age) => { (duration(age)) " ago" }, None => "–" } }
                        td data-l="started" { (visitor.clock.when(worker.started_at)) }
                    }
                }
            }
        }
    }
}

/// Returns how many jobs a worker holds. The last heartbeat of a lost worker has a count that outlasts its leases.
fn in_flight(worker: &WorkerInfo, snapshot: &Snapshot) -> u64 {
    if worker.state() != WorkerState::Gone {
        return worker.in_flight.unsigned_abs().into();
    }
    let lost_jobs = snapshot.queues.iter().flat_map(|queue| &queue.blocked.lost_jobs);
    lost_jobs.filter(|job| job.worker_id == worker.id).count() as u64
}
