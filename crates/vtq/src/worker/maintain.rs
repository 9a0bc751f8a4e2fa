//! Periodic maintenance of retention, partitions and compaction. Any worker of a queue may run it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::time::{Instant, timeout};

use crate::admin::maintain;
use crate::error::{Error, ErrorKind, Result, chain};
use crate::name::QueueName;
use crate::sql::call;
use crate::sql::param::Params;
use crate::sql::wire::Interval;
use crate::worker::connection::{LOCK_TIMEOUT, Open};
use crate::worker::event::WorkerEvent;
use crate::worker::lending::Lender;
use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

const WAS_MAINTAINED: &str = "SELECT FROM vtq._queue WHERE queue = $1 AND coalesce(maintained_at, created_at) BETWEEN now() - $2 AND now()";
const OVERDUE: &str = "SELECT queue FROM vtq._queue WHERE queue = ANY ($1) AND coalesce(maintained_at, created_at) < now() - $2 \
    ORDER BY coalesce(maintained_at, created_at)";
const WHAT: &str = "maintain a queue";

/// A worker that runs once begins no further maintenance after the first of these times, and gives up after the second.
const CATCH_UP_LIMITS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// How often a worker considers maintaining a busy and an idle queue. Jitter spreads the workers out, and the database lets
/// only one at a time maintain a queue.
const BUSY: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(300);
/// With more queues than this, `IDLE` grows in proportion, so that the idle queues together cost no more.
const IDLE_QUEUES: usize = 50;
/// The limit of that growth. `vtq doctor` reports a queue that has not been maintained for two hours.
const LONGEST_IDLE: Duration = Duration::from_secs(90 * 60);
/// The maximum number of batches per round. Remaining rows are removed in the next round.
const BATCHES: usize = 20;
/// After this many deliveries a queue is maintained at the `BUSY` interval, however many other queues the worker has.
const MANY: u64 = 1000;

/// When a queue was last maintained.
struct Last {
    at: Instant,
    /// How many of its deliveries had ended by then.
    ended_ct: u64,
    /// The jitter factor for the next interval.
    part: f64,
    is_first: bool,
}

impl Last {
    fn now(shared: &Shared, queue: usize) -> Self {
        let ended_ct = shared.queues[queue].ended_ct.load(Ordering::Relaxed);
        Self { at: Instant::now(), ended_ct, part: rand::random_range(0.5..1.0), is_first: false }
    }

    /// The state at the worker's start. A worker may restart more often than a long idle interval, so the first
    /// maintenance can come at any time within it.
    fn first(shared: &Shared, queue: usize) -> Self {
        let last = Self { is_first: true, ..Self::now(shared, queue) };
        if shared.queues.current_ct() > IDLE_QUEUES { Self { part: rand::random(), ..last } } else { last }
    }

    /// The time until the next maintenance, based on the queue's activity since the last.
    fn due_in(&self, shared: &Shared, queue: usize) -> Duration {
        let ended_ct = shared.queues[queue].ended_ct.load(Ordering::Relaxed) - self.ended_ct;
        let is_idle = ended_ct == 0 && shared.deliveries().of(&[queue]) == 0;
        let every = match ended_ct {
            _ if is_idle => idle_interval(shared),
            0..MANY => BUSY.mul_f64(shared.slowdown()),
            MANY.. => BUSY,
        };
        let sharers = if is_idle && is_oldest(shared, queue) { 1 } else { shared.pollers_of(queue) };
        let due_at = self.at + (every * sharers).min(LONGEST_IDLE).mul_f64(self.part);
        if is_idle && shared.awaits_poll(due_at.into_std()) {
            return IDLE;
        }
        due_at.saturating_duration_since(Instant::now())
    }

    /// How recent any session's maintenance must be for this worker to skip its own. At low load the oldest worker does all of
    /// it, because its plans take several megabytes in each session.
    fn skips_within(&self, shared: &Shared, queue: usize) -> Duration {
        let served = &shared.queues[queue];
        let pool = &shared.capsules[served.source.capsule];
        let is_busy = served.ended_ct.load(Ordering::Relaxed) - self.ended_ct >= MANY;
        if is_busy || self.is_first && shared.workers_of(queue) <= 1 {
            Duration::ZERO
        } else if pool.load() >= pool.concurrency {
            // The chart of the backlog needs a sample every minute.
            3 * BUSY
        } else if is_oldest(shared, queue) {
            IDLE / 2
        } else {
            2 * idle_interval(shared)
        }
    }
}

fn idle_interval(shared: &Shared) -> Duration {
    IDLE.mul_f64(shared.queues.current_ct().max(IDLE_QUEUES) as f64 / IDLE_QUEUES as f64)
}

fn is_oldest(shared: &Shared, queue: usize) -> bool {
    lock(&shared.queues[queue].setting).older_workers == 0
}

