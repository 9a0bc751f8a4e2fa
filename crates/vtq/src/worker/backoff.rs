//! Backoff for a queue that fails while the database is available, because its table is locked or dropped, or a
//! privilege is missing. The queue is retried with growing delays, and does not block other queues. The fetcher and the
//! settler each have a separate backoff.

use std::time::{Duration, Instant};

use crate::error::{Error, chain};
use crate::worker::connection::{LOCK_TIMEOUT, RetryDelay};
use crate::worker::event::WorkerEvent;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::state::Shared;

/// The errors of one queue since its last successful statement.
#[derive(Debug, Default)]
pub(crate) struct QueueBackoff {
    /// When the first error occurred.
    pub(crate) since: Option<Moment>,
    /// When the queue is to be tried again.
    pub(crate) retry_at: Option<Instant>,
    /// Whether an event has reported them.
    pub(crate) is_reported: bool,
    retry_delay: RetryDelay,
}

impl QueueBackoff {
    /// Records an error, and returns whether it is persistent, which means permanent or not the first in a row. A
    /// persistent error is reported once.
    pub(crate) fn note(&mut self, shared: &Shared, queue: usize, error: &Error) -> bool {
        self.retry_at = Some(Instant::now() + self.retry_delay.next());
        // A probe fails after a few milliseconds, and many locks last a little longer.
        let patience = if error.is_lock_timeout() { LOCK_TIMEOUT } else { Duration::ZERO };
        let lasts = self.since.is_some_and(|since| since.elapsed() >= patience) || !error.is_retryable();
        self.since.get_or_insert_with(Moment::now);
        if lasts && !std::mem::replace(&mut self.is_reported, true) {
            let queue = shared.queues[queue].name.clone();
            shared
                .events
                .emit_with_cause(WorkerEvent::QueueTrouble { queue, error: chain(error) }, Some(error));
        }
        lasts
    }

    /// Resets the backoff after a statement succeeded.
    pub(crate) fn end(&mut self, shared: &Shared, queue: usize) {
        if std::mem::take(self).is_reported {
            shared.events.emit(WorkerEvent::QueueBack { queue: shared.queues[queue].name.clone() });
        }
    }

    /// The time of the next retry, if it is in the future.
    pub(crate) fn waits_until(&self) -> Option<Instant> {
        self.retry_at.filter(|at| *at > Instant::now())
    }
}
