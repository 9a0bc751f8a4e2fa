//! Long polls. Of the requests that wait for one queue, only the first queries the database, and it borrows a connection
//! only for each query. This needs no session, so it also works through a transaction pooler.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::extract::within;
use super::problem::Problem;
use crate::mutex::lock;
use crate::shutdown::StopWaiting;

pub(super) const MAX_LONG_POLLS: usize = 2_000;
/// Requests that wait for a message to change have their own limit, so that viewers cannot take the slots of workers.
pub(super) const MAX_STATUS_POLLS: usize = 1_000;
const MAX_WAIT_SECONDS: f64 = 60.0;
/// The shortest time between two reads of an empty queue.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// With many queues the interval grows, so that all of them together cause at most 200 reads per second.
const INTERVAL_PER_QUEUE: Duration = Duration::from_millis(5);
/// How many new requests for one queue read concurrently, so that a burst does not occupy the pool.
const CONCURRENT_FIRST_READS: usize = 8;

/// The long polls of one server.
#[derive(Debug)]
pub(super) struct LongPolls {
    slots: Slots,
    queues: Mutex<HashMap<String, Weak<Waiters>>>,
}

/// The requests that wait for one queue.
#[derive(Debug)]
struct Waiters {
    first_reads: Semaphore,
    /// Whether the latest read found nothing. New requests then wait for their turn without reading.
    is_idle: AtomicBool,
    /// Held by the request that polls. The others acquire it in order of arrival.
    turn: tokio::sync::Mutex<()>,
    wake_up: Notify,
}

/// Permission to wait until a deadline.
pub(super) struct Slot<'a> {
    pub(super) deadline: Instant,
    /// Ends the wait before the deadline.
    pub(super) stop: CancellationToken,
    _permit: SemaphorePermit<'a>,
}

impl Default for LongPolls {
    fn default() -> Self {
        Self { slots: Slots::new(MAX_LONG_POLLS), queues: Mutex::default() }
    }
}

/// Limits the number of waiting requests.
#[derive(Debug)]
pub(super) struct Slots {
    free: Semaphore,
    limit: usize,
}

impl Slots {
    pub(super) fn new(limit: usize) -> Self {
        Self { free: Semaphore::new(limit), limit }
    }

    /// Reserves a slot, unless the request does not want to wait.
    pub(super) fn reserve(
        &self,
        wait_seconds: Option<f64>,
        StopWaiting(stop): StopWaiting,
    ) -> Result<Option<Slot<'_>>, Problem> {
        let seconds = within("wait_seconds", wait_seconds.unwrap_or(0.0), 0.0..=MAX_WAIT_SECONDS)?;
        if seconds == 0.0 {
            return Ok(None);
        }
        let permit = self.free.try_acquire().map_err(|_| {
            let detail = format!("this server already has {} long polls; try again later", self.limit);
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "too_many_long_polls", detail)
        })?;
        Ok(Some(Slot { deadline: Instant::now() + Duration::from_secs_f64(seconds), stop, _permit: permit }))
    }
}

impl LongPolls {
    /// Reserves a slot for a read or a result.
    pub(super) fn reserve(
        &self,
        wait_seconds: Option<f64>,
        stop: StopWaiting,
    ) -> Result<Option<Slot<'_>>, Problem> {
        self.slots.reserve(wait_seconds, stop)
    }

    /// Repeats `read` until it returns something or the wait ends. The end of the wait never interrupts a read.
    pub(super) async fn poll<T, F>(
        &self,
        queue: &str,
        slot: &Slot<'_>,
        read: impl Fn() -> F,
    ) -> Result<Vec<T>, Problem>
    where
        F: Future<Output = Result<Vec<T>, Problem>>,
    {
        let waiters = self.waiters(queue);
        let read = || async {
            if slot.stop.is_cancelled() {
                return Ok(Vec::new());
            }
            let found = read().await?;
            waiters.is_idle.store(found.is_empty(), Ordering::Relaxed);
            Ok::<_, Problem>(found)
        };
        let permit = waiters.first_reads.acquire().await;
        if !waiters.is_idle.load(Ordering::Relaxed) {
            let found = read().await?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        drop(permit);
        let turn = slot.stop.run_until_cancelled(waiters.turn.lock());
        let Ok(Some(_turn)) = timeout_at(slot.deadline, turn).await else { return Ok(Vec::new()) };
        loop {
            let found = read().await?;
            let remaining = slot.deadline.saturating_duration_since(Instant::now());
            if !found.is_empty() || remaining.is_zero() || slot.stop.is_cancelled() {
                return Ok(found);
            }
            let woken = slot.stop.run_until_cancelled(waiters.wake_up.notified());
            let _ = timeout(self.interval().min(remaining), woken).await;
        }
    }

    /// Makes a waiting request read immediately, because this server has added a message.
    pub(super) fn wake(&self, queue: &str) {
        if let Some(waiters) = lock(&self.queues).get(queue).and_then(Weak::upgrade) {
            waiters.wake_up.notify_one();
        }
    }

    fn waiters(&self, queue: &str) -> Arc<Waiters> {
        let mut queues = lock(&self.queues);
        queues.get(queue).and_then(Weak::upgrade).unwrap_or_else(|| {
            let waiters = Arc::new(Waiters {
                first_reads: Semaphore::new(CONCURRENT_FIRST_READS),
                is_idle: AtomicBool::new(false),
                turn: tokio::sync::Mutex::default(),
                wake_up: Notify::new(),
            });
            queues.retain(|_, waiters| waiters.strong_count() > 0);
            queues.insert(queue.to_owned(), Arc::downgrade(&waiters));
            waiters
        })
    }

    fn interval(&self) -> Duration {
        let queues = lock(&self.queues).values().filter(|waiters| waiters.strong_count() > 0).count();
        interval_for(queues)
    }
}

/// Returns the time between two queries for one queue, while this many queues are polled.
pub(super) fn interval_for(queues: usize) -> Duration {
    MIN_INTERVAL.max(INTERVAL_PER_QUEUE * queues as u32)
}
