//! The interface for handlers that run in another process. Only `vtq start` uses it.
//!
//! Dropping the future of such a handler would not stop it. So the worker never drops it. The handler reports when its
//! attempt has started and when it could not run, and ends its process when the attempt is stuck.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::failure::clean;
use crate::worker::attempt::Event;
use crate::worker::ending::Ending;
use crate::worker::handler::context::Context;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::record::{Blame, CancelCause};

/// Whether a handler process could start a job now. The worker reads only while one could.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// A process accepts jobs.
    Ready,
    /// Each job needs a process for itself, and only this many are free.
    Limited(usize),
    /// Every process is busy with a handler that lets nothing else run.
    Blocked,
    /// No process accepts jobs.
    Missing,
}

impl Readiness {
    pub(crate) fn accepts_job(self) -> bool {
        matches!(self, Self::Ready | Self::Limited(1..))
    }
}

/// How many suspects a worker with handler processes runs at once, each in an extra process.
pub const ISOLATED_PROCESSES: usize = 2;

#[doc(hidden)]
impl Context {
    /// Begins the attempt and its timeout.
    pub fn set_started(&self, at: Instant) {
        self.record.step(Event::Started, at, |_, _| {});
    }

    /// Returns whether the handler's start has been reported.
    pub fn has_started(&self) -> bool {
        self.record.state().started_at.is_some()
    }

    /// Postpones the timeout, because something else has kept the handler from running.
    pub fn excuse(&self, time: Duration) {
        self.record.report(Event::Excused(time));
    }

    /// Counts excused time again, because the handler has turned out to use it.
    pub fn charge(&self, time: Duration) {
        self.record.report(Event::Charged(time));
    }

    /// Reports where the handler was at its timeout.
    pub fn set_stack(&self, stack: &str) {
        self.record.output().stack = Some(clean(stack));
    }

    /// Like [`cancelled`](Self::cancelled), but the handler has not seen the answer.
    pub fn cancel_cause(&self) -> Option<CancelCause> {
        self.record.cause()
    }

    /// Like [`until_cancelled`](Self::until_cancelled), but the handler has not seen the answer.
    pub async fn until_cancel_cause(&self) -> CancelCause {
        self.record.wait().await
    }

    /// Reports that the handler has seen its cancellation.
    pub fn set_cancellation_seen(&self) {
        self.record.reveal_cause();
    }

    /// Returns whether the worker has yet to decide the outcome.
    pub fn needs_outcome(&self) -> bool {
        self.record.state().needs_outcome()
    }

    /// Returns when the handler becomes stuck, unless it ends or is excused.
    pub fn stuck_at(&self) -> Option<Instant> {
        self.record.state().stuck_at()
    }

    /// Returns when the handler has outlived its cancellation and the grace period.
    pub fn stuck_since(&self) -> Option<Instant> {
        self.record.state().stuck_since()
    }

    /// Waits until the handler is stuck.
    pub async fn until_stuck(&self) {
        self.record.until(|state| state.stuck_since()).await;
    }

    /// Reports the attempt's part in the end of its process.
    pub fn set_blame(&self, blame: Option<Blame>) {
        self.record.output().blame = blame;
    }

    /// Returns a receiver for the recorded outcome. If none is recorded, it fails once all copies of the context are dropped.
    pub fn on_recorded(&self) -> oneshot::Receiver<(Ending, Outcome)> {
        let (sender, receiver) = oneshot::channel();
        self.record.output().on_recorded = Some(sender);
        receiver
    }

    /// Returns the `holder` argument of `vtq.ack`, and the shard to call it on.
    pub fn holder_and_shard(&self) -> Option<(i32, usize)> {
        self.run.as_ref().map(|run| (run.worker, run.shard))
    }
}
