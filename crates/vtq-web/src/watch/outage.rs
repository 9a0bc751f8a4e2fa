//! Detects when an outage of a queue began and ended.

use std::time::Duration;

use chrono::{DateTime, DurationRound, TimeDelta, Utc};
use vtq::admin::{FailedWith, KindFigures};

/// The number of minutes in the window.
pub(crate) const HOUR: usize = 60;
/// An outage is considered over after this long without failures.
pub(crate) const RECOVERY: Duration = Duration::from_secs(60 * RECOVERY_MINUTES as u64);
const RECOVERY_MINUTES: usize = 2;
/// A minute belongs to an outage if it has at least this multiple of the usual number of failures.
const FACTOR: u64 = 5;

/// A queue's failures per minute over the last hour. The current minute is last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hour {
    /// The beginning of the first minute.
    pub(crate) from: DateTime<Utc>,
    /// Failed attempts that left the message to be retried.
    pub(crate) retried: [u64; HOUR],
    /// Failed attempts that dead-lettered the message.
    pub(crate) died: [u64; HOUR],
}

/// A period in which far more deliveries failed than usual.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outage {
    /// The minutes of the outage, as indexes into the hour.
    pub(crate) minutes: std::ops::Range<usize>,
    pub(crate) from: DateTime<Utc>,
    /// The end, or `None` if the outage is ongoing.
    pub(crate) to: Option<DateTime<Utc>>,
    /// How many messages were dead-lettered during the outage.
    pub(crate) died: u64,
    /// How many messages were dead-lettered in the last full minute.
    pub(crate) died_last_minute: u64,
    /// How many dead letters with the most frequent error class remain.
    pub(crate) left: u64,
    /// The errors of the failed deliveries, starting with the most common class.
    pub(crate) errors: Vec<FailedWith>,
    /// The job kind to which the failures of an ongoing outage are limited, if any.
    pub(crate) kind: Option<String>,
}

impl Outage {
    /// The whole minutes that contain the outage. The outage itself can be much shorter.
    pub(super) fn period(&self) -> Duration {
        Duration::from_secs(60 * self.minutes.len() as u64)
    }
}

impl Hour {
    /// Creates an empty window that ends at the current minute.
    pub(crate) fn until(now: DateTime<Utc>) -> Self {
        let minute = now.duration_trunc(TimeDelta::minutes(1)).unwrap_or(now);
        Self { from: minute - TimeDelta::minutes(HOUR as i64 - 1), retried: [0; HOUR], died: [0; HOUR] }
    }

    /// Sets the counts of a minute. A minute outside this hour is ignored.
    pub(crate) fn set(&mut self, minute: DateTime<Utc>, retried: u64, died: u64) {
        if let Some(at) = self.position(minute) {
            (self.retried[at], self.died[at]) = (retried, died);
        }
    }

    /// Returns the index of a minute, if it is within this hour.
    pub(crate) fn position(&self, minute: DateTime<Utc>) -> Option<usize> {
        usize::try_from((minute - self.from).num_minutes())
            .ok()
            .filter(|&at| at < HOUR && minute >= self.from)
    }

    /// The beginning of the last minute.
    pub(crate) fn last(&self) -> DateTime<Utc> {
        self.from + TimeDelta::minutes(HOUR as i64 - 1)
    }

    /// Copies the counts of the minutes before `until` from an earlier window.
    pub(crate) fn copy(&mut self, earlier: &Self, until: DateTime<Utc>) {
        for position in 0..HOUR {
            let minute = earlier.from + TimeDelta::minutes(position as i64);
            if minute < until {
                self.set(minute, earlier.retried[position], earlier.died[position]);
            }
        }
    }

    pub(crate) fn failed(&self, minute: usize) -> u64 {
        self.retried[minute] + self.died[minute]
    }

    /// Returns the failed deliveries of each minute.
    pub(crate) fn failures(&self) -> [u64; HOUR] {
        std::array::from_fn(|minute| self.failed(minute))
    }

