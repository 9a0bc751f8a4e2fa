//! Decides which calls of a process could run, and whether its event loop is frozen. The caller supplies the time.
//!
//! The worker pings the event loop. While a ping is unanswered, only a call that is known to block the loop uses up its
//! timeout. If that call is unknown, no call does, and all become suspects when one of them is or would be stuck.
//! The exception is a brief block beside a single call, which probably computes in slices.

use std::time::{Duration, Instant};

use super::frame::RunsOn;

/// The event loop counts as blocked when a ping has been unanswered for this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// A process whose threads run answers a repeated ping within this time, even if its event loop is blocked.
const THREAD_LATENCY: Duration = Duration::from_millis(300);

/// What the frames of a process have shown about its event loop.
#[derive(Debug)]
pub(super) struct Pulse {
    sampled_at: Instant,
    /// When the oldest ping without a `pong` was sent.
    unanswered_since: Option<Instant>,
    /// When the oldest ping without any later frame was sent.
    unheard_since: Option<Instant>,
    /// The call that has started on the stack, and has not left it.
    entered: Option<u64>,
    /// The call that the process has named in a `blocking` frame.
    named: Option<u64>,
}

/// The time between two checks of a process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    elapsed: Duration,
    blocked_for: Duration,
    silent_for: Duration,
    blocker: Option<u64>,
}

/// Whether a call could run during a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Ran,
    /// Another call has blocked it for this long.
    Waited(Duration),
    /// An unknown call, which may be this one, has blocked the process for this long.
    Unknown(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct CallFacts {
    pub(super) id: u64,
    pub(super) runs_on: RunsOn,
    pub(super) has_started: bool,
    pub(super) is_stuck: bool,
    /// How much longer it may run before it is stuck.
    pub(super) time_left: Option<Duration>,
    /// The sum of its [`Progress::Unknown`].
    pub(super) doubt: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Healthy,
    /// A handler is stuck, but the other calls can run.
    HasStuck,
    /// The event loop is blocked, and no call that could still finish is at fault.
    Frozen,
    /// The event loop is blocked beyond a call's limit, and any started call may be at fault.
    FrozenByUnknown,
}

impl Pulse {
    pub(super) fn new(now: Instant) -> Self {
        Self { sampled_at: now, unanswered_since: None, unheard_since: None, entered: None, named: None }
    }

    pub(super) fn pinged(&mut self, now: Instant) {
        self.unanswered_since.get_or_insert(now);
        self.unheard_since.get_or_insert(now);
    }

    pub(super) fn heard(&mut self) {
        self.unheard_since = None;
    }

    pub(super) fn answered(&mut self) {
        (self.unanswered_since, self.entered, self.named) = (None, None, None);
    }

    pub(super) fn enter(&mut self, id: u64) {
        self.entered = Some(id);
    }

    pub(super) fn name(&mut self, id: Option<u64>) {
        (self.entered, self.named) = (None, id);
    }

    /// Returns the call that blocks the loop. A name expires in silence, because a thread may hold the interpreter by then.
    pub(super) fn blocker(&self, now: Instant) -> Option<u64> {
        self.entered.or(self.named.filter(|_| since(self.unheard_since, now) < THREAD_LATENCY))
    }

    pub(super) fn blocked_for(&self, now: Instant) -> Duration {
        since(self.unanswered_since, now)
    }

    pub(super) fn is_blocked(&self, now: Instant) -> bool {
        self.blocked_for(now) >= BLOCKED_AFTER
    }

    /// Returns whether no thread of the process runs.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        since(self.unheard_since, now) >= BLOCKED_AFTER
    }

    pub(super) fn sample(&mut self, now: Instant, blocker: Option<u64>) -> Sample {
        let elapsed = now.saturating_duration_since(std::mem::replace(&mut self.sampled_at, now));
        Sample {
            elapsed,
            blocked_for: self.blocked_for(now),
            silent_for: since(self.unheard_since, now),
            blocker,
        }
    }
}

fn since(start: Option<Instant>, now: Instant) -> Duration {
    start.map_or(Duration::ZERO, |start| now.saturating_duration_since(start))
}

impl Sample {
    pub(super) fn progress(&self, id: u64, runs_on: RunsOn) -> Progress {
        let time = self.elapsed.min(match runs_on {
            RunsOn::Thread => self.silent_for.saturating_sub(THREAD_LATENCY),
            RunsOn::Loop | RunsOn::Stack => self.blocked_for,
        });
        match self.blocker {
            _ if time.is_zero() || self.blocker == Some(id) => Progress::Ran,
            Some(_) => Progress::Waited(time),
            None => Progress::Unknown(time),
        }
    }

    /// Returns whether the block that holds up such a call is long enough to be the application's background work.
    pub(super) fn is_long(&self, runs_on: RunsOn) -> bool {
        let waited = if runs_on == RunsOn::Thread { self.silent_for } else { self.blocked_for };
        waited >= BLOCKED_AFTER
    }

    pub(super) fn is_blocked_by(&self, id: u64) -> bool {
        self.blocker == Some(id) && self.blocked_for >= BLOCKED_AFTER
    }

