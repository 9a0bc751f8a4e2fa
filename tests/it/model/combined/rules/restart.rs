//! The rules of a retry from a step or from the start: which steps the new run keeps, and what its undo returns.

use super::super::jobs::{ANY, Job, JobStep, Name, kind};
use super::super::step::Restart;
use super::super::world::{Id, Message, Span};
use super::{Check, Verdict};

/// When the handler has taken a step.
fn taken_at(name: Name, step: &JobStep) -> Span {
    step.ended_at.filter(|_| name == ANY || kind(name) == "signal").unwrap_or(step.added_at)
}

impl Check<'_> {
    /// Passes the steps before `restart` to the new run of a dead letter, which has the ID `id`.
    pub(super) fn keep_steps(&mut self, dead: &Message, id: Id, restart: Restart) -> Verdict {
        if let Restart::Reopen(failed) = restart {
            let has_failure = self.before.steps.get(&(dead.job, failed)).is_some_and(JobStep::has_failed);
            ensure!(has_failure, "{id} was retried without the failure to reopen");
            let job = self.after.messages[&id].job;
            for (name, _) in self.before.steps_of(dead.job).filter(|(name, _)| *name != failed) {
                self.pass_step(name, dead.job, job);
            }
            if self.before.steps[&(dead.job, failed)].value["is_passed"] == true {
                self.reopen_passed(&self.after.messages[&id].clone());
            }
        }
        let Restart::FromStep(from) = restart else { return Ok(()) };
        let first = self.before.steps.get(&(dead.job, from));
        let first = first.ok_or_else(|| format!("{id} was retried from a step that it does not have"))?;
        // A signal that no wait has received is discarded alone.
        let since = if kind(from) == "signal" {
            first.ended_at.filter(|_| first.was_awaited)
        } else {
            Some(first.added_at)
        };
        let (queue, job) = (self.before.entry(id.0).name, self.after.messages[&id].job);
        for (name, step) in self.before.steps_of(dead.job) {
            let is_kept = self.changes.kept_steps.contains(&(queue.into(), id.1, name.into()));
            let at = taken_at(name, step);
            let is_right = match () {
                () if name == from || name == ANY && step.value == from => !is_kept,
                () if is_kept => since.is_none_or(|since| !at.is_after(since)),
                () => since.is_some_and(|since| !since.is_after(at)),
            };
            ensure!(is_right, "the retry of {id} has kept or discarded the wrong step\n{name}");
            if is_kept {
                self.pass_step(name, dead.job, job);
            }
        }
        Ok(())
    }

    /// Returns the steps that a retry has kept to the earlier run, and ends the later one.
    pub(super) fn undo_restart(&mut self, later: Job, earlier: Job) -> Verdict {
        for (name, _) in self.before.steps_of(later).filter(|(_, step)| step.added_in < later.run) {
            self.pass_step(name, later, earlier);
        }
        let batches = self.after.steps_of(later).filter_map(|(_, step)| step.unfinished_batch()).collect();
        self.cancel_descendants(batches, None)
    }

    fn pass_step(&mut self, name: Name, from: Job, to: Job) {
        let step = self.after.steps.remove(&(from, name)).unwrap();
        self.after.steps.insert((to, name), step);
    }
}
