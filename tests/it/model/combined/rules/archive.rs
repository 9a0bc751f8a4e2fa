//! The rules of a purge of the archive.

use super::super::world::World;
use super::{Check, Verdict};

impl Check<'_> {
    /// A purge deletes the copies for undo of its own job, and of no other. It releases no key, and changes no batch.
    pub(super) fn purge_archived(&mut self) -> Verdict {
        let id = self.target();
        self.check_count(&self.rows[0]["purged"], self.changes.erased.len())?;
        ensure!(self.changes.erased.iter().all(|erased| *erased == id), "a message besides {id} was erased");
        if self.changes.erased.is_empty() {
            let is_archived = |world: &World| world.archived.contains_key(&id);
            ensure!(self.may_miss(is_archived), "{id} was not found in the archive");
            return Ok(());
        }
        let Some(message) = self.after.archived.remove(&id) else {
            return Err(format!("{id} was erased, but was not archived"));
        };
        for key in self.changes.saved.keys() {
            let is_own = self
                .after
                .saved
                .remove(key)
                .is_some_and(|saved| saved.message.payload.n == message.payload.n);
            ensure!(is_own, "the purge of {id} has deleted the copy of {}", key.1);
        }
        ensure!(self.after.saved.keys().all(|key| key.1 != id), "a copy of {id} has remained");
        Ok(())
    }
}
