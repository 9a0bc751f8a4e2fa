//! A queue that cannot be served while the database can be reached: its table is locked or gone, or a right is missing. It
//! is tried again after growing waits and holds up no other queue. The fetcher and the settler each keep this for themselves.

use std::time::Instant;

use crate::error::{Error, chain};
use crate::worker::connection::RetryDelay;
use crate::worker::event::WorkerEvent;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::state::Shared;

/// The errors of one queue since a statement on it last went through.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    /// When the first of them came.
    pub(crate) since: Option<Moment>,
    /// When the queue is to be tried again.
    pub(crate) retry_at: Option<Instant>,
    /// Whether an event has reported them.
    pub(crate) is_reported: bool,
    retry_delay: RetryDelay,
}

impl Trouble {
    /// Takes note of an error, and tells whether the trouble lasts. An error that may pass does not count as lasting until
    /// it comes again. What lasts is reported once.
    pub(crate) fn note(&mut self, shared: &Shared, queue: usize, error: &Error) -> bool {
        self.retry_at = Some(Instant::now() + self.retry_delay.next());
        let lasts = self.since.is_some() || !error.is_retryable();
        self.since.get_or_insert_with(Moment::now);
        if lasts && !std::mem::replace(&mut self.is_reported, true) {
            let queue = shared.queues[queue].name.clone();
            shared.events.emit(WorkerEvent::QueueTrouble { queue, error: chain(error) });
        }
        lasts
    }

    /// Takes note that a statement went through.
    pub(crate) fn end(&mut self, shared: &Shared, queue: usize) {
        if std::mem::take(self).is_reported {
            shared.events.emit(WorkerEvent::QueueBack { queue: shared.queues[queue].name.clone() });
        }
    }

    /// When the queue is to be tried again, if that is yet to come.
    pub(crate) fn waits_until(&self) -> Option<Instant> {
        self.retry_at.filter(|at| *at > Instant::now())
    }
}
