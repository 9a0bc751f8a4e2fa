//! Applies events to attempts, and performs the actions that follow.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::failure::Failure;
use crate::message::MessageId;
use crate::worker::attempt::{Actions, Attempt, CancelCause, Event, Record};
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::report::{Ended, Report, ran};
use crate::worker::shared::slots::Slots;
use crate::worker::shared::state::Shared;

impl Shared {
    /// Applies an event other than [`Event::Returned`].
    pub(crate) fn apply(&self, attempt: &AttemptRecord, event: Event) -> Actions {
        self.apply_at(attempt, event, Instant::now())
    }

    fn apply_at(&self, attempt: &AttemptRecord, event: Event, now: Instant) -> Actions {
        let actions = attempt.step(event, now, |state, actions| {
            let outcome = match actions.record {
                Some(Record::Released(why)) => Outcome::released(why),
                Some(Record::Postponed(_)) => Outcome::Released { reason: None },
                Some(Record::TimedOut) => Outcome::Failed(self.timed_out(attempt, state.rules.timeout)),
                Some(Record::CutOff) => self.cut_off(),
                Some(Record::Returned | Record::Late) | None => return,
            };
            let postponed_for = match actions.record {
                Some(Record::Postponed(delay)) => Some(delay),
                _ => None,
            };
            self.send(Ended { postponed_for, ..Ended::of(attempt, state, outcome, now) });
        });
        let (queue, lease) = (attempt.queue, attempt.lease);
        let name = || self.queues[queue].name.clone();
        if actions.lose {
            let mut deliveries = self.deliveries();
            if deliveries.get(queue, lease).is_some_and(|held| held.record.is(attempt)) {
                deliveries.remove(queue, lease);
            }
            drop(deliveries);
            self.lease_lost(queue, lease.id);
        }
        if let Some(cause @ (CancelCause::Interrupted | CancelCause::Shutdown)) = actions.cancel {
            self.events.emit(WorkerEvent::Cancelled { queue: name(), id: lease.id, cause });
        }
        if actions.report_stuck {
            let (kind, ran) = (attempt.kind.as_deref().map(str::to_owned), ran(&attempt.state(), now));
            self.events.emit(WorkerEvent::HandlerStuck {
                queue: name(),
                lease,
                attempt: attempt.number,
                kind,
                ran,
            });
        }
        actions
    }

    /// Applies an event to every attempt whose state meets a condition, and returns those attempts.
    pub(crate) fn apply_to_all(
        &self,
        is_wanted: impl Fn(&Attempt) -> bool,
        event: Event,
    ) -> Vec<AttemptRecord> {
        let attempts = self.deliveries().attempts(is_wanted);
        for attempt in &attempts {
            self.apply(attempt, event);
        }
        attempts
    }

    /// Returns whether the handler may run. Otherwise the lease is lost or released.
    pub(crate) fn begin(&self, attempt: &AttemptRecord) -> bool {
        let now = Moment::now();
        let may_have_expired =
            self.deliveries().get(attempt.queue, attempt.lease).is_none_or(|held| held.may_have_expired(now));
        let is_orphaned = self.is_orphaned.load(Ordering::SeqCst);
        let event = if is_orphaned { Event::Orphaned } else { Event::Begin { may_have_expired } };
        self.apply_at(attempt, event, now.instant()).run
    }

    /// Records the outcome of a handler, unless the attempt already has one.
    pub(crate) fn report_run(&self, attempt: &AttemptRecord, ended: Ended, now: Instant) {
        let mut ended = Some(ended);
        let actions = attempt.step(Event::Returned, now, |_, actions| {
            ended
                .take_if(|_| actions.record == Some(Record::Returned))
                .into_iter()
                .for_each(|ended| self.send(ended));
        });
        if let (Some(Record::Late), Some(ended)) = (actions.record, ended) {
            self.emit_failure(&ended, Ending::LeaseLost, None);
            self.report_late(&ended);
        }
    }

    /// Releases all deliveries that have not started, apart from `except`, and returns them.
    pub(crate) fn release_waiting(
        &self,
        except: Option<&AttemptRecord>,
        why: &'static str,
    ) -> Vec<AttemptRecord> {
        self.capsules.iter().for_each(Slots::clear);
        let mut waiting = self.deliveries().attempts(Attempt::is_prefetched);
        waiting.retain(|attempt| except.is_none_or(|except| !attempt.is(except)));
        for attempt in &waiting {
            self.apply(attempt, Event::Release(why));
        }
        waiting
    }

    /// Drops the running handlers, and lets no other start.
    pub(crate) fn orphan_all(&self) {
        self.is_orphaned.store(true, Ordering::SeqCst);
        self.capsules.iter().for_each(Slots::clear);
        self.apply_to_all(|_| true, Event::Orphaned);
    }

    /// Counts a handler that the shutdown has cut off, and returns its outcome.
    pub(crate) fn cut_off(&self) -> Outcome {
        self.tally().interrupted += 1;
        Outcome::released("interrupted by shutdown")
    }

    /// Call this while the attempt is locked. The settler stops when no attempt is running and no outcome is pending, so
    /// the outcome must be sent before the attempt counts as finished.
    fn send(&self, ended: Ended) {
        // The settler outlives a dropped worker for a moment. It must not release the messages that the drop cancelled.
        if self.is_orphaned.load(Ordering::SeqCst) {
            return;
        }
        // This fails only if the settler has stopped, after the last attempt.
        let _ = self.reports.send(Report::Ended(ended));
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
            self.send(Ended { is_late: true, ..ended.clone() });
        }
    }

    /// Returns the failure for an attempt that exceeded its timeout.
    pub(crate) fn timed_out(&self, attempt: &AttemptRecord, timeout: Option<Duration>) -> Failure {
        let limit =
            timeout.map_or_else(String::new, |limit| format!(" of {}", crate::duration::brief(limit)));
        let mut failure = Failure::new(format!("the attempt exceeded its timeout{limit}")).class("timed_out");
        failure.0.error.detail = attempt.output().stack.take();
        failure.outcome("timed_out").with_worker(&self.worker_id)
    }

    /// Counts and reports a lease that was lost.
    pub(crate) fn lease_lost(&self, queue: usize, id: MessageId) {
        self.tally().lost += 1;
        self.events.emit(WorkerEvent::LeaseLost { queue: self.queues[queue].name.clone(), id });
    }
}
