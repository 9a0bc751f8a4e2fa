//! The circuit breaker of a queue. When every run fails, the cause is probably external, and this worker lets the queue
//! rest.
//!
//! A failure does not show whether its message or a shared dependency is at fault. So the breaker trips only after
//! every waiting message has had a run: nothing has succeeded, ten messages have failed their first attempt, and a
//! message fails that became due no earlier than the first retry of those. The line is ordered by due time, so all
//! earlier messages have run by then. Broken messages trip the breaker only if ten new ones fail and nothing succeeds
//! for a whole backoff, and even then the first success ends the rest.

use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};

use crate::message::Message;

/// How many messages must have failed their first attempt. Retries do not count, so a few messages that keep failing
/// never trip the breaker.
const ENOUGH: u32 = 10;
/// The time between two tries of a queue that rests, where one worker serves it.
const BETWEEN_TRIES: Duration = Duration::from_secs(1);
/// With several workers, `BETWEEN_TRIES` is multiplied by their number, up to this factor: each worker needs a success
/// of its own to resume.
const MOST_POLLERS: u32 = 4;
/// The longest that a rest delays a message's first run. Beyond it, first runs go at full speed. So a queue recovers
/// even if only one message in a thousand succeeds, and that message is last in the line.
const LONGEST_HELD: TimeDelta = TimeDelta::minutes(10);
/// After a rest this long, failures cost attempts again. So broken messages die eventually, even if the queue has no
/// other message whose success would end the rest.
const LONGEST_SPARED: Duration = Duration::from_secs(24 * 60 * 60);

/// The results of a queue's runs since the last success.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    last_success: Option<Instant>,
    /// How many messages have failed for the first time.
    first_failures: u32,
    /// When the first of them was due again, by the database's clock.
    due_again: Option<DateTime<Utc>>,
    rest: Option<Rest>,
}

/// A queue that rests.
#[derive(Debug, Clone, Copy)]
struct Rest {
    since: Instant,
    next_try: Instant,
    /// Whether a message has waited for its first run for too long.
    is_behind: bool,
}

impl Breaker {
    /// Handles a failure that is about to be recorded. `due` is when its message became due. Returns whether the queue
    /// begins to rest.
    pub(crate) fn fails(&mut self, due: DateTime<Utc>, now: Instant) -> bool {
        let has_come_round = self.due_again.is_some_and(|again| due >= again);
        let begins = self.rest.is_none() && self.first_failures >= ENOUGH && has_come_round;
        if begins {
            self.rest = Some(Rest { since: now, next_try: now + BETWEEN_TRIES, is_behind: false });
        }
        begins
    }

    /// Counts a failed first attempt whose run started at `began`. If another run has succeeded since then, the message
    /// itself is at fault, and the failure is not counted.
    pub(crate) fn failed_first(&mut self, began: Instant) {
        if self.last_success.is_none_or(|success| began > success) {
            self.first_failures = self.first_failures.saturating_add(1);
        }
    }

    /// Remembers the earliest retry time of the messages that failed their first attempt.
    pub(crate) fn comes_round(&mut self, due_again: DateTime<Utc>) {
        self.due_again = Some(self.due_again.map_or(due_again, |earliest| earliest.min(due_again)));
    }

    /// Resets the breaker after a success. Returns how long the queue has rested, if it did.
    pub(crate) fn succeeded(&mut self, now: Instant) -> Option<Duration> {
        let before = std::mem::replace(self, Self { last_success: Some(now), ..Self::default() });
        before.rest.map(|rest| now - rest.since)
    }

    /// Handles a run that says nothing about external causes, such as a deferred one. Returns whether another message
    /// should be tried in its place.
    pub(crate) fn inconclusive(&mut self, now: Instant) -> bool {
        if let Some(rest) = &mut self.rest {
            rest.next_try = now;
        }
        self.rest.is_some()
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.rest.is_some()
    }

    /// Returns whether failures are free now, except for a message's first: they do not count as attempts.
    pub(crate) fn spares(&self, now: Instant) -> bool {
        self.rest.is_some_and(|rest| now - rest.since < LONGEST_SPARED)
    }

    /// When the next message is to be tried; `None` if the queue does not rest.
    pub(crate) fn next_try(&self) -> Option<Instant> {
        self.rest.map(|rest| rest.next_try)
    }

    /// How many messages to try, given `room` for that many.
    pub(crate) fn tries(&self, room: usize) -> usize {
        if self.rest.is_some_and(|rest| !rest.is_behind) { room.min(1) } else { room }
    }

