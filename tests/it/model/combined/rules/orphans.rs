//! The rules for orphans: children that were locked or dead when the run of an ancestor ended.

use super::super::world::{BatchEvent, Id, Message, World};
use super::{Check, Verdict};

impl Check<'_> {
    /// An undisturbed sweep removes every orphan of its queue.
    pub(super) fn sweep_orphans(&mut self) -> Verdict {
        self.accept_cancelled_orphans(&[])?;
        for orphan in self.before.queued(self.queue).filter(|m| self.before.is_orphan(m)) {
            ensure!(
                self.changes.has_left_queue(orphan.id) || !self.is_alone || self.visibility.has_snapshot,
                "{} is an orphan, but has survived a sweep",
                orphan.id
            );
        }
        Ok(())
    }

    /// Accepts the cancellation of orphans. `delivered` lists messages that left for another reason.
    pub(super) fn accept_cancelled_orphans(&mut self, delivered: &[Id]) -> Verdict {
        let changes = self.changes;
        let is_cancelled = |id: Id| {
            changes.has_left_queue(id)
                && !changes.dead.contains_key(&id)
                && !changes.archived.contains(&id)
                && !delivered.contains(&id)
        };
        // The children of a cancelled orphan become orphans, and the same call may find them.
        loop {
            let mut cancelled = self.before.queued(self.queue).filter(|m| is_cancelled(m.id));
            let Some(orphan) = cancelled
                .find(|m| self.after.messages.contains_key(&m.id) && self.may_see(|w| w.is_orphan(m)))
            else {
                return Ok(());
            };
            let orphan = self.after.messages.remove(&orphan.id).unwrap();
            self.keep_slot(&orphan)?;
            let saved = changes.saved.iter().find(|(key, exists)| key.1 == orphan.id && **exists);
            let operation = saved.map_or(0, |(key, _)| key.0);
            if saved.is_some() {
                self.save(operation, &orphan, None);
            }
            for batch in self.before.unfinished_batches(orphan.job.n) {
                self.after.batch_events.push((batch, BatchEvent::Orphaned(operation)));
            }
            self.situations.push("swept_orphan");
        }
    }

    /// The undo of an operation reverses its effect on a restored message and its descendants.
    pub(super) fn adopt(&mut self, restored: &Message, operation: i64) {
        let mut batches = self.after.unfinished_batches(restored.job.n);
        let mut index = 0;
        while let Some(key) = batches.get(index).and_then(|batch| self.after.step_of_batch(*batch)) {
            for n in self.after.steps[&key].children.iter().filter(|n| self.after.result_of(**n).is_none()) {
                batches.extend(self.after.unfinished_batches(*n));
            }
            index += 1;
        }
        for batch in batches.into_iter().chain(restored.batch) {
            for undone in self.after.ending_operations(batch).into_iter().filter(|o| o / 2 == operation / 2) {
                self.after.batch_events.push((batch, BatchEvent::Adopted(undone)));
            }
        }
    }
}

impl World {
    /// The operations that have ended a run that a batch descends from, and are not undone.
    pub(super) fn ending_operations(&self, batch: i64) -> Vec<i64> {
        let mut operations = Vec::new();
        for (_, event) in self.batch_events.iter().filter(|event| event.0 == batch) {
            match *event {
                BatchEvent::Orphaned(operation) => operations.push(operation),
                BatchEvent::Adopted(undone) => operations.retain(|operation| *operation != undone),
                _ => {}
            }
        }
        operations
    }

    pub(in super::super) fn is_orphan(&self, message: &Message) -> bool {
        message.batch.is_some_and(|batch| !self.ending_operations(batch).is_empty())
    }
}
