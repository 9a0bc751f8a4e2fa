//! The rules by which a running handler keeps others waiting: a cancelled message keeps its slot, and a replacement
//! follows its older copy.

use super::super::step::Call;
use super::super::world::{Id, Message, Slot, are_copies};
use super::{Check, Verdict};

impl Check<'_> {
    /// Records the slot of a message that the call has cancelled.
    pub(super) fn keep_slot(&mut self, message: &Message) -> Verdict {
        let id = message.id;
        let slot = message.lane.zip(message.lease).map(|(lane, lease)| Slot { lane, lease });
        if self.changes.slots.get(&id) == Some(&true) {
            let slot = slot.ok_or_else(|| format!("{id} keeps a slot, but had no lane or no lease"))?;
            self.after.slots.insert(id, slot);
            self.situations.push("kept_slot");
        } else {
            ensure!(
                slot.is_none() || !message.is_in_flight(self.now),
                "{id} has lost its slot while it runs"
            );
        }
        Ok(())
    }

    /// A slot ends only with its lease, with a report of its reader, with an undo, or with a deletion of the row.
    pub(super) fn compare_slots(&mut self) -> Verdict {
        for (id, exists) in &self.changes.slots {
            if *exists {
                ensure!(self.after.slots.contains_key(id), "{id} has become a slot without a cancel");
            } else if let Some(slot) = self.after.slots.remove(id) {
                let is_named = self.statement.targets.iter().any(|target| target.0 == *id);
                let is_deleted =
                    matches!(self.statement.call, Call::Undo { .. } | Call::PurgeQueue | Call::DropQueue);
                ensure!(
                    is_named || is_deleted || !slot.lease.until.is_after(self.now),
                    "the slot of {id} was freed while its handler may be running"
                );
            }
        }
        Ok(())
    }

    /// Requires the mark on a message that was sent with `replace` while an older copy had released the key.
    pub(super) fn check_follows(&mut self, id: Id) -> Verdict {
        let message = &self.after.messages[&id];
        let may_be_first = self.may_see(|world| world.unfinished_copy(message, self.now).is_none());
        let is_marked = self.changes.row(id).is_some_and(|row| row.observed.follows_copy);
        ensure!(is_marked || may_be_first, "{id} does not wait for its older copy");
        self.situations.extend((!may_be_first).then_some("waiting_replacement"));
        Ok(())
    }

    /// A replacement that a sweep has postponed is due again once its older copy has left.
    pub(super) fn check_replacements(&self) -> Verdict {
        let has_left =
            |m: &&Message| !m.is_dead && !m.observed.holds_key && self.changes.has_left_queue(m.id);
        for older in self.before.messages.values().filter(has_left).filter(|_| self.is_alone) {
            let is_left_waiting = |m: &&Message| {
                are_copies(m.key, older.key)
                    && self.before.get_queued(m.id).is_some_and(|m| m.observed.is_held_back)
                    && !self.changes.queued.contains_key(&m.id)
            };
            if let Some(waiting) = self.after.queued(older.id.0).find(is_left_waiting) {
                let may_be_due =
                    self.before.unfinished_copy(waiting, self.now).is_none() || self.may_have_lapsed(waiting);
                ensure!(may_be_due, "{} was not woken when {} left", waiting.id, older.id);
            }
        }
        Ok(())
    }

    /// Whether a postponement may have ended by itself. It lasts at least a second.
    fn may_have_lapsed(&self, message: &Message) -> bool {
        self.now.to - message.sent_at.from > 1_000
    }
}
