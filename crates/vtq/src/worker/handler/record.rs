//! The record of one attempt, which its handler shares with the worker.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, WeakShared};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot};

use crate::failure::Failure;
use crate::message::Lease;
use crate::queue::result::{HandlerResult, ProgressReport};
use crate::queue::settle::LeaseState;
use crate::queue::step::{Stored, Suspension};
pub(crate) use crate::worker::attempt::CancelCause;
use crate::worker::attempt::{Actions, Attempt, Event, Rules};
use crate::worker::ending::Ending;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::step_errors::StepErrors;
use crate::worker::handler::step_memory::MemoryStore;
use crate::worker::mutex::lock;

/// The part that an attempt had in the end of its handler process. `sql/core/suspects.sql` has the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blame {
    /// It was running during a crash, which makes it a suspect only the second time. This applies to a released message.
    Present,
    /// It may have ended the process, and must run alone. This applies to a released message.
    Suspect,
    /// It ran alone, but something else may have ended the process. This applies to a released message.
    Alone,
    /// It is known to have ended or blocked the process. This applies to a failed attempt.
    Culprit,
}

/// A handle to the only record of an attempt.
#[derive(Debug, Clone)]
pub(crate) struct AttemptRecord(Arc<Fields>);

#[derive(Debug)]
pub(crate) struct Fields {
    /// The index in `Shared::queues`.
    pub(crate) queue: usize,
    pub(crate) lease: Lease,
    pub(crate) number: i32,
    pub(crate) kind: Option<Arc<str>>,
    /// Whether a thread is executing the handler's future.
    pub(crate) is_polled: AtomicBool,
    state: Mutex<Attempt>,
    changed: Notify,
    output: Mutex<Output>,
}

/// What a handler has reported, and its worker has not stored yet.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) result: Option<Box<HandlerResult>>,
    /// Whether the job's type declares a result that its sender has asked for.
    pub(crate) owes_result: bool,
    pub(crate) progress: Option<Box<ProgressReport>>,
    pub(crate) blame: Option<Blame>,
    /// Whether this worker has no handler for the message's kind.
    pub(crate) lacks_handler: bool,
    /// The error that the handler has caught before it deferred its job.
    pub(crate) caught: Option<Failure>,
    /// Where a handler in another process was at its timeout.
    pub(crate) stack: Option<String>,
    /// Whether the handler has learned that its attempt is cancelled, and so may return with its work unfinished.
    pub(crate) has_seen_cancellation: bool,
    /// `None` until the handler uses a step.
    pub(crate) steps: Option<Box<StepState>>,
    /// Whether the failures of steps are by default neither saved nor replayed.
    pub(crate) ignores_step_failures: bool,
    /// The handler's open transactions, except its steps' transactions.
    pub(crate) transaction_ct: u32,
    /// Receives the outcome once the database has recorded it.
    pub(crate) on_recorded: Option<oneshot::Sender<(Ending, Outcome)>>,
}

/// What an attempt knows about its steps.
#[derive(Debug, Default)]
pub(crate) struct StepState {
    pub(crate) known: HashMap<String, Stored>,
    pub(crate) is_loaded: bool,
    /// The request for the stored steps, while a step awaits it.
    pub(crate) loading: Option<WeakShared<BoxFuture<'static, Result<(), Failure>>>>,
    /// The names that the handler has used, each with whether that was in a wait.
    pub(crate) used: HashSet<(String, bool)>,
    pub(crate) suspension: Option<Suspension>,
    pub(crate) errors: StepErrors,
    /// The steps whose errors have made the handler defer its job.
    pub(crate) reopen: Box<[String]>,
    /// Whether the function of any checkpoint has been called.
    pub(crate) has_called: bool,
    /// Whether a try of a step with attempts has failed.
    pub(crate) has_failed_try: bool,
    pub(crate) longest_checkpoint: Duration,
    /// A checkpoint that the handler has dropped while its function ran.
    pub(crate) abandoned: Option<String>,
    /// The digest of each list of children that differs from the list that an earlier delivery has sent.
    pub(crate) changed_children: HashMap<String, String>,
    /// The sleeps and waits that have begun and not ended, each with whether it is a sleep.
    pub(crate) waits: Vec<(String, bool)>,
    /// Replaces the database in a test.
    pub(crate) memory: MemoryStore,
}

impl std::ops::Deref for AttemptRecord {
    type Target = Fields;

    fn deref(&self) -> &Fields {
        &self.0
    }
}

/// A running attempt without a worker, for tests of handlers.
impl Default for AttemptRecord {
    fn default() -> Self {
        let record = Self::new(0, Lease { id: 1, read_ct: 1 }, 1, None, Attempt::new(Rules::default(), None));
        record.report(Event::Begin { may_have_expired: false });
        record
    }
}

impl AttemptRecord {
    pub(crate) fn new(
        queue: usize,
        lease: Lease,
        number: i32,
        kind: Option<Arc<str>>,
        state: Attempt,
    ) -> Self {
        let (is_polled, changed, output) = Default::default();
        Self(Arc::new(Fields {
            queue,
            lease,
            number,
            kind,
            is_polled,
            state: Mutex::new(state),
            changed,
            output,
        }))
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns a copy of the current state.
    pub(crate) fn state(&self) -> Attempt {
        *lock(&self.state)
    }

    /// Applies an event. `act` runs before anything else can see the new state.
    pub(crate) fn step(&self, event: Event, now: Instant, act: impl FnOnce(&Attempt, Actions)) -> Actions {
        let mut state = lock(&self.state);
        let actions = state.step(event, now);
        act(&state, actions);
        drop(state);
        let is_news = match event {
            Event::Orphaned | Event::Acknowledged | Event::Returned | Event::Charged(_) => true,
            Event::Renewed { lease, .. } => lease != LeaseState::Held,
            _ => !actions.run && actions != Actions::default(),
        };
        if is_news {
            self.changed.notify_waiters();
        }
        actions
    }

    /// Applies an event that needs no action of the worker.
    pub(crate) fn report(&self, event: Event) {
        self.step(event, Instant::now(), |_, _| {});
    }

    /// Records that the handler has acknowledged the message itself.
    pub(crate) fn settle(&self) {
        self.report(Event::Acknowledged);
    }

    pub(crate) fn output(&self) -> MutexGuard<'_, Output> {
        lock(&self.output)
    }

    pub(crate) fn cause(&self) -> Option<CancelCause> {
        self.state().cause
    }

    /// Returns the cause of the cancellation, and records that the handler has seen it.
    pub(crate) fn reveal_cause(&self) -> Option<CancelCause> {
        let cause = self.cause()?;
        self.output().has_seen_cancellation = true;
        Some(cause)
    }

    /// Returns the cause of the cancellation if the handler has seen it.
    pub(crate) fn seen_cause(&self) -> Option<CancelCause> {
        self.cause().filter(|_| self.output().has_seen_cancellation)
    }

    /// Completes when the attempt is next cancelled, stuck, settled or ended. Create the future before reading the state.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until `find` returns a value.
    pub(crate) async fn until<T>(&self, find: impl Fn(&Attempt) -> Option<T>) -> T {
        loop {
            let changed = self.changed();
            match find(&self.state()) {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }

    pub(crate) async fn wait(&self) -> CancelCause {
        self.until(|state| state.cause).await
    }
}
