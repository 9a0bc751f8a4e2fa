//! Whether the handler of a worker pool can be started or reached. Only the handlers of `vtq start` report that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::failure::clean;
use crate::worker::mutex::lock;

/// How long the errors must have continued before the database learns of them. An ordinary restart is over sooner.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// Most handlers are tried only for a message, so an error is outdated after this long.
const OUTDATED_AFTER: Duration = Duration::from_secs(300);

/// Receives the errors of a handler that cannot be started or reached. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Availability {
    errors: Arc<Mutex<Option<Unavailable>>>,
    are_reads_paused: Arc<AtomicBool>,
}

/// The errors since the handler was last available.
#[derive(Debug, Clone)]
pub(crate) struct Unavailable {
    pub(crate) since: Instant,
    pub(crate) error: String,
    last_at: Instant,
}

impl Availability {
    /// Records an error, which must not quote a payload.
    pub fn set_error(&self, error: &str, now: Instant) {
        let mut state = lock(&self.errors);
        let since = state.as_ref().map_or(now, |earlier| earlier.since);
        *state = Some(Unavailable { since, error: clean(error), last_at: now });
    }

    /// Records that the handler has started or responded.
    pub fn set_available(&self) {
        *lock(&self.errors) = None;
    }

    /// Returns the time of the first error since the handler was last available.
    pub fn unavailable_since(&self) -> Option<Instant> {
        lock(&self.errors).as_ref().map(|state| state.since)
    }

    /// Pauses or resumes the reads of the handler's worker pools. Returns whether they were paused.
    pub fn set_reads_paused(&self, are_paused: bool) -> bool {
        self.are_reads_paused.swap(are_paused, Ordering::Relaxed)
    }

    pub(crate) fn are_reads_paused(&self) -> bool {
        self.are_reads_paused.load(Ordering::Relaxed)
    }

    /// Returns what the database should have.
    pub(crate) fn report(&self, now: Instant) -> Option<Unavailable> {
        let state = lock(&self.errors).clone()?;
        (state.last_at >= state.since + REPORT_AFTER && now < state.last_at + OUTDATED_AFTER).then_some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_and_recent_errors_are_reported() {
        let (availability, start) = (Availability::default(), Instant::now());
        let later = start + REPORT_AFTER;
        availability.set_error("first", start);
        assert!(availability.report(later).is_none());

        availability.set_error("second", later);

        let report = availability.report(later).unwrap();
        assert_eq!((report.since, &*report.error), (start, "second"));
        assert!(availability.report(later + OUTDATED_AFTER).is_none());
        availability.set_available();
        assert!(availability.report(later).is_none());
    }
}
