//! Stores what the worker's application declares in the worker's row, which shows the database what is still wanted.

use std::time::{Duration, Instant};

use crate::error::ErrorKind;
use crate::sql::{self, call};
use crate::worker::connection::Session;
use crate::worker::shared::state::Shared;

/// The delay after a write has timed out. Until one succeeds, a schedule that only this worker declares can be held.
const RETRY_IN: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct RecordedDeclarations {
    /// The worker's number at the last write. A row that was recreated has a new one.
    holder: Option<i32>,
    retry_at: Option<Instant>,
}

impl RecordedDeclarations {
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let Some(declared) = shared.settings.declared.get() else { return };
        let holder = Some(shared.holder());
        if self.holder == holder || self.retry_at.is_some_and(|at| at > Instant::now()) {
            return;
        }
        let what = "record the application's declarations";
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_DECLARATIONS, &[&&*shared.worker_id, declared]).await
        });
        // Repeating a statement that times out would delay the renewals, so the next attempt waits.
        match stored.await {
            Err(error) if error.kind() == ErrorKind::Timeout => {
                self.retry_at = Some(Instant::now() + RETRY_IN)
            }
            Err(error) if error.is_retryable() => {}
            _ => (self.holder, self.retry_at) = (holder, None),
        }
    }
}
