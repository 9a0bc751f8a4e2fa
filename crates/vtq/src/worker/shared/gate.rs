//! Controls which attempts may start. A suspect runs in isolation, because it may have crashed a worker.
//!
//! Otherwise each crash would also interrupt the messages that run alongside it, and a few crashes would dead-letter
//! them too.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard, Semaphore, watch};
use tokio::time::timeout;

use crate::message::Isolation;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::handler::remote::ISOLATED_PROCESSES;
use crate::worker::mutex::lock;

/// How long a suspect waits for running handlers before it starts alongside them, if it may.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// Every attempt passes this gate. A suspect closes it.
#[derive(Debug)]
pub(crate) struct SuspectGate {
    /// One permit for each suspect that may run in an extra handler process. Such a suspect leaves the gate open.
    pub(crate) seats: Arc<Semaphore>,
    /// The worker's latest message that needs more isolation than a process. It counts until its handler ends or is stuck.
    /// The flag says whether it closes the gate as soon as it has a slot.
    only_suspect: Mutex<Option<(AttemptRecord, bool)>>,
    /// Whether too many other workers isolate suspects.
    pub(crate) is_refused: AtomicBool,
    /// Held by a suspect during its attempt, and briefly by other attempts when they start.
    start: RwLock<()>,
    /// Held by every attempt until it finishes.
    running: RwLock<()>,
    /// How many suspects have closed the gate: while there is one, nothing is fetched for this process.
    suspects: AtomicUsize,
    /// Has one receiver for each suspect that still runs after it has reopened the gate.
    sharing: watch::Sender<()>,
}

impl Default for SuspectGate {
    fn default() -> Self {
        let (only_suspect, is_refused, start, running, suspects, sharing) = Default::default();
        let seats = Arc::new(Semaphore::new(ISOLATED_PROCESSES));
        Self { seats, only_suspect, is_refused, start, running, suspects, sharing }
    }
}

/// A slot's permission to run, until it is dropped. A slot may reuse it as long as no suspect is waiting.
#[derive(Debug)]
pub(crate) struct Pass<'a> {
    /// Only a suspect has it: nothing else starts until it is dropped.
    closed: Option<Closed<'a>>,
    running: Running<'a>,
    _sharing: Option<watch::Receiver<()>>,
}

/// Whether an attempt runs in isolation.
#[derive(Debug)]
enum Running<'a> {
    Alone(RwLockWriteGuard<'a, ()>),
    Beside(#[expect(dead_code, reason = "it is held, not read")] RwLockReadGuard<'a, ()>),
}

/// Keeps the gate closed until it is dropped.
#[derive(Debug)]
pub(crate) struct Closed<'a> {
    _start: RwLockWriteGuard<'a, ()>,
    gate: &'a SuspectGate,
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        self.gate.suspects.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<'a> Closed<'a> {
    /// Waits for the running handlers to finish. After [`LONGEST_WAIT`] it stops waiting if `may_overlap` returns `true`.
    pub(crate) async fn enter(self, may_overlap: impl Fn() -> bool) -> Pass<'a> {
        let running = loop {
            match timeout(LONGEST_WAIT, self.gate.running.write()).await {
                Ok(alone) => break Running::Alone(alone),
                Err(_) if may_overlap() => break Running::Beside(self.gate.running.read().await),
                Err(_) => {}
            }
        };
        Pass { closed: Some(self), running, _sharing: None }
    }

    /// Waits until the suspects that reopened the gate have finished.
    pub(crate) async fn until_none_shares(&self) {
        self.gate.sharing.closed().await;
    }
}

impl<'a> Pass<'a> {
    /// Lets other attempts start alongside a suspect.
    pub(crate) fn share(self) -> Self {
        let sharing = self.closed.as_ref().map(|closed| closed.gate.sharing.subscribe());
        let running = match self.running {
            Running::Alone(alone) => Running::Beside(alone.downgrade()),
            beside => beside,
        };
        Self { closed: None, running, _sharing: sharing }
    }
}

fn is_unfinished((attempt, _): &(AttemptRecord, bool)) -> bool {
    let state = attempt.state();
    state.is_prefetched() || state.is_awaited()
}

impl SuspectGate {
    /// Returns the most isolation that the worker can give another message now.
    pub(crate) fn max_isolation(&self) -> Isolation {
        if lock(&self.only_suspect).as_ref().is_some_and(is_unfinished) {
            Isolation::Process
        } else if self.is_refused.load(Ordering::Acquire) {
            Isolation::OnlySuspect
        } else {
            Isolation::Worker
        }
    }

