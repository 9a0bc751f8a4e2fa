//! Lets child processes use transparent huge pages, if this program's parent could.
//!
//! With huge pages, an idle worker's heap is over twice as large. mimalloc's feature `no_thp` stops the allocator from asking
//! for them. But it also disables them for the process before `main`, and handlers would inherit that.

// Only a constructor can run before mimalloc's.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::prctl::{get_thp_disable, set_thp_disable};

static WERE_ENABLED: AtomicBool = AtomicBool::new(false);

// SAFETY: the function makes one system call, and needs no runtime. mimalloc's constructor has the priority 101.
#[unsafe(link_section = ".init_array.00100")]
#[used]
static REMEMBER: extern "C" fn() = remember;

extern "C" fn remember() {
    WERE_ENABLED.store(get_thp_disable() == Ok(false), Ordering::Relaxed);
}

/// Restores the setting that the process has inherited.
pub(crate) fn restore() {
    if WERE_ENABLED.load(Ordering::Relaxed) {
        // A sandbox that rejects this call has rejected mimalloc's too.
        let _ = set_thp_disable(false);
    }
}
