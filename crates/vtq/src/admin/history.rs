//! Shows individual messages: their content, their status and their attempts.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::key::of_id;
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::sql::wire::{Interval, RawJson};

/// An unsuccessful delivery. The field names are its JSON keys and, except for `visible_at`, the columns of
/// `vtq.attempts`.
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// The delivery number.
    pub read_ct: i32,
    /// The attempt number.
    pub attempt: i32,
    /// The outcome, such as `failed`, `timed_out`, `abandoned` or `released`.
    pub outcome: String,
    /// When the message was delivered.
    pub started_at: Option<DateTime<Utc>>,
    /// When it ended.
    pub ended_at: DateTime<Utc>,
    /// When the retry was due. `None` if no retry was scheduled.
    #[serde(alias = "vt")]
    pub visible_at: Option<DateTime<Utc>>,
    /// The reason given for a release or deferral, or the dead-letter reason if the dead-letter table was unavailable.
    #[debug(skip)]
    pub reason: Option<String>,
    /// The error's class.
    pub error_class: Option<String>,
    /// The error's code.
    pub error_code: Option<String>,
    /// The error's text.
    #[debug(skip)]
    pub error_message: Option<String>,
    /// The error's detail.
    #[debug(skip)]
    pub error_detail: Option<String>,
    /// The worker that recorded it.
    pub worker: Option<String>,
}

impl FromRow for Attempt {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<tokio_postgres::types::Json<Self>>(row, 0, what)?.0)
    }
}

/// The status of a message since it was sent or last redriven.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageOutcome {
    /// The message id.
    pub id: MessageId,
    /// The status.
    pub became: Became,
    /// The run time, if the message is completed.
    pub took: Option<Duration>,
    /// The error class of its last failed attempt.
    pub error_class: Option<String>,
    /// The text of that error.
    pub error_message: Option<String>,
}

impl FromRow for MessageOutcome {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "msg_id", what)?,
            became: Became::of(&column::<String>(row, "outcome", what)?),
            took: column::<Option<Interval>>(row, "took", what)?.map(|took| took.0),
            error_class: column(row, "error_class", what)?,
            error_message: column(row, "error_message", what)?,
        })
    }
}

/// The status of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Became {
    /// It has not run.
    Waiting,
    /// Its first attempt is running.
    Running,
    /// An attempt failed, and it has attempts left.
    Failed,
    /// It is a dead letter.
    Dead,
    /// It is completed. With `on_ack: delete`, this is assumed for an issued id that has no other record.
    Done,
    /// An operator removed it, or a newer message superseded it.
    Removed,
    /// The queue has not issued this id.
    Unknown,
}

impl Became {
    fn of(outcome: &str) -> Self {
        match outcome {
            "running" => Self::Running,
            "failed" => Self::Failed,
            "dead" => Self::Dead,
            "done" => Self::Done,
            "removed" => Self::Removed,
            "waiting" => Self::Waiting,
            _ => Self::Unknown,
        }
    }
}

/// The headers and the payload of a message.
impl FromRow for (Option<Box<RawValue>>, Box<RawValue>) {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let headers = column::<Option<RawJson>>(row, "headers", what)?.map(|json| json.0);
        Ok((headers, column::<RawJson>(row, "message", what)?.0))
    }
}

/// Inspecting individual messages.
impl Queue {
    /// Returns the ID of the newest queued message with this unique key, or else of the newest dead letter or archived
    /// message. Pass it to [`outcomes`](Self::outcomes), [`show`](Self::show) or [`explain`](Self::explain).
    ///
    /// # SQL
    /// `vtq.lookup_by_key`
    pub async fn lookup_by_key(&self, unique_key: &str) -> Result<Option<MessageId>> {
        let statement = "SELECT msg_id FROM vtq.lookup_by_key($1, $2) AS msg_id WHERE msg_id IS NOT NULL";
        let shard = self.vtq.shard_for(Some(unique_key)).await?;
        self.query("look up a message of", statement, &[&self.name.as_str(), &unique_key]).on(shard).await
    }

    /// Returns the status of each message since it was sent or last redriven, in input order.
    ///
    /// # SQL
    /// `vtq.outcomes`
    pub async fn outcomes(&self, ids: &[MessageId]) -> Result<Vec<MessageOutcome>> {
        let statement = "SELECT msg_id, outcome, took, error_class, error_message FROM vtq.outcomes($1, $2)";
        self.outcomes_from(statement, ids).await
    }

    /// Like [`outcomes`](Self::outcomes), but a suspended job is done, as a paced redrive counts it.
    #[doc(hidden)]
    pub async fn retry_outcomes(&self, ids: &[MessageId]) -> Result<Vec<MessageOutcome>> {
        self.outcomes_from("SELECT * FROM vtq._retry_outcomes($1, $2)", ids).await
    }

    async fn outcomes_from(&self, statement: &str, ids: &[MessageId]) -> Result<Vec<MessageOutcome>> {
        let params: Params<'_> = &[&self.name.as_str(), &ids];
        let query = self.query("look up message outcomes in", statement, params);
        let all = self.vtq.on_all(|shard| query.on::<Vec<MessageOutcome>>(shard)).await?;
        let of_its_shard =
            |(at, one): (usize, &MessageOutcome)| all[of_id(one.id, all.len())].get(at).cloned();
        Ok(all[0].iter().enumerate().filter_map(of_its_shard).collect())
    }

    /// Lists the unsuccessful deliveries of a message, oldest first.
    ///
    /// # SQL
    /// `vtq.attempts`
    pub async fn attempts(&self, id: MessageId) -> Result<Vec<Attempt>> {
        // Select complete rows. `Attempt` reads the columns that it knows.
        let statement = "SELECT to_jsonb(a) FROM vtq.attempts($1, $2) AS a";
        self.query("list attempts in", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }

    /// Returns the headers, if any, and the payload of a message as JSON text. It may be queued, dead-lettered, archived
    /// or saved for undo.
    ///
    /// # SQL
    /// `vtq.show`
    pub async fn show(&self, id: MessageId) -> Result<Option<(Option<Box<RawValue>>, Box<RawValue>)>> {
        let statement = "SELECT headers, message FROM vtq.show($1, $2)";
        self.query("show a message of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }

    /// Explains why a message is not running, and includes its history. Returns a JSON object as text.
    ///
    /// # SQL
    /// `vtq.explain`
    pub async fn explain(&self, id: MessageId) -> Result<Box<RawValue>> {
        let statement = "SELECT vtq.explain($1, $2)";
        self.query("explain a message of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }
}
