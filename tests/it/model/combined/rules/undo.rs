//! The rules of an undo: which messages it restores, and in which state.

use super::super::step::operation_id;
use super::super::world::{Id, Lease, Message, Saved, Stage, World, are_copies};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn undo(&mut self, operation: i64, qty: usize) -> Verdict {
        self.stop_undone_redrive(operation);
        let operation = operation_id(operation);
        // Descendants return with their ancestor, in any queue. A purge or a restart has saved them under the next ID.
        let restored = [operation, operation + 1].map(|by| (by, self.changes.saved_ids(by, false)));
        let restored: Vec<(i64, Id)> =
            restored.into_iter().flat_map(|(by, ids)| ids.into_iter().map(move |id| (by, id))).collect();
        let is_counted = |(by, id): &(i64, Id)| *by == operation && id.0 == self.queue;
        let ids: Vec<Id> = restored.iter().filter(|key| is_counted(key)).map(|key| key.1).collect();
        let is_child = |key: &&(i64, Id)| {
            let batch = self.before.saved.get(key).and_then(|saved| saved.message.batch);
            batch.is_some_and(|batch| self.before.step_of_batch(batch).is_some())
        };
        let others: Vec<_> = restored.iter().filter(|key| !is_child(key)).collect();
        self.check_count(&self.rows[0]["restored"], ids.len())?;
        ensure!(
            others.len() <= qty && others.into_iter().all(is_counted),
            "the undo restored too many messages"
        );
        for &(operation, ref id) in &restored {
            let Some(mut saved) = self.after.saved.remove(&(operation, *id)) else {
                return Err(format!("{id} was restored twice"));
            };
            ensure!(
                is_unchanged(self.before, &saved),
                "{id} was restored although it was delivered or changed"
            );
            let may_restore =
                self.may_have_seen(|world| self.is_key_restorable(world, operation, &saved.message));
            ensure!(may_restore, "{id} was restored although another copy has its key");
            let copy = saved.became.and_then(|(copy, ..)| self.after.messages.remove(&copy));
            if let Some(copy) = copy.as_ref().filter(|copy| copy.job != saved.message.job) {
                self.undo_restart(copy.job, saved.message.job)?;
            }
            if saved.became.is_none() || saved.message.is_dead {
                self.adopt(&saved.message, operation);
                self.situations.extend((id.0 != self.queue).then_some("undo_across_queues"));
                let batches = self.before.unfinished_batches(saved.message.job.n);
                let is_left = |(key, child): (&(i64, Id), &Saved)| {
                    key.0 / 2 == operation / 2
                        && !child.message.is_dead
                        && child.became.is_none()
                        && self.is_key_restorable(self.before, key.0, &child.message)
                        && child.message.batch.is_some_and(|batch| batches.contains(&batch))
                        && !restored.contains(key)
                };
                ensure!(
                    !self.is_alone || !self.before.saved.iter().any(is_left),
                    "{id} was restored without its child"
                );
            }
            // In its own queue, a dead letter keeps the last delivery of its copy.
            if let Some(copy) = copy.filter(|copy| copy.id == *id) {
                saved.message.swept_lease = copy.swept_lease;
            }
            saved.message.was_restored = true;
            if saved.message.is_dead {
                let is_redrive_undone = saved.message.is_redrive_undone || saved.became.is_some();
                self.after.messages.insert(*id, Message { is_redrive_undone, ..saved.message });
            } else {
                self.enqueue(saved.message, &[]);
                // A handler that has not stopped still has the slot, as after an interruption.
                if let Some(slot) = self.before.slots.get(id).filter(|_| self.changes.slots.contains_key(id))
                {
                    let message = self.message_mut(*id);
                    message.lease = Some(Lease { has_started: true, is_interrupted: true, ..slot.lease });
                    message.observed.holds_key &= !message.frees_key_at_start;
                    message.observed.stage = Stage::Head;
                }
            }
            self.resume_if_suspended(*id);
        }
        for (_, id) in restored.iter().filter(|(_, id)| self.changes.inserted.contains(id)) {
            self.displace_head(*id);
        }
        if self.is_alone && ids.len() < qty {
            for (_, saved) in
                self.after.saved.iter().filter(|(key, _)| key.0 == operation && key.1.0 == self.queue)
            {
                let is_restorable = is_unchanged(self.before, saved)
                    && self.is_key_restorable(self.before, operation, &saved.message);
                let copy = saved.became.and_then(|(id, ..)| self.before.messages.get(&id));
                let is_done = copy.is_some_and(|copy| copy.is_redrive_undone);
                // The operation has recorded its target's name, which may no longer lead to that queue.
                let is_lost = saved.became.is_some_and(|(id, ..)| id.0 != self.queue)
                    && self.before.entries.iter().any(|entry| entry.has_taken_name);
                ensure!(!is_restorable || is_done || is_lost, "{} was not restored", saved.message.id);
            }
        }
        Ok(())
    }

    fn is_key_restorable(&self, world: &World, operation: i64, message: &Message) -> bool {
        let queue = message.id.0;
        let is_newer_saved = world.saved.iter().any(|((saved_by, id), saved)| {
            *saved_by == operation
                && id.0 == queue
                && *id > message.id
                && are_copies(saved.message.key, message.key)
        });
        message.is_dead
            || message.key.is_none()
            || message.has_left_key
            || !(is_newer_saved
                || world.has_newer_copy(message)
                || world.copies(queue, message.key).any(|copy| copy.observed.holds_key)
                || world.reserved_by(queue, message.key, self.now).is_some())
    }
}

/// Whether the result of a move or a redrive still has the same payload, and is not leased.
fn is_unchanged(world: &World, saved: &Saved) -> bool {
    saved.became.is_none_or(|(id, payload, job)| {
        world
            .messages
            .get(&id)
            .is_some_and(|copy| copy.payload == payload && copy.job == job && copy.lease.is_none())
    })
}
