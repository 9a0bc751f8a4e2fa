//! Finishes deliveries in this process, and sends their outcomes to the settler.

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::failure::Failure;
use crate::message::{Lease, MessageId};
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::cancel::CancelCause;
use crate::worker::handler::outcome::Outcome;
use crate::worker::shared::held::Phase;
use crate::worker::shared::report::{Ended, Report};
use crate::worker::shared::slots::Slots;
use crate::worker::shared::state::Shared;

impl Shared {
    /// Sends a finished attempt to the settler. It is reported as late if its lease was lost.
    pub(crate) fn report_run(&self, ended: Ended) {
        if let Err(ended) = self.hand_to_settler(ended) {
            // If the delivery is still held, another part of the worker has already ended and reported it.
            if self.deliveries().get(ended.queue, ended.lease).is_none() {
                self.emit_failure(&ended, Ending::LeaseLost, None);
            }
            self.report_late(&ended);
        }
    }

    /// Ends a delivery from outside its handler. Does nothing if the delivery has already ended.
    pub(crate) fn end(&self, queue: usize, lease: Lease, ran: Duration, outcome: Outcome) {
        let held = self.deliveries().get(queue, lease).map(|one| (one.attempt, one.cancel.output().blame));
        let (attempt, blame) = held.unwrap_or_default();
        let _ = self.hand_to_settler(Ended { blame, ..Ended::new(queue, lease, attempt, ran, outcome) });
    }

    /// Releases a message without using an attempt.
    pub(crate) fn release(&self, queue: usize, lease: Lease, why: &str) {
        self.end(queue, lease, Duration::ZERO, Outcome::released(why));
    }

    /// Releases all deliveries that have not started, apart from `except`, and returns them.
    pub(crate) fn release_waiting(&self, except: Option<(usize, Lease)>, why: &str) -> Vec<(usize, Lease)> {
        self.capsules.iter().for_each(Slots::clear);
        let mut waiting = self.deliveries().waiting();
        waiting.retain(|one| Some(*one) != except);
        for &(queue, lease) in &waiting {
            self.release(queue, lease, why);
        }
        waiting
    }

    /// Ends a delivery and sends it to the settler. Returns it as an error if its lease is lost or it has already
    /// ended.
    ///
    /// Both steps happen under one lock. The settler stops when no attempt is running and no outcome is pending, so the
    /// outcome must be sent before the attempt counts as finished.
    fn hand_to_settler(&self, ended: Ended) -> Result<(), Ended> {
        let mut deliveries = self.deliveries();
        if !deliveries.end(ended.queue, ended.lease) {
            return Err(ended);
        }
        // This fails only if the settler has stopped, after the last attempt. A later outcome is dropped.
        let _ = self.reports.send(Report::Ended(ended));
        Ok(())
    }

    /// Emits `Failed` for a failed attempt, or for a deferral that dead-lettered its message.
    pub(crate) fn emit_failure(&self, ended: &Ended, ending: Ending, visible_at: Option<DateTime<Utc>>) {
        let (error, class) = match &ended.outcome {
            Outcome::Failed(failure) => (failure.log_text(), failure.0.error.class.clone()),
            Outcome::Deferred { .. } if ending == Ending::Dead => {
                ("the message was deferred past its deadline".to_owned(), None)
            }
            _ => return,
        };
        let queue = self.queues[ended.queue].name.clone();
        let Ended { lease, attempt, .. } = *ended;
        self.events.emit(WorkerEvent::Failed { queue, lease, attempt, error, class, ending, visible_at });
    }

    /// Asks the settler to record an attempt that finished after its lease was lost, which indicates that a visibility
    /// timeout is too short.
    pub(crate) fn report_late(&self, ended: &Ended) {
        if !ended.is_late && matches!(ended.outcome, Outcome::Done | Outcome::Failed(_)) {
            self.tally().late += 1;
            let _ = self.reports.send(Report::Ended(Ended { is_late: true, ..ended.clone() }));
        }
    }

    /// Returns the failure for an attempt that exceeded its timeout.
    pub(crate) fn timed_out(&self, timeout: Option<Duration>) -> Failure {
        let limit =
            timeout.map_or_else(String::new, |limit| format!(" of {}", crate::duration::brief(limit)));
        let failure = Failure::new(format!("the attempt exceeded its timeout{limit}")).class("timed_out");
        failure.outcome("timed_out").with_worker(&self.worker_id)
    }

    /// Cancels an attempt that an operator has interrupted, unless it has ended or is already cancelled.
    pub(crate) fn interrupt(&self, queue: usize, lease: Lease) {
        let deliveries = self.deliveries();
        let running = deliveries.get(queue, lease).filter(|one| matches!(one.phase, Phase::Running));
        let cancel = running.map(|one| one.cancel.clone()).filter(|cancel| cancel.cause().is_none());
        drop(deliveries);
        if let Some(cancel) = cancel {
            let (queue, cause) = (self.queues[queue].name.clone(), CancelCause::Interrupted);
            cancel.give(cause);
            self.events.emit(WorkerEvent::Cancelled { queue, id: lease.id, cause });
        }
    }

    /// Counts and reports a lease that was lost.
    pub(crate) fn lease_lost(&self, queue: usize, id: MessageId) {
        self.tally().lost += 1;
        self.events.emit(WorkerEvent::LeaseLost { queue: self.queues[queue].name.clone(), id });
    }
}
