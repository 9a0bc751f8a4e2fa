//! The circuit breaker of a queue. When every attempt fails, the cause is probably external, so this worker opens the
//! breaker and slows down. The breaker only delays messages, and never refunds an attempt.
//!
//! A failure does not show whether its message or a shared dependency is at fault. So the breaker opens only after
//! every waiting message has been tried: nothing has succeeded, ten messages have failed their first attempt, and a
//! message fails that became due no earlier than their first retry. Messages are read in order of their due time, so
//! all earlier messages have run by then.
//!
//! A service can recover briefly and fail again. So for a while after a success has closed the breaker, failed retries
//! count too. While only retries are waiting, every message has been tried, and a series of failures is enough.
//! Otherwise each recovery would cost the whole backlog an attempt.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::message::MessageId;

/// How many different messages must have failed, so that a few messages that keep failing never open the breaker.
const MIN_FAILED_MESSAGES: usize = 10;
/// How long the breaker opens more readily after a success has closed it.
const RELAPSE_WINDOW: Duration = Duration::from_secs(600);
/// If a probe succeeds sooner than this, the service may have been up, and the failed messages at fault.
const MIN_OUTAGE_PROBES: u32 = 10;
/// The time between two probes, for a queue with one worker.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// With several workers, `PROBE_INTERVAL` is multiplied by their number, up to this factor. It is limited because a
/// worker closes its breaker only after one of its attempts succeeds.
const MAX_INTERVAL_FACTOR: u32 = 4;
/// The longest that the breaker delays a due message.
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(600);
/// A message that has been due this long is read at full speed. The margin covers the time until the next check.
pub(crate) const OVERDUE_AFTER: Duration = MAX_DELAY.saturating_sub(Duration::from_secs(10));

/// The results of a queue's attempts since the last success.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    last_success: Option<Instant>,
    recovery: Option<Recovery>,
    /// The messages whose failures count, up to the number that opens the breaker.
    failed_ids: HashSet<MessageId>,
    /// When the first of them was due again, by the database's clock.
    due_again: Option<DateTime<Utc>>,
    open: Option<Open>,
}

/// The last time that a success closed the breaker.
#[derive(Debug, Clone, Copy)]
struct Recovery {
    at: Instant,
    /// How many failed messages in a row open the breaker again. Each false alarm doubles it. `None` after a first
    /// attempt, because more new messages may be waiting, and good ones must not stay untried behind bad ones.
    max_failed: Option<usize>,
}

/// The state of an open breaker.
#[derive(Debug, Clone, Copy)]
struct Open {
    since: Instant,
    next_probe: Instant,
    probe_ct: u32,
    /// Set by each probe, and cleared by a read that finds no overdue message.
    may_have_overdue: bool,
}

/// The messages that a worker may read while its breaker is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    /// One message, if possible one that has never run. Probes alternate between the oldest and the newest of those, so
    /// that a backlog of bad messages does not hide a good message that was just sent, or has just failed once.
    Probe { is_newest: bool, open_for: Duration },
    /// The messages that have been due for [`OVERDUE_AFTER`].
    Overdue,
}

impl Breaker {
    /// Handles a failure that is about to be recorded. `due` is when its message became due. Returns whether this
    /// failure opens the breaker.
    pub(crate) fn fails(&mut self, due: DateTime<Utc>, now: Instant) -> bool {
        let have_all_run = self.due_again.is_some_and(|again| due >= again);
        let failed_ct = self.failed_ids.len();
        let is_relapse = self.max_failed(now).is_some_and(|max_failed| failed_ct >= max_failed);
        let opens = self.open.is_none() && (is_relapse || (failed_ct >= MIN_FAILED_MESSAGES && have_all_run));
        if opens {
            self.open(now, now + PROBE_INTERVAL);
        }
        opens
    }

    /// Opens the breaker, and schedules its first probe.
    pub(crate) fn open(&mut self, now: Instant, next_probe: Instant) {
        self.open = Some(Open { since: now, next_probe, probe_ct: 0, may_have_overdue: true });
    }

    /// Returns whether a failure of the attempt with this number counts toward opening the breaker.
    pub(crate) fn counts(&self, attempt: i32, now: Instant) -> bool {
        attempt == 1 || self.recent_recovery(now).is_some()
    }

    fn recent_recovery(&self, now: Instant) -> Option<Recovery> {
        self.recovery.filter(|recovery| now < recovery.at + RELAPSE_WINDOW)
    }

    fn max_failed(&self, now: Instant) -> Option<usize> {
        self.recent_recovery(now)?.max_failed
    }

    /// Handles the end of a first attempt. Probes prefer those, so a breaker that a retry has closed left none waiting.
    pub(crate) fn note_first_attempt(&mut self) {
        if let Some(recovery) = &mut self.recovery {
            recovery.max_failed = None;
        }
    }

