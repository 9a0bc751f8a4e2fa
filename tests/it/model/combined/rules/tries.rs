//! The rules of a step with two attempts, whose backoff is an hour.

use serde_json::json;

use super::super::jobs::{Job, StepState, TRIES};
use super::super::world::Message;
use super::{Check, Verdict};

impl Check<'_> {
    /// A repeated report changes nothing, and neither does one after the final failure.
    pub(super) fn end_try(&mut self, message: &Message, number: i64) {
        let now = self.now;
        let step = self.step_mut(message, TRIES);
        if step.state != StepState::Open || step.value["failed_tries"].as_i64() >= Some(number) {
            return;
        }
        (step.value["failed_tries"], step.due) = (json!(number), Some(now.plus(1)));
        if number == 2 {
            (step.state, step.ended_at, step.due) = (StepState::Failed, Some(now), None);
        }
    }

    pub(super) fn pass_failure(&mut self, message: &Message) {
        let step = self.after.steps.get_mut(&(message.job, TRIES));
        if let Some(step) = step.filter(|step| step.state == StepState::Failed) {
            step.value["is_passed"] = json!(true);
        }
    }

    /// An operator has made the message due.
    pub(super) fn end_backoff(&mut self, message: &Message) -> Verdict {
        let (now, is_written) = (self.now, self.written_steps(message.id).contains(&TRIES));
        let step = self.after.steps.get_mut(&(message.job, TRIES));
        if let Some(due) = step.and_then(|step| step.due.as_mut()) {
            ensure!(is_written || !self.is_alone, "{} was made due, but its step was not", message.id);
            if is_written {
                *due = due.earlier(now);
                self.situations.push("ended_backoff");
            }
        }
        Ok(())
    }

    /// A failure that the handler had gone past is reopened in the message's new run.
    pub(super) fn reopen_passed(&mut self, message: &Message) {
        let now = self.now;
        let step = self.step_mut(message, TRIES);
        (step.value, step.due) = (json!({"failed_tries": 0, "is_passed": true}), Some(now));
    }

    /// The job's dead letter is retried.
    pub(super) fn reset_tries(&mut self, job: Job) {
        self.after.steps.retain(|(owner, name), step| {
            if (owner.n, *name) != (job.n, TRIES) {
                return true;
            }
            let is_passed = step.value["is_passed"] == true;
            self.situations.push(if is_passed { "kept_failure" } else { "reset_tries" });
            is_passed
        });
    }
}
