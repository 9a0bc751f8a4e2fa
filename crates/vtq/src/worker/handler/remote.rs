//! The interface for handlers that run in another process. Only `vtq start` uses it.
//!
//! Dropping the future of such a handler would not stop it. So the worker never drops it, and the handler reports when its
//! attempt has started and when it is stuck.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::worker::ending::Ending;
use crate::worker::handler::cancel::Blame;
use crate::worker::handler::context::Context;
use crate::worker::handler::outcome::Outcome;

/// Where the handlers of a worker pool run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Location {
    /// In this process.
    #[default]
    Local,
    /// In a process that the worker cannot replace.
    Parent,
    /// In processes that are replaced when a handler is stuck.
    Supervised,
}

#[doc(hidden)]
impl Context {
    /// Begins the attempt and its timeout.
    pub fn set_started(&self, at: Instant) {
        self.cancel.start(at);
    }

    /// Postpones the timeout, because another handler has kept this one from running.
    pub fn excuse(&self, time: Duration) {
        self.cancel.excuse(time);
    }

    /// Reports that the handler has outlived its timeout and grace period.
    pub fn set_stuck(&self) {
        self.cancel.set_stuck();
    }

    /// Reports the attempt's part in the end of its process.
    pub fn set_blame(&self, blame: Blame) {
        self.cancel.output().blame = Some(blame);
    }

    /// Returns a receiver for the recorded outcome. If none is recorded, it fails once all copies of the context are dropped.
    pub fn on_recorded(&self) -> oneshot::Receiver<(Ending, Outcome)> {
        let (sender, receiver) = oneshot::channel();
        self.cancel.output().on_recorded = Some(sender);
        receiver
    }

    /// Returns the `holder` argument of `vtq.ack`, and the shard to call it on.
    pub fn holder_and_shard(&self) -> Option<(i32, usize)> {
        self.run.as_ref().map(|run| (run.worker, run.shard))
    }
}
