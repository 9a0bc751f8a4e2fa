//! Decides what the duration of a statement means. It has no I/O, lock or clock.
//!
//! A lock or a paused pooler also delays the renewals of healthy workers. A claim that overtakes those renewals would take
//! their messages. So after a *stall*, a worker extends the expired leases before it claims.

use std::time::Duration;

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
    pub(super) fn has_stalled(self, took: Duration, previous_took: Duration) -> bool {
        took >= previous_took + self.stall()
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
