//! Limits the reports of outcomes that are in progress.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// How many outcomes may be waiting for their hooks. At this limit, failed jobs keep their slots.
const MAX_PENDING: u32 = 1000;
/// How many hooks may run concurrently.
const MAX_RUNNING: usize = 16;

#[derive(Debug)]
pub(super) struct Reports {
    pub(super) pending: Arc<Semaphore>,
    pub(super) running: Semaphore,
}

impl Default for Reports {
    fn default() -> Self {
        Self { pending: Arc::new(Semaphore::new(MAX_PENDING as usize)), running: Semaphore::new(MAX_RUNNING) }
    }
}

impl Reports {
    pub(super) async fn all_finished(&self) {
        drop(self.pending.acquire_many(MAX_PENDING).await);
    }
}
