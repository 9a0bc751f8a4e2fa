//! Learns which log entries of a `--pipe` command are replies. It has no I/O or clock.
//!
//! Some handlers reply through their JSON logger. Others log an entry with a valid `outcome`, and then reply. Only the rest
//! of the output shows which. So the first entry with a set of keys is a *candidate*: if no reply follows, the worker closes
//! the process's input. A process that has finished then exits, and one that is still working replies.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::line::Keys;

/// How long a candidate waits for a reply before the input is closed. Some programs exit then, although they are working.
const REPLY_WAIT: Duration = Duration::from_secs(2);
/// The same for a command that also sends plain replies.
const LIKELY_REPLY_WAIT: Duration = Duration::from_secs(10);
/// Each new set of keys costs a process. After this many replies and no log, all further entries count as replies.
const TRUST_AFTER: usize = 3;
/// Bounds the memory if the keys contain data.
const MAX_KNOWN: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Reply,
    Log,
}

/// What the processes of a command have shown. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(super) struct LogEntries(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    known: HashMap<Keys, Meaning>,
    has_plain_replies: bool,
}

impl LogEntries {
    /// Returns `None` for a candidate.
    pub(super) fn meaning(&self, keys: Keys) -> Option<Meaning> {
        let State { known, has_plain_replies } = &*self.state();
        let has_only_replies = !has_plain_replies && known.values().all(|meaning| *meaning == Meaning::Reply);
        let is_trusted = has_only_replies && known.len() >= TRUST_AFTER;
        known.get(&keys).copied().or(is_trusted.then_some(Meaning::Reply))
    }

    pub(super) fn learn(&self, keys: Keys, meaning: Meaning) {
        let known = &mut self.state().known;
        if known.len() < MAX_KNOWN {
            known.insert(keys, meaning);
        }
    }

    pub(super) fn note_plain_reply(&self) {
        self.state().has_plain_replies = true;
    }

    pub(super) fn has_plain_replies(&self) -> bool {
        self.state().has_plain_replies
    }

    pub(super) fn reply_wait(&self) -> Duration {
        if self.has_plain_replies() { LIKELY_REPLY_WAIT } else { REPLY_WAIT }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logger_whose_keys_vary_is_trusted_while_it_sends_every_reply() {
        let entries = LogEntries::default();
        for keys in 0..3 {
            assert_eq!(entries.meaning(keys), None);
            entries.learn(keys, Meaning::Reply);
        }
        assert_eq!(entries.meaning(9), Some(Meaning::Reply));

        entries.note_plain_reply();

        assert_eq!([entries.meaning(0), entries.meaning(9)], [Some(Meaning::Reply), None]);
    }
}
