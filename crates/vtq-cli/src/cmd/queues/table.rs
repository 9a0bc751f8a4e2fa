//! The queues as a table.

use std::time::Duration;

use vtq::admin::{HealthState, Metrics, QueueHealth, Throughput};

use crate::output::{Cell, Table, Tone, age, brief};
use crate::support::metrics::{EXACT_COUNT_LIMIT, health_cell};

/// A queue, with its statistics for the last minute if they are available.
pub(super) struct Row {
    pub(super) metrics: Metrics,
    pub(super) health: QueueHealth,
    pub(super) throughput: Option<Throughput>,
}

pub(super) fn of(queues: &[Row]) -> Table {
    let has = |count: fn(&Metrics) -> Option<u64>| {
        queues.iter().any(|row| count(&row.metrics).is_some_and(|ct| ct > 0))
    };
    let (has_exhausted, has_expired) = (has(|queue| queue.exhausted), has(|queue| queue.expired));
    let has_waiting = has(|queue| queue.waiting);
    let mut heads = vec!["queue", "ready", "in flight", "delayed", "retrying"];
    heads.extend(has_waiting.then_some("waiting"));
    heads.extend(has_exhausted.then_some("exhausted"));
    heads.extend(has_expired.then_some("expired"));
    heads.extend(["dead", "oldest", "done/min", "wait", "run", "last error", "state"]);
    let mut table = Table::new(heads).spare(&[
        "dead",
        "in flight",
        "oldest",
        "retrying",
        "done/min",
        "delayed",
        "waiting",
        "exhausted",
        "expired",
        "run",
        "wait",
        "last error",
    ]);
    for Row { metrics: queue, health, throughput } in queues {
        let estimated = Estimated::of(queue);
        let mut row = vec![
            Cell::text(&queue.queue),
            count(queue.ready, estimated.due),
            count(queue.in_flight, estimated.due),
            count(queue.delayed, estimated.later),
            count(queue.retrying, estimated.later),
        ];
        row.extend(has_waiting.then(|| count(queue.waiting, estimated.later)));
        row.extend(has_exhausted.then(|| count(queue.exhausted, estimated.due)));
        row.extend(has_expired.then(|| count(queue.expired, estimated.due)));
        let dead = count(queue.dead, estimated.dead);
        row.push(if queue.dead.is_some_and(|ct| ct > 0) { dead.tone(Tone::Bad) } else { dead });
        row.push(match (queue.ready, queue.oldest_ready_age) {
            (None, _) => Cell::text("?"),
            (_, None) => Cell::text("-").tone(Tone::Faint),
            (_, Some(oldest)) => Cell::text(brief(oldest)).short(age(oldest)),
        });
        row.extend(done(throughput.as_ref()));
        row.push(Cell::optional(queue.last_error_class.as_deref()));
        let state = health_cell(health, queue.paused_until);
        let has_details =
            health.state != HealthState::Healthy && (health.detail.is_some() || queue.paused_until.is_some());
        row.push(if has_details { state.summary(health.label()) } else { state.short(health.label()) });
        table.row(row);
    }
    table
}

/// Returns the cells for the last minute: completed messages, p95 wait time and p95 run time.
fn done(throughput: Option<&Throughput>) -> [Cell; 3] {
    let most =
        |durations: Option<(Duration, Duration)>| Cell::optional(durations.map(|(_, most)| brief(most)));
    let done = throughput.and_then(|throughput| Some((throughput.done?, throughput.is_estimated)));
    [
        done.map_or_else(
            || Cell::number("-").tone(Tone::Faint),
            |(done, is_estimate)| count(Some(done), is_estimate),
        ),
        most(throughput.and_then(|throughput| throughput.waited)),
        most(throughput.and_then(|throughput| throughput.ran)),
    ]
}

/// Which groups of counts reached the counting limit, and so are estimates.
struct Estimated {
    due: bool,
    later: bool,
    dead: bool,
}

impl Estimated {
    fn of(queue: &Metrics) -> Self {
        let is_many = |counts: &[Option<u64>]| {
            queue.is_estimated && counts.iter().flatten().sum::<u64>() >= EXACT_COUNT_LIMIT
        };
        Self {
            due: is_many(&[queue.ready, queue.in_flight, queue.exhausted, queue.expired]),
            later: is_many(&[queue.delayed, queue.retrying, queue.waiting]),
            dead: is_many(&[queue.dead]),
        }
    }
}

fn count(count: Option<u64>, is_estimate: bool) -> Cell {
    match count {
        None => Cell::number("?"),
        Some(number) if is_estimate => Cell::number(format!("~{number}")),
        Some(number) => Cell::number(number),
    }
}
