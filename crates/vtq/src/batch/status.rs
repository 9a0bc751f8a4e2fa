//! Reads the status of batches.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::message::{BatchId, MessageId};
use crate::sql::call::{self, column};
use crate::sql::param::Params;

const COLUMNS: &str = "batch_id, name, state, total, queued, succeeded, dead, dropped, queues, created_at, sealed_at, \
    cancelled_at, ended_at, succeeded_at, on_end_queue, on_end_msg_id, on_success_queue, on_success_msg_id, error, why";

/// The state of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BatchState {
    /// It does not end, even if no member is queued.
    Open,
    /// It ends when no member is queued.
    Sealed,
    /// It has ended without success. It can still succeed if its dead members are retried, unless it was cancelled.
    Ended,
    /// All members have succeeded.
    Succeeded,
}

impl BatchState {
    /// Returns the state's name in SQL and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Sealed => "sealed",
            Self::Ended => "ended",
            Self::Succeeded => "succeeded",
        }
    }
}

impl fmt::Display for BatchState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for BatchState {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let states = [Self::Open, Self::Sealed, Self::Ended, Self::Succeeded];
        states.into_iter().find(|state| state.as_str() == name).ok_or_else(|| {
            Error::invalid(format!(
                "state {name:?} is not known: it must be open, sealed, ended or succeeded"
            ))
        })
    }
}

/// The state and the exact counts of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BatchStatus {
    /// The batch.
    pub batch_id: BatchId,
    /// Its name.
    pub name: Option<String>,
    /// Its state.
    pub state: BatchState,
    /// The number of members, which is the sum of the next four counts.
    pub total: i64,
    /// Members that are in a queue, including the running ones.
    pub queued: i64,
    /// Members that were acknowledged.
    pub succeeded: i64,
    /// Members that are dead letters.
    pub dead: i64,
    /// Members that were cancelled, purged or superseded.
    pub dropped: i64,
    /// The queues that members have entered.
    pub queues: Vec<String>,
    /// When it was created.
    pub created_at: DateTime<Utc>,
    /// When it was sealed.
    pub sealed_at: Option<DateTime<Utc>>,
    /// When it was cancelled.
    pub cancelled_at: Option<DateTime<Utc>>,
    /// When it was first found sealed and without queued members.
    pub ended_at: Option<DateTime<Utc>>,
    /// When it succeeded.
    pub succeeded_at: Option<DateTime<Utc>>,
    /// The queue of the follow-up `on_end`, if it has one.
    pub on_end_queue: Option<String>,
    /// That follow-up, once it is sent.
    pub on_end_msg_id: Option<MessageId>,
    /// The queue of the follow-up `on_success`, if it has one.
    pub on_success_queue: Option<String>,
    /// That follow-up, once it is sent.
    pub on_success_msg_id: Option<MessageId>,
    /// Why a follow-up could not be sent.
    pub error: Option<String>,
    /// A sentence that explains what the batch is waiting for. Its wording may change.
    pub why: String,
}

impl BatchStatus {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            batch_id: column(row, "batch_id", what)?,
            name: column(row, "name", what)?,
            state: column::<String>(row, "state", what)?.parse()?,
            total: column(row, "total", what)?,
            queued: column(row, "queued", what)?,
            succeeded: column(row, "succeeded", what)?,
            dead: column(row, "dead", what)?,
            dropped: column(row, "dropped", what)?,
            queues: column(row, "queues", what)?,
            created_at: column(row, "created_at", what)?,
            sealed_at: column(row, "sealed_at", what)?,
            cancelled_at: column(row, "cancelled_at", what)?,
            ended_at: column(row, "ended_at", what)?,
            succeeded_at: column(row, "succeeded_at", what)?,
            on_end_queue: column(row, "on_end_queue", what)?,
            on_end_msg_id: column(row, "on_end_msg_id", what)?,
            on_success_queue: column(row, "on_success_queue", what)?,
            on_success_msg_id: column(row, "on_success_msg_id", what)?,
            error: column(row, "error", what)?,
            why: column(row, "why", what)?,
        })
    }
}

/// Selects the batches to list. Default: the newest 100.
#[derive(Debug, Clone)]
pub struct BatchFilter {
    state: Option<BatchState>,
    queue: Option<String>,
    limit: u16,
    before: Option<BatchId>,
    has_children: bool,
}

impl Default for BatchFilter {
    fn default() -> Self {
        Self { state: None, queue: None, limit: 100, before: None, has_children: true }
    }
}

impl BatchFilter {
    /// Creates a filter that matches the newest 100 batches.
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches batches in this state.
    pub fn state(mut self, state: BatchState) -> Self {
        self.state = Some(state);
        self
    }

    /// Matches batches whose members have entered this queue.
    pub fn queue(mut self, queue: impl AsRef<str>) -> Self {
        self.queue = Some(queue.as_ref().to_owned());
        self
    }

    /// Omits the batches of child jobs.
    pub fn without_children(mut self) -> Self {
        self.has_children = false;
        self
    }

    /// Sets the maximum number of batches, 1 to 10000.
    pub fn limit(mut self, limit: u16) -> Self {
        self.limit = limit;
        self
    }

    /// Continues after the last batch of the previous page.
    pub fn before(mut self, id: BatchId) -> Self {
        self.before = Some(id);
        self
    }
}

impl Vtq {
    /// Returns the state and the exact counts of a batch.
    ///
    /// # Errors
    /// [`ErrorKind::BatchNotFound`](crate::ErrorKind::BatchNotFound) if it does not exist, or has expired.
    /// # SQL
    /// `vtq.batch_status`
    pub async fn batch_status(&self, id: BatchId) -> Result<BatchStatus> {
        let what = format!("read the status of batch {id}");
        let statement = format!("SELECT {COLUMNS} FROM vtq.batch_status($1)");
        let rows = self.of_id(id).await?.rows(&what, &statement, &[&id]).await?;
        BatchStatus::from_row(call::only(&rows, &what)?, &what)
    }

    /// Lists batches in descending order of ID. That is newest first, within each [shard](Self::sharded).
    ///
    /// # SQL
    /// `vtq.batches_v2`
    pub async fn batches(&self, filter: &BatchFilter) -> Result<Vec<BatchStatus>> {
        let (what, statement) =
            ("list batches", &format!("SELECT {COLUMNS} FROM vtq.batches_v2($1, $2, $3, $4, $5)"));
        let params: Params<'_> = &[
            &filter.state.map(BatchState::as_str),
            &filter.queue,
            &i32::from(filter.limit),
            &filter.before,
            &filter.has_children,
        ];
        let rows = self.on_all(|shard| async move { shard.rows(what, statement, params).await }).await?;
        let batches: Result<Vec<_>> =
            rows.iter().flatten().map(|row| BatchStatus::from_row(row, what)).collect();
        let mut batches = batches?;
        batches.sort_by_key(|batch| Reverse(batch.batch_id));
        batches.truncate(filter.limit.into());
        Ok(batches)
    }
}
