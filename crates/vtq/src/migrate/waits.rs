//! Reports which sessions block a migration, and ends it when they have done so for too long.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::options::MigrateOptions;
use crate::client::Vtq;
use crate::duration::brief;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::{call, install};

/// This is well below the lock timeout, because the server names a blocker only during the wait.
const POLL_INTERVAL: Duration = Duration::from_millis(60);
const FIRST_REPORT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct Waits<'a> {
    vtq: &'a Vtq,
    options: &'a MigrateOptions,
    blockers: Vec<String>,
    /// Since when no step has made progress, and how long after that the next report is due.
    blocked: Option<(Instant, Duration)>,
    /// Whether the blockers may have to be named after the next lock timeout. Most migrations never wait.
    is_watching: bool,
}

impl<'a> Waits<'a> {
    pub(super) fn new(vtq: &'a Vtq, options: &'a MigrateOptions) -> Self {
        Self {
            vtq,
            options,
            blockers: Vec::new(),
            blocked: None,
            is_watching: options.timeout < FIRST_REPORT,
        }
    }

    /// Notes the blockers of a session whose waits have a lock timeout. It never returns.
    pub(super) async fn observe(&mut self, pid: i32) -> Error {
        if !self.is_watching {
            return std::future::pending().await;
        }
        loop {
            self.look(pid).await;
        }
    }

    /// Watches a session that has no lock timeout. Returns when it has been blocked for too long.
    pub(super) async fn supervise(&mut self, pid: i32, what: &str) -> Error {
        loop {
            if !self.look(pid).await {
                self.end();
            } else if let Err(error) = self.go_on(what) {
                return error;
            }
        }
    }

    /// Returns whether the session is blocked. It uses a second connection, and does without one if that fails.
    async fn look(&mut self, pid: i32) -> bool {
        sleep(POLL_INTERVAL).await;
        let found = match self.vtq.client().await {
            Ok(client) => {
                call::values(&*client, "look up the blocking sessions", install::BLOCKERS, &[&pid]).await
            }
            Err(error) => Err(error),
        };
        found.ok().filter(|found| !found.is_empty()).map(|found| self.blockers = found).is_some()
    }

    /// Records that a step is still blocked. Fails after the timeout.
    pub(super) fn go_on(&mut self, what: &str) -> Result<()> {
        self.is_watching = true;
        let (since, report_after) = self.blocked.get_or_insert((Instant::now(), FIRST_REPORT));
        let blockers =
            if self.blockers.is_empty() { "another session".to_owned() } else { self.blockers.join(", ") };
        if since.elapsed() >= self.options.timeout {
            let why = format!(
                "cannot {what}: the migration has waited {} for {blockers}. The queues still work. End that transaction, \
                 and migrate again to continue",
                brief(self.options.timeout)
            );
            return Err(Error::new(ErrorKind::Timeout, why));
        }
        if since.elapsed() >= *report_after {
            *report_after = since.elapsed() + REPORT_INTERVAL;
            (self.options.on_progress)(&format!("waiting to {what}: blocked by {blockers}"));
        }
        Ok(())
    }

    /// Records that the migration has made progress.
    pub(super) fn end(&mut self) {
        self.blocked = None;
        self.blockers.clear();
    }
}
