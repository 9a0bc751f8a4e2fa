//! The keys that this worker's handlers have. The database passes a key on when its message is cancelled or loses its
//! lease, although the handler may still run.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::queue::read::Key;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::mutex::lock;

/// The attempts that have each key, by the queue's index and the key's name.
#[derive(Debug, Default)]
pub(crate) struct Keys(Mutex<HashMap<(usize, String), Vec<AttemptRecord>>>);

/// Gives the key up when it is dropped.
#[derive(Debug)]
pub(crate) struct HeldKey<'a> {
    keys: &'a Keys,
    entry: (usize, String),
    attempt: AttemptRecord,
}

impl Keys {
    /// Takes a key for an attempt, or returns the attempts that have it.
    pub(crate) fn take(&self, key: &Key, attempt: &AttemptRecord) -> Result<HeldKey<'_>, Vec<AttemptRecord>> {
        let entry = (attempt.queue, key.name.clone());
        let mut all = lock(&self.0);
        let holders = all.entry(entry.clone()).or_default();
        if holders.len() >= key.limit {
            holders.retain(|holder| holder.state().has_key());
        }
        if holders.len() >= key.limit.max(1) {
            return Err(holders.clone());
        }
        holders.push(attempt.clone());
        Ok(HeldKey { keys: self, entry, attempt: attempt.clone() })
    }
}

impl Drop for HeldKey<'_> {
    fn drop(&mut self) {
        let mut all = lock(&self.keys.0);
        let Some(holders) = all.get_mut(&self.entry) else { return };
        holders.retain(|holder| !holder.is(&self.attempt));
        if holders.is_empty() {
            all.remove(&self.entry);
        }
    }
}
