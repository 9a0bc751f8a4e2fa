//! The signal that asks a handler to stop early.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, OnceCell, oneshot};

use crate::queue::result::{HandlerResult, ProgressReport};
use crate::queue::step::{Stored, Suspension};
use crate::worker::ending::Ending;
use crate::worker::handler::outcome::Outcome;
use crate::worker::mutex::lock;

/// The reason why a handler is asked to stop early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CancelCause {
    /// The message was redelivered or cancelled, so this attempt can no longer complete it.
    LeaseLost,
    /// The attempt exceeded its timeout. It is recorded as timed out, regardless of the handler's result.
    TimedOut,
    /// The worker is stopping, and the drain timeout has expired. The message is released.
    Shutdown,
    /// An operator has interrupted the attempt. The message is released when the handler has stopped, regardless of its result.
    Interrupted,
}

/// The part that an attempt had in the end of its handler process. `sql/core/suspects.sql` has the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blame {
    /// Several handlers were running. This applies to a released message.
    Suspect,
    /// No other handler was running. This applies to a failed attempt.
    Culprit,
}

/// State that an attempt shares with its worker: a one-time cancellation signal with its cause, when the handler
/// started, whether it has acknowledged the message itself, and what it has reported.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cancel {
    // Every message has one, so it is a single allocation. A `CancellationToken` also supports children, which are not
    // needed.
    signal: Arc<Signal>,
}

#[derive(Debug, Default)]
struct Signal {
    cause: OnceLock<CancelCause>,
    given: Notify,
    started_at: OnceLock<Instant>,
    /// The microseconds that do not count toward the timeout.
    excused: AtomicU64,
    is_stuck: AtomicBool,
    is_settled: AtomicBool,
    output: Mutex<Output>,
}

/// What a handler has reported, and its worker has not stored yet.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) result: Option<Box<HandlerResult>>,
    pub(crate) progress: Option<Box<ProgressReport>>,
    pub(crate) blame: Option<Blame>,
    /// `None` until the handler uses a step.
    pub(crate) steps: Option<Box<StepState>>,
    /// Receives the outcome once the database has recorded it.
    pub(crate) on_recorded: Option<oneshot::Sender<(Ending, Outcome)>>,
}

/// What an attempt knows about its steps.
#[derive(Debug, Default)]
pub(crate) struct StepState {
    pub(crate) known: HashMap<String, Stored>,
    pub(crate) loaded: Arc<OnceCell<()>>,
    /// The names that the handler has used, each with whether that was in a wait.
    pub(crate) used: HashSet<(String, bool)>,
    pub(crate) suspension: Option<Suspension>,
}

impl Cancel {
    /// Cancels the attempt. Only the first cause is kept.
    pub(crate) fn give(&self, cause: CancelCause) {
        if self.signal.cause.set(cause).is_ok() {
            self.signal.given.notify_waiters();
        }
    }

    /// Records when the handler started. Only the first call counts.
    pub(crate) fn start(&self, at: Instant) {
        let _ = self.signal.started_at.set(at);
    }

    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.signal.started_at.get().copied()
    }

    /// Postpones the timeout.
    pub(crate) fn excuse(&self, time: Duration) {
        self.signal.excused.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// Returns how much of its timeout the handler has used.
    pub(crate) fn time_used(&self) -> Duration {
        let excused = Duration::from_micros(self.signal.excused.load(Ordering::Relaxed));
        self.started_at().map_or(Duration::ZERO, |at| at.elapsed().saturating_sub(excused))
    }

    /// Records that the handler has outlived its timeout and grace period.
    pub(crate) fn set_stuck(&self) {
        self.give(CancelCause::TimedOut);
        self.signal.is_stuck.store(true, Ordering::Release);
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.signal.is_stuck.load(Ordering::Acquire)
    }

    /// Records that the handler has acknowledged the message itself.
    pub(crate) fn settle(&self) {
        self.signal.is_settled.store(true, Ordering::Release);
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.signal.is_settled.load(Ordering::Acquire)
    }

    pub(crate) fn output(&self) -> MutexGuard<'_, Output> {
        lock(&self.signal.output)
    }

    pub(crate) fn cause(&self) -> Option<CancelCause> {
        self.signal.cause.get().copied()
    }

    pub(crate) async fn wait(&self) -> CancelCause {
        // Create the future before checking the cause, so that a signal in between is not missed.
        let given = self.signal.given.notified();
        if let Some(cause) = self.cause() {
            return cause;
        }
        given.await;
        self.cause().expect("the cause is set before the signal is given")
    }
}
