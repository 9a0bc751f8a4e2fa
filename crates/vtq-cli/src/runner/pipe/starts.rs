//! Backs off while new `--pipe` processes fail. A process has started when it reads its first message.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use vtq::events;
use vtq::worker::{Availability, Readiness, WorkerHealth};

use crate::args::start::StartArgs;
use crate::runner::log::{Line, Log};
use crate::runner::shutdown::Shutdown;

/// The restart delay after a process ends without any valid reply. It doubles up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// With `--once`, the worker stops after this many consecutive failed starts.
const MAX_FAILED_STARTS: u32 = 6;

/// Pauses or stops the worker when it has no process to run its messages. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct WorkerControl {
    is_once: bool,
    shutdown: Shutdown,
    health: Arc<OnceLock<WorkerHealth>>,
    readiness: watch::Sender<Readiness>,
    /// Counts the pauses of all worker pools. A message that is read during any of them could wait for its end.
    pauses: TaskTracker,
    /// Counts the started processes of all worker pools.
    started: TaskTracker,
}

impl WorkerControl {
    pub(super) fn new(args: &StartArgs, shutdown: &Shutdown) -> Self {
        Self {
            is_once: args.once,
            shutdown: shutdown.clone(),
            health: Arc::default(),
            readiness: watch::Sender::new(Readiness::Ready),
            pauses: TaskTracker::new(),
            started: TaskTracker::new(),
        }
    }

    pub(crate) fn readiness(&self) -> watch::Receiver<Readiness> {
        self.readiness.subscribe()
    }

    pub(crate) fn set_health(&self, health: WorkerHealth) {
        let _ = self.health.set(health);
    }

    /// Leaves the released messages to other workers for a while.
    fn pause_reading(&self, pause: Duration) {
        let readiness = self.readiness.clone();
        let pauses = self.pauses.clone();
        let token = pauses.token();
        readiness.send_replace(Readiness::Missing);
        tokio::spawn(async move {
            sleep(pause).await;
            drop(token);
            readiness.send_modify(|state| {
                if pauses.is_empty() {
                    *state = Readiness::Ready;
                }
            });
        });
    }

    fn give_up(&self, reason: String) {
        if let Some(health) = self.health.get() {
            health.give_up(reason);
        }
        self.shutdown.begin();
    }
}

/// The recent starts of one worker pool.
#[derive(Debug)]
pub(super) struct Starts {
    pub(super) worker: WorkerControl,
    pub(super) availability: Availability,
    /// Counts the pool's started processes.
    started: TaskTracker,
    state: Mutex<State>,
}

/// Counts a process as started until it is dropped.
pub(super) type Started = [TaskTrackerToken; 2];

#[derive(Debug, Default)]
struct State {
    /// Processes that failed to start. The next successful start resets it.
    failures: Backoff,
    /// Processes that read a message, but never sent a valid reply. Any reply resets it.
    deaths: Backoff,
    has_replies: bool,
    has_hinted_at_flush: bool,
}

#[derive(Debug, Default)]
struct Backoff {
    count: u32,
    last_at: Option<Instant>,
}

impl Backoff {
    fn add(&mut self) {
        self.count = self.count.saturating_add(1);
        self.last_at = Some(Instant::now());
    }

    fn pause(&self) -> Duration {
        FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.count.saturating_sub(1))).min(MAX_PAUSE)
    }

    fn ends_at(&self) -> Option<Instant> {
        self.last_at.map(|at| at + self.pause())
    }
}

impl Starts {
    pub(super) fn new(worker: WorkerControl) -> Self {
        Self {
            worker,
            availability: Availability::default(),
            started: TaskTracker::new(),
            state: Mutex::default(),
        }
    }

    /// Returns the time before which no process should start.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        let state = self.state();
        state.failures.ends_at().max(state.deaths.ends_at()).filter(|at| *at > Instant::now())
    }

    pub(super) fn count_start(&self) -> Started {
        self.state().failures = Backoff::default();
        self.availability.set_available();
        [self.started.token(), self.worker.started.token()]
    }

    pub(super) fn count_reply(&self) {
        let mut state = self.state();
        state.deaths = Backoff::default();
        state.has_replies = true;
        self.availability.set_available();
    }

    /// Returns whether any process of the pool has ever replied.
    pub(super) fn has_replies(&self) -> bool {
        self.state().has_replies
    }

    /// Returns whether to hint that replies must be flushed. That happens at most once, and only before the first reply.
    pub(super) fn take_flush_hint(&self) -> bool {
        let mut state = self.state();
        !state.has_replies && !std::mem::replace(&mut state.has_hinted_at_flush, true)
    }

    pub(super) fn count_death(&self) {
        self.state().deaths.add();
    }

    /// Counts a failed start. Processes that were starting together count once.
    ///
    /// The roles of all queues can read `why`. Only the worker's own log gets `details`, which may quote the process.
    pub(super) fn count_failure(&self, spawned_at: Instant, why: &str, details: &str, log: &Log) {
        let failures = &mut self.state().failures;
        if failures.last_at.is_some_and(|at| spawned_at < at) {
            return;
        }
        failures.add();
        let error = |text: &str| format!("a --pipe process failed to start: {text}");
        if self.started.is_empty() {
            self.availability.set_error(&error(why), Instant::now());
        }
        log.emit(Line::new(events::PROCESS_NOT_STARTED, error(details)));
        // A program that binds a port can run only once, but that process can handle all messages of its pool.
        if self.worker.is_once && failures.count >= MAX_FAILED_STARTS && self.started.is_empty() {
            self.worker.give_up(format!(
                "the --pipe command failed to start {} times in a row: {details}",
                failures.count
            ));
        } else if self.worker.started.is_empty() {
            self.worker.pause_reading(failures.pause());
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit() {
        let pauses = [1, 2, 7, 8, u32::MAX].map(|count| Backoff { count, last_at: None }.pause().as_millis());

        assert_eq!(pauses, [100, 200, 6400, 10_000, 10_000]);
    }
}
