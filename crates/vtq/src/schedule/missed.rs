//! The policy for ticks that were not sent in time.

/// What becomes of ticks that were not sent in time: no worker ran, the schedule was paused, or its queue was missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Missed {
    /// They are skipped; the schedule goes on with the next tick.
    #[default]
    Skip,
    /// One message is sent for all of them.
    Once,
    /// A message is sent for each of them.
    All {
        /// The most that are made up for, the newest; 1 to 1000.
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
