//! Finds out whether the application or a job needs an address that another program holds, such as the worker of the
//! previous deployment. The next process gets no job for a while. If it exits too, it has failed to start.

use std::time::Duration;

/// An application starts its servers within this time of its import.
pub(super) const STARTUP: Duration = Duration::from_secs(10);
const MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Probation {
    /// The address, and how long a new process must run without a job.
    pub(super) pending: Option<(String, Duration)>,
    /// A job may need this address, and must not delay every start.
    passed: Option<String>,
}

impl Probation {
    /// Records that the refusal of an address has ended a process this long after its import.
    pub(super) fn begin(&mut self, address: String, lifetime: Duration) {
        if lifetime < STARTUP && self.passed.as_ref() != Some(&address) {
            self.pending = Some((address, 2 * lifetime + MARGIN));
        }
    }

    pub(super) fn pass(&mut self, address: String) {
        self.pending = None;
        self.passed = Some(address);
    }
}
