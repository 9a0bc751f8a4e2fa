//! Counts the queued messages by why they are not running.

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::queue::Queue;
use crate::shards::merge::Listed;
use crate::sql::call::{self, column};

/// The reasons why a queued message is not running, as `vtq.wait_reasons` names them.
pub const WAIT_REASONS: &[&str] = &[
    "suspended",
    "delayed",
    "retrying",
    "key",
    "key_rate",
    "paused",
    "max_in_flight",
    "rate",
    "breaker_open",
    "worker",
    "sweep",
    "unknown_kind",
];

/// The messages of a queue that wait for the same thing.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct WaitCount {
    /// One of [`WAIT_REASONS`].
    pub wait_reason: String,
    /// The job kind of suspended messages.
    pub kind: Option<String>,
    /// The step on which they are suspended.
    #[debug(skip)]
    pub step: Option<String>,
    /// The kind of that step: `sleep`, `signal`, `children` or `any`.
    pub step_kind: Option<String>,
    /// The number of these messages.
    pub messages: u64,
    /// When the longest wait began. `None` for messages that are not due yet, unless they are suspended.
    pub since: Option<DateTime<Utc>>,
    /// Whether `messages` and `since` come from a sample.
    pub is_estimated: bool,
}

impl FromRow for WaitCount {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            wait_reason: column(row, "wait_reason", what)?,
            kind: column(row, "kind", what)?,
            step: column(row, "step", what)?,
            step_kind: column(row, "step_kind", what)?,
            messages: call::count(row, "message_ct", what)?,
            since: column(row, "since", what)?,
            is_estimated: column(row, "is_estimated", what)?,
        })
    }
}

impl Listed for WaitCount {
    fn key(&self) -> impl Ord + use<> {
        (self.wait_reason.clone(), self.kind.clone(), self.step.clone(), self.step_kind.clone())
    }

    fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.since = self.since.into_iter().chain(other.since).min();
        self.is_estimated |= other.is_estimated;
    }

    fn weight(&self) -> i64 {
        self.messages as i64
    }
}

impl Queue {
    /// Counts the queued messages by why they are not running, and suspended ones by job kind and step. The largest
    /// count is first.
    ///
    /// # SQL
    /// `vtq.wait_counts`
    pub async fn wait_counts(&self) -> Result<Vec<WaitCount>> {
        let statement = "SELECT * FROM vtq.wait_counts($1)";
        self.query("count waiting messages of", statement, &[&self.name.as_str()]).on_all().await
    }
}
