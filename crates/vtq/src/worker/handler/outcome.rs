//! How a run can end.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use crate::failure::Failure;

/// The result of a run, as its handler reports it. The engine detects the other cases itself: a panic, a timeout, a
/// lost lease, a shutdown.
///
/// `Debug` shows no reason and no text of a failure: they may quote the message.
#[derive(Clone)]
#[non_exhaustive]
pub enum Outcome {
    /// The message is handled: it is archived or deleted.
    Done,
    /// The run failed: a retry after the backoff or the failure's own wait, or the dead letters.
    Failed(Failure),
    /// Not now: due again after `delay`, and the run does not count as an attempt.
    Deferred {
        /// How long from now; 36500 days at the most, to which a longer delay is cut.
        delay: Duration,
        /// Why; kept with the attempt.
        reason: Option<String>,
    },
    /// Given back at once: another worker may run it, and the run does not count as an attempt.
    Released {
        /// Why; kept with the attempt.
        reason: Option<String>,
    },
}

impl Outcome {
    /// Defers without a reason.
    pub fn defer(delay: Duration) -> Self {
        Self::Deferred { delay, reason: None }
    }

    pub(crate) fn released(reason: &str) -> Self {
        Self::Released { reason: Some(reason.into()) }
    }

    /// Returns the outcome's name as in `vtq.<queue>_attempts`, and the class of the error if there was one.
    pub(crate) fn name_and_class(&self) -> (&'static str, Option<&str>) {
        match self {
            Self::Done => ("done", None),
            Self::Failed(failure) => {
                (failure.ending(), Some(failure.0.error.class.as_deref().unwrap_or(failure.ending())))
            }
            Self::Deferred { .. } => ("deferred", None),
            Self::Released { .. } => ("released", None),
        }
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("Done"),
            Self::Failed(failure) => f.debug_tuple("Failed").field(failure).finish(),
            Self::Deferred { delay, .. } => {
                f.debug_struct("Deferred").field("delay", delay).finish_non_exhaustive()
            }
            Self::Released { .. } => f.debug_struct("Released").finish_non_exhaustive(),
        }
    }
}

/// What a handler may return: nothing, an [`Outcome`], or a `Result` of either with any error.
pub trait IntoOutcome {
    /// Says how the run ended.
    fn into_outcome(self) -> Outcome;
}

impl IntoOutcome for Outcome {
    fn into_outcome(self) -> Outcome {
        self
    }
}

impl IntoOutcome for () {
    fn into_outcome(self) -> Outcome {
        Outcome::Done
    }
}

impl<T: IntoOutcome, E: Into<Failure>> IntoOutcome for Result<T, E> {
    fn into_outcome(self) -> Outcome {
        match self {
            Ok(value) => value.into_outcome(),
            Err(error) => Outcome::Failed(error.into()),
        }
    }
}

/// Returns the message of a panic.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a text".into())
}
