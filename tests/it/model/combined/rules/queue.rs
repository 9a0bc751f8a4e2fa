//! The rules of the calls for a whole queue: purging, dropping, creating and renaming it.

use std::iter;

use tokio_postgres::error::DbError;

use super::super::statement::Statement;
use super::super::transactions::Visibility;
use super::super::world::{Entry, Id, KeyEvent, NAMES, Queue};
use super::{Check, Verdict};

/// The SQLSTATEs for a missing queue, or for a missing table or function of a queue.
const MISSING: [&str; 4] = ["VT001", "VT004", "42P01", "42883"];

/// PostgreSQL's error for a function that was dropped while it waited for a lock. It has no SQLSTATE of its own.
const DROPPED_FUNCTION: &str = "cache lookup failed for function";

/// Whether a call may fail with this error because a queue that it names was renamed or dropped.
pub(in super::super) fn may_miss_queue(
    error: &DbError,
    statement: &Statement,
    visibility: &Visibility,
) -> bool {
    let has_changed = |queue: Queue| {
        let known = statement.entries[queue as usize];
        let mut worlds = iter::once(&visibility.latest).chain(&visibility.older);
        worlds.any(|world| world.entry(queue) != known || !known.exists)
    };
    let (call, queue) = (&statement.call, statement.queue);
    (MISSING.contains(&error.code().code()) || error.message().starts_with(DROPPED_FUNCTION))
        && call.names_queue()
        && (has_changed(queue) || call.may_use_other_queue() && has_changed(queue.opposite()))
}

impl Check<'_> {
    pub(super) fn purge_queue(&mut self) -> Verdict {
        let (removed, left): (Vec<Id>, Vec<Id>) =
            self.before.queued(self.queue).map(|m| m.id).partition(|id| self.changes.has_left_queue(*id));
        ensure!(left.is_empty() || !self.is_alone, "the purge has left {}", left[0]);
        // A truncation also removes the rows that a snapshot hides.
        if self.is_alone || !self.visibility.has_snapshot {
            // It counts rows, among them those that only keep a slot.
            let slots = self.changes.slots.iter().filter(|(id, exists)| id.0 == self.queue && !**exists);
            self.check_count(&self.rows[0], removed.len() + slots.count())?;
        }
        self.after.messages.retain(|id, _| !removed.contains(id));
        let batches =
            removed.iter().flat_map(|id| self.before.unfinished_batches(self.before.messages[id].job.n));
        self.cancel_descendants(batches.collect(), None)
    }

    pub(super) fn drop_queue(&mut self) -> Verdict {
        let queue = self.queue;
        if self.rows[0] == false {
            let known = self.statement.entries[queue as usize];
            ensure!(self.may_have_seen(|world| world.entry(queue) != known), "{queue} was not dropped");
            return Ok(());
        }
        self.after.messages.retain(|id, _| id.0 != queue);
        self.after.archived.retain(|id, _| id.0 != queue);
        self.after.saved.retain(|(_, id), _| id.0 != queue);
        // The results of children outlast their queue, but lose their IDs.
        for (_, former) in self.before.former.iter().filter(|(id, f)| id.0 == queue && f.result.is_some()) {
            self.after.former.insert(Id(queue, -former.job.n), former.clone());
        }
        self.after.key_events.extend([0, 1].map(|key| (queue, key, KeyEvent::Dropped)));
        self.after.paced[queue as usize] = None;
        let entry = self.entry_mut();
        (entry.exists, entry.drop_ct) = (false, entry.drop_ct + 1);
        let dropped = self.before.messages.values().filter(|m| m.id.0 == queue);
        self.cancel_descendants(dropped.flat_map(|m| self.before.unfinished_batches(m.job.n)).collect(), None)
    }

    pub(super) fn create_queue(&mut self) -> Verdict {
        let existed = self.before.entry(self.queue).exists;
        ensure!(self.rows[0] != existed, "creating the queue returned {}", self.rows[0]);
        self.entry_mut().exists = true;
        Ok(())
    }

    pub(super) fn rename_queue(&mut self, name: &'static str) {
        let is_foreign = NAMES.iter().position(|n| *n == name).unwrap() % 2 != self.queue as usize;
        let entry = self.entry_mut();
        (entry.name, entry.rename_ct) = (name, entry.rename_ct + 1);
        entry.has_taken_name |= is_foreign;
    }

    /// The name may exist, or messages that were read under it may still be in flight.
    pub(super) fn may_reject_rename(&self, name: &str) -> bool {
        self.may_have_seen(|world| {
            world.names().contains(&name) || world.queued(self.queue.opposite()).any(|m| m.lease.is_some())
        })
    }

    /// An ID is ambiguous only if another queue has had the name.
    pub(super) fn may_reject_signal(&self) -> bool {
        self.before.entries.iter().any(|entry| entry.has_taken_name || entry.drop_ct > 0)
    }

    fn entry_mut(&mut self) -> &mut Entry {
        &mut self.after.entries[self.queue as usize]
    }
}
