//! The intervals of polls. A queue with a stream of messages is read about as often as they are sent. One statement checks
//! all other queues.

use std::time::Duration;

/// The read and the timer's rounding add nearly as much again.
pub(super) const SHORTEST: Duration = Duration::from_millis(2);
/// The longest interval of a single worker while messages keep arriving.
const LONGEST: Duration = Duration::from_millis(30);
/// The longest interval of a worker that shares the polls with others.
const LONGEST_SHARED: Duration = Duration::from_millis(200);
/// Above this many messages per second, polls slow down, because a few large reads are cheapest for the server.
const HIGH_RATE: f64 = 4000.0;

/// The estimated time between the messages of a queue.
#[derive(Debug)]
pub(super) struct Pace {
    interval: Duration,
    is_stream: bool,
}

impl Pace {
    pub(super) const QUIET: Self = Self { interval: LONGEST, is_stream: false };

    pub(super) fn stream() -> Self {
        Self { interval: LONGEST / 3, is_stream: true }
    }

    pub(super) fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// Adjusts the interval after a poll. `is_full` means that it returned as many messages as requested.
    pub(super) fn note(&mut self, found: usize, is_full: bool) {
        let is_high_rate = found as f64 > HIGH_RATE * self.interval.as_secs_f64();
        let factor = if found == 0 || is_high_rate { 1.25 } else { 0.85 };
        let longest = if is_full { Self::stream().interval } else { LONGEST };
        self.interval = self.interval.mul_f64(factor).clamp(SHORTEST, longest);
        self.is_stream = found > 1 || self.interval < LONGEST.mul_f64(0.8);
    }

    pub(super) fn between_reads(&self, workers: u32, jitter: f64) -> Duration {
        shared(self.interval, workers, jitter)
    }
}

/// The interval between checks of this many queues. It grows above ten queues, so that they cost no more.
pub(super) fn between_checks(queue_ct: usize, workers: u32, is_busy: bool, jitter: f64) -> Duration {
    let interval = if is_busy { LONGEST } else { 2 * LONGEST };
    shared(interval, workers, jitter).max(LONGEST.mul_f64(queue_ct as f64 / 10.0))
}

/// The workers of a queue share its polls, so each waits longer.
fn shared(interval: Duration, workers: u32, jitter: f64) -> Duration {
    match workers.min(crate::worker::shared::state::MAX_POLLERS) {
        0 | 1 => interval,
        pollers => (interval * pollers).min(LONGEST_SHARED).mul_f64(jitter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pace to which a worker converges at `rate` messages per second.
    fn pace_at(rate: f64) -> (Duration, bool) {
        let (mut pace, mut waiting) = (Pace::QUIET, 0.0);
        for _ in 0..100 {
            waiting += rate * pace.interval.as_secs_f64();
            pace.note(waiting as usize, false);
            waiting = waiting.fract();
        }
        (pace.interval, pace.is_stream)
    }

    #[test]
    fn polls_follow_the_send_rate_and_slow_down_in_a_flood() {
        assert_eq!(pace_at(0.0), (LONGEST, false));
        assert!((SHORTEST * 2..LONGEST).contains(&pace_at(40.0).0));
        assert_eq!(pace_at(2000.0), (SHORTEST, true));
        assert_eq!(pace_at(20_000.0), (LONGEST, true));
    }
}
