//! Decides which log entries of a `--pipe` command are replies. It has no I/O or clock.
//!
//! Some handlers reply through their JSON logger. Others log an entry with a valid `outcome`, and then reply. Only the rest
//! of the output shows which. So the first entry with a set of keys is a *candidate*: if no reply follows, the worker closes
//! the process's input. A process that has finished then exits, and one that is still working replies.
//!
//! | What follows a candidate | The command has sent no plain reply | It has sent one |
//! |---|---|---|
//! | A reply, or a candidate with other keys | A log entry | The same |
//! | Nothing | The input is closed after 2 s. It is the reply after 30 s, or after 5 s with `msg_id` | 10 s and 30 s |
//! | The end of the output, while the input is open | The reply, unless it says `done` and the process fails | The same |
//! | The end of the output, after the input was closed | The reply | As with an open input |
//! | The end of a drain | The reply, unless it has other content, such as a text or an error | No reply |

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use vtq::MessageId;

use super::line::{self, Keys, Kind};
use crate::runner::reply::Reply;

/// How long a candidate waits for a reply before the input is closed. Some programs exit then, although they are working.
const REPLY_WAIT: Duration = Duration::from_secs(2);
/// The same for a command that also sends plain replies.
const LIKELY_REPLY_WAIT: Duration = Duration::from_secs(10);
/// A candidate counts as the reply if its process neither replies nor exits within this time.
pub(super) const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for one with the message's ID, from a command that has never sent a plain reply.
const LIKELY_CANDIDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each new set of keys costs a process. After this many replies and no log, all further entries count as replies.
const TRUST_AFTER: usize = 3;
/// Bounds the memory if the keys contain data.
const MAX_KNOWN: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Reply,
    Log,
}

/// The latest log entry that may be the reply.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) line: Vec<u8>,
    keys: Keys,
    printed_at: Instant,
    has_msg_id: bool,
    is_done: bool,
    /// Whether an earlier one had the same keys, which then identify no reply.
    is_repeat: bool,
}

impl Candidate {
    pub(super) fn new(keys: Keys, line: Vec<u8>, id: MessageId, printed_at: Instant) -> Self {
        let reply = Reply::in_last_line(&line, id);
        let has_msg_id = reply.as_ref().is_some_and(Reply::has_msg_id);
        let is_done = reply.is_some_and(|reply| reply.outcome() == "done");
        Self { line, keys, printed_at, has_msg_id, is_done, is_repeat: false }
    }
}

/// What has followed a candidate instead of a reply.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Silence {
        until: Instant,
    },
    /// The process has closed its output.
    End,
    DrainEnd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Wait,
    CloseInput,
    Reply,
    /// An exit with an error would contradict the candidate.
    ReplyUnlessCrashed,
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

    pub(super) fn verdict(&self, candidate: &Candidate, event: Event, is_input_open: bool) -> Verdict {
        let has_plain_replies = self.state().has_plain_replies;
        let (wait, timeout) = match (has_plain_replies, candidate.has_msg_id) {
            (true, _) => (LIKELY_REPLY_WAIT, CANDIDATE_TIMEOUT),
            (false, true) => (REPLY_WAIT, LIKELY_CANDIDATE_TIMEOUT),
            (false, false) => (REPLY_WAIT, CANDIDATE_TIMEOUT),
        };
        match event {
            Event::Silence { until } if until >= candidate.printed_at + timeout => Verdict::Reply,
            Event::Silence { until } if until >= candidate.printed_at + wait => Verdict::CloseInput,
            Event::Silence { .. } => Verdict::Wait,
            // Some handlers exit with an error at the end of their input.
            Event::End if candidate.is_done && (is_input_open || has_plain_replies) => {
                Verdict::ReplyUnlessCrashed
            }
            // The job may still be running, and would be lost.
            Event::DrainEnd if has_plain_replies || !line::has_only_outcome(&candidate.line) => Verdict::Wait,
            Event::End | Event::DrainEnd => Verdict::Reply,
        }
    }

    /// Learns from a reply that has followed a candidate.
    pub(super) fn after_reply(&self, candidate: &Candidate, reply: Kind) {
        // Another process may have shown in the meantime that entries with these keys are replies.
        if reply != Kind::LogEntry(candidate.keys) {
            self.learn(candidate.keys, Meaning::Log);
        }
    }

    /// Learns from a candidate that has followed another.
    pub(super) fn replace(&self, earlier: &Candidate, later: &mut Candidate) {
        later.is_repeat = earlier.keys == later.keys;
        if !later.is_repeat {
            self.learn(earlier.keys, Meaning::Log);
        }
    }

    /// Learns from a candidate that has become the reply.
    pub(super) fn accept(&self, candidate: &Candidate, is_input_open: bool) {
        // A process that has ended by itself may have crashed before its reply.
        if !is_input_open && !candidate.is_repeat {
            self.learn(candidate.keys, Meaning::Reply);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_depends_on_what_follows_a_candidate_and_on_plain_replies() {
        use Verdict::{CloseInput, Reply, ReplyUnlessCrashed, Wait};
        let now = Instant::now();
        let silence = |seconds| Event::Silence { until: now + Duration::from_secs(seconds) };
        let (done, retry) = (r#"{"outcome": "done"}"#, r#"{"outcome": "retry"}"#);
        let with_id = r#"{"outcome": "done", "msg_id": 7}"#;
        let of_step = r#"{"level": 30, "msg": "download", "outcome": "done"}"#;
        let with_reason = r#"{"level": 30, "outcome": "done", "reason": "downloaded"}"#;
        let with_error = r#"{"level": 50, "outcome": "retry", "error": "timeout"}"#;
        let with_result = r#"{"level": 30, "outcome": "done", "result": "downloaded"}"#;
        for (line, event, is_input_open, expected) in [
            (done, silence(1), true, [Wait, Wait]),
            (done, silence(2), true, [CloseInput, Wait]),
            (done, silence(10), true, [CloseInput, CloseInput]),
            (done, silence(30), false, [Reply, Reply]),
            (with_id, silence(5), false, [Reply, Wait]),
            (done, Event::End, true, [ReplyUnlessCrashed, ReplyUnlessCrashed]),
            (done, Event::End, false, [Reply, ReplyUnlessCrashed]),
            (retry, Event::End, true, [Reply, Reply]),
            (done, Event::DrainEnd, true, [Reply, Wait]),
            (of_step, Event::DrainEnd, false, [Wait, Wait]),
            (with_reason, Event::DrainEnd, false, [Wait, Wait]),
            (with_error, Event::DrainEnd, false, [Wait, Wait]),
            (with_result, Event::DrainEnd, false, [Wait, Wait]),
            (with_id, Event::DrainEnd, false, [Reply, Wait]),
            (retry, Event::DrainEnd, false, [Reply, Wait]),
        ] {
            let (entries, candidate) = (LogEntries::default(), Candidate::new(0, line.into(), 7, now));
            let without_plain = entries.verdict(&candidate, event, is_input_open);
            entries.note_plain_reply();
            let with_plain = entries.verdict(&candidate, event, is_input_open);

            assert_eq!([without_plain, with_plain], expected, "{line} {event:?} {is_input_open}");
        }
    }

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
