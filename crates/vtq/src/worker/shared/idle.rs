//! Aligns the periodic statements of an idle worker with its polls, and decides when it closes its connections. A
//! serverless database can then suspend.

use std::time::{Duration, Instant};

use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

/// No timer of an idle worker is shorter than this, so a shorter poll interval needs no alignment.
pub(crate) const SHORTEST_IDLE_TIMER: Duration = Duration::from_secs(20);
/// A statement that becomes due this soon after a read still belongs to the same poll.
const POLL_WINDOW: Duration = Duration::from_secs(3);
/// How long after a read an idle worker with a long poll interval keeps its connections.
pub(crate) const KEEP_CONNECTIONS: Duration = Duration::from_secs(10);
/// How often a postponed task checks whether the fetcher has polled. The check sends no statement.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    /// Returns the configured poll interval if it is long enough to postpone periodic statements.
    pub(crate) fn long_poll(&self) -> Option<Duration> {
        self.settings.slowest_poll.filter(|poll| *poll > SHORTEST_IDLE_TIMER)
    }

    /// Returns whether a periodic statement that became due at `due_at` must wait for the next poll.
    pub(crate) fn awaits_poll(&self, due_at: Instant) -> bool {
        let last_claim = *lock(&self.last_claim);
        self.long_poll().is_some()
            && last_claim.is_some_and(|at| at + POLL_WINDOW < due_at)
            && self.deliveries().len() == 0
            && !self.connectivity.is_down()
    }

    /// Returns whether the worker needs no connection until its next poll. One that listens stays connected anyway.
    pub(crate) fn is_dormant(&self) -> bool {
        let has_read_recently = lock(&self.last_claim).is_some_and(|at| at.elapsed() < KEEP_CONNECTIONS);
        !has_read_recently && !self.is_listening() && self.awaits_poll(Instant::now())
    }

    /// Completes when [`is_dormant`](Self::is_dormant) is true.
    pub(crate) async fn until_dormant(&self) {
        if self.long_poll().is_none() {
            return std::future::pending().await;
        }
        while !self.is_dormant() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Sleeps for `duration`, and then for as long as [`awaits_poll`](Self::awaits_poll) is true.
    pub(crate) async fn sleep_until_poll(&self, duration: Duration) {
        let due_at = Instant::now() + duration;
        tokio::time::sleep(duration).await;
        while self.awaits_poll(due_at) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::worker::shared::held::HeldDelivery;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn only_an_idle_worker_with_a_long_poll_postpones_statements_until_its_next_read() {
        let (mut shared, _reports) = Shared::example();
        let read_at = Instant::now();
        *lock(&shared.last_claim) = Some(read_at);
        assert!(!shared.awaits_poll(read_at + MINUTE));

        Arc::get_mut(&mut shared).unwrap().settings.slowest_poll = Some(60 * MINUTE);
        assert!(shared.awaits_poll(read_at + MINUTE));

        *lock(&shared.last_claim) = Some(read_at + 60 * MINUTE);
        assert!(!shared.awaits_poll(read_at + MINUTE));
        assert!(shared.awaits_poll(read_at + 61 * MINUTE));

        shared.hold(HeldDelivery::example(1));
        assert!(!shared.awaits_poll(read_at + 61 * MINUTE));
    }
}
