//! The rules of the calls that copy a payload: a publish and a resend.

use serde_json::json;

use super::super::step::{Item, Send};
use super::super::world::{Id, Lane, Queue, World};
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
        // The archive does not store an exclusive key.
        let lane = original.lane.filter(|lane| matches!(lane, Lane::Group(_)));
        let item = Item { n: original.payload.n + offset, key: original.key, lane };
        let mut message = self.new_message(&Send::default(), &item, new_id);
        message.payload.patch = original.payload.patch;
        self.enqueue(message, &[]);
        Ok(())
    }

    /// Remembers the messages that the call has archived.
    pub(super) fn record_archived(&mut self) {
        let archived = self.changes.archived.iter().filter_map(|id| self.before.messages.get(id));
        self.after.archived.extend(archived.map(|message| (message.id, message.clone())));
    }
}