    /// Counts a message whose failed attempt started at `began`. If another attempt has succeeded since then, the
    /// message itself is at fault, and is not counted.
    pub(crate) fn count_failure(&mut self, id: MessageId, began: Instant) {
        let needed = self.max_failed(began).unwrap_or(MIN_FAILED_MESSAGES);
        if self.failed_ids.len() < needed && self.last_success.is_none_or(|success| began > success) {
            self.failed_ids.insert(id);
        }
    }

    /// Remembers the earliest retry time of the messages whose failures count.
    pub(crate) fn retry_is_due(&mut self, due_again: DateTime<Utc>) {
        self.due_again = Some(self.due_again.map_or(due_again, |earliest| earliest.min(due_again)));
    }

    /// Handles a success, which closes the breaker. Returns how long it was open, if it was.
    pub(crate) fn succeeds(&mut self, now: Instant) -> Option<Duration> {
        let recovery = self.open.map(|open| {
            let max_failed = match self.max_failed(now) {
                Some(earlier) if open.probe_ct < MIN_OUTAGE_PROBES => earlier.saturating_mul(2),
                _ => MIN_FAILED_MESSAGES,
            };
            Recovery { at: now, max_failed: Some(max_failed) }
        });
        let recovery = recovery.or(self.recovery);
        let open_for = self.reset(now);
        self.recovery = recovery;
        open_for
    }

    /// Closes the breaker, and forgets earlier failures and outages. Returns how long it was open, if it was.
    pub(crate) fn reset(&mut self, now: Instant) -> Option<Duration> {
        let before = std::mem::replace(self, Self { last_success: Some(now), ..Self::default() });
        before.open.map(|open| now - open.since)
    }

