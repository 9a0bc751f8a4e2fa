//! The rules of `run_now`, `cancel_all` and `move_all`.

use super::super::jobs::SLEEP;
use super::super::step::{Filter, Selection, operation_id};
use super::super::world::{Id, KeyEvent, Message, Stage, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn run_now(&mut self, selection: Selection) -> Verdict {
        let now = self.now;
        for message in self.before.queued(self.queue).filter(|m| m.due.is_after(now)) {
            let is_selected = match selection {
                Selection::One(_) => message.id == self.target(),
                Selection::Matching(filter) => filter.matches(message),
            };
            if is_selected && self.changes.queued.contains_key(&message.id) {
                self.make_due(message.id);
                self.end_backoff(message)?;
                let has_ended_sleep = self.written_steps(message.id).contains(&SLEEP);
                if matches!(selection, Selection::Matching(_)) {
                    // No filter of the model names an ID, a step or suspended jobs.
                    ensure!(!has_ended_sleep, "a bulk retry ended the sleep of {}", message.id);
                } else if has_ended_sleep {
                    self.step_mut(message, SLEEP).due = Some(now);
                } else {
                    let is_asleep = message.waits_for.contains(&SLEEP);
                    ensure!(!is_asleep || !self.is_alone, "{} was made due, but sleeps on", message.id);
                }
            } else {
                ensure!(!is_selected || !self.is_alone, "{} was not made due", message.id);
            }
        }
        Ok(())
    }

    pub(super) fn cancel_all(&mut self, filter: Filter, qty: usize, operation: i64) -> Verdict {
        let ids = self.changes.saved_ids(operation_id(operation), true);
        let is_selected = |m: &&Message| filter.matches(m) && Some(m.id.1) > self.statement.cursor;
        let expected: Vec<Id> =
            self.before.queued(self.queue).filter(is_selected).map(|m| m.id).take(qty).collect();
        // The other messages must be children. They count only if they were selected too.
        let (ids, children): (Vec<Id>, Vec<Id>) =
            ids.into_iter().partition(|id| !self.is_orphaned(*id) || self.is_alone && expected.contains(id));
        if self.is_alone || children.is_empty() {
            self.check_count(&self.rows[0]["cancelled"], ids.len())?;
        }
        ensure!(ids == expected || !self.is_alone, "the call cancelled {ids:?} instead of {expected:?}");
        for id in ids {
            let message = self.existing(id)?;
            ensure!(filter.matches(message), "{id} was cancelled, but does not match the filter");
            self.cancel(id, Some(operation_id(operation)))?;
        }
        Ok(())
    }

    pub(super) fn move_all(&mut self, filter: Filter, qty: usize, operation: i64) -> Verdict {
        let ids = self.changes.saved_ids(operation_id(operation), true);
        self.check_count(&self.rows[0]["moved"], ids.len())?;
        ensure!(ids.len() <= qty, "the call moved too many messages");
        let mut moved = Vec::new();
        for id in &ids {
            let message = self.existing(*id)?;
            ensure!(filter.matches(message), "{id} was moved, but does not match the filter");
            ensure!(!message.is_in_flight(self.now), "{id} was moved while in flight");
            ensure!(
                self.may_have_seen(|w| !w.has_newer_copy(message)),
                "{id} was moved although it has a newer copy"
            );
            let is_free = self.may_see(|w| !w.is_key_in_use(self.queue.opposite(), message.key, self.now));
            ensure!(is_free, "{id} was moved although its key is in use in the target");
            let new_id = self.move_message(message)?;
            self.save(operation_id(operation), message, Some(new_id));
            moved.push((message, new_id));
        }
        let has_overlapped = self.visibility.has_overlapped;
        for (first, first_id) in &moved {
            for (_, id) in moved.iter().filter(|(m, _)| first.leaves_before(m, has_overlapped)) {
                let serial = self.after.messages[id].position.serial;
                self.message_mut(*first_id).position.ahead_of.push(serial);
            }
        }

        let Some(batch_ct) = self.undisturbed_batch_ct else { return Ok(()) };
        let is_movable = |m: &&Message| filter.matches(m) && self.is_movable(&self.after, m);
        let left: Vec<&Message> = self.after.queued(self.queue).filter(is_movable).collect();
        for (message, _) in
            moved.iter().filter(|(m, _)| m.is_in_group() && !m.position.joins_at.is_after(self.now))
        {
            if let Some(first) = left.iter().find(|m| m.leaves_before(message, has_overlapped)) {
                return Err(format!(
                    "{} was moved before {}, which precedes it in the group",
                    message.id, first.id
                ));
            }
        }
        let has_finished = self.rows[0]["last_msg_id"].is_null();
        ensure!(left.is_empty() || !has_finished, "the move finished without {}", left[0].id);
        ensure!(batch_ct < 50, "the move does not finish");
        Ok(())
    }

    fn is_movable(&self, world: &World, message: &Message) -> bool {
        !message.is_in_flight(self.now)
            && !world.has_newer_copy(message)
            && !world.is_key_in_use(self.queue.opposite(), message.key, self.now)
    }

    fn move_message(&mut self, message: &Message) -> Verdict<Id> {
        let Some(id) = self.changes.inserted_with(self.queue.opposite(), message.payload.n) else {
            return Err(format!("{} was lost in the move", message.id));
        };
        // A message that has joined its group loses its wait, because the messages behind it would overtake it.
        let has_joined = match message.lane {
            None => false,
            Some(_) if message.is_in_group() => !message.position.joins_at.is_after(self.now),
            Some(_) => message.observed.stage != Stage::Arriving,
        };
        let due = if message.due.is_after(self.now) && !has_joined { message.due } else { self.now };
        let mut copy =
            Message { id, due, position: self.new_position(due), swept_lease: None, ..message.clone() };
        (copy.observed.read_ct, copy.observed.attempts, copy.observed.unstarted_ct) = (0, 0, 0);
        self.enqueue(copy, &[]);
        self.resume_if_suspended(id);
        self.after.messages.remove(&message.id);
        self.record_key_event(message, KeyEvent::Finished(message.id.1));
        Ok(id)
    }
}
