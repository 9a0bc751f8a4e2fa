//! The rules of the calls for batches. `../batches.rs` checks the counts and the follow-ups after every step.

use super::super::step::{BatchCall, Call, Send, operation_id};
use super::super::world::{BatchEvent, Id, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn batch(&mut self, batch: i64, call: &BatchCall) -> Verdict {
        match call {
            BatchCall::Create => self.after.batch_events.push((batch, BatchEvent::Created)),
            BatchCall::FanOut(items) => {
                self.after.batch_events.extend([(batch, BatchEvent::Created), (batch, BatchEvent::Sealed)]);
                let send = Send { batch: Some(batch), ..Send::default() };
                let mut sent = Vec::new();
                for item in items {
                    let id = self.changes.inserted_with(self.queue, item.n).ok_or("a member was not sent")?;
                    let message = self.new_message(&send, item, id);
                    self.enqueue(message, &sent);
                    sent.push(id);
                }
            }
            BatchCall::Seal => {
                let was_open = !self.before.has(batch, BatchEvent::Sealed);
                ensure!(self.rows[0] == was_open || !self.is_alone, "the seal returned {}", self.rows[0]);
                self.after.batch_events.push((batch, BatchEvent::Sealed));
            }
            BatchCall::Cancel { operation } => self.cancel_batch(batch, operation_id(*operation))?,
            BatchCall::Finish => {}
        }
        Ok(())
    }

    fn cancel_batch(&mut self, batch: i64, operation: i64) -> Verdict {
        let mut ids = self.changes.saved_ids(operation, true);
        ids.retain(|id| !self.is_orphaned(*id));
        self.check_count(&self.rows[0], ids.len())?;
        let members = self.before.messages.values().filter(|m| m.batch == Some(batch) && !m.is_dead);
        let expected: Vec<Id> = members.map(|m| m.id).collect();
        ensure!(ids == expected || !self.is_alone, "the call cancelled {ids:?} instead of {expected:?}");
        for id in ids {
            let message = self.existing(id)?;
            ensure!(message.batch == Some(batch), "{id} was cancelled, but is not a member");
            self.cancel(id, Some(operation))?;
        }
        self.record_cancelled(batch);
        Ok(())
    }

    pub(super) fn record_cancelled(&mut self, batch: i64) {
        let event = if self.before.may_succeed(batch) {
            BatchEvent::CancelledWhenDone
        } else {
            BatchEvent::Cancelled
        };
        self.after.batch_events.extend([(batch, event), (batch, BatchEvent::Sealed)]);
        for (_, event) in self.before.batch_events.iter().filter(|(id, _)| *id == batch) {
            if let BatchEvent::Awaits(n) = *event {
                self.after.batch_events.push((batch, BatchEvent::StopsAwaiting(n)));
            }
        }
    }

    /// Whether a call may fail with this SQLSTATE because of its batch.
    pub(super) fn may_reject_batch(&self, code: &str) -> bool {
        let is_closed = |world: &World, batch| {
            world.has(batch, BatchEvent::Cancelled)
                || world.has(batch, BatchEvent::Sealed)
                    && (world.batch_counts(batch)[1] == 0 || !self.is_alone)
        };
        match (&self.statement.call, code) {
            (Call::Send(Send { batch: Some(batch), .. }), "VT005") => is_closed(self.before, *batch),
            (Call::Send(Send { batch: Some(batch), .. }) | Call::Batch(batch, _), "VT009") => {
                self.may_have_seen(|world| !world.has(*batch, BatchEvent::Created))
            }
            _ => false,
        }
    }
}
