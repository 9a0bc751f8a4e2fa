//! Compares the changed rows with the model, so that no message is lost, duplicated or changed without a reason.

use std::collections::BTreeSet;

use super::super::step::Call;
use super::super::world::{Id, Message, Observed, Stage, State};
use super::{Check, Verdict};

impl Check<'_> {
    /// Accepts the removal of messages that can no longer run. `delivered` lists messages that left for another reason.
    pub(super) fn accept_sweeps(&mut self, delivered: &[Id]) -> Verdict {
        let removed =
            |m: &&Message| !m.is_dead && self.changes.has_left_queue(m.id) && !delivered.contains(&m.id);
        let swept: Vec<Message> = self.after.messages.values().filter(removed).cloned().collect();
        for message in &swept {
            let (id, state) = (message.id, self.after.state(message, self.now));
            if self.changes.dead.contains_key(&id) {
                ensure!(
                    matches!(state, State::Exhausted | State::Expired),
                    "{id} was dead-lettered while {state:?}"
                );
                continue;
            }
            ensure!(self.changes.archived.contains(&id), "{id} was lost");
            let observed = Observed { holds_key: false, ..message.observed };
            let released = &Message { observed, ..message.clone() };
            let is_superseded = self.may_have_seen(|world| world.has_newer_copy(released))
                || self.may_see(|world| world.has_newer_copy(released));
            ensure!(is_superseded, "{id} was archived, but has no newer copy");
            let is_half_done = self.before.was_suspended(message.job) && message.observed.holds_key;
            ensure!(!is_half_done, "{id} was superseded although it had been suspended");
            // A send replaces the holder of its key even if that has no attempts left.
            let is_dead_letter = state == State::Expired
                || state == State::Exhausted && !matches!(self.statement.call, Call::Send(_));
            let is_released = matches!(self.statement.call, Call::Settle { .. });
            ensure!(
                state != State::InFlight && (is_released || !is_dead_letter),
                "{id} was archived while {state:?}"
            );
        }
        for message in swept {
            if self.changes.dead.contains_key(&message.id) {
                self.dead_letter(message.id);
                if message.lease.is_some_and(|lease| !lease.is_interrupted) {
                    self.message_mut(message.id).swept_lease = Some(message.observed.read_ct);
                }
            } else {
                self.after.messages.remove(&message.id);
            }
        }
        Ok(())
    }

    pub(super) fn compare_rows(&mut self) -> Verdict {
        let mut ids: BTreeSet<Id> =
            self.before.messages.keys().chain(self.after.messages.keys()).copied().collect();
        ids.extend(self.changes.queued.keys().chain(self.changes.dead.keys()));
        for id in ids {
            self.compare_message(id)?;
        }
        for key in self.before.saved.keys().chain(self.after.saved.keys()).chain(self.changes.saved.keys()) {
            let exists = self.changes.saved.get(key).copied().unwrap_or(self.before.saved.contains_key(key));
            ensure!(exists == self.after.saved.contains_key(key), "the undo data of {} is wrong", key.1);
        }
        let mut promoted = Vec::new();
        for (id, row) in self.changes.queued.iter().filter_map(|(id, row)| Some((*id, (*row)?))) {
            let message = self.message_mut(id);
            if row.observed.stage == Stage::Head
                && message.observed.stage != Stage::Head
                && message.is_in_group()
            {
                promoted.push(id);
            }
            message.observed = row.observed;
        }
        promoted.into_iter().try_for_each(|id| self.accept_promotion(id))?;
        for id in self.changes.queued.keys() {
            let head =
                self.after.get_queued(*id).filter(|m| m.is_in_group() && m.observed.stage == Stage::Head);
            if head.is_some_and(|head| self.may_see(|world| world.has_earlier_than(head))) {
                self.message_mut(*id).position.has_advanced = true;
            }
        }
        Ok(())
    }

    fn compare_message(&mut self, id: Id) -> Verdict {
        let (old, new) = (self.before.messages.get(&id), self.after.messages.get(&id));
        let payload =
            |message: Option<&Message>, is_dead| message.filter(|m| m.is_dead == is_dead).map(|m| m.payload);
        let queued =
            self.changes.queued.get(&id).map_or(payload(old, false), |row| row.map(|row| row.payload));
        let dead = self.changes.dead.get(&id).map_or(payload(old, true), |row| row.map(|row| row.0));
        let expected = (payload(new, false), payload(new, true));
        ensure!(
            (queued, dead) == expected,
            "{id} is (queued, dead) as {:?} instead of {expected:?}",
            (queued, dead)
        );
        if let (Some(row), Some(new)) = (self.changes.row(id), new) {
            ensure!(row.is_leased == new.lease.is_some(), "{id} has gained or lost a lease");
            ensure!(row.observed.read_ct == new.observed.read_ct, "{id} has the wrong delivery count");
            ensure!(
                row.observed.holds_key == new.observed.holds_key || !self.is_alone,
                "{id} has taken or released its unique key"
            );
        }
        if let Some(Some((_, read_ct))) = self.changes.dead.get(&id) {
            self.message_mut(id).observed.read_ct = *read_ct;
        }
        Ok(())
    }

    /// Notes the messages that a new head has passed. The head may still yield, so only its delivery is a violation.
    fn accept_promotion(&mut self, id: Id) -> Verdict {
        let head = &self.after.messages[&id];
        ensure!(self.may_see(|world| !world.is_paused(head)), "{id} became the head of a paused group");
        let passed =
            self.after.lane_of(head).filter(|m| m.position.precedes(&head.position) && self.must_see(m));
        let passed = passed.filter(|m| !self.after.state(m, self.now).is_final()).map(|m| m.position.serial);
        self.message_mut(id).position.promoted_before = passed.collect();
        Ok(())
    }

    /// Whether a message was queued at its current position in every state that the call may have seen.
    pub(super) fn must_see(&self, message: &Message) -> bool {
        !self.may_see(|world| {
            world.get_queued(message.id).is_none_or(|m| m.position.serial != message.position.serial)
        })
    }
}
