//! What the settler is told: deliveries that ended, and suspects that are about to start.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::message::Lease;

/// What the settler is to write down.
#[derive(Debug)]
pub(crate) enum Report {
    Ended(Ended),
    Starting(Starting),
}

/// A suspect that waits until the database knows that it starts.
#[derive(Debug)]
pub(crate) struct Starting {
    pub(crate) queue: usize,
    pub(crate) lease: Lease,
    /// Gets a signal when the database knows.
    pub(crate) recorded: oneshot::Sender<()>,
}

/// A delivery that ended, and what is to be recorded.
#[derive(Debug, Clone)]
pub(crate) struct Ended {
    pub(crate) queue: usize,
    pub(crate) lease: Lease,
    pub(crate) attempt: i32,
    pub(crate) ran: Duration,
    pub(crate) verdict: Verdict,
}

/// What is to be recorded.
#[derive(Debug, Clone)]
pub(crate) enum Verdict {
    Done,
    Fail(Failure),
    Defer(Duration, Option<String>),
    Release(String),
    /// The run ended after its lease was lost.
    Late {
        is_success: bool,
    },
}

impl Verdict {
    /// Names the outcome as the attempts do, and the class of the error if there was one.
    pub(crate) fn outcome(&self) -> (&'static str, Option<&str>) {
        match self {
            Self::Done => ("done", None),
            Self::Fail(failure) => {
                (failure.ending(), Some(failure.0.error.class.as_deref().unwrap_or(failure.ending())))
            }
            Self::Defer(..) => ("deferred", None),
            Self::Release(_) => ("released", None),
            Self::Late { is_success: true } => ("late_success", None),
            Self::Late { is_success: false } => ("late_failure", None),
        }
    }
}