    /// Handles an attempt that shows nothing about external causes, such as a deferred one. Returns whether another
    /// probe should replace it.
    pub(crate) fn inconclusive(&mut self, now: Instant) -> bool {
        if let Some(open) = &mut self.open {
            open.next_probe = now;
        }
        self.is_open()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// The earliest time of the next read; `None` if the breaker is closed.
    pub(crate) fn next_read(&self) -> Option<Instant> {
        self.open.map(|open| if open.may_have_overdue { open.since } else { open.next_probe })
    }

    /// What a read at `now` may ask for; `None` if the breaker is closed.
    pub(crate) fn permit(&self, now: Instant) -> Option<Permit> {
        self.open.map(|open| {
            if open.next_probe <= now {
                Permit::Probe { is_newest: open.probe_ct % 2 == 1, open_for: now - open.since }
            } else {
                Permit::Overdue
            }
        })
    }

    /// Schedules the next read after one that had this permit and returned `found` messages. `pollers` workers take turns.
    pub(crate) fn after_read(&mut self, permit: Permit, found: usize, pollers: u32, now: Instant) {
        let Some(open) = &mut self.open else { return };
        match permit {
            Permit::Probe { .. } => {
                open.next_probe = now + PROBE_INTERVAL * pollers.clamp(1, MAX_INTERVAL_FACTOR);
                open.probe_ct = open.probe_ct.wrapping_add(1);
                open.may_have_overdue = true;
            }
            Permit::Overdue => open.may_have_overdue = found > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(seconds, 0).unwrap()
    }

    /// A breaker after `first_failures` messages have failed for the first time at second 0, due again at second 5 or
    /// later.
    fn after(first_failures: i64) -> Breaker {
        let mut breaker = Breaker::default();
        for index in 0..first_failures {
            assert!(!breaker.fails(at(0), Instant::now()));
            breaker.count_failure(index, Instant::now());
            breaker.retry_is_due(at(5 + index % 2));
        }
        breaker
    }

    fn opened(now: Instant) -> Breaker {
        let mut breaker = after(10);
        assert!(breaker.fails(at(5), now));
        breaker
    }

    /// Makes the read that is permitted at `now`, which returns `found` messages.
    fn read(breaker: &mut Breaker, now: Instant, found: usize, pollers: u32) -> Permit {
        let permit = breaker.permit(now).unwrap();
        breaker.after_read(permit, found, pollers, now);
        permit
    }

    #[test]
    fn opens_when_all_have_failed_and_the_first_retry_fails() {
        let mut breaker = after(10);
        assert!(!breaker.fails(at(4), Instant::now()));

        assert!(breaker.fails(at(5), Instant::now()));

        assert!(breaker.is_open());
        assert!(!breaker.fails(at(6), Instant::now()), "it is reported once");
    }

    #[test]
    fn stays_closed_for_a_few_messages_that_keep_failing() {
        let mut breaker = after(9);

        for due in 5..10_000 {
            assert!(!breaker.fails(at(due), Instant::now()));
        }
    }

    #[test]
    fn stays_closed_until_the_first_retry_is_due() {
        let mut breaker = after(100_000);

        assert!(!breaker.fails(at(4), Instant::now()));
    }

    #[test]
    fn ignores_failures_that_overlap_a_success() {
        let mut breaker = Breaker::default();
        let began = Instant::now();
        breaker.succeeds(began + Duration::from_millis(1));

        for id in 0..100 {
            breaker.count_failure(id, began);
            breaker.retry_is_due(at(5));
        }

        assert!(!breaker.fails(at(5), Instant::now()));
    }

    #[test]
    fn reset_closes_it_and_forgets_the_failures() {
        let now = Instant::now();
        let mut breaker = opened(now);

        assert_eq!(breaker.reset(now + 7 * SECOND), Some(7 * SECOND));

        assert_eq!((breaker.next_read(), breaker.permit(now)), (None, None));
        assert!(!breaker.fails(at(6), now));
        assert_eq!(breaker.reset(now), None);
    }

    #[test]
    fn retries_count_only_for_ten_minutes_after_a_success_has_closed_it() {
        let now = Instant::now();
        let (mut never_open, mut emptied, mut recovered) = (after(10), opened(now), opened(now));

        never_open.succeeds(now);
        emptied.reset(now);
        recovered.succeeds(now);
        recovered.succeeds(now + 300 * SECOND);

        assert!(never_open.counts(1, now) && !never_open.counts(2, now));
        assert!(!emptied.counts(2, now));
        assert!(recovered.counts(2, now + 599 * SECOND));
        assert!(!recovered.counts(2, now + 600 * SECOND), "later successes do not extend the time");
    }

    #[test]
    fn reopens_for_ten_different_messages_and_not_for_ten_failures() {
        let now = Instant::now();
        let mut breaker = opened(now);
        breaker.succeeds(now);

        for id in (0..9).cycle().take(100) {
            breaker.count_failure(id, now + SECOND);
            assert!(!breaker.fails(at(15), now + SECOND));
        }
        breaker.count_failure(9, now + SECOND);

        assert!(breaker.fails(at(15), now + SECOND));
    }

    #[test]
    fn after_a_first_attempt_it_reopens_only_when_all_have_run() {
        let now = Instant::now();
        let mut breaker = opened(now);
        breaker.succeeds(now);
        breaker.note_first_attempt();
        breaker.retry_is_due(at(15));

        for id in 0..100 {
            breaker.count_failure(id, now + SECOND);
            assert!(!breaker.fails(at(14), now + SECOND));
        }

        assert!(breaker.fails(at(15), now + SECOND));
    }

    #[test]
    fn false_alarm_doubles_the_failures_that_reopen_it_until_an_outage_lasts() {
        let mut now = Instant::now();
        let mut breaker = opened(now);

        for (probe_ct, needed) in [(1, 10), (1, 20), (9, 40), (10, 10)] {
            for _ in 0..probe_ct {
                now += SECOND;
                read(&mut breaker, now, 1, 1);
            }
            breaker.succeeds(now);
            now += SECOND;

            let opened_by = (1..100).find(|&id| {
                breaker.count_failure(id, now);
                breaker.fails(at(0), now)
            });

            assert_eq!(opened_by, Some(needed));
        }
    }

    #[test]
    fn probes_every_second_and_less_often_with_several_workers() {
        for (pollers, seconds) in [(1, 1), (2, 2), (8, 4)] {
            let mut breaker = opened(Instant::now());
            let now = Instant::now() + SECOND;

            assert!(matches!(read(&mut breaker, now, 1, pollers), Permit::Probe { .. }));
            assert_eq!(read(&mut breaker, now, 0, pollers), Permit::Overdue);

            assert_eq!(breaker.next_read(), Some(now + seconds * SECOND));
            assert!(breaker.inconclusive(now));
            assert_eq!(breaker.next_read(), Some(now));
        }
    }

    #[test]
    fn probes_alternate_between_oldest_and_newest() {
        let now = Instant::now();
        let mut breaker = opened(now);

        for (seconds, is_newest) in [(1, false), (2, true), (3, false)] {
            let open_for = seconds * SECOND;
            assert_eq!(read(&mut breaker, now + open_for, 1, 1), Permit::Probe { is_newest, open_for });
        }
    }

    #[test]
    fn overdue_messages_are_read_without_a_pause_and_do_not_displace_probes() {
        let now = Instant::now();
        let mut breaker = opened(now);

        assert_eq!(read(&mut breaker, now, 50, 1), Permit::Overdue);
        assert_eq!(breaker.next_read(), Some(now));

        assert!(matches!(read(&mut breaker, now + SECOND, 1, 1), Permit::Probe { .. }));
    }
}
