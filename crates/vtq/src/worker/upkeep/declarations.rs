//! Stores what the worker's application declares in the worker's row, which doctor compares with the stored values.

use crate::error::ErrorKind;
use crate::sql::{self, call};
use crate::worker::connection::Session;
use crate::worker::shared::state::Shared;

#[derive(Debug, Default)]
pub(super) struct RecordedDeclarations {
    /// The worker's number at the last write. A row that was recreated has a new one.
    holder: Option<i32>,
}

impl RecordedDeclarations {
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let Some(declared) = shared.settings.declared.get() else { return };
        let holder = Some(shared.holder());
        // Only the first shard has the schedules.
        if self.holder == holder || shared.shard.as_ref().is_some_and(|shard| shard.position > 0) {
            return;
        }
        let what = "record the application's declarations";
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_DECLARATIONS, &[&&*shared.worker_id, declared]).await
        });
        // Repeating a statement that times out would delay the renewals. Doctor is silent without the declarations.
        if !stored.await.is_err_and(|error| error.is_retryable() && error.kind() != ErrorKind::Timeout) {
            self.holder = holder;
        }
    }
}
