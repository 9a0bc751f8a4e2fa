//! The rules of the calls that copy a payload: a publish, a resend and an import.

use serde_json::{Value, json};

use super::super::jobs::{Job, StepState, kind};
use super::super::step::{Item, Send};
use super::super::world::{Id, Message, Payload, Queue, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn publish(&mut self, send: &Send, receivers: &[Queue], offset: i64) -> Verdict {
        let mut reported = Vec::new();
        // The result is in order of the queues' names.
        let mut receivers = receivers.to_vec();
        receivers.sort_by_key(|queue| self.before.entry(*queue).name);
        for queue in receivers {
            let entry = self.before.entry(queue);
            let is_new =
                |world: &World| !world.entry(queue).exists || world.entry(queue).drop_ct != entry.drop_ct;
            let has_copy = self.changes.inserted.iter().any(|id| id.0 == queue);
            if !entry.exists || !has_copy && self.may_have_seen(is_new) {
                continue;
            }
            let mut sent = Vec::new();
            for item in &send.items {
                let item = Item { n: item.n + if queue == Queue::Other { offset } else { 0 }, ..*item };
                let Some(id) = self.changes.inserted_with(queue, item.n) else {
                    return Err(format!("{queue} has not received the published message"));
                };
                let message = self.new_message(send, &item, id);
                self.enqueue(message, &sent);
                sent.push(id);
                reported.push(json!({"queue": entry.name, "msg_id": id.1}));
            }
        }
        ensure!(self.rows == reported, "the publish returned the wrong copies");
        Ok(())
    }

    pub(super) fn resend(&mut self, offset: i64) -> Verdict {
        let (id, row) = (self.target(), &self.rows[0]);
        let Some(original) = self.before.archived.get(&id).filter(|_| row["outcome"] != "missing") else {
            ensure!(
                self.may_miss(|world| world.archived.contains_key(&id)),
                "{id} was not found in the archive"
            );
            return Ok(());
        };
        let Some(new_id) = row["new_msg_id"].as_i64().map(|msg_id| Id(self.queue, msg_id)) else {
            let is_taken = self.before.is_key_in_use(self.queue, original.key, self.now);
            ensure!(
                is_taken || !self.is_alone && original.key.is_some(),
                "{id} was skipped although its key is free"
            );
            return Ok(());
        };
        let is_free = self.may_see(|world| !world.is_key_in_use(self.queue, original.key, self.now));
        ensure!(is_free, "{id} was resent although its key is in use");
        let item = Item { n: original.payload.n + offset, key: original.key, lane: original.lane };
        let mut message = self.new_message(&Send::default(), &item, new_id);
        message.payload.patch = original.payload.patch;
        self.enqueue(message, &[]);
        Ok(())
    }

    /// An imported job keeps the branches that it has taken, but has no children.
    pub(super) fn import(&mut self, n: i64) -> Verdict {
        let original = self.existing(self.target())?;
        self.check_count(&self.rows[0]["imported"], usize::from(original.is_dead))?;
        let Some(&id) = self.changes.dead.keys().next() else { return Ok(()) };
        let job = Job { n, ..original.job };
        let mut copy = Message { id, job, payload: Payload { n, ..original.payload }, ..original.clone() };
        (copy.batch, copy.key, copy.lane, copy.swept_lease) = (None, None, None, None);
        (copy.frees_key_at_start, copy.reserves_key, copy.is_redrive_undone) = (false, false, false);
        copy.has_left_key = false;
        self.after.messages.insert(id, copy);
        for (name, step) in self.before.steps_of(original.job) {
            let mut step = step.clone();
            step.children.clear();
            if kind(name) == "children" && step.state != StepState::Done {
                step.value = Value::Null;
                if step.state == StepState::Open {
                    step.end(StepState::Failed, Value::Null, self.now);
                }
            }
            // The copy's own deliveries come after all of the original's.
            step.awaited_at = step.awaited_at.map(|_| original.sent_at);
            self.after.steps.insert((job, name), step);
        }
        Ok(())
    }

    /// Remembers the messages that the call has archived.
    pub(super) fn record_archived(&mut self) {
        let archived = self.changes.archived.iter().filter_map(|id| self.before.messages.get(id));
        for message in archived {
            self.after.archived.insert(message.id, message.clone());
            if self.after.result_of(message.job.n).is_none() {
                self.after.superseded_jobs.push(message.job.n);
            }
        }
    }
}
