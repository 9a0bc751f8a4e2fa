//! The rules for child jobs: their start, their results, and their cancellation with the parent.

use serde_json::{Value, json};

use super::super::jobs::{Job, Name, StepState};
use super::super::step::{Item, Send};
use super::super::world::{BatchEvent, Id, Message, Queue, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn start(
        &mut self,
        parent: &Message,
        name: Name,
        children: &[(Queue, Item)],
        reply: &Value,
    ) -> Verdict {
        let (is_new, now) = (!self.before.steps.contains_key(&(parent.job, name)), self.now);
        let expected = if is_new { "saved" } else { "duplicate" };
        ensure!(
            reply == expected || reply.get(name).is_some(),
            "the start returned {reply} instead of {expected}"
        );
        if !is_new {
            ensure!(self.changes.inserted.is_empty(), "the children of {} were started twice", parent.id);
            return Ok(());
        }
        let step = self.step_mut(parent, name);
        step.children = children.iter().map(|(_, item)| item.n).collect();
        let Some(&batch) = step.children.first() else {
            step.end(StepState::Done, json!([]), now);
            return Ok(());
        };
        self.after.batch_events.extend([BatchEvent::Created, BatchEvent::Sealed].map(|event| (batch, event)));
        let mut sent: Vec<Id> = Vec::new();
        for (queue, item) in children {
            let id = self.changes.inserted_with(*queue, item.n).ok_or("a child was not sent")?;
            let child = self.new_message(&Send { batch: Some(batch), ..Send::default() }, item, id);
            self.enqueue(child, &sent);
            sent.push(id);
        }
        Ok(())
    }

    /// Resumes the parents whose steps a finisher has ended. A read may deliver them in the same call.
    pub(super) fn accept_resumed_parents(&mut self) {
        for batch in self.changes.ended_children.keys() {
            if let Some(parent) =
                self.before.step_of_batch(*batch).and_then(|(job, _)| self.before.message_of(job))
            {
                self.accept_resumption(parent.id);
            }
        }
    }

    pub(super) fn check_ended_children(&mut self) -> Verdict {
        for (&batch, results) in &self.changes.ended_children {
            let key = self.before.step_of_batch(batch).ok_or("children have ended without a step")?;
            let step = &self.before.steps[&key];
            ensure!(step.value.is_null(), "the results of batch {batch} were stored twice");
            // The results of children are dropped with their queue.
            let is_right = |world: &World| {
                world.batch_counts(batch)[1] == 0 && world.results(step).unwrap_or(Value::Null) == *results
            };
            ensure!(self.may_see(is_right), "the parent got the wrong results\n{results} of batch {batch}");
            let step = self.after.steps.get_mut(&key).unwrap();
            if step.state == StepState::Open {
                let state = if results.is_null() { StepState::Failed } else { StepState::Done };
                step.end(state, Value::Null, self.now);
            }
            step.value = results.clone();
        }
        Ok(())
    }

    /// Removes a message, and the children that its cancellation must cancel.
    pub(super) fn cancel(&mut self, id: Id, operation: Option<i64>) -> Verdict {
        let message = self.existing(id)?;
        if self.after.messages.remove(&id).is_none() {
            return Ok(());
        }
        if let Some(operation) = operation {
            self.save(operation, message, None);
        }
        for batch in
            self.before.steps_of_all_runs(message.job).filter_map(|(_, step)| step.unfinished_batch())
        {
            for child in self.before.messages.values().filter(|m| m.batch == Some(batch) && !m.is_dead) {
                if self.changes.has_left_queue(child.id) {
                    self.cancel(child.id, operation)?;
                } else {
                    // A locked child is skipped.
                    ensure!(self.visibility.may_meet_locks, "{} was not cancelled with its parent", child.id);
                }
            }
            self.record_cancelled(batch);
        }
        Ok(())
    }

    /// Whether the call has also removed the parent of a message.
    pub(super) fn is_orphaned(&self, id: Id) -> bool {
        let batch = self.before.messages.get(&id).and_then(|m| m.batch);
        let parent = batch.and_then(|batch| self.before.message_of(self.before.step_of_batch(batch)?.0));
        parent.is_some_and(|parent| self.changes.has_left_queue(parent.id))
    }
}

impl World {
    pub(in super::super) fn step_of_batch(&self, batch: i64) -> Option<(Job, Name)> {
        self.steps.iter().find(|(_, step)| step.children.first() == Some(&batch)).map(|(key, _)| *key)
    }
}
