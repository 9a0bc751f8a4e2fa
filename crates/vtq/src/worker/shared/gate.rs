//! Which runs may start: a suspect runs alone, since it may have killed its worker.
//!
//! Otherwise the messages that run beside it would be lost with the worker each time, and after a few crashes become
//! dead letters through no fault of their own.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::time::timeout;

/// How long a suspect waits for the runs beside it to end. Past that it runs beside them, and only keeps others from
/// starting: one long run must not stop a worker.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// How long a suspect runs alone. A message that kills its worker mostly does so at once. A long run that was cut short
/// for another reason must not hold up everything else that its worker serves.
pub(crate) const ALONE_FOR: Duration = Duration::from_secs(5);

/// Every run passes this gate. A suspect closes it behind itself.
#[derive(Debug, Default)]
pub(crate) struct SuspectGate {
    /// Held by a suspect for its run, and by other runs for a moment, to start.
    start: RwLock<()>,
    /// Held by all runs until they end.
    running: RwLock<()>,
    /// How many suspects have closed the gate: while there is one, nothing is fetched for this process.
    suspects: AtomicUsize,
}

/// A slot's permission to run, until it is dropped. A slot may keep it for many runs, as long as no suspect is waiting.
#[derive(Debug)]
pub(crate) struct Pass<'a> {
    /// Only a suspect has it: nothing else starts until it is dropped.
    _closed: Option<Closed<'a>>,
    running: Running<'a>,
}

/// Whether a run has the process for itself.
#[derive(Debug)]
enum Running<'a> {
    Alone(RwLockWriteGuard<'a, ()>),
    Beside(#[expect(dead_code, reason = "it is held, not read")] RwLockReadGuard<'a, ()>),
}

/// Keeps the gate closed until it is dropped.
#[derive(Debug)]
struct Closed<'a> {
    _start: RwLockWriteGuard<'a, ()>,
    suspects: &'a AtomicUsize,
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        self.suspects.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<'a> Pass<'a> {
    /// Lets others start beside a suspect.
    pub(crate) fn share(self) -> Self {
        let running = match self.running {
            Running::Alone(alone) => Running::Beside(alone.downgrade()),
            beside => beside,
        };
        Self { _closed: None, running }
    }
}

impl SuspectGate {
    /// Returns whether a suspect runs alone or waits for the other runs to end. Messages that are fetched meanwhile
    /// would only wait, and be lost with the worker if the suspect kills it.
    pub(crate) fn has_suspect(&self) -> bool {
        self.suspects.load(Ordering::Acquire) > 0
    }

    /// Waits until no suspect runs alone.
    pub(crate) async fn enter(&self) -> Pass<'_> {
        let _may_start = self.start.read().await;
        Pass { _closed: None, running: Running::Beside(self.running.read().await) }
    }

    /// Closes the gate, and waits for the other runs to end. `None` if `is_wanted` returns `false`: an earlier suspect
    /// may have released this one while it waited.
    pub(crate) async fn enter_alone(&self, is_wanted: impl Fn() -> bool) -> Option<Pass<'_>> {
        let start = self.start.write().await;
        if !is_wanted() {
            return None;
        }
        self.suspects.fetch_add(1, Ordering::AcqRel);
        let _closed = Some(Closed { _start: start, suspects: &self.suspects });
        let running = match timeout(LONGEST_WAIT, self.running.write()).await {
            Ok(alone) => Running::Alone(alone),
            Err(_) => Running::Beside(self.running.read().await),
        };
        Some(Pass { _closed, running })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn gets_through<T>(pass: impl Future<Output = T>) -> bool {
        timeout(Duration::from_millis(20), pass).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn runs_share_and_suspects_do_not() {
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
    async fn others_start_beside_a_suspect_that_shares() {
        let gate = SuspectGate::default();
        let suspect = gate.enter_alone(|| true).await.unwrap();

        let suspect = suspect.share();

        assert!(!gate.has_suspect());
        let other = gate.enter().await;
        assert!(!gets_through(gate.enter_alone(|| true)).await, "the next suspect waits for both");
        drop((suspect, other));
        assert!(gets_through(gate.enter_alone(|| true)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspect_that_was_given_back_stops_nobody() {
        let gate = SuspectGate::default();
        let _long = gate.enter().await;

        assert!(gate.enter_alone(|| false).await.is_none());

        assert!(gets_through(gate.enter()).await);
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
