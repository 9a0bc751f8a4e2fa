//! The rules of a send: its outcome, and the effect of a delay on a queued message.

use super::super::jobs::Job;
use super::super::step::{Item, MAX_WAIT, Send};
use super::super::world::{BatchEvent, Id, KeyEvent, Message, Observed, Payload, Span, Stage, are_copies};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn send(&mut self, send: &Send) -> Verdict {
        ensure!(self.rows.len() == send.items.len(), "the send returned the wrong number of rows");
        let is_cancelled = send.batch.is_some_and(|batch| self.before.has(batch, BatchEvent::Cancelled));
        ensure!(!is_cancelled, "a cancelled batch has accepted a send");
        let mut sent = Vec::new();
        for (item, row) in send.items.iter().zip(self.rows) {
            let id = Id(self.queue, row.get("msg_id").unwrap_or(row).as_i64().unwrap());
            let is_new = self.changes.inserted.contains(&id) && !sent.contains(&id);
            let outcome = row["outcome"].as_str().unwrap_or(if is_new { "sent" } else { "skipped" });
            let (expected, holder) = self.expected_outcome(send, item);
            let is_expected = outcome == expected || !send.reports && is_new && expected == "superseded";
            ensure!(is_expected || !self.is_alone, "the send was {outcome} instead of {expected}");
            if is_new {
                let is_free =
                    self.may_see(|world| world.reserved_by(self.queue, item.key, self.now).is_none());
                ensure!(
                    is_free || !self.is_alone && self.visibility.has_snapshot,
                    "{id} has taken a reserved key"
                );
                if let Some(holder) =
                    holder.filter(|holder| self.is_alone && self.after.messages.contains_key(holder))
                {
                    ensure!(
                        expected == "sent" || self.changes.has_left_queue(holder),
                        "{holder} was not archived"
                    );
                    self.message_mut(holder).observed.holds_key = false;
                }
                let message = self.new_message(send, item, id);
                self.record_key_event(&message, KeyEvent::Sent(id.1));
                self.enqueue(message, &sent);
                sent.push(id);
                if send.on_conflict == Some("replace") {
                    self.check_follows(id)?;
                }
                continue;
            }
            ensure!(send.on_conflict != Some("error"), "the duplicate of {id} was not rejected");
            ensure!(
                holder == Some(id) || !self.is_alone,
                "the send returned {id}, which does not hold the key"
            );
            let is_obsolete = self.after.get_queued(id).is_some_and(|m| {
                !m.is_in_flight(self.now) && !self.may_see(|world| !world.has_newer_copy(m))
            });
            ensure!(!is_obsolete, "the send was merged into {id}, which never runs");
            if let Some(batch) = send.batch {
                self.await_holder(batch, id);
            }
            if outcome == "replaced" {
                self.replace(send, item, id)?;
                self.check_follows(id)?;
            } else {
                let has_key = self.may_see(|world| {
                    world.copies(self.queue, item.key).any(|copy| copy.id == id)
                        || world.reserved_by(self.queue, item.key, self.now).is_some()
                });
                ensure!(has_key, "the send was skipped for {id}, which does not have the key");
            }
        }
        Ok(())
    }

    /// The batch of a skipped member counts the message that has its key.
    fn await_holder(&mut self, batch: i64, id: Id) {
        let holder =
            self.after.get_queued(id).filter(|holder| !self.after.batches_of(holder).contains(&batch));
        if let Some(n) = holder.map(|holder| holder.job.n) {
            self.after.batch_events.extend([(batch, BatchEvent::Added), (batch, BatchEvent::Awaits(n))]);
            self.situations.push("awaited_holder");
        }
    }

    pub(super) fn may_reject_send(&self, send: &Send) -> bool {
        let is_duplicate = |(index, item): (usize, &Item)| {
            send.items[..index].iter().any(|earlier| are_copies(earlier.key, item.key))
                || self.expected_outcome(send, item).0 == "skipped"
        };
        send.on_conflict == Some("error")
            && (!self.is_alone || send.items.iter().enumerate().any(is_duplicate))
    }

    /// The table in the manual's section on unique jobs. Also returns the message that has the key.
    fn expected_outcome(&self, send: &Send, item: &Item) -> (&'static str, Option<Id>) {
        let reserved =
            self.after.reserved_by(self.queue, item.key, self.now).map(|msg_id| Id(self.queue, msg_id));
        let Some(holder) = self.after.copies(self.queue, item.key).find(|copy| copy.observed.holds_key)
        else {
            return (if reserved.is_some() { "skipped" } else { "sent" }, reserved);
        };
        let replaces = send.on_conflict == Some("replace");
        let has_run = holder.observed.read_ct > 0 && (replaces || holder.frees_key_at_start)
            || replaces && self.after.has_begun(holder.job);
        let outcome = match () {
            () if holder.is_in_flight(self.now) => "skipped",
            () if self.after.was_suspended(holder.job) && !holder.is_expired(self.now) => "skipped",
            () if reserved.is_some() && (has_run || holder.is_expired(self.now)) => {
                return ("skipped", reserved);
            }
            () if holder.is_expired(self.now) => "sent",
            () if has_run => "superseded",
            () if replaces => "replaced",
            () => "skipped",
        };
        (outcome, Some(holder.id))
    }

    pub(super) fn new_message(&mut self, send: &Send, item: &Item, id: Id) -> Message {
        self.after.batch_events.extend(send.batch.map(|batch| (batch, BatchEvent::Added)));
        let due = self.now.plus(send.delay.unwrap_or(0));
        let replaces = send.on_conflict == Some("replace");
        let has_key = item.key.is_some();
        Message {
            id,
            job: Job { n: item.n, run: 0 },
            payload: Payload { n: item.n, patch: 0 },
            is_dead: false,
            dead_at: None,
            batch: send.batch,
            key: item.key,
            frees_key_at_start: has_key && send.unique_until.map_or(replaces, |until| until == "started"),
            has_left_key: false,
            reserves_key: has_key && send.has_unique_for,
            lane: item.lane,
            position: self.new_position(due),
            sent_at: self.now,
            due,
            has_max_wait: has_key && send.has_max_wait,
            expires_at: self.statement.deadline(send, send.expires_in),
            retry_until: self.statement.deadline(send, send.retries_for),
            lease: None,
            swept_lease: None,
            is_redrive_undone: false,
            was_restored: false,
            waits_for: Vec::new(),
            observed: Observed {
                read_ct: 0,
                attempts: 0,
                unstarted_ct: 0,
                stage: Stage::Arriving,
                holds_key: has_key,
                follows_copy: false,
                is_held_back: false,
            },
        }
    }

    fn replace(&mut self, send: &Send, item: &Item, id: Id) -> Verdict {
        let now = self.now;
        let is_replaceable =
            self.after.get_queued(id).is_some_and(|m| are_copies(m.key, item.key) && m.lease.is_none());
        ensure!(is_replaceable, "{id} was replaced, but has been delivered or has another key");
        let job = self.after.messages[&id].job;
        ensure!(!self.after.has_begun(job), "{id} has a new payload, but keeps its steps");
        let [expires_at, retry_until] =
            [send.expires_in, send.retries_for].map(|hours| self.statement.deadline(send, hours));
        let message = self.message_mut(id);
        message.expires_at = expires_at.or(message.expires_at);
        message.retry_until = retry_until.or(message.retry_until);
        message.payload = Payload { n: item.n, patch: 0 };
        message.has_max_wait |= send.has_max_wait;
        let Some(delay) = send.delay else { return Ok(()) };
        let mut due = now.plus(delay);
        if message.has_max_wait {
            due = due.earlier(message.sent_at.plus(MAX_WAIT));
        }
        self.postpone(id, if due.is_after(now) { due } else { now });
        Ok(())
    }

    pub(super) fn set_vt(&mut self, delay: i64) {
        let (id, until) = (self.target(), self.now.plus(delay));
        if !self.rows.is_empty() {
            self.message_mut(id).waits_for.clear();
            match &mut self.message_mut(id).lease {
                Some(lease) => lease.until = until,
                None => self.postpone(id, until),
            }
        }
    }

    /// Gives a new due time to a message that is not leased.
    fn postpone(&mut self, id: Id, due: Span) {
        let (mut position, now) = (self.new_position(due), self.now);
        let message = self.message_mut(id);
        if !due.is_after(now) {
            // A message that stays due may keep its position.
            position.joins_at.from = due.from.min(message.position.joins_at.from);
        }
        match (message.lane, message.observed.stage) {
            (None, _) | (_, Stage::Head) => message.due = due,
            (_, Stage::Arriving) => (message.due, message.position) = (due, position),
            (_, Stage::Waiting) => {}
        }
    }
}
