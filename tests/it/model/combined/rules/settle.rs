//! The rules for the outcome of a delivery, and for the removal of one message.

use super::super::step::{Outcome, VISIBILITY_TIMEOUT};
use super::super::world::{Id, Lease, Message, Observed, Span, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn settle(&mut self, outcome: Outcome) -> Verdict {
        for (index, &(id, read_ct)) in self.statement.targets.iter().enumerate() {
            let outcome = outcome.at(index);
            let is_held = |world: &World| {
                let message = world.get_queued(id).filter(|m| m.observed.read_ct == read_ct);
                message.and_then(|m| m.lease).is_some_and(|lease| match outcome {
                    Outcome::Interrupt => lease.until.is_after(Span::at(self.now.from)),
                    Outcome::ExtendInterrupted | Outcome::ReleaseInterrupted => {
                        lease.is_interrupted && lease.is_of_worker
                    }
                    _ => !lease.is_interrupted,
                })
            };
            let is_repeated = |world: &World| {
                is_held(world)
                    && world.get_queued(id).and_then(|m| m.lease).is_some_and(|lease| lease.is_interrupted)
            };
            if outcome == Outcome::Interrupt && self.rows[0] == true && !self.changes.queued.contains_key(&id)
            {
                ensure!(self.may_have_seen(is_repeated), "{id} was not interrupted");
            } else if is_held(self.before) && self.changes.queued.contains_key(&id) {
                self.record_outcome(self.existing(id)?, outcome, index)?;
            } else if self.changes.has_left_dead_letters(id) {
                let message = self.existing(id)?;
                let is_late_ack = matches!(outcome, Outcome::Ack | Outcome::AckOne)
                    && message.swept_lease == Some(read_ct)
                    && message.observed.read_ct == read_ct;
                ensure!(is_late_ack, "a stale lease has removed the dead letter {id}");
                for older in self.before.copies(id.0, message.key).filter(|copy| copy.id < id) {
                    if self.changes.queued.contains_key(&older.id)
                        && let Some(older) = self.after.messages.get_mut(&older.id)
                    {
                        older.observed.holds_key = false;
                    }
                }
                self.complete(message);
            } else {
                // Extending a lease skips a locked row.
                let may_skip =
                    matches!(outcome, Outcome::Extend | Outcome::ExtendInterrupted) && !self.is_alone;
                // A stop is recorded once for each delivery, and has no result.
                ensure!(
                    may_skip
                        || outcome == Outcome::RecordStop
                        || self.may_have_seen(|world| !is_held(world))
                        || outcome == Outcome::Interrupt && self.now.from < self.now.to,
                    "the lease of {id} was not accepted"
                );
                let is_reported = self.rows.iter().any(|row| *row == id.1 || *row == true);
                ensure!(may_skip || !is_reported, "the stale lease of {id} was accepted");
            }
        }
        Ok(())
    }

    fn record_outcome(&mut self, message: &Message, outcome: Outcome, index: usize) -> Verdict {
        let (id, attempts) = (message.id, message.observed.attempts);
        match outcome {
            Outcome::Ack | Outcome::AckOne => {
                let is_archived = self.changes.archived.contains(&id);
                ensure!(
                    is_archived == self.before.options(id.0).archives,
                    "the ack of {id} ignored the archive option"
                );
                self.complete(message);
            }
            Outcome::Extend | Outcome::ExtendInterrupted => {
                let until = self.now.plus(VISIBILITY_TIMEOUT);
                self.message_mut(id).lease =
                    message.lease.map(|lease| Lease { until, has_started: true, ..lease });
            }
            Outcome::Interrupt => {
                ensure!(
                    self.changes.row(id).is_some_and(|row| row.observed.attempts == attempts - 1),
                    "the interruption of {id} was not refunded once"
                );
                // Its handler may still be running, so a key must not pass on.
                let stays_leased =
                    |lease: &Lease| lease.is_of_worker || message.key.is_some() || message.lane.is_some();
                self.message_mut(id).lease = message.lease.filter(stays_leased).map(|lease| Lease {
                    has_started: true,
                    is_interrupted: true,
                    ..lease
                });
            }
            Outcome::ReleaseInterrupted => {
                ensure!(
                    self.changes.row(id).is_none_or(|row| row.observed.attempts == attempts),
                    "the interruption of {id} was refunded again"
                );
                self.requeue(id)?;
            }
            Outcome::DeadLetter => self.dead_letter(id),
            Outcome::Release => self.requeue(id)?,
            Outcome::RecordStop => {
                ensure!(
                    self.changes.row(id).is_some_and(|row| row.observed.attempts == attempts),
                    "the stop of its worker has changed the attempts of {id}"
                );
            }
            Outcome::PostponeSuspects(delay) => {
                self.message_mut(id).due = self.now.plus(delay);
                self.requeue(id)?;
                ensure!(
                    self.changes.row(id).is_none_or(|row| row.observed.attempts < attempts),
                    "the postponed suspect {id} was charged"
                );
            }
            Outcome::ReleaseSuspects => {
                self.requeue(id)?;
                let max_attempts = self.before.options(id.0).max_attempts;
                let is_spared = |row: &Observed| {
                    row.attempts < attempts && row.attempts + row.unstarted_ct < max_attempts
                };
                ensure!(
                    self.changes.row(id).is_none_or(|row| is_spared(&row.observed)),
                    "the suspect {id} was charged"
                );
            }
            Outcome::Fail(delay)
            | Outcome::FailCulprit(delay)
            | Outcome::Defer(delay)
            | Outcome::Throttle(delay) => {
                let (due, is_failure) = (self.now.plus(delay), !matches!(outcome, Outcome::Defer(_)));
                let retry_until = message.retry_until.filter(|_| is_failure || attempts > 1);
                let uses_attempt = is_failure && !matches!(outcome, Outcome::Throttle(_));
                let is_dead = uses_attempt && attempts >= self.before.options(id.0).max_attempts
                    || message.expires_at.into_iter().chain(retry_until).any(|deadline| deadline <= due.to);
                let expected = if is_dead {
                    self.dead_letter(id);
                    "dead"
                } else {
                    self.message_mut(id).due = due;
                    self.requeue(id)?;
                    let queued = if is_failure { "retry" } else { "deferred" };
                    if self.changes.has_left_queue(id) { "superseded" } else { queued }
                };
                let actual = &self.rows[index]["outcome"];
                ensure!(actual == expected, "the outcome for {id} is {actual} instead of {expected}");
            }
        }
        Ok(())
    }

    /// Ends a lease. The message takes its key again, or is archived if it has a newer copy.
    fn requeue(&mut self, id: Id) -> Verdict {
        let message = self.existing(id)?;
        let may_stay = self.may_have_seen(|world| !world.has_newer_copy(message));
        ensure!(
            may_stay || self.changes.has_left_queue(id),
            "{id} stays queued although it has a newer copy"
        );
        // A snapshot may hide a newer copy, so the key stays free.
        let takes_key = message.key.is_some() && !message.has_left_key && !self.visibility.has_snapshot;
        let message = self.message_mut(id);
        message.lease = None;
        message.observed.holds_key |= takes_key;
        Ok(())
    }

    /// Cancels a message, or deletes it as a success through PGMQ.
    pub(super) fn remove_one(&mut self, is_success: bool) -> Verdict {
        let id = self.target();
        if self.rows[0] == false {
            ensure!(self.may_miss(|world| world.get_queued(id).is_some()), "{id} was not removed");
        } else if is_success {
            self.complete(self.existing(id)?);
        } else {
            self.cancel(id, None)?;
        }
        Ok(())
    }
}