    /// `idle_limit`: how long the event loop may be blocked while no handler has started.
    pub(super) fn verdict(&self, calls: &[CallFacts], idle_limit: Duration) -> Verdict {
        let has_stuck = calls.iter().any(|call| call.is_stuck);
        let mut running = calls.iter().filter(|call| call.has_started && !call.is_stuck).peekable();
        let is_overdue = |call: &CallFacts| {
            self.is_long(call.runs_on) && call.time_left.is_some_and(|left| call.doubt >= left)
        };
        let idle_limit = if has_stuck { BLOCKED_AFTER } else { idle_limit };
        if calls.iter().any(|call| call.is_stuck && self.is_blocked_by(call.id))
            || running.peek().is_none() && self.blocked_for >= idle_limit
        {
            Verdict::Frozen
        } else if self.blocker.is_none()
            && (has_stuck && self.blocked_for >= BLOCKED_AFTER || running.any(is_overdue))
        {
            Verdict::FrozenByUnknown
        } else if has_stuck {
            Verdict::HasStuck
        } else {
            Verdict::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use RunsOn::{Loop, Thread};

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// What a process does after each ping.
    #[derive(Debug, Clone, Copy)]
    enum Answer {
        Pong,
        Names(Option<u64>),
        Nothing,
    }
    use Answer::{Names, Nothing, Pong};

    /// Pings every 100 ms, and returns the last sample. Each answer is given this many times.
    fn sample(entered: Option<u64>, answers: &[(Answer, usize)]) -> Sample {
        let mut now = Instant::now();
        let (mut pulse, mut last) = (Pulse::new(now), None);
        entered.into_iter().for_each(|id| pulse.enter(id));
        for answer in answers.iter().flat_map(|&(answer, count)| std::iter::repeat_n(answer, count)) {
            pulse.pinged(now);
            match answer {
                Pong => (pulse.heard(), pulse.answered()),
                Names(id) => (pulse.heard(), pulse.name(id)),
                Nothing => ((), ()),
            };
            now += ms(100);
            last = Some(pulse.sample(now, pulse.blocker(now)));
        }
        last.unwrap()
    }

    #[test]
    fn only_a_call_that_could_run_or_is_known_to_block_uses_its_time() {
        let (ran, waited, unknown) = (Progress::Ran, Progress::Waited(ms(100)), Progress::Unknown(ms(100)));
        // The expected progress of the calls 1 and 2 on the loop, and of 3 in a thread.
        let table: [(_, &[_], _); 9] = [
            (None, &[(Pong, 5)], [ran, ran, ran]),
            (None, &[(Nothing, 1)], [unknown, unknown, ran]),
            (None, &[(Nothing, 20)], [unknown, unknown, unknown]),
            (None, &[(Nothing, 20), (Pong, 1)], [ran, ran, ran]),
            (None, &[(Names(None), 20)], [unknown, unknown, ran]),
            (None, &[(Names(Some(1)), 20)], [ran, waited, ran]),
            (None, &[(Names(Some(1)), 20), (Nothing, 20)], [unknown, unknown, unknown]),
            (Some(1), &[(Nothing, 20)], [ran, waited, waited]),
            (Some(1), &[(Pong, 1), (Nothing, 20)], [unknown, unknown, unknown]),
        ];
        for (entered, answers, expected) in table {
            let sample = sample(entered, answers);

            let found = [(1, Loop), (2, Loop), (3, Thread)].map(|(id, runs_on)| sample.progress(id, runs_on));

            assert_eq!(found, expected, "{entered:?} {answers:?}");
        }
    }

    #[test]
    fn event_loop_is_frozen_only_beyond_the_limit_of_a_call() {
        let (time_left, doubt) = (Some(ms(5000)), ms(1000));
        let good = CallFacts { id: 2, runs_on: Loop, has_started: true, is_stuck: false, time_left, doubt };
        let stuck = CallFacts { id: 1, is_stuck: true, time_left: None, ..good };
        let overdue = CallFacts { doubt: ms(5000), ..good };
        let (thread, endless) =
            (CallFacts { runs_on: Thread, ..overdue }, CallFacts { time_left: None, ..overdue });
        let unstarted = CallFacts { has_started: false, ..endless };
        let table: [(_, &[_], _); 14] = [
            ((Pong, 20), &[good], Verdict::Healthy),
            ((Pong, 20), &[overdue], Verdict::Healthy),
            ((Pong, 20), &[stuck, good], Verdict::HasStuck),
            ((Nothing, 20), &[good, endless], Verdict::Healthy),
            ((Nothing, 9), &[overdue], Verdict::Healthy),
            ((Nothing, 10), &[overdue], Verdict::FrozenByUnknown),
            ((Nothing, 20), &[thread], Verdict::FrozenByUnknown),
            ((Names(None), 20), &[thread], Verdict::Healthy),
            ((Names(Some(1)), 20), &[CallFacts { id: 1, ..good }, overdue], Verdict::Healthy),
            ((Names(Some(1)), 20), &[stuck, good], Verdict::Frozen),
            ((Nothing, 20), &[stuck, good], Verdict::FrozenByUnknown),
            ((Nothing, 20), &[stuck, unstarted], Verdict::Frozen),
            ((Nothing, 99), &[unstarted], Verdict::Healthy),
            ((Nothing, 100), &[unstarted], Verdict::Frozen),
        ];
        for (answers, calls, expected) in table {
            assert_eq!(
                sample(None, &[answers]).verdict(calls, ms(10_000)),
                expected,
                "{answers:?} {calls:?}"
            );
        }
    }
}
