//! The rules for dead letters: every kind of redrive, and the purge.

use super::super::order::Position;
use super::super::step::{Call, Filter, Redrive, RedriveFunction, Restart, operation_id};
use super::super::world::{Id, KeyEvent, Message, World, are_copies};
use super::{Check, Verdict};

impl<'a> Check<'a> {
    /// Checks the dead letters that a call has retried, and returns them.
    pub(super) fn retry_removed(&mut self, redrive: &Redrive) -> Verdict<Vec<&'a Message>> {
        let target = redrive.target(self.queue);
        let removed = self.removed_dead_letters();
        let mut added = Vec::new();
        for message in &removed {
            let id = message.id;
            let is_selected = redrive.filter.matches(message) || redrive.function == RedriveFunction::One;
            ensure!(is_selected, "{id} was redriven, but does not match the filter");
            let is_free = self.may_see(|world| !world.is_key_in_use(target, message.key, self.now));
            ensure!(is_free, "{id} was redriven although its key is in use");
            let is_family = matches!(self.statement.call, Call::RedriveFamily { .. });
            ensure!(
                is_family || self.may_have_seen(|world| !self.is_outdated(world, message, redrive)),
                "{id} was retried in bulk although it has expired or a newer copy has succeeded"
            );
            let Some(new_id) = self.changes.inserted_with(target, message.payload.n) else {
                return Err(format!("{id} was lost in the redrive"));
            };
            ensure!(new_id == id || redrive.to_other_queue, "{id} has changed its ID");
            self.after.messages.remove(&id);
            let copy = self.redriven(message, new_id, redrive);
            // In another queue, the message has a new ID, so no earlier copy is newer.
            if !redrive.to_other_queue {
                self.record_key_event(&copy, KeyEvent::Redriven(id.1));
            }
            self.enqueue(copy, &added);
            added.push(new_id);
            if let Some(restart) = redrive.restart {
                self.keep_steps(message, new_id, restart)?;
            }
            self.reset_tries(message.job);
            if let RedriveFunction::With { operation, .. } = redrive.function {
                self.save(operation_id(operation), message, Some(new_id));
            }
        }
        added.iter().for_each(|id| self.displace_head(*id));
        if let (RedriveFunction::With { operation, .. }, Some(_)) = (redrive.function, redrive.restart) {
            let steps = removed.iter().flat_map(|m| self.after.steps_of(m.job));
            let batches = steps.filter_map(|(_, step)| step.unfinished_batch()).collect();
            self.cancel_descendants(batches, Some(operation_id(operation) + 1))?;
        }
        Ok(removed)
    }

    pub(super) fn redrive(&mut self, redrive: &Redrive) -> Verdict {
        let target = redrive.target(self.queue);
        let removed = self.retry_removed(redrive)?;
        let has_step = |m: &&Message| match redrive.restart {
            Some(Restart::FromStep(name)) => self.before.steps.contains_key(&(m.job, name)),
            Some(Restart::Reopen(name)) => {
                self.before.steps.get(&(m.job, name)).is_some_and(|step| step.has_failed())
            }
            _ => true,
        };
        let matching = self.before.dead(self.queue).filter(|m| redrive.filter.matches(m)).filter(has_step);
        let matching: Vec<&Message> =
            matching.filter(|m| !self.is_outdated(self.before, m, redrive)).collect();
        ensure!(removed.len() <= redrive.qty, "the call redrove too many messages");
        if !self.is_alone {
            return Ok(());
        }

        // Of several dead letters with one key, the one with the lowest ID is redriven.
        let free = matching.iter().filter(|m| !self.before.is_key_in_use(target, m.key, self.now));
        let is_first = |m: &&&Message| matching.iter().all(|o| !are_copies(o.key, m.key) || o.id >= m.id);
        let expected: Vec<Id> = free.filter(is_first).map(|m| m.id).collect();
        let actual: Vec<Id> = removed.iter().map(|m| m.id).collect();
        let is_expected = if matching.len() <= redrive.qty {
            actual == expected
        } else {
            actual.is_empty() == expected.is_empty()
        };
        ensure!(is_expected, "the call redrove {actual:?} instead of {expected:?}");
        Ok(())
    }

    /// Whether a bulk retry must skip a dead letter whose key is free.
    pub(super) fn is_outdated(&self, world: &World, dead: &Message, redrive: &Redrive) -> bool {
        let due = self.now.plus(redrive.delay.unwrap_or(0));
        let is_expired = dead.expires_at.is_some_and(|deadline| deadline <= due.to);
        let is_overwritten = (dead.frees_key_at_start || dead.has_left_key) && world.has_finished_copy(dead);
        redrive.function != RedriveFunction::One && (is_expired || is_overwritten)
    }

    fn redriven(&mut self, dead: &Message, id: Id, redrive: &Redrive) -> Message {
        let due = self.now.plus(redrive.delay.unwrap_or(0));
        let mut message =
            Message { id, due, position: self.new_position(due), is_redrive_undone: false, ..dead.clone() };
        message.expires_at = dead.expires_at.filter(|deadline| *deadline > due.to);
        message.retry_until = dead.retry_until.filter(|deadline| *deadline > due.to);
        (message.observed.attempts, message.observed.unstarted_ct) = (0, 0);
        if let RedriveFunction::With { operation, patches: true } = redrive.function {
            message.payload.patch = operation;
        }
        if let (RedriveFunction::With { operation, .. }, Some(_)) = (redrive.function, redrive.restart) {
            message.job.run = operation;
        }
        if redrive.to_other_queue {
            (message.observed.read_ct, message.swept_lease) = (0, None);
        } else if dead.is_in_group() && self.may_have_seen(|world| world.options(id.0).pauses_groups) {
            message.position = Position::first(message.position.serial, id.1);
            if self.may_have_seen(|world| !world.options(id.0).pauses_groups) {
                message.position.joins_at.to = due.to;
            }
        }
        message
    }

    pub(super) fn purge_one(&mut self) -> Verdict {
        let id = self.target();
        if self.rows[0] == 1 {
            let purged = self.existing(id)?;
            self.after.messages.remove(&id);
            self.after.purged_jobs.push(purged.job.n);
            self.cancel_descendants(self.before.unfinished_batches(purged.job.n), None)?;
        } else {
            ensure!(self.may_miss(|world| world.dead(id.0).any(|m| m.id == id)), "{id} was not purged");
        }
        Ok(())
    }

    pub(super) fn purge_all(&mut self, filter: Filter, qty: usize, operation: i64) -> Verdict {
        let removed = self.removed_dead_letters();
        self.check_count(&self.rows[0], removed.len())?;
        let expected = self.before.dead(self.queue).filter(|m| filter.matches(m)).count().min(qty);
        ensure!(
            removed.len() == expected || !self.is_alone,
            "the call did not purge {expected} dead letters"
        );
        for message in removed {
            ensure!(filter.matches(message), "{} was purged, but does not match the filter", message.id);
            self.after.messages.remove(&message.id);
            self.save(operation_id(operation), message, None);
            let batches = self.before.unfinished_batches(message.job.n);
            self.cancel_descendants(batches, Some(operation_id(operation) + 1))?;
        }
        Ok(())
    }

    fn removed_dead_letters(&self) -> Vec<&'a Message> {
        self.before.dead(self.queue).filter(|m| self.changes.has_left_dead_letters(m.id)).collect()
    }
}