/// The maintenance loop.
pub(super) async fn run(shared: Arc<Shared>, lender: Arc<Lender>) {
    let mut last_reported = Vec::new();
    let mut last: Vec<Last> = Vec::new();
    loop {
        last.extend(shared.queues.indexes().skip(last.len()).map(|queue| Last::first(&shared, queue)));
        last_reported.resize(last.len(), None);
        let next = shared.queues.current().map(|queue| last[queue].due_in(&shared, queue)).min();
        tokio::select! {
            () = shared.close.cancelled() => return,
            () = tokio::time::sleep(next.unwrap_or(BUSY).min(BUSY)) => {}
        }
        for (queue, last) in last.iter_mut().enumerate() {
            if !shared.queues[queue].is_current() || !last.due_in(&shared, queue).is_zero() {
                continue;
            }
            let name = &shared.queues[queue].name;
            // Other parts of the worker report an unavailable database. The next round tries again.
            let (failure, cause) = match maintain(&shared, &lender, queue, last.skips_within(&shared, queue))
                .await
            {
                Ok(failed_steps) => (failed_steps, None),
                // The fetcher removes this queue.
                Err(error)
                    if error.kind() == ErrorKind::QueueNotFound && shared.queues[queue].source.is_pattern =>
                {
                    (None, None)
                }
                Err(error) => ((!error.is_retryable()).then(|| chain(&error)), Some(error)),
            };
            if let Some(error) = failure
                && last_reported[queue].replace(error.clone()).as_ref() != Some(&error)
            {
                let event = WorkerEvent::MaintenanceRefused { queue: name.clone(), error };
                shared.events.emit_with_cause(event, cause.as_ref());
            }
            *last = Last::now(&shared, queue);
        }
    }
}

/// Runs the overdue maintenance at the end of a worker that runs once, which may be too short for [`run`]. The queues that
/// have waited longest come first, so successive runs reach all of them.
pub(super) async fn catch_up(shared: &Shared) {
    let begin_until = Instant::now() + CATCH_UP_LIMITS.0;
    let work = async {
        let open = Open::new(shared, LOCK_TIMEOUT).await?;
        let served: Vec<_> = shared.queues.current().map(|queue| &shared.queues[queue].name).collect();
        let names: Vec<&str> = served.iter().map(|name| name.as_str()).collect();
        let params: Params<'_> = &[&names, &Interval(IDLE)];
        let lookup = call::values(&*open.client, WHAT, OVERDUE, params);
        let overdue: Vec<String> = open.client.bounded(CATCH_UP_LIMITS.1, WHAT, lookup).await?;
        for name in overdue {
            let queue = QueueName::new(&name)?;
            let failure = match run_batches(shared, &open, &queue, Some(begin_until)).await {
                Ok(failed_steps) => failed_steps,
                Err(error) if error.is_retryable() => return Err(error),
                Err(error) => Some(chain(&error)),
            };
            if let Some(error) = failure {
                shared.events.emit(WorkerEvent::MaintenanceRefused { queue, error });
            }
            if Instant::now() >= begin_until {
                break;
            }
        }
        Ok::<(), Error>(())
    };
    // The jobs are done, so a slow or unavailable database does not fail the worker. The next run tries again.
    let _ = timeout(CATCH_UP_LIMITS.1, work).await;
}

/// Maintains a queue, and describes the steps that failed, if any.
async fn maintain(
    shared: &Shared,
    lender: &Lender,
    queue: usize,
    skips_within: Duration,
) -> Result<Option<String>> {
    let limit = shared.vtq.statement_limit();
    let name = &shared.queues[queue].name;
    let (open, _loan) = lender.borrow_or_open(shared).await?;
    let client = &*open.client;
    let params: Params<'_> = &[&name.as_str(), &Interval(skips_within)];
    if !client.bounded(limit, WHAT, call::rows(client, WHAT, WAS_MAINTAINED, params)).await?.is_empty() {
        return Ok(None);
    }
    open.note_queue(queue, false);
    run_batches(shared, &open, name, None).await
}

/// Calls `vtq.maintain` until no expired rows are left, or `begin_until` has passed.
async fn run_batches(
    shared: &Shared,
    open: &Open,
    name: &QueueName,
    begin_until: Option<Instant>,
) -> Result<Option<String>> {
    let (client, limit) = (&*open.client, shared.vtq.statement_limit());
    let mut failed_steps = None;
    for _ in 0..BATCHES {
        let done = client.bounded(limit, WHAT, maintain::maintain(client, name)).await?;
        failed_steps = done.get("errors").and_then(Value::as_object).map(describe);
        // The next round continues the check of unfinished batches, so that many of them do not make each round slower.
        let has_more = done.get("has_more").is_some() && done.get("is_only_checking").is_none();
        if !has_more || begin_until.is_some_and(|until| Instant::now() >= until) {
            break;
        }
    }
    Ok(failed_steps)
}

fn describe(errors: &Map<String, Value>) -> String {
    let steps =
        errors.iter().map(|(step, error)| format!("step {step}: {}", error.as_str().unwrap_or_default()));
    steps.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn queue_is_maintained_early_only_for_its_own_activity() {
        let (shared, _) = Shared::example();
        let last = Last::now(&shared, 0);

        shared.tally().done = MANY;
        assert!(last.due_in(&shared, 0) >= IDLE / 2);

        shared.queues[0].ended_ct.store(1, Ordering::Relaxed);
        assert!(last.due_in(&shared, 0) <= BUSY);
    }
}
