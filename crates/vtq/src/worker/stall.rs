//! Decides what the duration of a statement means. It has no I/O, lock or clock.
//!
//! A lock or a paused pooler also delays the renewals of healthy workers. A claim that overtakes those renewals would take
//! their messages. So after a *stall*, a worker extends the expired leases before it claims.

use std::time::Duration;

/// The minimum timeout of a claim. On a slow network, a shorter one would drop a working connection.
const MIN_CLAIM_TIMEOUT: Duration = Duration::from_secs(5);

/// The kinds of statements that have different limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Statement {
    Probe,
    Claim {
        queue: usize,
    },
    /// The renewal of expired leases after a stall.
    Renewal,
    Other,
}

impl Statement {
    /// How long it takes at least if it has met a stall.
    pub(super) fn stall(self) -> Duration {
        match self {
            Self::Probe => Duration::from_millis(250),
            Self::Claim { .. } | Self::Other => Duration::from_secs(1),
            // This is half of the duration by which `vtq._renew_lapsed` extends a lease.
            Self::Renewal => Duration::from_secs(5),
        }
    }
}

/// The durations of a connection's latest statements.
#[derive(Debug, Default)]
pub(super) struct Timings {
    last_statement: Duration,
    /// By the queue's index.
    last_claims: Vec<Duration>,
}

impl Timings {
    /// Returns when to abandon a claim, because leases could expire while it waits in a pooler. A claim that follows such a
    /// slow one has no timeout, or a slow queue would never be read.
    pub(super) fn timeout(
        &self,
        statement: Statement,
        half_lease: impl FnOnce() -> Duration,
    ) -> Option<Duration> {
        let Statement::Claim { queue } = statement else { return None };
        let limit = half_lease().max(MIN_CLAIM_TIMEOUT);
        self.last_claims.get(queue).is_none_or(|last| *last < limit).then_some(limit)
    }

    /// Records a statement, and returns whether it has met a stall. A network that is always slow has none, or expired leases
    /// would be extended indefinitely.
    pub(super) fn record(&mut self, statement: Statement, took: Duration) -> bool {
        if let Statement::Claim { queue } = statement {
            self.last_claims.resize(self.last_claims.len().max(queue + 1), Duration::ZERO);
            self.last_claims[queue] = took;
        }
        let previous = std::mem::replace(&mut self.last_statement, took);
        took >= previous + statement.stall()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_that_is_slower_than_the_last_has_met_a_stall() {
        let mut timings = Timings::default();
        let mut record = |statement, ms| timings.record(statement, Duration::from_millis(ms));

        assert_eq!([1, 300, 310, 1].map(|ms| record(Statement::Probe, ms)), [false, true, false, false]);
        assert_eq!([300, 1500, 1500].map(|ms| record(Statement::Other, ms)), [false, true, false]);
    }

    #[test]
    fn claim_has_half_a_lease_unless_the_last_one_of_its_queue_needed_that() {
        let mut timings = Timings::default();
        let (slow, other) = (Statement::Claim { queue: 1 }, Statement::Claim { queue: 0 });
        let half_lease = Duration::from_secs(15);
        assert_eq!(timings.timeout(slow, || Duration::ZERO), Some(MIN_CLAIM_TIMEOUT));

        timings.record(slow, half_lease);
        timings.record(other, Duration::ZERO);

        assert_eq!(
            [slow, other].map(|claim| timings.timeout(claim, || half_lease)),
            [None, Some(half_lease)]
        );
    }
}
