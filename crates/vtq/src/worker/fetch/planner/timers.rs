//! The times that the parts of the planner share.

use std::time::{Duration, Instant};

/// The default intervals between the checks of an idle worker.
pub(super) const SAFETY_CHECK: Duration = Duration::from_secs(40);
pub(super) const IDLE_POLL: Duration = Duration::from_secs(1);
/// The worker is idle after this long without a message.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// Sets a timer, unless it is already set to an earlier time.
pub(super) fn set_by(timer: &mut Option<Instant>, at: Instant) {
    *timer = Some(timer.map_or(at, |earlier| earlier.min(at)));
}
