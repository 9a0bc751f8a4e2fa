//! Limits the memory of large request bodies. A request pays for the bytes that have arrived, until it has its response.
//! So a slow client delays no other.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// A body of up to this size needs no share, so ordinary requests never wait for large ones.
pub(super) const FREE_BYTES: usize = 64 * 1024;

/// One permit for each byte. A body takes about three times its size on its way to the database.
static BUDGET: Semaphore = Semaphore::const_new(48 * 1024 * 1024);
/// The requests that may exceed the budget. Without them, incomplete bodies could use it up, and wait for each other.
static PASSES: Semaphore = Semaphore::const_new(4);

/// A request's share of the budget.
#[derive(Clone, Default)]
pub(super) struct Share(Arc<Mutex<Permits>>);

#[derive(Default)]
struct Permits {
    bytes: Vec<SemaphorePermit<'static>>,
    pass: Option<SemaphorePermit<'static>>,
}

impl Share {
    /// Waits until the request may hold this many more bytes.
    pub(super) async fn grow(&self, bytes: u32) {
        let mut permits = self.0.lock().await;
        if permits.pass.is_none() {
            tokio::select! {
                biased;
                permit = BUDGET.acquire_many(bytes) => permits.bytes.extend(permit),
                pass = PASSES.acquire() => permits.pass = pass.ok(),
            }
        }
    }
}

/// Gives a request its share, which is empty until its body turns out to be large.
pub(super) async fn keep_share(mut request: Request, next: Next) -> Response {
    let share = Share::default();
    request.extensions_mut().insert(share.clone());
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn beyond_the_budget_a_few_bodies_continue_and_the_others_wait() {
        let (first, last) = (Share::default(), Share::default());
        let passing: Vec<Share> = (0..4).map(|_| Share::default()).collect();
        first.grow(48 << 20).await;

        for share in passing.iter().chain(&passing) {
            assert!(share.grow(1000).now_or_never().is_some());
        }
        assert!(last.grow(1000).now_or_never().is_none());

        drop(first);
        assert!(last.grow(1000).now_or_never().is_some());
    }
}