    /// Schedules the next probe. `first` is the first message that this probe read, and `pollers` workers take turns.
    pub(crate) fn tried(&mut self, first: Option<&Message>, pollers: u32, now: Instant) {
        let Some(rest) = &mut self.rest else { return };
        // Both instants are of the database's clock.
        let waited = |message: &Message| message.last_read_at.map(|read_at| read_at - message.ready_at);
        rest.is_behind = first
            .filter(|message| message.attempt == 1)
            .and_then(waited)
            .is_some_and(|waited| waited >= LONGEST_HELD);
        rest.next_try =
            if rest.is_behind { now } else { now + BETWEEN_TRIES * pollers.clamp(1, MOST_POLLERS) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(seconds, 0).unwrap()
    }

    /// A breaker after `first_failures` messages have failed for the first time at second 0, due again at second 5 or
    /// later.
    fn after(first_failures: i64) -> Breaker {
        let mut breaker = Breaker::default();
        for place in 0..first_failures {
            assert!(!breaker.fails(at(0), Instant::now()));
            breaker.failed_first(Instant::now());
            breaker.comes_round(at(5 + place % 2));
        }
        breaker
    }

    /// A message that is read for its first run after waiting for `seconds`.
    fn read_after(seconds: i64) -> Message {
        Message { last_read_at: Some(at(seconds)), ..Message::example(1, at(0), 0) }
    }

    #[test]
    fn queue_rests_when_all_have_failed_and_the_first_comes_round() {
        let mut breaker = after(10);
        assert!(!breaker.fails(at(4), Instant::now()));

        assert!(breaker.fails(at(5), Instant::now()));

        assert!(breaker.is_resting());
        assert!(!breaker.fails(at(6), Instant::now()), "it is told once");
    }

    #[test]
    fn few_messages_that_go_on_failing_bring_no_rest() {
        let mut breaker = after(9);

        for due in 5..10_000 {
            assert!(!breaker.fails(at(due), Instant::now()));
        }
    }

    #[test]
    fn crowd_of_failures_brings_no_rest_before_the_first_comes_round() {
        let mut breaker = after(100_000);

        assert!(!breaker.fails(at(4), Instant::now()));
    }

    #[test]
    fn runs_beside_which_others_succeeded_bring_no_rest() {
        let mut breaker = Breaker::default();
        let began = Instant::now();
        breaker.succeeded(began + Duration::from_millis(1));

        for _ in 0..100 {
            breaker.failed_first(began);
            breaker.comes_round(at(5));
        }

        assert!(!breaker.fails(at(5), Instant::now()));
    }

    #[test]
    fn success_ends_the_rest_and_all_that_led_to_it() {
        let mut breaker = after(10);
        let now = Instant::now();
        breaker.fails(at(5), now);

        assert_eq!(breaker.succeeded(now + Duration::from_secs(7)), Some(Duration::from_secs(7)));

        assert_eq!((breaker.next_try(), breaker.tries(50)), (None, 50));
        assert!(!breaker.fails(at(6), now));
        assert_eq!(breaker.succeeded(now), None);
    }

    #[test]
    fn one_message_is_tried_each_second_and_seldomer_by_each_of_many_workers() {
        let mut breaker = after(10);
        let now = Instant::now();
        breaker.fails(at(5), now);
        assert_eq!(breaker.next_try(), Some(now + Duration::from_secs(1)));

        for (pollers, seconds) in [(1, 1), (2, 2), (8, 4)] {
            breaker.tried(None, pollers, now);
            assert_eq!(breaker.next_try(), Some(now + Duration::from_secs(seconds)));
        }

        assert_eq!(breaker.tries(50), 1);
        assert!(breaker.inconclusive(now));
        assert_eq!(breaker.next_try(), Some(now));
    }

    #[test]
    fn failures_cost_attempts_again_after_a_day() {
        let mut breaker = after(10);
        let now = Instant::now();
        assert!(!breaker.spares(now));
        breaker.fails(at(5), now);

        assert!(breaker.spares(now + LONGEST_SPARED - Duration::from_secs(1)));
        assert!(!breaker.spares(now + LONGEST_SPARED));
    }

    #[test]
    fn no_first_run_waits_for_ever() {
        let mut breaker = after(10);
        let now = Instant::now();
        breaker.fails(at(5), now);

        breaker.tried(Some(&read_after(600)), 1, now);
        assert_eq!((breaker.next_try(), breaker.tries(50)), (Some(now), 50));

        breaker.tried(Some(&read_after(599)), 1, now);
        assert_eq!(breaker.tries(50), 1);
    }
}