    /// Makes an attempt the worker's only suspect. Returns `false` if the worker has one already.
    pub(crate) fn set_only_suspect(&self, attempt: &AttemptRecord, closes_gate: bool) -> bool {
        let mut current = lock(&self.only_suspect);
        current.take_if(|current| !is_unfinished(current));
        current.get_or_insert_with(|| (attempt.clone(), closes_gate)).0.is(attempt)
    }

    /// Returns whether a suspect of these queues is about to close the gate. It would release the messages of another
    /// read, which have then used a rate limit's tokens.
    pub(crate) fn is_closing_for(&self, queues: &[usize]) -> bool {
        lock(&self.only_suspect).as_ref().is_some_and(|(attempt, closes_gate)| {
            *closes_gate && queues.contains(&attempt.queue) && attempt.state().is_prefetched()
        })
    }

    /// Lets the worker take another suspect, because the brief isolation of this one has ended.
    pub(crate) fn clear_only_suspect(&self) {
        *lock(&self.only_suspect) = None;
    }

    /// Returns whether a suspect is running in isolation or waiting to. Messages fetched during that time would only
    /// wait, and their leases would expire if the suspect crashed the worker.
    pub(crate) fn has_suspect(&self) -> bool {
        self.suspects.load(Ordering::Acquire) > 0
    }

    /// Returns whether a suspect has reopened the gate and still runs.
    pub(crate) fn has_sharing_suspect(&self) -> bool {
        !self.sharing.is_closed()
    }

    /// Waits until no suspect is running in isolation.
    pub(crate) async fn enter(&self) -> Pass<'_> {
        let _may_start = self.start.read().await;
        Pass { closed: None, running: Running::Beside(self.running.read().await), _sharing: None }
    }

    /// Closes the gate. Returns `None` if `is_wanted` returns `false`, because an earlier suspect may have released the
    /// caller's message in the meantime.
    pub(crate) async fn close(&self, is_wanted: impl Fn() -> bool) -> Option<Closed<'_>> {
        let start = self.start.write().await;
        if !is_wanted() {
            return None;
        }
        self.suspects.fetch_add(1, Ordering::AcqRel);
        Some(Closed { _start: start, gate: self })
    }

    #[cfg(test)]
    pub(crate) async fn enter_alone(&self, is_wanted: impl Fn() -> bool) -> Option<Pass<'_>> {
        Some(self.close(is_wanted).await?.enter(|| true).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn gets_through<T>(pass: impl Future<Output = T>) -> bool {
        timeout(Duration::from_millis(20), pass).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn ordinary_attempts_overlap_and_suspects_do_not() {
        let gate = SuspectGate::default();

        let one = gate.enter().await;
        let two = gate.enter().await;
        assert!(!gets_through(gate.enter_alone(|| true)).await, "a suspect must wait for those that run");
        drop((one, two));

        let suspect = gate.enter_alone(|| true).await.unwrap();
        assert!(!gets_through(gate.enter()).await, "nothing starts while a suspect runs");
        assert!(!gets_through(gate.enter_alone(|| true)).await, "suspects run one by one");
        drop(suspect);
        assert!(gets_through(gate.enter()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn other_attempts_start_after_a_suspects_isolation_ends() {
        let gate = SuspectGate::default();
        let suspect = gate.enter_alone(|| true).await.unwrap();

        let suspect = suspect.share();

        assert!(!gate.has_suspect() && gate.has_sharing_suspect());
        let other = gate.enter().await;
        assert!(!gets_through(gate.enter_alone(|| true)).await, "the next suspect waits for both");
        drop((suspect, other));
        assert!(!gate.has_sharing_suspect());
        assert!(gets_through(gate.enter_alone(|| true)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn released_suspect_blocks_no_other() {
        let gate = SuspectGate::default();
        let _long = gate.enter().await;

        assert!(gate.enter_alone(|| false).await.is_none());

        assert!(gets_through(gate.enter()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn suspect_that_must_not_overlap_waits_for_a_long_run() {
        let gate = SuspectGate::default();
        let long = gate.enter().await;
        let mut entering = std::pin::pin!(gate.close(|| true).await.unwrap().enter(|| false));

        assert!(timeout(100 * LONGEST_WAIT, &mut entering).await.is_err());

        drop(long);
        assert!(gets_through(entering).await);
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_run_does_not_stop_a_suspect() {
        let gate = SuspectGate::default();
        let _long = gate.enter().await;

        let suspect = gate.enter_alone(|| true).await.unwrap();

        assert!(!gets_through(gate.enter()).await);
        drop(suspect);
        assert!(gets_through(gate.enter()).await);
    }
}
