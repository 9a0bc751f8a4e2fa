//! Recognizes handlers that were stopped together with the worker.
//!
//! Heroku, and systemd by default, signal every process of a service. The command then exits before it has finished,
//! which must not count as a failure of its message.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::time::timeout;
use vtq::Context;
use vtq::worker::Outcome;

use super::run_result::RunResult;

/// How much later than its command the worker may receive its signal. Supervisors signal processes in any order.
const SIGNAL_DELAY: Duration = Duration::from_secs(2);
/// The signals that stop a worker.
const STOP_SIGNALS: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];

/// Whether the worker is stopping, and how many attempts that has interrupted. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shutdown {
    begun_at: watch::Sender<Option<Instant>>,
    interrupted: Arc<AtomicU64>,
}

impl Shutdown {
    pub(crate) fn begin(&self) {
        self.begun_at.send_modify(|at| *at = at.or(Some(Instant::now())));
    }

    pub(super) fn has_begun(&self) -> bool {
        self.begun_at().is_some()
    }

    pub(super) fn begun_at(&self) -> Option<Instant> {
        *self.begun_at.borrow()
    }

    /// Completes when the shutdown has begun.
    pub(crate) async fn begun(&self) {
        // This cannot fail, because `self` keeps the channel open.
        let _ = self.begun_at.subscribe().wait_for(Option::is_some).await;
    }

    /// Returns whether the shutdown has begun or begins within [`SIGNAL_DELAY`].
    pub(super) async fn begins_soon(&self, context: &Context) -> bool {
        tokio::select! {
            _ = timeout(SIGNAL_DELAY, self.begun()) => {}
            _ = context.until_cancelled() => {}
        }
        self.has_begun()
    }

    /// Counts an interrupted attempt, and returns the result that releases its message.
    pub(super) fn release(&self) -> RunResult {
        self.interrupted.fetch_add(1, Ordering::Relaxed);
        // The engine stores the same reason for the handlers that it cancels after the drain timeout.
        RunResult::other("interrupted", Outcome::Released { reason: Some("interrupted by shutdown".into()) })
    }

    /// Returns how often [`release`](Self::release) was called.
    pub(crate) fn interrupted(&self) -> u64 {
        self.interrupted.load(Ordering::Relaxed)
    }
}

/// Returns whether a stop signal killed the process, or the process exited with 128 plus the number of such a signal.
pub(super) fn is_stop_signal(status: ExitStatus) -> bool {
    let number = status.signal().or(status.code().map(|code| code - 128));
    STOP_SIGNALS.iter().any(|&signal| number == Some(signal as i32))
}
