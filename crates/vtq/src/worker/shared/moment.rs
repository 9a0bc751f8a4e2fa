//! A timestamp whose elapsed time includes the time that the machine was suspended.

use std::time::{Duration, Instant, SystemTime};

/// A point in time. A lease keeps expiring while the machine is suspended, but [`Instant`] stops then on many systems.
/// The wall clock continues, but may be set back. So the longer of the two elapsed times counts. A wall clock that is
/// set forward makes a lease look older than it is, which at worst releases its message needlessly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    at: Instant,
    time_of_day: SystemTime,
}

impl Moment {
    pub(crate) fn now() -> Self {
        Self { at: Instant::now(), time_of_day: SystemTime::now() }
    }

    /// How long ago it was.
    pub(crate) fn elapsed(self) -> Duration {
        Self::now().since(self)
    }

    pub(crate) fn since(self, earlier: Self) -> Duration {
        let by_wall_clock = self.time_of_day.duration_since(earlier.time_of_day).unwrap_or_default();
        self.at.saturating_duration_since(earlier.at).max(by_wall_clock)
    }

    pub(crate) fn instant(self) -> Instant {
        self.at
    }

    /// This moment as it would look if the machine had been suspended for `duration` since.
    #[cfg(test)]
    pub(crate) fn before_suspension(self, duration: Duration) -> Self {
        Self { time_of_day: self.time_of_day - duration, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleep_of_the_machine_counts() {
        let hour = Duration::from_secs(3600);

        assert!(Moment::now().elapsed() < hour);
        assert!(Moment::now().before_suspension(hour).elapsed() >= hour);
    }

    #[test]
    fn clock_that_was_set_back_hides_no_time() {
        let hour = Duration::from_secs(3600);
        let set_back = Moment { time_of_day: SystemTime::now() + hour, ..Moment::now() };
        std::thread::sleep(Duration::from_millis(2));

        assert!(set_back.elapsed() >= Duration::from_millis(2));
    }
}
