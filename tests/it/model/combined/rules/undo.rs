//! The rules of an undo: which messages it restores, and in which state.

use super::super::step::operation_id;
use super::super::world::{Message, Saved, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn undo(&mut self, operation: i64, qty: usize) -> Verdict {
        self.stop_undone_redrive(operation);
        let operation = operation_id(operation);
        let ids = self.changes.saved_ids(operation, false);
        self.check_count(&self.rows[0]["restored"], ids.len())?;
        ensure!(ids.len() <= qty, "the undo restored too many messages");
        for id in &ids {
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
            }
            self.resume_if_suspended(*id);
        }
        for id in ids.iter().filter(|id| self.changes.inserted.contains(id)) {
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
            *saved_by == operation && id.0 == queue && *id > message.id && saved.message.key == message.key
        });
        message.is_dead
            || message.key.is_none()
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
