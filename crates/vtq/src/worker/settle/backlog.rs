//! Outcomes are kept until the database has taken them, and tried again when it has not.

use std::time::{Duration, Instant};

use crate::error::{Error, ErrorKind};
use crate::worker::connection::Session;
use crate::worker::event::Ending;
use crate::worker::settle::elsewhere::{self, Locked};
use crate::worker::settle::finish::finish;
use crate::worker::settle::record::record;
use crate::worker::shared::report::{Ended, Verdict};
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;
use crate::worker::trouble::Trouble;

/// Outcomes of one queue that are yet to be recorded. A queue in trouble does not hold up the others.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    queue: usize,
    waiting: Vec<Ended>,
    locked: Locked,
    trouble: Trouble,
    /// Whether these outcomes were sent before and the answer did not come.
    is_repeat: bool,
}

impl Backlog {
    pub(super) fn new(queue: usize) -> Self {
        Self { queue, ..Self::default() }
    }

    pub(super) fn push(&mut self, ended: Ended) {
        self.waiting.push(ended);
    }

    /// How long until something is to be tried again.
    pub(super) fn due_in(&self) -> Option<Duration> {
        let retry_at = self.trouble.retry_at.filter(|_| !self.waiting.is_empty());
        let due = retry_at.into_iter().chain(self.locked.due_at()).min()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.locked.is_empty()
    }

    /// Records what waits, unless the queue is in trouble.
    pub(super) async fn settle(&mut self, shared: &Shared, session: &mut Session) {
        if self.locked.due_at().is_some_and(|at| at <= Instant::now()) {
            self.set_aside_locked(shared, session).await;
        }
        if self.waiting.is_empty() || self.trouble.waits_until().is_some() {
            return;
        }
        let Some(client) = session.client(&shared.close).await else { return };
        let batch = &self.waiting;
        let result = session
            .bounded("record outcomes", record(shared, &client, self.queue, batch, self.is_repeat))
            .await;
        match result {
            Ok(()) => {
                session.worked();
                self.trouble.end(shared, self.queue);
                *self = Self { locked: std::mem::take(&mut self.locked), ..Self::new(self.queue) };
            }
            Err(error) => {
                let is_any_locked = error.is_lock_timeout() && self.set_aside_locked(shared, session).await;
                if is_any_locked {
                    // The outcomes of messages that are not locked are recorded at once.
                    self.trouble.retry_at = Some(Instant::now());
                } else {
                    self.back_off(shared, session, &error);
                }
            }
        }
        shared.wake.up(WakeReason::Recorded);
    }

    /// Takes note that outcomes could not be recorded, and when to try again.
    fn back_off(&mut self, shared: &Shared, session: &mut Session, error: &Error) {
        self.forget_recorded(shared);
        if let Some(wait) = session.failed(error) {
            self.is_repeat = true;
            self.trouble.retry_at = Some(Instant::now() + wait);
        } else if self.trouble.note(shared, self.queue, error) && error.kind() == ErrorKind::QueueNotFound {
            // Waiting cannot mend that the queue is gone, so its outcomes are given up.
            for ended in self.waiting.drain(..) {
                finish(shared, &[&ended], vec![Ending::LeaseLost]);
            }
        }
    }

    /// Sets aside the outcomes of messages that another transaction has locked, and answers whether there were new ones
    /// among them.
    async fn set_aside_locked(&mut self, shared: &Shared, session: &mut Session) -> bool {
        let Some(client) = session.client(&shared.close).await else { return false };
        self.forget_recorded(shared);
        let sorted = self.locked.sort(&*client, &shared.queues[self.queue].name, &mut self.waiting);
        match session.bounded("look up locks", sorted).await {
            Ok(is_any) => is_any,
            Err(error) => {
                // The outcomes that were set aside wait with the others again, whose next try finds out what is wrong.
                self.waiting.extend(self.locked.take());
                let wait = session.failed(&error).unwrap_or(elsewhere::LOOK_AGAIN);
                self.trouble.retry_at = Some(Instant::now() + wait);
                false
            }
        }
    }

    /// Drops what was recorded before an error, as far as that is known: it must not be sent again.
    fn forget_recorded(&mut self, shared: &Shared) {
        let flights = shared.flights();
        self.waiting.retain(|ended| {
            matches!(ended.verdict, Verdict::Late { .. }) || flights.get(ended.queue, ended.lease).is_some()
        });
    }
}
