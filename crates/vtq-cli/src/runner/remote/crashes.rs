//! Decides what a crash means for the jobs that it has interrupted. The caller supplies the time.
//!
//! A single crash is usually no job's fault, so its jobs run normally again. Crashes that follow each other make
//! suspects immediately: otherwise each new job would have to be interrupted twice.

use std::time::{Duration, Instant};

/// A crash within this time of the previous one is a repeat.
const REPEAT_WITHIN: Duration = Duration::from_secs(60);
/// Processes that crash within this time of each other have one cause, such as a `pkill`.
const SIMULTANEOUS_WITHIN: Duration = Duration::from_secs(1);

/// The crashes of one worker's processes.
#[derive(Debug, Default)]
pub(super) struct Crashes {
    last_at: Option<Instant>,
    is_repeat: bool,
}

impl Crashes {
    /// Records the crash of a process that was ready at `ready_at`. Returns whether it is a repeat.
    pub(super) fn record(&mut self, ready_at: Instant, now: Instant) -> bool {
        let is_simultaneous = self.last_at.is_some_and(|at| ready_at < at && now < at + SIMULTANEOUS_WITHIN);
        if !is_simultaneous {
            self.is_repeat = self.last_at.is_some_and(|at| now < at + REPEAT_WITHIN);
            self.last_at = Some(now);
        }
        self.is_repeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each crash has the times in milliseconds at which its process was ready and has ended.
    fn repeats<const N: usize>(times: [(u64, u64); N]) -> [bool; N] {
        let mut crashes = Crashes::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        times.map(|(ready, ended)| crashes.record(at(ready), at(ended)))
    }

    #[test]
    fn crash_within_a_minute_of_the_last_is_a_repeat() {
        assert_eq!(repeats([(0, 1000), (2000, 60_000), (61_000, 120_000)]), [false, true, false]);
    }

    #[test]
    fn simultaneous_crashes_count_once() {
        assert_eq!(repeats([(0, 1000), (0, 1100), (0, 3000), (0, 3100)]), [false, false, true, true]);
    }

    #[test]
    fn crash_of_a_quick_replacement_is_not_simultaneous() {
        assert_eq!(repeats([(0, 1000), (1200, 1300)]), [false, true]);
    }
}
