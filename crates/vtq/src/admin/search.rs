//! Searches all queues for a plain value.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::shards::merge::Merge;
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::sql::wire::Interval;

/// The result of [`Vtq::search`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SearchResult {
    /// The messages that have the value, the newest first.
    pub matches: Vec<SearchMatch>,
    /// The tables that were not searched to their end.
    pub unsearched: Vec<Unsearched>,
}

/// A message that has the value.
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SearchMatch {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    /// Where it is: `live`, `dead_letter` or `archive`.
    #[serde(rename = "where")]
    pub location: String,
    /// Its job kind.
    pub kind: Option<String>,
    /// When it was sent.
    pub enqueued_at: DateTime<Utc>,
    /// Why a queued message is not running. `None` if it is in flight.
    pub wait_reason: Option<String>,
    /// The step on which it is suspended.
    #[debug(skip)]
    pub step: Option<String>,
    /// The kind of that step.
    pub step_kind: Option<String>,
}

/// A table that was not searched to its end. It is displayed as a phrase that says what is missing, and why.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unsearched {
    /// Its queue.
    pub queue: String,
    /// As in [`SearchMatch::location`].
    #[serde(rename = "where")]
    pub location: String,
    /// `time_limit`, `qty` or `unreadable`.
    pub why: String,
    /// The IDs from this one up were searched. `None` if none were.
    pub below_id: Option<MessageId>,
    /// Why the table is unreadable.
    pub error: Option<String>,
}

impl fmt::Display for Unsearched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.location.as_str() {
            "live" => "queued messages",
            "archive" => "archived messages",
            _ => "dead letters",
        };
        let below = self.below_id.map(|id| format!(" with IDs below {id}")).unwrap_or_default();
        let why = match self.why.as_str() {
            "time_limit" => "the time limit was reached",
            "qty" => "there were too many matches",
            why => self.error.as_deref().unwrap_or(why),
        };
        write!(f, "the {what} of {}{below} ({why})", self.queue)
    }
}

impl FromRow for SearchResult {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<tokio_postgres::types::Json<Self>>(row, 0, what)?.0)
    }
}

impl Merge for SearchResult {
    fn merge(&mut self, other: Self) {
        self.matches.extend(other.matches);
        self.matches.sort_by_key(|one| Reverse(one.enqueued_at));
        self.unsearched.extend(other.unsearched);
    }
}

impl Vtq {
    /// Finds the queued, dead-lettered and archived messages that have a value in their payload, headers, keys or last
    /// error, or as their ID. It searches the given queues, or all queues if none is given.
    ///
    /// Each shard stops after `qty` (1 to 1000) matches, or after `time_limit`. That must be shorter than the
    /// [statement limit](crate::ConnectOptions::statement_limit).
    ///
    /// # SQL
    /// `vtq.search`
    pub async fn search(
        &self,
        value: &str,
        queues: &[QueueName],
        qty: u16,
        time_limit: Duration,
    ) -> Result<SearchResult> {
        let names = (!queues.is_empty()).then(|| queues.iter().map(QueueName::as_str).collect::<Vec<_>>());
        let params: Params<'_> = &[&value, &names, &i32::from(qty), &Interval(time_limit)];
        Query::new(self, "search messages", "SELECT vtq.search($1, $2, $3, $4)", params).on_all().await
    }
}
