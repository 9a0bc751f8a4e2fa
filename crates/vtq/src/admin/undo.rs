//! Lists and undoes bulk operations on a queue.

use std::cmp::Reverse;

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::merge::{Batch, Merge, first, listed, merge_fields};
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::RawJson;

/// Whether [`Queue::undo`](crate::Queue::undo) can restore the removed messages during the next 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undo {
    /// The messages are removed permanently.
    Never,
    /// The call can be undone as a separate operation.
    Alone,
    /// All calls with this timestamp are undone as one operation. Pass the [`Vtq::now`](crate::Vtq::now) of the first
    /// call.
    Together(DateTime<Utc>),
}

/// Converts a timestamp to [`Together`](Undo::Together), and `None` to [`Never`](Undo::Never).
impl From<Option<DateTime<Utc>>> for Undo {
    fn from(began_at: Option<DateTime<Utc>>) -> Self {
        began_at.map_or(Self::Never, Self::Together)
    }
}

impl Undo {
    /// Returns the operation id that the SQL functions take.
    pub(crate) fn act(self) -> Option<i64> {
        match self {
            Self::Never => None,
            Self::Alone => Some(0),
            Self::Together(began_at) => Some(began_at.timestamp_micros()),
        }
    }
}

/// A bulk operation that can be undone.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Act {
    /// The id for [`Queue::undo`](crate::Queue::undo). It is the start time in microseconds since the Unix epoch.
    #[serde(rename = "act")]
    pub id: i64,
    /// The kind of operation: `cancel` or `move` for queued messages, and `purge`, `redrive` or `patch` for dead letters.
    /// `patch` is a retry with a changed payload.
    pub verb: String,
    /// The role that ran it.
    pub role: String,
    /// When it began.
    pub began_at: DateTime<Utc>,
    /// The deadline for undoing it.
    pub kept_until: DateTime<Utc>,
    /// The number of messages that can still be restored.
    pub messages: u64,
    /// The filter that selected the messages.
    #[debug(skip)]
    pub filter: Value,
}

impl FromRow for Act {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "act", what)?,
            verb: column(row, "verb", what)?,
            role: column(row, "role", what)?,
            began_at: column(row, "began_at", what)?,
            kept_until: column(row, "kept_until", what)?,
            messages: call::count(row, "message_ct", what)?,
            filter: column::<Option<Value>>(row, "filter", what)?.unwrap_or_default(),
        })
    }
}

listed!(Act: |row| Reverse(row.id), merge(messages));

/// A message as it was before an operation removed or changed it.
#[derive(derive_more::Debug, Clone)]
#[non_exhaustive]
pub struct KeptMessage {
    /// The message id.
    pub id: MessageId,
    /// The headers, as JSON text.
    #[debug(skip)]
    pub headers: Option<Box<RawValue>>,
    /// The payload, as JSON text.
    #[debug(skip)]
    pub body: Box<RawValue>,
}

impl FromRow for KeptMessage {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "msg_id", what)?,
            headers: column::<Option<RawJson>>(row, "headers", what)?.map(|json| json.0),
            body: column::<RawJson>(row, "message", what)?.0,
        })
    }
}

listed!(KeptMessage: |row| row.id);

/// The result of moving or restoring one batch of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedReport {
    /// Messages that were moved or restored.
    pub moved: u64,
    /// Messages skipped because their unique key or id is in use at the destination. They are counted only if the batch
    /// is not full.
    pub taken: u64,
}

impl FromRow for MovedReport {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self { moved: call::count(row, 0, what)?, taken: call::count(row, 1, what)? })
    }
}

impl Merge for MovedReport {
    fn merge(&mut self, other: Self) {
        merge_fields!(self, other: moved, taken);
    }
}

impl Batch for MovedReport {
    fn used(&self) -> u64 {
        self.moved
    }
}

/// Undoing bulk operations.
impl Queue {
    /// Lists the cancel, purge, move and retry operations of the last 24 hours that can be undone, newest first.
    ///
    /// # SQL
    /// `vtq.acts`
    pub async fn acts(&self) -> Result<Vec<Act>> {
        let statement = "SELECT act, verb, role, began_at, kept_until, message_ct, filter FROM vtq.acts($1)";
        self.query("list undoable operations on", statement, &[&self.name.as_str()]).on_all().await
    }

    /// Lists up to `qty` (1 to 10000) original messages of an operation. `after` is the last id of the previous page.
    ///
    /// # SQL
    /// `vtq.kept`
    pub async fn kept(&self, act: i64, qty: u16, after: Option<MessageId>) -> Result<Vec<KeptMessage>> {
        let statement = "SELECT msg_id, headers, message FROM vtq.kept($1, $2, $3, $4)";
        let params: Params<'_> = &[&self.name.as_str(), &act, &i32::from(qty), &after];
        self.query("list messages removed from", statement, params).on_all().await.map(first(qty))
    }

    /// Returns the other queues from which [`undo`](Self::undo) would remove messages.
    #[doc(hidden)]
    pub async fn undo_targets(&self, act: i64) -> Result<Vec<String>> {
        let statement = "SELECT target FROM vtq._undo_target($1, $2) WHERE target <> $1";
        self.query("look up an operation on", statement, &[&self.name.as_str(), &act]).on_all().await
    }

    /// Restores up to `qty` (1 to 10000) messages that an operation removed. Repeat the call until it restores none.
    ///
    /// # SQL
    /// `vtq.undo`
    pub async fn undo(&self, act: i64, qty: u16) -> Result<MovedReport> {
        let statement = "SELECT restored, taken FROM vtq.undo($1, $2, $3)";
        self.query("restore messages to", statement, &[&self.name.as_str(), &act]).in_turn(qty).await
    }

    /// Like [`cancel`](Self::cancel), but keeps a copy for [`restore`](Self::restore) and [`undo`](Self::undo).
    ///
    /// # SQL
    /// `vtq.cancel_with_undo`
    pub async fn cancel_with_undo(&self, id: MessageId, undo: Undo) -> Result<bool> {
        let statement = "SELECT vtq.cancel_with_undo($1, $2, $3)";
        self.query("cancel messages in", statement, &[&self.name.as_str(), &id, &undo.act()])
            .on_shard_of(id)
            .await
    }

    /// Restores one cancelled message and its child jobs. Both counts are 0 if no copy of it is kept.
    ///
    /// # SQL
    /// `vtq.restore`
    pub async fn restore(&self, id: MessageId) -> Result<MovedReport> {
        let statement = "SELECT restored, taken FROM vtq.restore($1, $2)";
        self.query("restore messages to", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }
}
