//! The state of the queues at one point in time.

use chrono::{DateTime, Utc};
use vtq::admin::{
    Diagnosis, FailedWith, HealthState, Metrics, QueueHealth, Throughput, WorkerInfo, WorkerState,
};

use super::blocked::Blocked;
use super::counts::Counts;
use super::outage::{Hour, Outage};

/// The state of all queues at one point in time.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) at: DateTime<Utc>,
    /// In order of name.
    pub(crate) queues: Vec<QueueSnapshot>,
    pub(crate) workers: Vec<WorkerInfo>,
}

/// The state of one queue at one point in time.
#[derive(Debug)]
pub(crate) struct QueueSnapshot {
    pub(crate) metrics: Metrics,
    pub(crate) health: QueueHealth,
    pub(crate) hour: Hour,
    pub(crate) throughput: Option<Throughput>,
    /// The number of workers that process the queue.
    pub(crate) workers: usize,
    pub(crate) outage: Option<Outage>,
    /// The most common error, if the queue fails as a whole.
    pub(crate) common_error: Option<FailedWith>,
    pub(crate) blocked: Blocked,
}

impl QueueSnapshot {
    pub(crate) fn name(&self) -> &str {
        &self.metrics.queue
    }

    /// Returns the counts, in which keyed messages that are not due count as waiting.
    pub(crate) fn counts(&self) -> Counts {
        Counts::new(&self.metrics, 0)
    }

    /// How many messages were completed in the last minute, if known.
    pub(crate) fn done_last_minute(&self) -> Option<u64> {
        self.throughput.as_ref()?.done
    }

    /// When a message was last completed, if that is known.
    pub(crate) fn last_done_at(&self) -> Option<DateTime<Utc>> {
        self.throughput.as_ref()?.last_done_at
    }

    /// Whether any message was completed since a timestamp.
    pub(crate) fn was_done_since(&self, at: DateTime<Utc>) -> bool {
        self.last_done_at() > Some(at)
    }

    /// Whether the queue's counts are known and complete.
    pub(crate) fn is_readable(&self) -> bool {
        self.metrics.error.is_none() && self.health.state != HealthState::Unreadable
    }
}

impl Snapshot {
    pub(crate) fn queue(&self, name: &str) -> Option<&QueueSnapshot> {
        self.queues.iter().find(|queue| queue.name() == name)
    }

    /// Returns the queue that a finding is about.
    pub(crate) fn queue_of(&self, finding: &Diagnosis) -> Option<&QueueSnapshot> {
        self.queue(finding.object.strip_prefix("queue ")?)
    }

    /// Returns the running workers that process a queue.
    pub(crate) fn serving<'a>(&'a self, queue: &'a str) -> impl Iterator<Item = &'a WorkerInfo> {
        serving(&self.workers, queue)
    }
}

pub(super) fn serving<'a>(workers: &'a [WorkerInfo], queue: &'a str) -> impl Iterator<Item = &'a WorkerInfo> {
    workers.iter().filter(move |worker| worker.state() == WorkerState::Running && worker.serves(queue))
}
