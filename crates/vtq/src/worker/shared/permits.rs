//! Limits a worker pool's concurrency across all shards.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

/// The engines of all shards take one permit per attempt. The message that has waited longest gets the next one.
#[derive(Debug)]
pub(crate) struct Permits {
    semaphore: Semaphore,
    shards: usize,
    /// How many messages are about to ask for a permit. That includes the messages that running claims may return.
    expected: AtomicUsize,
}

/// Keeps other shards from counting on the permits that the messages of a claim will take. It blocks no permit.
#[derive(Debug)]
pub(crate) struct Promise<'a> {
    permits: &'a Permits,
    qty: usize,
    /// How many permits were free, and not expected by another message.
    pub(crate) free_ct: usize,
}

impl Drop for Promise<'_> {
    fn drop(&mut self) {
        self.permits.expected.fetch_sub(self.qty, Ordering::AcqRel);
    }
}

impl Permits {
    pub(crate) fn new(concurrency: usize, shards: usize) -> Self {
        Self { semaphore: Semaphore::new(concurrency), shards, expected: AtomicUsize::new(0) }
    }

    /// Announces a claim of up to `qty` messages.
    pub(crate) fn promise(&self, qty: usize) -> Promise<'_> {
        let expected = self.expected.fetch_add(qty, Ordering::AcqRel);
        Promise { permits: self, qty, free_ct: self.semaphore.available_permits().saturating_sub(expected) }
    }

    /// Announces a call of [`Self::take`].
    pub(crate) fn expect_taker(&self) {
        self.expected.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) async fn take(&self) -> SemaphorePermit<'_> {
        let permit = self.semaphore.acquire().await.expect("the semaphore is never closed");
        self.expected.fetch_sub(1, Ordering::AcqRel);
        permit
    }

    /// How many messages one shard may fetch at a time: its share of the free permits. At least one, or a busy shard
    /// could starve the others.
    pub(crate) fn share(&self) -> usize {
        self.semaphore.available_permits().div_ceil(self.shards).max(1)
    }
}
