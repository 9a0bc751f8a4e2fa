//! What the database has recorded for an attempt.

use std::fmt;

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ending {
    /// The message was completed.
    Done,
    /// The attempt failed, and the message will be retried.
    Retried,
    /// The message was deferred or released. The delivery does not count as an attempt.
    GivenBack,
    /// The message was dead-lettered, because no attempts remain or the failure is permanent.
    Dead,
    /// The message was archived instead of requeued, because a newer message has the same unique key.
    Superseded,
    /// The lease was lost, so the outcome was not applied.
    LeaseLost,
    /// The connection was lost while recording the outcome, and the lease was gone on the retry. Either the first try
    /// succeeded, or the message was redelivered.
    Unknown,
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::Retried => "retry",
            Self::GivenBack => "given back",
            Self::Dead => "dead",
            Self::Superseded => "superseded",
            Self::LeaseLost => "lease lost",
            Self::Unknown => "unknown",
        })
    }
}
