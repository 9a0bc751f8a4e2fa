//! Tracks stalls, and what each queue needs because of them. It has no I/O, lock or clock.
//!
//! A lock or a paused pooler also delays the renewals of healthy workers. A claim that overtakes those renewals would take
//! their messages. So after a *stall*, a worker extends the expired leases before it claims.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::worker::shared::moment::Moment;

/// A claim may need several round trips before it reaches the server.
const MIN_CLAIM_DELAY: Duration = Duration::from_secs(2);

/// The kinds of statements that have different limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Statement {
    Probe,
    /// The renewal of expired leases after a stall.
    Renewal,
    Other,
}

impl Statement {
    /// How long it takes at least if it has met a stall.
    pub(super) fn stall(self) -> Duration {
        match self {
            Self::Probe => Duration::from_millis(250),
            Self::Other => Duration::from_secs(1),
            // This is half of the duration by which `vtq._renew_lapsed` extends a lease.
            Self::Renewal => Duration::from_secs(5),
        }
    }

    /// A network that is always slow has no stalls, or expired leases would be extended indefinitely.
    fn has_stalled(self, took: Duration, previous_took: Duration) -> bool {
        took >= previous_took + self.stall()
    }
}

/// What a session knows about stalls. Queues are indexes of `Shared::queues`.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// How long the last statement took, unless a lock has delayed it.
    last_took: Duration,
    /// The start of a stall that has not been passed on to the queues.
    began: Option<Moment>,
    /// For each queue whose expired leases must be renewed before its next claim: the start of the stall or outage.
    unrenewed_since: HashMap<usize, Moment>,
    /// When a notification, a read or a probe last showed that a queue's table is not locked.
    writable_at: HashMap<usize, Instant>,
}

impl Stalls {
    pub(super) fn after_statement(&mut self, statement: Statement, began: Moment, took: Duration) {
        if statement.has_stalled(took, std::mem::replace(&mut self.last_took, took)) {
            self.began.get_or_insert(began);
        }
    }

    /// Records a login, which a paused pooler also delays.
    pub(super) fn after_login(&mut self, began: Moment, took: Duration) {
        if took >= Statement::Other.stall() {
            self.began.get_or_insert(began);
        }
    }

    /// Returns and clears the start of a stall.
    pub(super) fn take(&mut self) -> Option<Moment> {
        self.began.take()
    }

    /// Records that leases may have expired while their workers could not extend them.
    pub(super) fn require_renewal(&mut self, queues: impl IntoIterator<Item = usize>, since: Moment) {
        for queue in queues {
            self.unrenewed_since.entry(queue).or_insert(since);
        }
    }

    pub(super) fn unrenewed_since(&self, queue: usize) -> Option<Moment> {
        self.unrenewed_since.get(&queue).copied()
    }

    /// Records that a queue's leases were renewed, or that it has none.
    pub(super) fn end_renewal(&mut self, queue: usize) {
        self.unrenewed_since.remove(&queue);
    }

    pub(super) fn note_writable(&mut self, queue: usize, now: Instant) {
        self.writable_at.insert(queue, now);
    }

    /// Records a read. An empty one writes nothing, and so passes some modes of locks.
    pub(super) fn after_read(&mut self, queue: usize, found: usize, now: Instant) {
        if found > 0 {
            self.note_writable(queue, now);
        }
    }

    /// Returns whether a lock may have kept workers from extending their leases, so that a probe must precede the read.
    ///
    /// A lease has at least two thirds of its duration left when a lock begins, and a claim may be late by half of it.
    pub(super) fn may_be_locked(&self, queue: usize, lease: Duration, now: Instant) -> bool {
        self.writable_at.get(&queue).is_none_or(|at| now - *at >= lease / 6)
    }

    /// Forgets a queue that was added or removed.
    pub(super) fn reset(&mut self, queue: usize) {
        self.end_renewal(queue);
        self.writable_at.remove(&queue);
    }
}

/// Returns how late a claim may reach the server. Later, leases may have expired on its way, or its worker may have given up.
///
/// The server enforces this, because PgBouncer can still run a statement after its client has disconnected.
pub(super) fn longest_claim_delay(lease: Duration, statement_limit: Duration) -> Duration {
    (lease.min(statement_limit) / 2).max(MIN_CLAIM_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_may_be_locked_unless_it_was_recently_written() {
        let (mut stalls, now, lease) = (Stalls::default(), Instant::now(), Duration::from_secs(30));
        stalls.after_read(0, 0, now);
        assert!(stalls.may_be_locked(0, lease, now));

        stalls.after_read(0, 1, now);

        let later = now + lease / 6;
        assert_eq!([now, later].map(|at| stalls.may_be_locked(0, lease, at)), [false, true]);
        stalls.note_writable(0, later);
        assert_eq!([0, 1].map(|queue| stalls.may_be_locked(queue, lease, later)), [false, true]);
    }

    #[test]
    fn each_queue_keeps_its_first_stall_until_its_leases_are_renewed() {
        let (mut stalls, hour) = (Stalls::default(), Duration::from_secs(3600));
        stalls.require_renewal(0..2, Moment::now().before_suspension(hour));
        stalls.require_renewal(0..3, Moment::now());

        stalls.end_renewal(0);

        let is_old = |queue| stalls.unrenewed_since(queue).map(|since| since.elapsed() >= hour);
        assert_eq!([0, 1, 2].map(is_old), [None, Some(true), Some(false)]);
    }

    #[test]
    fn only_a_statement_that_is_slower_than_the_last_has_met_a_stall() {
        for (statement, took_ms, previous_ms, expected) in [
            (Statement::Probe, 300, 1, true),
            (Statement::Probe, 310, 300, false),
            (Statement::Other, 300, 1, false),
            (Statement::Other, 1500, 300, true),
            (Statement::Renewal, 1500, 1, false),
        ] {
            let (took, previous) = (Duration::from_millis(took_ms), Duration::from_millis(previous_ms));

            assert_eq!(statement.has_stalled(took, previous), expected, "{statement:?} {took_ms}");
        }
    }
}
