//! The rules for child jobs: their start, their results, and their cancellation with the parent.

use std::iter::successors;

use serde_json::{Value, json};

use super::super::jobs::{Job, JobStep, Name, StepState};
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
        let own_batch = parent.batch.filter(|_| self.before.is_child(parent));
        for operation in own_batch.map(|own| self.before.ending_operations(own)).unwrap_or_default() {
            self.after.batch_events.push((batch, BatchEvent::Orphaned(operation)));
        }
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
            // A retry from a step, or its undo, may have passed the step to another run.
            let key = self.after.step_of_batch(batch).unwrap();
            let step = self.after.steps.get_mut(&key).unwrap();
            if step.state == StepState::Open {
                let state = if results.is_null() { StepState::Failed } else { StepState::Done };
                step.end(state, Value::Null, self.now);
            }
            // Repaired children complete a failed step, unless the handler has continued.
            let is_written = self.changes.steps.iter().any(|written| written.2 == key.1);
            if step.state == StepState::Failed && !results.is_null() && is_written {
                step.state = StepState::Done;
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
        self.keep_slot(message)?;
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
                if !self.before.is_child(child) {
                    continue;
                }
                let own_batches = self.before.unfinished_batches(child.job.n);
                self.situations.extend((!child.is_dead).then_some("locked_child"));
                self.situations
                    .extend((child.is_dead && !own_batches.is_empty()).then_some("dead_middle_level"));
                self.cancel_descendants(own_batches, operation)?;
            }
            let purged =
                self.before.saved.values().filter(|saved| saved.became.is_none() && saved.message.is_dead);
            let purged = purged.map(|saved| &saved.message).filter(|m| m.batch == Some(batch));
            for child in purged.filter(|m| self.before.is_child(m)) {
                self.cancel_descendants(self.before.unfinished_batches(child.job.n), operation)?;
            }
            // The steps of a child that was purged without an undo lead to its children until maintenance.
            let children = self.before.step_of_batch(batch).map(|key| &self.before.steps[&key].children);
            for n in children.into_iter().flatten().filter(|n| self.before.purged_jobs.contains(n)) {
                let own_batches = self.before.unfinished_batches(*n);
                let is_member = |m: &&Message| m.batch.is_some_and(|batch| own_batches.contains(&batch));
                if self.before.messages.values().filter(is_member).any(|m| self.changes.has_left_queue(m.id))
                {
                    self.cancel_descendants(own_batches, operation)?;
                }
            }
            self.record_cancelled(batch);
            self.after.batch_events.push((batch, BatchEvent::Orphaned(operation.unwrap_or(0))));
        }
        Ok(())
    }

    /// Checks what a load shows of children that have not all succeeded.
    pub(super) fn check_outcomes(&mut self, id: Id, step: &JobStep, loaded: &Value) -> Verdict {
        let results: Vec<_> = step.children.iter().map(|n| self.before.result_of(*n)).collect();
        let failed: Vec<_> = (0..results.len()).filter(|index| results[*index].is_none()).collect();
        let failures = loaded["failures"].as_array().ok_or("a failed step has no list of failures")?;
        ensure!(
            *loaded.get("results").unwrap_or(&loaded["value"]) == json!(results)
                && failures.iter().map(|failure| &failure["index"]).eq(json!(failed).as_array().unwrap()),
            "the load of {id} has the wrong outcomes of its children\n{loaded} instead of {results:?}"
        );
        let is_gone =
            |index: &usize| self.before.message_of(Job { n: step.children[*index], run: 0 }).is_none();
        self.situations.extend(failed.iter().any(is_gone).then_some("purged_child"));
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

    /// Whether a step has started the message. A sender can add other members to the same batch.
    fn is_child(&self, message: &Message) -> bool {
        self.steps.values().any(|step| step.children.contains(&message.job.n))
    }

    pub(in super::super) fn parent_of(&self, child: &Message) -> Option<&Message> {
        self.message_of(self.step_of_batch(child.batch?)?.0)
    }

    pub(in super::super) fn step_of_batch(&self, batch: i64) -> Option<(Job, Name)> {
        self.steps.iter().find(|(_, step)| step.children.first() == Some(&batch)).map(|(key, _)| *key)
    }
}
