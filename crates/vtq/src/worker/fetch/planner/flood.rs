//! Finds the queues for which polling is cheaper than notifications. Each notification reaches every worker, and takes a
//! cluster-wide lock in the sender's commit. At high rates, one poll finds several messages.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// Above this many notifications per second, polling is cheaper for a single worker, which polls at about this rate.
const MAX_RATE: f64 = 300.0;
/// This many messages count as one more notification. At thousands per second, a few large reads are cheapest.
const MESSAGES_PER_NOTIFICATION: f64 = 20.0;
/// Delivering a notification to this many workers costs the server about as much as one read.
const LISTENERS_PER_READ: f64 = 8.0;
/// Each queue needs its own polls, so the limit is multiplied by the number of queues, up to this factor.
const MAX_QUEUES_COUNTED: usize = 4;
const WINDOW: Duration = Duration::from_millis(250);
/// How long a queue is polled after a flood.
pub(super) const POLL_FOR: Duration = Duration::from_secs(5);

/// The notifications of each queue in the current window. Those that other workers have asked for count too. Otherwise
/// one of fifty workers would always be announced, just to measure the rate.
#[derive(Debug)]
pub(super) struct Flood {
    since: Instant,
    counts: HashMap<usize, f64>,
}

impl Flood {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, counts: HashMap::new() }
    }

    pub(super) fn count_notification(&mut self, queue: usize) {
        *self.counts.entry(queue).or_default() += 1.0;
    }

    pub(super) fn count_messages(&mut self, queue: usize, found: usize) {
        *self.counts.entry(queue).or_default() += found as f64 / MESSAGES_PER_NOTIFICATION;
    }

    /// Returns the busier queues if all together exceed the limit.
    pub(super) fn take_flooded(&mut self, workers: u32, queue_ct: usize, now: Instant) -> HashSet<usize> {
        let cost = 1.0 + f64::from(workers - 1) / LISTENERS_PER_READ;
        let rate = MAX_RATE * queue_ct.min(MAX_QUEUES_COUNTED) as f64 / cost;
        let total: f64 = self.counts.values().sum();
        let mut flooded = HashSet::new();
        // A single job is never a flood, however many workers listen.
        if total > (rate * (now - self.since).max(WINDOW).as_secs_f64()).max(2.0) {
            let half_mean = total / self.counts.len() as f64 / 2.0;
            flooded
                .extend(self.counts.iter().filter(|(_, count)| **count > half_mean).map(|(queue, _)| *queue));
        }
        if !flooded.is_empty() || now >= self.since + WINDOW {
            *self = Self::new(now);
        }
        flooded
    }
}
