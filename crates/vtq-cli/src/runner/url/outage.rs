//! Decides whether a receiver that refuses connections may still be starting. This module has no I/O or clock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a receiver may refuse connections before the worker reads again, and uses last attempts.
const START_LIMIT: Duration = Duration::from_secs(60);
/// After this long without a refusal, the receiver may have been available. The next refusal begins another outage.
const GAP: Duration = Duration::from_secs(10);

/// The current series of refusals. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(super) struct Outage(Arc<Mutex<Option<Refusals>>>);

#[derive(Debug)]
struct Refusals {
    first_at: Instant,
    last_at: Instant,
    is_logged: bool,
}

impl Outage {
    /// Records a refusal, and returns whether the receiver may still be starting.
    pub(super) fn note_refusal(&self, now: Instant) -> bool {
        let mut state = self.state();
        state.take_if(|refusals| now > refusals.last_at + GAP);
        let refusals = state.get_or_insert(Refusals { first_at: now, last_at: now, is_logged: false });
        refusals.last_at = now;
        now < refusals.first_at + START_LIMIT
    }

    /// Returns `true` once for each outage.
    pub(super) fn needs_warning(&self) -> bool {
        self.state().as_mut().is_some_and(|refusals| !std::mem::replace(&mut refusals.is_logged, true))
    }

    pub(super) fn end(&self) {
        *self.state() = None;
    }

    fn state(&self) -> MutexGuard<'_, Option<Refusals>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receiver_has_a_minute_from_its_first_refusal_since_a_response() {
        let (outage, start) = (Outage::default(), Instant::now());

        assert!((0..60).all(|seconds| outage.note_refusal(start + Duration::from_secs(seconds))));
        assert!(!outage.note_refusal(start + START_LIMIT));

        outage.end();
        assert!(outage.note_refusal(start + START_LIMIT));
    }

    #[test]
    fn later_outage_gets_its_minute_and_its_warning_without_a_response_in_between() {
        let (outage, start) = (Outage::default(), Instant::now());

        for at in [start, start + START_LIMIT] {
            assert!(outage.note_refusal(at));
            assert_eq!([outage.needs_warning(), outage.needs_warning()], [true, false]);
        }
    }
}
