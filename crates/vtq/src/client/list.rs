//! The databases of a sharded handle, and their last known state. This module runs no queries.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

/// How long a shard is used after its last response without verifying it again. This also bounds how long messages
/// without a key go to a server that hangs.
const TRUSTED_FOR: Duration = Duration::from_millis(500);

/// A database's identity as a shard: a row of `vtq.shard()`.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) shard: usize,
    pub(crate) id: String,
    pub(crate) members: Vec<String>,
    pub(crate) is_open: bool,
}

/// The databases in the order of their numbers. The last ones may not have joined yet.
pub(crate) struct List<D> {
    pub(crate) databases: Vec<D>,
    turn: AtomicUsize,
    known: Arc<Mutex<Known>>,
}

struct Known {
    /// The longest list of shard ids that any shard has reported. New shards are always appended.
    members: Vec<String>,
    /// Whether the first database has reported that it is not a shard.
    is_alone: bool,
    contacts: Vec<Contact>,
}

#[derive(Clone, Copy)]
enum Contact {
    None,
    Answered(Instant),
    /// It did not respond. The value is the time of the next probe.
    Down(Instant),
}

impl<D> List<D> {
    pub(crate) fn new(databases: Vec<D>) -> Self {
        let contacts = vec![Contact::None; databases.len()];
        let known = Arc::new(Mutex::new(Known { members: Vec::new(), is_alone: false, contacts }));
        // Otherwise all processes that send one message and end would send it to the same shard.
        Self { databases, turn: AtomicUsize::new(rand::random::<u16>().into()), known }
    }

    /// Returns a list of other handles to the same databases. Both lists share what they learn.
    pub(crate) fn map(&self, handle: impl Fn(&D) -> D) -> Self {
        Self { known: self.known.clone(), ..Self::new(self.databases.iter().map(handle).collect()) }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of shards, or `None` until a database has responded. An unsharded first database counts as one.
    pub(crate) fn count(&self) -> Option<usize> {
        let known = self.known();
        Some(known.members.len().max(known.is_alone.into())).filter(|count| *count > 0)
    }

    /// How many databases are known to have joined.
    pub(crate) fn joined(&self) -> usize {
        self.known().members.len()
    }

    /// Records the identity of the database at `index`, and fails if it does not belong there. `joined` must be read
    /// before the query: a database that has joined since then was right to report that it is not a shard.
    pub(crate) fn learn(&self, index: usize, identity: Option<&Identity>, joined: usize) -> Result<()> {
        let refuse =
            |why: &str| Err(Error::config(format!("the database at this position in the list {why}")));
        let mut known = self.known();
        match identity {
            None if index < joined => return refuse("is not the one that joined the other shards"),
            None => known.is_alone |= index == 0,
            Some(Identity { shard, .. }) if *shard != index => {
                return refuse(&format!("is shard {shard}: list the shards in order"));
            }
            Some(Identity { id, members, .. }) => {
                if known.members.iter().zip(members).any(|(one, other)| one != other)
                    || known.members.get(index).is_some_and(|member| member != id)
                {
                    return refuse("belongs to a different set of shards");
                }
                if members.len() > self.databases.len() {
                    let (all, given) = (members.len(), self.databases.len());
                    return refuse(&format!(
                        "is one of {all} shards, but the list has {given}: list all of them"
                    ));
                }
                if members.len() > known.members.len() {
                    known.members.clone_from(members);
                }
            }
        }
        // A database that is yet to join is asked again before it is used as a shard.
        let is_usable = index < known.members.len().max(1);
        known.contacts[index] = if is_usable { Contact::Answered(Instant::now()) } else { Contact::None };
        Ok(())
    }

    pub(crate) fn is_trusted(&self, index: usize) -> bool {
        matches!(self.known().contacts[index], Contact::Answered(at) if at.elapsed() < TRUSTED_FOR)
    }

    pub(crate) fn is_down(&self, index: usize) -> bool {
        matches!(self.known().contacts[index], Contact::Down(_))
    }

    pub(crate) fn set_down(&self, index: usize) {
        self.known().contacts[index] = Contact::Down(Instant::now());
    }

    /// Returns whether a shard that is down should be probed. It returns true at most once per `interval`.
    pub(crate) fn is_due(&self, index: usize, interval: Duration) -> bool {
        let (contact, now) = (&mut self.known().contacts[index], Instant::now());
        let is_due = matches!(*contact, Contact::Down(due) if due <= now);
        if is_due {
            *contact = Contact::Down(now + interval);
        }
        is_due
    }

    /// Picks the next shard round-robin, skipping those that are down.
    pub(crate) fn next(&self, count: usize) -> Option<usize> {
        let there: Vec<_> = (0..count).filter(|index| !self.is_down(*index)).collect();
        Some(there[self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(there.len())?])
    }
}