    /// Finds the last outage of the hour, and leaves its `errors`, `left` and `kind` empty. `done` is the number of messages
    /// done within the last minute, if known.
    ///
    /// The baseline is the lower quartile of the failures per minute, and at least 1 % of `done`. If failures outnumber
    /// successes, the baseline is 1, because the queue may have been failing for the whole hour.
    pub(crate) fn outage(&self, done: Option<u64>) -> Option<Outage> {
        let mut sorted = self.failures();
        sorted.sort_unstable();
        let fails_more_than_not = done.is_some_and(|done| self.failed(HOUR - 2) > done);
        let usual =
            if fails_more_than_not { 1 } else { sorted[HOUR / 4].max(done.unwrap_or(0) / 100).max(1) };
        let stands_out = |minute: &usize| self.failed(*minute) >= FACTOR * usual;
        let last = (0..HOUR).rev().find(stands_out)?;
        // One or two calm minutes, as between two waves of retries, do not split an outage.
        let mut first = last;
        while let Some(earlier) = (first.saturating_sub(RECOVERY_MINUTES + 1)..first).find(stands_out) {
            first = earlier;
        }
        // The current minute is incomplete, so it does not count as a calm one.
        let is_over = last + RECOVERY_MINUTES < HOUR - 1;
        let end = if is_over { last + 1 } else { HOUR };
        let minute = |position: usize| self.from + TimeDelta::minutes(position as i64);
        Some(Outage {
            minutes: first..end,
            from: minute(first),
            to: is_over.then(|| minute(end)),
            died: self.died[first..end].iter().sum(),
            died_last_minute: self.died[HOUR - 2],
            left: 0,
            errors: Vec::new(),
            kind: None,
        })
    }

    /// Returns the one of several `kinds` that has nine tenths of their failures, and most of the outage's.
    pub(crate) fn failing_kind(&self, outage: &Outage, kinds: &[KindFigures]) -> Option<String> {
        let failures = |kind: &KindFigures| kind.failed + kind.dead;
        let worst = kinds.iter().max_by_key(|kind| failures(kind)).filter(|_| kinds.len() > 1)?;
        // These include messages without a kind, and attempts that workers have not reported yet.
        let in_outage: u64 = outage.minutes.clone().map(|minute| self.failed(minute)).sum();
        let is_limited = 10 * failures(worst) >= 9 * kinds.iter().map(failures).sum::<u64>();
        worst.kind.clone().filter(|_| is_limited && 2 * failures(worst) > in_outage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(fails: impl Fn(usize) -> (u64, u64)) -> Hour {
        let mut hour = Hour::until("2026-12-21T03:07:12Z".parse().unwrap());
        for minute in 0..HOUR {
            (hour.retried[minute], hour.died[minute]) = fails(minute);
        }
        hour
    }

    #[test]
    fn an_outage_has_its_first_and_its_last_minute() {
        let outage =
            hour(|minute| if (33..56).contains(&minute) { (200, 54) } else { (minute as u64 % 2, 0) })
                .outage(None);

        let outage = outage.unwrap();
        assert_eq!(outage.minutes, 33..56);
        assert_eq!(outage.from.to_rfc3339(), "2026-12-21T02:41:00+00:00");
        assert_eq!(outage.to.unwrap().to_rfc3339(), "2026-12-21T03:04:00+00:00");
        assert_eq!(outage.died, 23 * 54);
    }

    #[test]
    fn outage_lasts_until_two_minutes_are_calm() {
        let with_calm =
            |calm: usize| hour(|minute| if (40..HOUR - calm).contains(&minute) { (90, 1) } else { (0, 0) });

        assert_eq!(with_calm(0).outage(None).unwrap().to, None);
        assert_eq!(with_calm(2).outage(None).unwrap().to, None);
        assert!(with_calm(3).outage(None).unwrap().to.is_some());
    }

    #[test]
    fn outage_may_cover_the_entire_hour() {
        let always = hour(|_| (90, 1));

        assert_eq!(always.outage(Some(40)).unwrap().minutes, 0..HOUR);
        assert_eq!(always.outage(Some(4000)), None);
    }

    #[test]
    fn new_hour_reuses_the_known_minutes() {
        let earlier = hour(|minute| (minute as u64, 1));
        let mut later = Hour::until("2026-12-21T03:10:12Z".parse().unwrap());

        later.copy(&earlier, earlier.last());

        assert_eq!((later.retried[0], later.retried[55], later.retried[56]), (3, 58, 0));
    }

    #[test]
    fn isolated_failures_are_not_an_outage() {
        assert_eq!(hour(|minute| (u64::from(minute % 7 == 0), 0)).outage(None), None);
        assert_eq!(hour(|minute| (20 + minute as u64 % 5, 0)).outage(None), None);
        assert_eq!(hour(|_| (0, 0)).outage(None), None);
    }
}
