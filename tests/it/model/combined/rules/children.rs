//! The rules for child jobs: their start, their results, and their cancellation with the parent.

use std::iter::successors;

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
        self.cancel_descendants(self.before.unfinished_batches(message.job.n), operation)
    }

    /// Removes the queued members of batches of children, and the descendants of all members.
    pub(super) fn cancel_descendants(&mut self, batches: Vec<i64>, operation: Option<i64>) -> Verdict {
        for batch in batches {
            for child in self.before.messages.values().filter(|m| m.batch == Some(batch)) {
                if !child.is_dead && self.changes.has_left_queue(child.id) {
                    self.cancel(child.id, operation)?;
                    continue;
                }
                // A locked child is left to a sweep.
                ensure!(
                    child.is_dead || self.visibility.may_meet_locks,
                    "{} was not cancelled with its parent",
                    child.id
                );
                self.cancel_descendants(self.before.unfinished_batches(child.job.n), operation)?;
            }
            self.record_cancelled(batch);
        }
        Ok(())
    }

    /// Accepts the cancellation of children that were locked or dead when an ancestor's run ended.
    pub(super) fn accept_cancelled_orphans(&mut self) -> Verdict {
        for child in self
            .before
            .queued(self.queue)
            .filter(|m| self.may_have_seen(|w| w.is_orphan(m)))
            .collect::<Vec<_>>()
        {
            let (id, changes) = (child.id, self.changes);
            if changes.has_left_queue(id)
                && !changes.dead.contains_key(&id)
                && !changes.archived.contains(&id)
            {
                let operation = changes.saved.iter().find(|(key, exists)| key.1 == id && **exists);
                self.cancel(id, operation.map(|(key, _)| key.0))?;
            }
        }
        Ok(())
    }

    /// Whether the call has also removed an ancestor of a message.
    pub(super) fn is_orphaned(&self, id: Id) -> bool {
        let ancestors = successors(self.before.messages.get(&id), |m| self.before.parent_of(m));
        ancestors.skip(1).any(|ancestor| self.changes.has_left_queue(ancestor.id))
    }
}

impl World {
    /// The batches of children whose results a job does not have, in any of its runs.
    pub(super) fn unfinished_batches(&self, n: i64) -> Vec<i64> {
        self.steps_of_all_runs(Job { n, run: 0 }).filter_map(|(_, step)| step.unfinished_batch()).collect()
    }

    pub(in super::super) fn parent_of(&self, child: &Message) -> Option<&Message> {
        self.message_of(self.step_of_batch(child.batch?)?.0)
    }

    /// Whether a run that has started a message or one of its ancestors has ever ended.
    fn is_orphan(&self, message: &Message) -> bool {
        let batch = message.batch.filter(|batch| self.step_of_batch(*batch).is_some());
        batch.is_some_and(|batch| self.has(batch, BatchEvent::Cancelled))
            && successors(Some(message), |m| self.parent_of(m)).any(|m| {
                let started_by = m.batch.and_then(|batch| self.step_of_batch(batch));
                started_by.is_some_and(|(job, _)| {
                    self.message_of(job).is_none_or(|parent| parent.job != job || parent.was_restored)
                })
            })
    }

    pub(in super::super) fn step_of_batch(&self, batch: i64) -> Option<(Job, Name)> {
        self.steps.iter().find(|(_, step)| step.children.first() == Some(&batch)).map(|(key, _)| *key)
    }
}
