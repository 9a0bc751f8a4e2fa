//! Lists, counts and shows dead letters.

use std::cmp::Reverse;

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::filter::RedriveFilter;
use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::{MessageId, kind_in};
use crate::queue::Queue;
use crate::shards::merge::{first, listed};
use crate::sql;
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::RawJson;

/// A dead letter in a listing.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The message id.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    /// Its job kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// When it was dead-lettered.
    pub dead_lettered_at: DateTime<Utc>,
    /// When it was first sent.
    pub enqueued_at: DateTime<Utc>,
    /// The dead-letter reason.
    pub reason: String,
    /// The number of attempts since it was sent or last redriven.
    pub attempts: i32,
    /// The total number of deliveries.
    pub read_ct: i32,
    /// The number of times it was redriven.
    pub redrives: i32,
    /// The class of its last error.
    pub error_class: Option<String>,
    /// The text of its last error.
    #[debug(skip)]
    pub error_message: Option<String>,
}

impl FromRow for DeadLetter {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "msg_id", what)?,
            kind: column(row, "kind", what)?,
            dead_lettered_at: column(row, "dead_lettered_at", what)?,
            enqueued_at: column(row, "enqueued_at", what)?,
            attempts: column(row, "attempts", what)?,
            read_ct: column(row, "read_ct", what)?,
            redrives: column(row, "redrives", what)?,
            reason: column::<Option<String>>(row, "reason", what)?.unwrap_or_default(),
            error_class: column(row, "error_class", what)?,
            error_message: column(row, "error_message", what)?,
        })
    }
}

listed!(DeadLetter: |row| Reverse((row.dead_lettered_at, row.id)));

/// A dead letter with its headers and payload.
#[derive(derive_more::Debug, Clone)]
#[non_exhaustive]
pub struct DeadLetterDetail {
    /// The message id.
    pub id: MessageId,
    /// When it was dead-lettered.
    pub dead_lettered_at: DateTime<Utc>,
    /// When it was first sent.
    pub enqueued_at: DateTime<Utc>,
    /// The total number of deliveries.
    pub read_ct: i32,
    /// Its headers, as JSON text. The key `vtq_dead_letter` describes why it was dead-lettered.
    #[debug("{} bytes", headers.get().len())]
    pub headers: Box<RawValue>,
    /// Its payload, as JSON text.
    #[debug("{} bytes", body.get().len())]
    pub body: Box<RawValue>,
}

impl DeadLetterDetail {
    /// Returns its job kind.
    pub fn kind(&self) -> Option<String> {
        kind_in(&self.headers)
    }
}

impl FromRow for DeadLetterDetail {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "msg_id", what)?,
            dead_lettered_at: column(row, "dead_lettered_at", what)?,
            enqueued_at: column(row, "enqueued_at", what)?,
            read_ct: column(row, "read_ct", what)?,
            headers: column::<RawJson>(row, "headers", what)?.0,
            body: column::<RawJson>(row, "message", what)?.0,
        })
    }
}

/// How many messages a queue has dead-lettered, for any reason. Redrives and purges do not lower the counts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterCounts {
    /// The queue name.
    pub queue: String,
    /// Since the queue was created.
    pub total: u64,
    /// In the last 60 seconds.
    pub last_minute: u64,
}

impl FromRow for DeadLetterCounts {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            queue: column(row, "queue_name", what)?,
            total: call::count(row, "total_ct", what)?,
            last_minute: call::count(row, "last_minute_ct", what)?,
        })
    }
}

listed!(DeadLetterCounts: |row| row.queue.clone(), merge(total, last_minute));

/// Inspecting dead letters.
impl Queue {
    /// Lists dead letters, newest first. `before` is the last row of the previous page.
    ///
    /// # SQL
    /// `vtq.dlq_find`
    pub async fn dlq_list(
        &self,
        qty: u16,
        before: Option<(DateTime<Utc>, MessageId)>,
    ) -> Result<Vec<DeadLetter>> {
        self.dlq_find(&RedriveFilter::new(), qty, before).await
    }

    /// Lists matching dead letters, newest first. `before` is the last row of the previous page.
    ///
    /// # SQL
    /// `vtq.dlq_find`
    pub async fn dlq_find(
        &self,
        filter: &RedriveFilter,
        qty: u16,
        before: Option<(DateTime<Utc>, MessageId)>,
    ) -> Result<Vec<DeadLetter>> {
        let statement = "\
            SELECT msg_id, dead_lettered_at, enqueued_at, attempts, read_ct, redrives, reason, \
            error_class, error_message, \
            (SELECT d.headers ->> 'vtq_kind' FROM vtq.dlq_show($1, f.msg_id) AS d) AS kind \
            FROM vtq.dlq_find($1, $2, $3, $4, $5) AS f";
        let (at, id) = before.unzip();
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &i32::from(qty), &at, &id];
        self.query("list dead letters of", statement, params).on_all().await.map(first(qty))
    }

    /// Counts the matching dead letters.
    ///
    /// # SQL
    /// `vtq.dlq_count`
    pub async fn dlq_count(&self, filter: &RedriveFilter) -> Result<u64> {
        let statement = "SELECT vtq.dlq_count($1, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        self.query("count dead letters of", statement, params).on_all().await
    }

    /// Returns one dead letter with its headers and payload.
    ///
    /// # SQL
    /// `vtq.dlq_show`
    pub async fn dlq_show(&self, id: MessageId) -> Result<Option<DeadLetterDetail>> {
        let statement = "\
            SELECT $2 AS msg_id, dead_lettered_at, enqueued_at, read_ct, headers, message \
            FROM vtq.dlq_show($1, $2)";
        self.query("show a dead letter of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }

    /// Returns the higher IDs that were dead-lettered together with `id`, for the same reason.
    pub(crate) async fn dead_lettered_with(&self, id: MessageId) -> Result<Vec<MessageId>> {
        let (statement, params): (_, Params<'_>) = (sql::per_queue::dead_lettered_with(&self.name), &[&id]);
        self.query("list dead letters of", &statement, params).on_shard_of(id).await
    }

    /// Sends a test notification to the [`on_dead`](crate::QueueOptions::on_dead) queue, and returns that queue's name.
    ///
    /// # SQL
    /// `vtq.try_on_dead`
    pub async fn try_on_dead(&self) -> Result<String> {
        let statement = "SELECT vtq.try_on_dead($1)";
        let params: Params<'_> = &[&self.name.as_str()];
        let query = self.query("test the on_dead notification of", statement, params);
        self.vtq.on_any(|shard| query.on(shard)).await
    }
}

impl Vtq {
    /// Counts the messages that each queue has dead-lettered. It fails if a shard is unavailable, because monitoring
    /// would take a partial sum for a counter reset.
    pub async fn dead_letter_counts(&self) -> Result<Vec<DeadLetterCounts>> {
        let statement = "SELECT queue_name, total_ct, last_minute_ct FROM vtq._dead_letter_counts()";
        Query::new(self, "count dead-lettered messages", statement, &[]).on_all().await
    }
}
