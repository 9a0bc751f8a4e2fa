//! Bounds the server's memory for a connection. A session keeps the plans of every queue that it has used, until it ends.

use std::collections::HashSet;
use std::time::{Duration, Instant};

/// A connection is replaced when it has used more queues than this. Each of them must then be planned again.
const MAX_QUEUES: usize = 200;
/// The same limit for the queues with messages, once the connection has had none for `IDLE_AFTER`.
const MAX_WHEN_IDLE: usize = 32;
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The queues whose plans a session keeps.
#[derive(Debug, Default)]
pub(super) struct CachedPlans {
    all: HashSet<usize>,
    with_messages: HashSet<usize>,
    last_message: Option<Instant>,
}

impl CachedPlans {
    /// Records a statement. Maintenance and empty reads recur in an idle worker, and must not make it reconnect often.
    pub(super) fn add(&mut self, queue: usize, has_messages: bool, now: Instant) {
        self.all.insert(queue);
        if has_messages {
            self.with_messages.insert(queue);
            self.last_message = Some(now);
        }
    }

    /// Returns when the connection is to be replaced.
    pub(super) fn replace_at(&self, now: Instant) -> Option<Instant> {
        if self.all.len() > MAX_QUEUES {
            return Some(now);
        }
        self.last_message.filter(|_| self.with_messages.len() > MAX_WHEN_IDLE).map(|at| at + IDLE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_is_replaced_only_after_many_different_queues() {
        let now = Instant::now();
        let after = |queue_ct: usize, has_messages: bool| {
            let mut plans = CachedPlans::default();
            (0..queue_ct).cycle().take(1000).for_each(|queue| plans.add(queue, has_messages, now));
            plans.replace_at(now)
        };

        assert_eq!([after(MAX_WHEN_IDLE, true), after(MAX_QUEUES, false)], [None, None]);
        assert_eq!(after(MAX_WHEN_IDLE + 1, true), Some(now + IDLE_AFTER));
        assert_eq!(after(MAX_QUEUES + 1, false), Some(now));
    }
}
