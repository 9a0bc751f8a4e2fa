//! Limits the memory of large request bodies. A request waits for its share, and keeps that until it has its response.

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A body of up to this size needs no share, so ordinary requests never wait for large ones.
pub(super) const FREE_BYTES: usize = 64 * 1024;

/// One permit for each byte. A body takes about three times its size on its way to the database.
static BUDGET: Semaphore = Semaphore::const_new(64 * 1024 * 1024);

/// A request's share of the budget.
#[derive(Clone, Default)]
pub(super) struct Share(Arc<OnceLock<SemaphorePermit<'static>>>);

impl Share {
    /// Waits until the budget has room for a body of this size. A repeated call does nothing.
    pub(super) async fn reserve(&self, bytes: u32) {
        if self.0.get().is_none()
            && let Ok(permit) = BUDGET.acquire_many(bytes).await
        {
            let _ = self.0.set(permit);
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
    async fn large_body_waits_until_another_request_has_ended() {
        let (first, second) = (Share::default(), Share::default());
        first.reserve(60 << 20).await;
        first.reserve(60 << 20).await;

        assert!(second.reserve(8 << 20).now_or_never().is_none());
        drop(first);

        assert!(second.reserve(8 << 20).now_or_never().is_some());
    }
}
