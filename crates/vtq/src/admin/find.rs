//! Lists and counts the queued and archived messages that match a filter.

use std::cmp::Reverse;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::filter::MessageFilter;
use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::merge::{first, listed};
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::sql::wire::RawJson;

/// Whether a listing includes payloads and headers, which may be large or sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// Return metadata only.
    Without,
    /// Also return [`FoundMessage::headers`] and [`FoundMessage::body`].
    With,
}

/// A queued or archived message in a listing.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct FoundMessage {
    /// The message id.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    /// Its state; see [`MessageFilter::state`].
    pub state: String,
    /// Why it is not running: one of [`WAIT_REASONS`](crate::admin::WAIT_REASONS). `None` if it is in flight or archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// The step on which it is suspended.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The kind of that step: `sleep`, `signal`, `children` or `any`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_kind: Option<String>,
    /// Its job kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// When it was sent.
    pub enqueued_at: DateTime<Utc>,
    /// When it is or was due, or when its lease expires. `None` if it is waiting for a key or is archived.
    pub visible_at: Option<DateTime<Utc>>,
    /// When it was archived. `None` for a queued message.
    pub archived_at: Option<DateTime<Utc>>,
    /// The number of attempts since it was sent or last redriven.
    pub attempts: i32,
    /// The total number of deliveries.
    pub read_ct: i32,
    /// Its priority level.
    pub priority: i16,
    /// Its unique key.
    #[debug(skip)]
    pub unique_key: Option<String>,
    /// Its group.
    #[debug(skip)]
    pub group_key: Option<String>,
    /// Its exclusive key.
    #[debug(skip)]
    pub exclusive_key: Option<String>,
    /// The class of its last error since it was sent or last redriven.
    pub error_class: Option<String>,
    /// The code of that error.
    #[debug(skip)]
    pub error_code: Option<String>,
    /// The text of that error.
    #[debug(skip)]
    pub error_message: Option<String>,
    /// Its headers as JSON text, if it has any and [`Payload::With`] was requested.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Box<RawValue>>,
    /// Its payload as JSON text, if [`Payload::With`] was requested.
    #[debug(skip)]
    #[serde(rename = "message", skip_serializing_if = "Option::is_none")]
    pub body: Option<Box<RawValue>>,
}

impl FromRow for FoundMessage {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "msg_id", what)?,
            state: column(row, "state", what)?,
            wait_reason: column(row, "wait_reason", what)?,
            step: column(row, "step", what)?,
            step_kind: column(row, "step_kind", what)?,
            kind: column(row, "kind", what)?,
            enqueued_at: column(row, "enqueued_at", what)?,
            visible_at: column(row, "vt", what)?,
            archived_at: column(row, "archived_at", what)?,
            attempts: column(row, "attempts", what)?,
            read_ct: column(row, "read_ct", what)?,
            priority: column(row, "priority", what)?,
            unique_key: column(row, "unique_key", what)?,
            group_key: column(row, "group_key", what)?,
            exclusive_key: column(row, "exclusive_key", what)?,
            error_class: column(row, "error_class", what)?,
            error_code: column(row, "error_code", what)?,
            error_message: column(row, "error_message", what)?,
            headers: column::<Option<RawJson>>(row, "headers", what)?.map(|json| json.0),
            body: column::<Option<RawJson>>(row, "message", what)?.map(|json| json.0),
        })
    }
}

listed!(FoundMessage: |row| Reverse(row.id));

/// What a list shows of a message beyond its state. Only the web UI uses it.
#[doc(hidden)]
#[derive(derive_more::Debug, Clone, Deserialize)]
#[non_exhaustive]
#[debug("Preview({id})")]
pub struct Preview {
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    pub unique_key: Option<String>,
    pub group_key: Option<String>,
    pub exclusive_key: Option<String>,
    /// The error code of a dead letter.
    pub error_code: Option<String>,
    /// The first 1000 characters of the payload. `None` if it is too large to convert for a list.
    pub payload: Option<String>,
}

impl FromRow for Preview {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<tokio_postgres::types::Json<Self>>(row, 0, what)?.0)
    }
}

listed!(Preview: |row| row.id);

/// Finding messages.
impl Queue {
    /// Returns the keys and the beginning of the payload of each message that is stored.
    #[doc(hidden)]
    pub async fn previews(&self, ids: &[MessageId]) -> Result<Vec<Preview>> {
        // jsonb prints each number in full, so a few kilobytes of large exponents would exceed the server's memory.
        let statement = "\
            SELECT to_jsonb(p) FROM ( \
            SELECT msg_id, unique_key, group_key, exclusive_key, headers #>> '{vtq_dead_letter,error_code}' AS error_code, \
            CASE WHEN pg_column_size(message) <= 100000 AND NOT message @? 'strict $.** ? (@.type() == \"number\") \
            ? (@.abs() > 1e1000 || @ != 0 && @.abs() < 1e-1000)' THEN left(message::text, 1000) END AS payload \
            FROM vtq._stored($1, $2)) AS p";
        self.query("preview messages of", statement, &[&self.name.as_str(), &ids]).on_available().await
    }

    /// Lists up to `qty` (1 to 10000) matching messages, newest first. `before` is the last id of the previous page.
    ///
    /// # SQL
    /// `vtq.find`
    pub async fn find(
        &self,
        filter: &MessageFilter,
        qty: u16,
        before: Option<MessageId>,
        payload: Payload,
    ) -> Result<Vec<FoundMessage>> {
        let statement = "\
            WITH page AS (SELECT * FROM vtq.find($1, $2, $3, $4)) \
            SELECT msg_id, state, enqueued_at, CASE WHEN isfinite(vt) THEN vt END AS vt, archived_at, \
            attempts, read_ct, priority, unique_key, group_key, exclusive_key, error_class, error_code, \
            error_message, CASE WHEN $5 THEN headers END AS headers, CASE WHEN $5 THEN message END AS \
            message, headers ->> 'vtq_kind' AS kind, wait_reason, step, step_kind \
            FROM page LEFT JOIN vtq.wait_reasons($1, ARRAY(SELECT msg_id FROM page WHERE archived_at IS NULL)) \
            USING (msg_id) ORDER BY msg_id DESC";
        let params: Params<'_> =
            &[&self.name.as_str(), &filter.encode()?, &i32::from(qty), &before, &(payload == Payload::With)];
        self.query("list messages of", statement, params).on_all().await.map(first(qty))
    }

    /// Counts the matching messages exactly.
    ///
    /// # SQL
    /// `vtq.count`
    pub async fn count(&self, filter: &MessageFilter) -> Result<u64> {
        let statement = "SELECT vtq.count($1, $2)";
        self.query("count messages of", statement, &[&self.name.as_str(), &filter.encode()?]).on_all().await
    }
}
