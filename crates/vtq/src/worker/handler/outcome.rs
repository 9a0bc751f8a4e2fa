//! The outcomes of an attempt.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use crate::failure::Failure;

/// The result of an attempt, as reported by its handler. The worker itself detects panics, timeouts, lost leases and
/// shutdowns.
///
/// `Debug` omits reasons and error messages, because they may quote the payload.
#[derive(Clone)]
#[non_exhaustive]
pub enum Outcome {
    /// Acknowledges the message, which is then archived or deleted.
    Done,
    /// Fails the attempt. The message is dead-lettered, or retried after the backoff or the failure's custom delay.
    Failed(Failure),
    /// Postpones the message without using an attempt.
    Deferred {
        /// The time until the message is due again, capped at 36500 days.
        delay: Duration,
        /// The reason, which is stored with the attempt.
        reason: Option<String>,
    },
    /// Returns the message to the queue immediately, without using an attempt.
    Released {
        /// The reason, which is stored with the attempt.
        reason: Option<String>,
    },
}

impl Outcome {
    /// Defers without a reason.
    pub fn defer(delay: Duration) -> Self {
        Self::Deferred { delay, reason: None }
    }

    /// Converts a [`Failure::defer`] to the outcome that it stands for.
    pub(crate) fn resolve_deferral(self) -> Self {
        if let Self::Failed(failure) = &self
            && let Some(delay) = failure.deferral()
        {
            return Self::Deferred { delay, reason: Some(failure.message().to_owned()) };
        }
        self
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
            Self::Failed(failure) => f.debug_tuple("Failed").field(&failure.0).finish(),
            Self::Deferred { delay, .. } => {
                f.debug_struct("Deferred").field("delay", delay).finish_non_exhaustive()
            }
            Self::Released { .. } => f.debug_struct("Released").finish_non_exhaustive(),
        }
    }
}

/// A handler's return type: `()`, an [`Outcome`], or a `Result` of either with any error.
pub trait IntoOutcome {
    /// Converts the value to an outcome.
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
        .unwrap_or_else(|| "a panic without a message".into())
}
