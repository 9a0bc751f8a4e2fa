//! Facts about the processes of this machine. Only Linux reports their CPU time.

use std::time::Duration;

/// A process at one point in time.
#[derive(Debug)]
pub(crate) struct Stat {
    pub(crate) name: String,
    pub(crate) parent: u32,
    /// The CPU time of the process itself.
    pub(crate) used: Duration,
    /// The CPU time of its children that have exited.
    pub(crate) children: Duration,
    /// Its start, since the Unix epoch.
    pub(crate) started: Duration,
}

cfg_select! {
    target_os = "linux" => {
        mod linux;
        pub(crate) use self::linux::{children, command_line, stat};
    }
    _ => {
        mod other;
        pub(crate) use self::other::{children, command_line, stat};
    }
}
