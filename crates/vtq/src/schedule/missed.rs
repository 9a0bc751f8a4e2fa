//! The policy for missed scheduled runs.

/// The policy for runs that were missed because no worker was running, or the queue was missing.
///
/// The runs during a pause are skipped, except under [`All`](Self::All).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Missed {
    /// Skip the missed runs, and continue with the next one.
    Skip,
    /// Send one message for all missed runs.
    #[default]
    Once,
    /// Send a message for each missed run.
    All {
        /// The maximum number of missed runs to send, 1 to 1000. The newest ones are sent.
        cap: u16,
    },
}

impl Missed {
    pub(super) fn from_sql(missed: &str, cap: i32) -> Self {
        match missed {
            "once" => Self::Once,
            "all" => Self::All { cap: u16::try_from(cap).unwrap_or(u16::MAX) },
            _ => Self::Skip,
        }
    }

    pub(super) fn to_sql(self) -> (&'static str, i32) {
        match self {
            Self::Skip => ("skip", 100),
            Self::Once => ("once", 100),
            Self::All { cap } => ("all", cap.into()),
        }
    }
}
