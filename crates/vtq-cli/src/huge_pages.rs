//! Lets child processes use transparent huge pages, if this program's parent could.
//!
//! With huge pages, an idle worker's heap is over twice as large. So mimalloc's feature `no_thp` disables them for the
//! process before `main`. Handlers would inherit that.

/// Calls a function that starts programs, which then get the setting that this process has inherited.
///
/// The setting applies to all threads, so calls must not overlap. Changing it in the child would need a slow `fork`.
pub(crate) fn pass_on<T>(start: impl FnOnce() -> T) -> T {
    restore();
    let started = start();
    #[cfg(target_os = "linux")]
    linux::set_disabled(true);
    started
}

/// Restores the setting that the process has inherited.
pub(crate) fn restore() {
    #[cfg(target_os = "linux")]
    linux::set_disabled(false);
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "only a constructor can run before mimalloc's")]
mod linux {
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

    /// Does nothing if the parent has disabled huge pages.
    pub(super) fn set_disabled(is_disabled: bool) {
        if WERE_ENABLED.load(Ordering::Relaxed) {
            // A sandbox that rejects this call has rejected mimalloc's too.
            let _ = set_thp_disable(is_disabled);
        }
    }
}
