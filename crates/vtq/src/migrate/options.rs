//! The options of a migration.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

type Listener = dyn Fn(&str) + Send + Sync;

/// The options of [`Vtq::migrate_with`](crate::Vtq::migrate_with).
#[derive(Clone)]
#[must_use]
pub struct MigrateOptions {
    pub(super) is_pgmq_wanted: bool,
    pub(super) timeout: Duration,
    pub(super) on_progress: Arc<Listener>,
}

impl MigrateOptions {
    /// Returns the options of [`Vtq::migrate`](crate::Vtq::migrate).
    pub fn new() -> Self {
        let on_progress = Arc::new(|text: &str| tracing::info!(target: "vtq::migrate", "{text}"));
        Self { is_pgmq_wanted: false, timeout: Duration::from_secs(600), on_progress }
    }

    /// Also installs the schema `pgmq` for PGMQ clients.
    pub fn pgmq(self, is_wanted: bool) -> Self {
        Self { is_pgmq_wanted: is_wanted, ..self }
    }

    /// Sets how long other sessions may block the migration before it fails. Default: 10 minutes.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Receives a sentence about each long step, and about each session that blocks one. The default logs it.
    pub fn on_progress(self, listener: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { on_progress: Arc::new(listener), ..self }
    }
}

impl Default for MigrateOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MigrateOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut options = f.debug_struct("MigrateOptions");
        options.field("pgmq", &self.is_pgmq_wanted).field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
