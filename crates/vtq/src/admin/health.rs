//! The health of queues, and how the health of their shards is combined.

use std::collections::BTreeSet;
use std::fmt;

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

use crate::admin::kinds::FailingKind;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::queue::Queue;
use crate::sql::call::column;

const HEALTH: &str = "\
    SELECT queue_name, state, since, detail, last_error_class, last_error, worker_ct::bigint, expired_ct \
    FROM vtq.health($1)";

/// Whether a queue is processing its messages. The variants are ordered from the best state to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(into = "&'static str")]
#[non_exhaustive]
pub enum HealthState {
    /// None of the other states applies.
    Healthy,
    /// Reads are paused, possibly [on some shards only](QueueHealth::is_partially_paused).
    Paused,
    /// A message has been ready for over five minutes, or one expired in the last five minutes. Or due messages have
    /// waited behind their key for over 15 minutes.
    FallingBehind,
    /// In the last five minutes, at least five attempts failed and more failed than succeeded. Or a
    /// [job kind](QueueHealth::failing_kinds) keeps failing, or a worker cannot record outcomes.
    Failing,
    /// A worker's circuit breaker is open.
    BreakerOpen,
    /// Messages are due and no worker is running.
    NoWorker,
    /// A table is missing or locked, the role lacks a privilege, or a shard is unavailable or lacks the queue.
    Unreadable,
}

impl HealthState {
    /// Every state, from the best to the worst.
    pub const ALL: &[Self] = &[
        Self::Healthy,
        Self::Paused,
        Self::FallingBehind,
        Self::Failing,
        Self::BreakerOpen,
        Self::NoWorker,
        Self::Unreadable,
    ];

    /// Returns the name used in SQL, JSON and metrics, such as `no_worker`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Paused => "paused",
            Self::FallingBehind => "falling_behind",
            Self::Failing => "failing",
            Self::BreakerOpen => "breaker_open",
            Self::NoWorker => "no_worker",
            Self::Unreadable => "unreadable",
        }
    }
}

impl From<HealthState> for &'static str {
    fn from(state: HealthState) -> Self {
        state.as_str()
    }
}

impl fmt::Display for HealthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str().replace('_', " "))
    }
}

/// A queue's health, as reported by `vtq.health`. With shards, it is the health of the worst shard.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QueueHealth {
    /// The queue name.
    pub queue: String,
    /// The state.
    pub state: HealthState,
    /// When the state began. `None` for a healthy or unreadable queue.
    pub since: Option<DateTime<Utc>>,
    /// The cause in one sentence, or the reason for a pause. It never quotes a handler's error.
    #[debug(skip)]
    pub detail: Option<String>,
    /// The class of the latest error, if the queue is failing or its circuit breaker is open.
    pub last_error_class: Option<String>,
    /// The class and text of that error. The text may quote a payload.
    #[debug(skip)]
    pub last_error: Option<String>,
    /// The job kinds that keep failing, if the queue is failing or its circuit breaker is open. The latest error is that
    /// of the first. The list is empty if the queue fails as a whole.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failing_kinds: Vec<FailingKind>,
    /// The number of running workers. `None` for an unreadable queue.
    pub workers: Option<u64>,
    /// Messages that have expired and are still queued, or were dead-lettered for that in the last five minutes. `None`
    /// for an unreadable queue.
    pub expired: Option<u64>,
    /// Whether the queue is paused on some shards while others deliver.
    #[serde(rename = "partially_paused")]
    pub is_partially_paused: bool,
}

impl QueueHealth {
    /// Returns the state in words, such as "no worker" or "partially paused".
    pub fn label(&self) -> String {
        match self.state {
            HealthState::Paused if self.is_partially_paused => "partially paused".into(),
            state => state.to_string(),
        }
    }

    /// Returns whether the queue has a problem. A pause on all shards is intentional, so it is not one.
    pub fn needs_attention(&self) -> bool {
        self.state > HealthState::Paused || self.is_partially_paused
    }

    fn unreadable(queue: &str, detail: &str) -> Self {
        Self {
            queue: queue.into(),
            state: HealthState::Unreadable,
            since: None,
            detail: Some(detail.into()),
            last_error_class: None,
            last_error: None,
            failing_kinds: Vec::new(),
            workers: None,
            expired: None,
            is_partially_paused: false,
        }
    }
}

impl Vtq {
    /// Reports the health of every queue, in order of name.
    ///
    /// # SQL
    /// `vtq.health`
    pub async fn health_all(&self) -> Result<Vec<QueueHealth>> {
        Ok(merge(&self.on_present(|shard| fetch(shard, None)).await?))
    }
}

impl Queue {
    /// Reports the queue's health. It fails with `QueueNotFound` only if no available shard has the queue.
    ///
    /// # SQL
    /// `vtq.health`
    pub async fn health(&self) -> Result<QueueHealth> {
        let ask = |shard| async move {
            match fetch(shard, Some(self.name.as_str())).await {
                Err(error) if error.kind() != ErrorKind::QueueNotFound => Err(error),
                result => Ok(result),
            }
        };
        let mut not_found = None;
        let mut shards = Vec::new();
        for result in self.vtq.on_present(ask).await? {
            shards.push(result.map(|rows| rows.map_err(|error| not_found = Some(error)).unwrap_or_default()));
        }
        let unavailable = || Error::unavailable("no shard is available");
        merge(&shards).pop().ok_or_else(|| not_found.unwrap_or_else(unavailable))
    }
}

