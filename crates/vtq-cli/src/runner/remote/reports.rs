//! Limits the reports of outcomes that are in progress.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// How many outcomes may be waiting for their hooks. At this limit, failed jobs keep their slots.
const MAX_PENDING: u32 = 1000;
/// How many hooks may run concurrently.
const MAX_RUNNING: usize = 16;

/// How long a suspect waits for the hooks in progress.
const SUSPECT_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Reports {
    /// A permit is taken before the outcome is recorded. For a stuck handler, that can be much later.
    pub(super) pending: Arc<Semaphore>,
    running: Semaphore,
    /// The number of recorded outcomes whose hooks have not finished.
    in_progress: watch::Sender<usize>,
}

impl Default for Reports {
    fn default() -> Self {
        let pending = Arc::new(Semaphore::new(MAX_PENDING as usize));
        Self { pending, running: Semaphore::new(MAX_RUNNING), in_progress: watch::Sender::default() }
    }
}

impl Reports {
    /// Runs the report of a recorded outcome when its turn comes.
    pub(super) async fn run(&self, report: impl Future<Output = ()>) {
        self.in_progress.send_modify(|count| *count += 1);
        let _counted = DropGuard::new(&self.in_progress, |counter| counter.send_modify(|count| *count -= 1));
        let _turn = self.running.acquire().await;
        report.await;
    }

    pub(super) async fn none_in_progress(&self) {
        let _ = timeout(SUSPECT_WAIT, self.in_progress.subscribe().wait_for(|count| *count == 0)).await;
    }

    /// Call this only when the worker has stopped, because it keeps other reports from starting.
    pub(super) async fn all_finished(&self) {
        drop(self.pending.acquire_many(MAX_PENDING).await);
    }
}
