//! The circuit breaker of a queue: when everything fails, the cause lies outside, and the queue rests in this worker.
//!
//! One failure looks like another, whether a message is to blame or something that all of them need. So the queue rests
//! only once everything has had its chance: nothing has succeeded, ten messages have failed for the first time, and a
//! message fails that was due no earlier than the first of these was due again. As the line goes by when messages are due,
//! whatever was due before has run by then. Messages that fail by their own fault bring this about only where there
//! are ten new ones and not a single success for as long as a backoff lasts; and then the first success ends it.

use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};

use crate::message::Message;

/// So many messages must have failed for the first time. Retries do not count: a few messages that go on failing never
/// have their queue rest.
const ENOUGH: u32 = 10;
/// The time between two tries of a queue that rests, where one worker serves it.
const BETWEEN_TRIES: Duration = Duration::from_secs(1);
/// Where many workers serve it, each of them waits for so many times that at the most: it has to notice a success by
/// itself.
const MOST_POLLERS: u32 = 4;
/// No message waits longer than this for its first run because its queue rests. Past that, first runs are as many as
/// ever: so a queue goes on in which one message in a thousand succeeds, and that one stands behind all the others.
const LONGEST_HELD: TimeDelta = TimeDelta::minutes(10);
/// After a rest as long as this, failures cost attempts again. So messages die that fail by their own fault, where nothing
/// else is in the queue to show that.
const LONGEST_SPARED: Duration = Duration::from_secs(24 * 60 * 60);

/// What the runs of a queue have come to since the last success.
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
    /// Takes note of a failure that is about to be recorded, of a message that was `due` then. Tells whether the queue
    /// begins to rest.
    pub(crate) fn fails(&mut self, due: DateTime<Utc>, now: Instant) -> bool {
        let has_come_round = self.due_again.is_some_and(|again| due >= again);
        let begins = self.rest.is_none() && self.first_failures >= ENOUGH && has_come_round;
        if begins {
            self.rest = Some(Rest { since: now, next_try: now + BETWEEN_TRIES, is_behind: false });
        }
        begins
    }

    /// Takes note that a message has failed for the first time, in a run that began then. While it ran, others may have
    /// succeeded: then the message is to blame.
    pub(crate) fn failed_first(&mut self, began: Instant) {
        if self.last_success.is_none_or(|success| began > success) {
            self.first_failures = self.first_failures.saturating_add(1);
        }
    }

    /// Takes note of when such a message is due again.
    pub(crate) fn comes_round(&mut self, due_again: DateTime<Utc>) {
        self.due_again = Some(self.due_again.map_or(due_again, |earliest| earliest.min(due_again)));
    }

    /// Takes note of a success. Tells how long the queue has rested, if it did.
    pub(crate) fn succeeded(&mut self, now: Instant) -> Option<Duration> {
        let before = std::mem::replace(self, Self { last_success: Some(now), ..Self::default() });
        before.rest.map(|rest| now - rest.since)
    }

    /// Takes note of a run that says nothing about what lies outside, such as one that was put off. Tells whether another
    /// message is to be tried in its place.
    pub(crate) fn inconclusive(&mut self, now: Instant) -> bool {
        if let Some(rest) = &mut self.rest {
            rest.next_try = now;
        }
        self.rest.is_some()
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.rest.is_some()
    }

    /// Tells whether a failure that is about to be recorded costs no attempt but the first.
    pub(crate) fn spares(&self, now: Instant) -> bool {
        self.rest.is_some_and(|rest| now - rest.since < LONGEST_SPARED)
    }

    /// When the next message is to be tried; nothing for a queue that does not rest.
    pub(crate) fn next_try(&self) -> Option<Instant> {
        self.rest.map(|rest| rest.next_try)
    }

    /// How many messages to try, where there is room for so many.
    pub(crate) fn tries(&self, room: usize) -> usize {
        if self.rest.is_some_and(|rest| !rest.is_behind) { room.min(1) } else { room }
    }

    /// Takes note of what was read to be tried, if anything, by one of so many workers that take turns.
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

    /// A breaker after so many messages have failed for the first time at second 0, due again at second 5 or later.
    fn after(first_failures: i64) -> Breaker {
        let mut breaker = Breaker::default();
        for place in 0..first_failures {
            assert!(!breaker.fails(at(0), Instant::now()));
            breaker.failed_first(Instant::now());
            breaker.comes_round(at(5 + place % 2));
        }
        breaker
    }

    /// A message that is read for its first run after so many seconds.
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
