//! Buffers outcomes, and retries until the database has recorded them.

use std::time::{Duration, Instant};

use crate::error::{Error, ErrorKind};
use crate::queue::settle;
use crate::worker::backoff::QueueBackoff;
use crate::worker::connection::Session;
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::mutex::lock;
use crate::worker::settle::finish::{Recorded, account_for};
use crate::worker::settle::record::Recorder;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// The interval between checks of whether a message is still locked.
const BETWEEN_LOCK_CHECKS: Duration = Duration::from_millis(500);

/// The unrecorded outcomes of one queue. Errors in one queue do not block the others.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    queue: usize,
    waiting: Vec<Ended>,
    /// Whether the waiting outcomes were sent before without getting a response.
    is_repeat: bool,
    backoff: QueueBackoff,
    /// Outcomes of messages that another transaction has locked. They are set aside, so that they do not block the rest.
    locked: Vec<Ended>,
    /// When to check those locks again; `None` while there are none.
    check_locks_at: Option<Instant>,
}

impl Backlog {
    pub(super) fn new(queue: usize) -> Self {
        Self { queue, ..Self::default() }
    }

    pub(super) fn push(&mut self, ended: Ended) {
        self.waiting.push(ended);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.locked.is_empty()
    }

    /// How long until something is to be tried again.
    pub(super) fn due_in(&self) -> Option<Duration> {
        let retry_at = self.backoff.retry_at.filter(|_| !self.waiting.is_empty());
        let due = retry_at.into_iter().chain(self.check_locks_at).min()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    /// Records the waiting outcomes, unless the queue is backing off after an error.
    pub(super) async fn settle(&mut self, shared: &Shared, session: &mut Session) {
        // The same transaction may hold more messages, and each would cost a lock timeout.
        let has_new_outcomes = !self.waiting.is_empty() && self.backoff.waits_until().is_none();
        if self.check_locks_at.is_some_and(|at| has_new_outcomes || at <= Instant::now()) {
            self.set_aside_locked(shared, session).await;
        }
        if self.waiting.is_empty() || self.backoff.waits_until().is_some() {
            return;
        }
        session.close_if_large();
        let Some(client) = session.client().await else { return };
        session.note_queue(self.queue, true);
        let recorder = Recorder::new(shared, &client, self.queue, self.is_repeat);
        match session.bounded("record outcomes", recorder.record(&self.waiting)).await {
            Ok(()) => {
                session.worked();
                self.backoff.end(shared, self.queue);
                self.waiting.clear();
                self.is_repeat = false;
            }
            Err(error) => {
                self.drop_recorded(shared);
                if error.is_lock_timeout() && self.set_aside_locked(shared, session).await {
                    // Record the outcomes of the unlocked messages immediately.
                    self.backoff.retry_at = Some(Instant::now());
                } else {
                    self.back_off(shared, session, &error);
                }
            }
        }
        if self.waiting.is_empty() {
            *lock(&shared.queues[self.queue].outcome_error) = None;
        }
        shared.wake.up(WakeReason::Recorded);
    }

    /// Drops the outcomes known to have been recorded before an error, so that they are not sent again.
    fn drop_recorded(&mut self, shared: &Shared) {
        let deliveries = shared.deliveries();
        self.waiting.retain(|ended| ended.is_late || deliveries.get(ended.queue, ended.lease).is_some());
    }

    /// Splits all outcomes into `locked` and `waiting` again. Returns whether a waiting one turned out to be locked.
    async fn set_aside_locked(&mut self, shared: &Shared, session: &mut Session) -> bool {
        let Some(client) = session.client().await else { return false };
        let ids: Vec<_> = self.locked.iter().chain(&self.waiting).map(|ended| ended.lease.id).collect();
        let look_up = settle::locked(&*client, &shared.queues[self.queue].name, &ids);
        let locked_ids = session.bounded("look up locks", look_up).await.unwrap_or_else(|error| {
            // Treat them all as waiting: the next try to record them will report the error.
            let wait = session.failed(&error).unwrap_or(BETWEEN_LOCK_CHECKS);
            self.backoff.retry_at = Some(Instant::now() + wait);
            Vec::new()
        });
        let is_locked = |ended: &Ended| locked_ids.contains(&ended.lease.id);
        let ids: Vec<_> =
            self.waiting.iter().filter(|ended| is_locked(ended)).map(|ended| ended.lease.id).collect();
        let has_found_more = !ids.is_empty();
        if has_found_more {
            let queue = shared.queues[self.queue].name.clone();
            shared.events.emit(WorkerEvent::OutcomesLocked { queue, ids });
        }
        (self.locked, self.waiting) =
            self.locked.drain(..).chain(self.waiting.drain(..)).partition(is_locked);
        self.check_locks_at = (!self.locked.is_empty()).then(|| Instant::now() + BETWEEN_LOCK_CHECKS);
        has_found_more
    }

    /// Schedules the next try after outcomes could not be recorded.
    fn back_off(&mut self, shared: &Shared, session: &mut Session, error: &Error) {
        let outcome_error = &shared.queues[self.queue].outcome_error;
        let since = lock(outcome_error).as_ref().map_or_else(Instant::now, |(since, _)| *since);
        *lock(outcome_error) = Some((since, error.code().map(str::to_owned)));
        if let Some(wait) = session.failed(error) {
            self.is_repeat = true;
            self.backoff.retry_at = Some(Instant::now() + wait);
            return;
        }
        // A statement that overlaps a rename can miss the queue once.
        let is_repeated = self.backoff.since.is_some();
        self.backoff.note(shared, self.queue, error);
        if is_repeated && error.kind() == ErrorKind::QueueNotFound {
            // The queue is gone, so its outcomes can never be recorded.
            for ended in self.waiting.drain(..) {
                account_for(shared, &[Recorded::new(&ended, Ending::LeaseLost)]);
            }
        }
    }
}
