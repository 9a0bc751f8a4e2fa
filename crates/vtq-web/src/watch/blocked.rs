//! Finds the jobs that a lost worker holds, and the groups that a dead letter blocks.
//!
//! `vtq.health` reports neither at once, because a lease expires and an operator may soon retry the dead letter.

use chrono::{DateTime, Utc};
use vtq::admin::{KeyInUse, MessageFilter, Metrics, Payload, WorkerInfo, WorkerState};
use vtq::{MessageId, Queue};

/// How many jobs in flight are examined, the longest running first.
const MAX_JOBS: u16 = 1_000;
/// How many keys are examined, the one with the most waiting messages first.
const MAX_KEYS: u16 = 100;

/// What cannot run in a queue.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    pub(crate) lost_jobs: Vec<LostJob>,
    /// The groups in which messages wait behind a dead letter.
    pub(crate) groups: Vec<KeyInUse>,
}

/// A job in flight whose worker is gone.
#[derive(Debug)]
pub(crate) struct LostJob {
    pub(crate) id: MessageId,
    pub(crate) worker_id: String,
    /// When its lease expires.
    pub(crate) until: DateTime<Utc>,
}

impl Blocked {
    /// Queries only if the counts allow for something to be blocked. If a query fails, its part is empty.
    pub(super) async fn fetch(queue: &Queue, metrics: &Metrics, workers: &[WorkerInfo]) -> Self {
        let mut blocked = Self::default();
        let may_hold =
            |worker: &WorkerInfo| worker.state() == WorkerState::Gone && worker.serves(&metrics.queue);
        if metrics.in_flight > Some(0) && workers.iter().any(may_hold) {
            blocked.lost_jobs = lost_jobs(queue, workers).await.unwrap_or_default();
        }
        if metrics.dead > Some(0) && metrics.waiting > Some(0) {
            blocked.groups = groups(queue, None).await.unwrap_or_default();
        }
        blocked
    }
}

pub(crate) fn is_gone(workers: &[WorkerInfo], worker_id: &str) -> bool {
    workers.iter().any(|worker| worker.id == worker_id && worker.state() == WorkerState::Gone)
}

/// Returns the blocked groups, or only the one with this key.
pub(crate) async fn groups(queue: &Queue, key: Option<&str>) -> vtq::Result<Vec<KeyInUse>> {
    let mut keys = queue.keys(key, MAX_KEYS).await?;
    keys.retain(|key| key.state.as_deref() == Some("dead"));
    Ok(keys)
}

async fn lost_jobs(queue: &Queue, workers: &[WorkerInfo]) -> vtq::Result<Vec<LostJob>> {
    let mut jobs = queue.running(MAX_JOBS).await?;
    jobs.retain(|job| job.worker_id.as_deref().is_some_and(|id| is_gone(workers, id)));
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<MessageId> = jobs.iter().map(|job| job.id).collect();
    let leases = queue.find(&MessageFilter::new().ids(&ids), MAX_JOBS, None, Payload::Without).await?;
    let until = |id| leases.iter().find(|lease| lease.id == id)?.visible_at;
    let lost = jobs
        .into_iter()
        .filter_map(|job| Some(LostJob { id: job.id, until: until(job.id)?, worker_id: job.worker_id? }));
    Ok(lost.collect())
}
