//! Decides whether a supervisor has signalled a command that has exited with 0.
//!
//! The exit status does not show the signal, and the worker's own signal proves nothing, because most supervisors signal
//! only the worker. One that signals every process also signals the [guard](super::guard), but may do so last.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vtq::Context;

use super::child::Groups;
use super::shutdown::Shutdown;

/// How far apart the signals of a command and of the guard may be.
const SIGNAL_SPREAD: Duration = Duration::from_secs(1);
/// A command may get the first signal and exit before any other process has one. So its outcome waits for its run time
/// divided by this number. A fixed wait would limit the throughput of short jobs.
const RUN_TIME_DIVISOR: u32 = 100;
/// A shorter wait is skipped, because timers add up to a millisecond.
const MIN_WAIT: Duration = Duration::from_millis(2);

/// Returns whether the guard has received a stop signal while the command ran, or around that time.
pub(super) async fn has_signalled(
    started_at: Instant,
    groups: &Groups,
    shutdown: &Shutdown,
    context: &Context,
) -> bool {
    let is_signalled =
        async || groups.signalled_at().await.is_some_and(|at| at + SIGNAL_SPREAD >= started_at);
    wait((started_at.elapsed() / RUN_TIME_DIVISOR).min(SIGNAL_SPREAD), context).await;
    if is_signalled().await {
        return true;
    }
    // The supervisor may be between the worker and the guard.
    let Some(rest) = shutdown.begun_at().and_then(|at| SIGNAL_SPREAD.checked_sub(at.elapsed())) else {
        return false;
    };
    wait(rest, context).await;
    is_signalled().await
}

/// The command has finished, so the wait does not count toward its timeout.
async fn wait(time: Duration, context: &Context) {
    if time >= MIN_WAIT {
        context.excuse(time);
        sleep(time).await;
    }
}
