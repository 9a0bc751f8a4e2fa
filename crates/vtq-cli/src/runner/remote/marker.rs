//! Words of shared memory, in which a handler process stores the last calls that it has started on its event loop.
//! A process that holds spares starts only the jobs of one pool in order, so each pool has a word.
//!
//! The worker must learn of a start even if the process then crashes or blocks. A frame for each start would wake the
//! worker, which halves the rate of short jobs.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// The offset of the word in which the worker stores the last revoked call. It is beyond the words of the pools.
const REVOKED_AT: u64 = 1 << 20;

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

    /// Forbids the start of the revocable jobs up to this call. Returns whether that is stored.
    pub(super) fn revoke(&self, id: u64) -> bool {
        self.0.write_all_at(&id.to_le_bytes(), REVOKED_AT).is_ok()
    }

    /// Returns a call's ID for each of the first `count` words, and whether that call is on the stack.
    pub(super) fn read(&self, count: usize) -> Option<impl Iterator<Item = (u64, bool)> + use<>> {
        // A word that the process has not written yet is beyond the end of the file, and stays 0.
        let mut words = vec![[0; 8]; 2 * count];
        // A concurrent write could tear one read.
        for half in words.chunks_mut(count) {
            self.0.read_at(half.as_flattened_mut(), 0).ok()?;
        }
        let word = move |at: usize| u64::from_le_bytes(words[at]).min(u64::from_le_bytes(words[count + at]));
        Some((0..count).map(word).map(|word| (word >> 1, word & 1 == 1)))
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
