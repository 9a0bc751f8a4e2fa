//! The connection that maintenance, the scheduler and the listener's test share. Each of them needs one only briefly.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use tokio::sync::Notify;

use crate::client::is_alive;
use crate::error::Result;
use crate::worker::connection::{LOCK_TIMEOUT, Open};
use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

/// Holds at most one connection between uses.
///
/// A task that finds it taken opens another one. If it waited, long maintenance would delay a schedule.
#[derive(Default)]
pub(super) struct Spare {
    /// The connection, and when it was last used.
    idle: Mutex<Option<(Open, Instant)>>,
    was_kept: Notify,
}

impl Spare {
    /// Takes the connection, unless it is in use or broken.
    pub(super) async fn take(&self) -> Option<Open> {
        let (open, used_at) = lock(&self.idle).take()?;
        is_alive(&open.client, used_at.elapsed()).await.then_some(open)
    }

    /// Takes the connection, or opens a new one.
    pub(super) async fn take_or_open(&self, shared: &Shared) -> Result<Open> {
        match self.take().await {
            Some(open) => Ok(open),
            None => Open::new(shared, LOCK_TIMEOUT).await,
        }
    }

    /// Keeps a connection for the next task. It must have no statement in progress.
    pub(super) fn keep(&self, open: Open) {
        *lock(&self.idle) = Some((open, Instant::now()));
        self.was_kept.notify_one();
    }

    /// Closes the connection, unless it is in use.
    pub(super) fn close(&self) {
        *lock(&self.idle) = None;
    }
}

/// Closes the connection whenever the worker becomes dormant, and when it stops.
pub(super) async fn run(shared: Arc<Shared>, spare: Arc<Spare>) {
    while !shared.close.is_cancelled() {
        let until_dormant = async {
            spare.was_kept.notified().await;
            shared.until_dormant().await;
        };
        shared.close.run_until_cancelled(until_dormant).await;
        spare.close();
    }
}
