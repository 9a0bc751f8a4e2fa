//! A word of shared memory, in which a handler process stores the last call that it has started on its event loop.
//!
//! The worker must learn of a start even if the process then crashes or blocks. A frame for each start would wake the
//! worker, which halves the rate of short jobs.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

#[derive(Debug)]
pub(super) struct Marker(File);

impl Marker {
    /// Returns `None` where another process could not open it. Packages then send frames.
    pub(super) fn new() -> Option<Self> {
        let file = create()?;
        file.set_len(8).ok().map(|()| Self(file))
    }

    pub(super) fn path(&self) -> Option<String> {
        // This differs from the process ID if /proc belongs to another namespace.
        let pid = std::fs::read_link("/proc/self").ok()?;
        Some(format!("/proc/{}/fd/{}", pid.display(), self.0.as_raw_fd()))
    }

    /// Returns the call's ID, and whether the call is on the stack.
    pub(super) fn read(&self) -> Option<(u64, bool)> {
        let read = || {
            let mut bytes = [0; 8];
            self.0.read_exact_at(&mut bytes, 0).ok().map(|()| u64::from_le_bytes(bytes))
        };
        // A concurrent write could tear one read.
        let word = read()?.min(read()?);
        Some((word >> 1, word & 1 == 1))
    }
}

#[cfg(target_os = "linux")]
fn create() -> Option<File> {
    use nix::sys::memfd::{MFdFlags, memfd_create};

    memfd_create("vtq-marker", MFdFlags::MFD_CLOEXEC).ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn create() -> Option<File> {
    None
}
