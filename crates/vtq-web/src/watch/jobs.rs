//! The cached queries about running and waiting jobs, and about what a backlog consists of.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use vtq::admin::{Backlog, MessageFilter, RunningMessage, WaitCount};
use vtq::{Queue, Vtq};

use super::cache::Cached;
use super::counts::{aligned_backlog, aligned_waits};
use super::delayed::{self, DueShares};
use super::snapshot::{QueueSnapshot, Snapshot};
use crate::mutex::lock;
use crate::query_error::QueryError;

/// The most running jobs that a page lists.
pub(crate) const MAX_RUNNING: u16 = 50;
/// The states of the messages that form a backlog.
pub(crate) const BACKLOG_STATES: &str = "ready,waiting";
/// A smaller backlog is not analyzed, because one page lists it.
const MIN_BACKLOG: u64 = 50;

/// Running jobs, each with the name of its queue, longest first.
pub(crate) type Running = Vec<(String, RunningMessage)>;

/// What the page of a queue shows about its jobs. A field is `None` if there is nothing to show, or its query failed.
#[derive(Debug, Default)]
pub(crate) struct QueueJobs {
    pub(crate) running: Option<Arc<Running>>,
    pub(crate) backlog: Option<Backlog>,
    pub(crate) waiting: Option<Vec<WaitCount>>,
}

type QueueCaches = (Cached<Running>, Cached<Backlog>, Cached<Vec<WaitCount>>);

/// The caches.
#[derive(Debug)]
pub(crate) struct Jobs {
    all_running: Cached<Running>,
    due_shares: Cached<DueShares>,
    by_queue: Mutex<HashMap<String, QueueCaches>>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self { all_running: Cached::brief(), due_shares: Cached::default(), by_queue: Mutex::default() }
    }
}

impl Jobs {
    /// Returns the jobs that have run longest in all queues, or `None` while a slow first query is running.
    pub(crate) async fn running(&self, vtq: &Vtq, snapshot: &Snapshot) -> Option<Arc<Running>> {
        let busy = snapshot.queues.iter().filter(|queue| queue.metrics.in_flight > Some(0));
        let queues: Vec<_> =
            busy.filter_map(|queue| Some((vtq.queue(queue.name()).ok()?, lost_workers(queue)))).collect();
        if queues.is_empty() {
            return None;
        }
        self.all_running.get_soon(longest_running(queues)).await.ok().flatten()
    }

    /// Returns the share of due messages in each queue that has waiting ones.
    pub(crate) async fn due_shares(&self, vtq: &Vtq, snapshot: Arc<Snapshot>) -> Option<Arc<DueShares>> {
        self.due_shares.get(delayed::fetch(vtq.clone(), snapshot)).await.ok()
    }

    pub(crate) async fn of_queue(&self, queue: &Queue, snapshot: &QueueSnapshot) -> QueueJobs {
        let metrics = &snapshot.metrics;
        let (running, backlog, waiting) = self.caches(queue);
        let running = async {
            metrics.in_flight.filter(|in_flight| *in_flight > 0)?;
            running.get_soon(longest_running(vec![(queue.clone(), lost_workers(snapshot))])).await.ok()?
        };
        let backlog = async {
            (metrics.ready? + metrics.waiting? >= MIN_BACKLOG).then_some(())?;
            let filter = BACKLOG_STATES.split(',').fold(MessageFilter::new(), MessageFilter::state);
            let queue = queue.clone();
            backlog.get_soon(async move { queue.backlog(&filter).await }).await.ok()?
        };
        let waiting = async { waiting.get_soon(wait_counts(queue.clone())).await.ok()? };
        let (running, backlog, waiting) = tokio::join!(running, backlog, waiting);
        QueueJobs {
            running,
            backlog: backlog.map(|backlog| aligned_backlog(&backlog, metrics)),
            waiting: waiting.map(|waits| aligned_waits(&waits, metrics)),
        }
    }

    /// Counts a queue's messages by why they are not running.
    pub(crate) async fn waiting(&self, queue: &Queue) -> Result<Arc<Vec<WaitCount>>, QueryError> {
        let (_, _, waiting) = self.caches(queue);
        waiting.get(wait_counts(queue.clone())).await
    }

    fn caches(&self, queue: &Queue) -> QueueCaches {
        let new = || (Cached::brief(), Cached::default(), Cached::default());
        lock(&self.by_queue).entry(queue.name().to_string()).or_insert_with(new).clone()
    }

    pub(super) fn invalidate(&self) {
        self.all_running.discard();
        self.due_shares.invalidate();
        lock(&self.by_queue).clear();
    }
}

async fn wait_counts(queue: Queue) -> vtq::Result<Vec<WaitCount>> {
    queue.wait_counts().await
}

/// Returns the worker of each job that a lost worker holds.
fn lost_workers(queue: &QueueSnapshot) -> Vec<String> {
    queue.blocked.lost_jobs.iter().map(|job| job.worker_id.clone()).collect()
}

/// Each queue comes with its `lost_workers`, whose jobs are not running. A queue that cannot be read is omitted. Its
/// health reports that.
async fn longest_running(queues: Vec<(Queue, Vec<String>)>) -> vtq::Result<Running> {
    let mut all = Running::new();
    for (queue, lost) in queues {
        let mut found = queue.running(MAX_RUNNING + lost.len() as u16).await.unwrap_or_default();
        found.retain(|job| job.worker_id.as_ref().is_none_or(|id| !lost.contains(id)));
        all.extend(found.into_iter().map(|job| (queue.name().to_string(), job)));
    }
    all.sort_by_key(|(_, job)| job.started_at);
    all.truncate(MAX_RUNNING.into());
    Ok(all)
}
