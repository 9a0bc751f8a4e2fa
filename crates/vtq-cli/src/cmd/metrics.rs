//! What several commands derive from a queue's metrics.

use vtq::Metrics;

/// Counts up to this one are never estimates; see `sql/metrics.sql`.
pub(super) const EXACT_COUNT_LIMIT: u64 = 5000;

/// Counts the messages that are still to be settled.
pub(super) fn live_count(metrics: &Metrics) -> u64 {
    let states = [
        metrics.ready,
        metrics.in_flight,
        metrics.delayed,
        metrics.retrying,
        metrics.waiting,
        metrics.exhausted,
        metrics.expired,
    ];
    states.into_iter().flatten().sum()
}