async fn fetch(shard: Vtq, queue: Option<&str>) -> Result<Vec<QueueHealth>> {
    let what = "check queue health";
    let health = |row: &Row| {
        let state: String = column(row, "state", what)?;
        let count = |name| Ok(column::<Option<i64>>(row, name, what)?.map(i64::unsigned_abs));
        Ok(QueueHealth {
            queue: column(row, "queue_name", what)?,
            // A state from a newer schema must not pass as healthy.
            state: *HealthState::ALL
                .iter()
                .find(|known| known.as_str() == state)
                .unwrap_or(&HealthState::Unreadable),
            since: column(row, "since", what)?,
            detail: column(row, "detail", what)?,
            last_error_class: column(row, "last_error_class", what)?,
            last_error: column(row, "last_error", what)?,
            failing_kinds: Vec::new(),
            workers: count("worker_ct")?,
            expired: count("expired_ct")?,
            is_partially_paused: false,
        })
    };
    let mut queues =
        shard.rows(what, HEALTH, &[&queue]).await?.iter().map(health).collect::<Result<Vec<_>>>()?;
    for health in &mut queues {
        if matches!(health.state, HealthState::Failing | HealthState::BreakerOpen) {
            // The queue may have been dropped or locked since. That must not hide the health of the others.
            health.failing_kinds = shard.failing_kinds(&health.queue).await.unwrap_or_default();
        }
    }
    Ok(queues)
}

/// Combines the results of all shards. `None` stands for a shard that is unavailable.
fn merge(shards: &[Option<Vec<QueueHealth>>]) -> Vec<QueueHealth> {
    if let [Some(only)] = shards {
        return only.clone();
    }
    let names: BTreeSet<&str> = shards.iter().flatten().flatten().map(|health| &*health.queue).collect();
    let merge_one = |name: &str| {
        let part = |shard: &Option<Vec<QueueHealth>>| match shard {
            Some(queues) => (queues.iter().find(|health| health.queue == name).cloned())
                .unwrap_or_else(|| QueueHealth::unreadable(name, "the queue is missing")),
            None => QueueHealth::unreadable(name, "the database is unavailable"),
        };
        merge_queue(&shards.iter().map(part).collect::<Vec<_>>())
    };
    names.into_iter().filter_map(merge_one).collect()
}

/// Combines one queue's health on each shard. The worst state wins, and the detail names the shards that have it.
fn merge_queue(parts: &[QueueHealth]) -> Option<QueueHealth> {
    let state = parts.iter().map(|part| part.state).max()?;
    let in_state = |state| parts.iter().enumerate().filter(move |(_, part)| part.state == state);
    let (_, earliest) = in_state(state).min_by_key(|(_, part)| part.since)?;
    let paused: Vec<String> = in_state(HealthState::Paused).map(|(shard, _)| shard.to_string()).collect();
    let is_delivering =
        |part: &QueueHealth| !matches!(part.state, HealthState::Paused | HealthState::Unreadable);
    let is_partially_paused = !paused.is_empty() && parts.iter().any(is_delivering);
    let mut details: Vec<String> = match state {
        HealthState::Paused => earliest.detail.iter().cloned().collect(),
        _ if parts.iter().all(|part| part.detail == earliest.detail) => {
            earliest.detail.iter().cloned().collect()
        }
        HealthState::Healthy => Vec::new(),
        _ => in_state(state)
            .filter_map(|(shard, part)| Some(format!("shard {shard}: {}", part.detail.as_ref()?)))
            .collect(),
    };
    if is_partially_paused {
        let noun = if paused.len() == 1 { "shard" } else { "shards" };
        details.push(format!("paused on {noun} {} only", paused.join(", ")));
    }
    Some(QueueHealth {
        detail: (!details.is_empty()).then(|| details.join("; ")),
        // The same worker registers on every shard, so the counts are not added.
        workers: parts.iter().try_fold(0, |most, part| Some(part.workers?.max(most))),
        expired: parts.iter().map(|part| part.expired).sum(),
        is_partially_paused,
        failing_kinds: merge_kinds(earliest, parts),
        ..earliest.clone()
    })
}

/// Combines the failing kinds of all shards. The kinds of `first` lead, because the latest error is from there.
fn merge_kinds(first: &QueueHealth, parts: &[QueueHealth]) -> Vec<FailingKind> {
    let mut kinds = first.failing_kinds.clone();
    if kinds.is_empty() {
        return kinds;
    }
    let others = parts.iter().filter(|part| !std::ptr::eq(*part, first));
    for other in others.flat_map(|part| &part.failing_kinds) {
        match kinds.iter_mut().find(|known| known.kind == other.kind) {
            Some(known) => {
                known.since = known.since.min(other.since);
                known.failed += other.failed;
                known.done += other.done;
            }
            None => kinds.push(other.clone()),
        }
    }
    kinds
}
