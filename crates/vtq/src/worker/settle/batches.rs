//! Calls the finisher for the batches whose members this worker has processed, after their outcomes are committed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::client::CachingClient;
use crate::error::{Result, chain};
use crate::message::BatchId;
use crate::sql::{self, call};
use crate::worker::connection::Session;
use crate::worker::event::WorkerEvent;
use crate::worker::shared::state::Shared;

/// The minimum time between two calls.
const INTERVAL: Duration = Duration::from_millis(20);
/// The time between two calls for a batch of which this worker still holds members. Such a batch cannot end yet, but the calls
/// keep the last one fast: see `vtq._batches_with_members`.
const INTERVAL_WHILE_HELD: Duration = Duration::from_millis(500);
/// How many different errors are remembered, so that each is reported once.
const MAX_REPORTED: usize = 100;

const WHAT: &str = "finish batches";
const OBSTACLE: &str = "SELECT batch_id, error FROM vtq._batch_obstacle($1)";

/// The batches that have to be checked.
#[derive(Debug)]
pub(super) struct Finisher {
    unchecked: BTreeSet<BatchId>,
    /// When to decide about the next call.
    next_at: Instant,
    called_at: Instant,
    reported: BTreeSet<String>,
}

impl Finisher {
    pub(super) fn new() -> Self {
        Self {
            unchecked: BTreeSet::new(),
            next_at: Instant::now(),
            called_at: Instant::now(),
            reported: BTreeSet::new(),
        }
    }

    /// Returns how long to wait before the next call of [`run`](Self::run).
    pub(super) fn due_in(&self) -> Option<Duration> {
        (!self.unchecked.is_empty()).then(|| self.next_at.saturating_duration_since(Instant::now()))
    }

    /// Calls the finisher, if that is due.
    pub(super) async fn run(&mut self, shared: &Shared, session: &mut Session) {
        self.unchecked.append(&mut shared.deliveries().take_left_batches());
        if self.due_in() != Some(Duration::ZERO) {
            return;
        }
        if self.called_at.elapsed() < INTERVAL_WHILE_HELD {
            // Each held member adds its batch again when it leaves.
            let held = shared.deliveries().held_batches();
            self.unchecked.retain(|id| !held.contains(id));
        }
        self.flush(shared, session).await;
        shared.deliveries().set_batches_checked();
        self.next_at = Instant::now() + INTERVAL;
    }

    /// Calls the finisher for all unchecked batches. After an error, they are left to the sweeps.
    pub(super) async fn flush(&mut self, shared: &Shared, session: &mut Session) {
        if self.unchecked.is_empty() {
            return;
        }
        let ids: Vec<BatchId> = std::mem::take(&mut self.unchecked).into_iter().collect();
        let first = ids[0];
        let obstacle = session
            .run(WHAT, |client| finish(client, ids))
            .await
            .unwrap_or_else(|error| (!error.is_retryable()).then(|| (first, chain(&error))));
        self.called_at = Instant::now();
        if let Some((id, error)) = obstacle.filter(|(_, error)| !self.reported.contains(error)) {
            if self.reported.len() == MAX_REPORTED {
                self.reported.clear();
            }
            self.reported.insert(error.clone());
            shared.events.emit(WorkerEvent::BatchTrouble { id, error });
        }
    }
}

/// Calls the finisher. Returns a batch that it cannot end for a reason other than queued members, and that reason.
async fn finish(client: Arc<CachingClient>, mut ids: Vec<BatchId>) -> Result<Option<(BatchId, String)>> {
    let ended: Vec<BatchId> = call::values(&*client, WHAT, sql::BATCH_FINISH, &[&ids]).await?;
    ids.retain(|id| !ended.contains(id));
    if ids.is_empty() {
        return Ok(None);
    }
    let Some(row) = call::rows(&*client, WHAT, OBSTACLE, &[&ids]).await?.pop() else { return Ok(None) };
    Ok(Some((call::column(&row, 0, WHAT)?, call::column(&row, 1, WHAT)?)))
}
