//! Groups dead letters by cause, and finds what they have in common.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::filter::RedriveFilter;
use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::merge::{Listed, first, listed};
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::RawJson;

/// A group of dead letters with the same cause.
///
/// Errors that differ only in numbers, ids and addresses have the same cause.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    /// The identifier of the cause, for [`RedriveFilter::cause`].
    pub cause: String,
    /// The number of dead letters.
    pub letters: u64,
    /// When the first one was dead-lettered.
    pub first_dead_at: DateTime<Utc>,
    /// When the last one was dead-lettered.
    pub last_dead_at: DateTime<Utc>,
    /// An example, which the fields below describe.
    #[serde(rename = "msg_id")]
    pub example: MessageId,
    /// The dead-letter reason.
    pub reason: String,
    /// The class of its last error.
    pub error_class: Option<String>,
    /// The code of its last error.
    pub error_code: Option<String>,
    /// The text of its last error.
    pub error_message: Option<String>,
}

impl Cause {
    /// Whether the workers of its messages crashed. Such a cause has no error.
    #[doc(hidden)]
    pub fn is_crash(&self) -> bool {
        matches!(self.reason.as_str(), "worker_died" | "never_started")
    }
}

impl FromRow for Cause {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            cause: column(row, "cause", what)?,
            letters: call::count(row, "letter_ct", what)?,
            first_dead_at: column(row, "first_dead_at", what)?,
            last_dead_at: column(row, "last_dead_at", what)?,
            example: column(row, "msg_id", what)?,
            reason: column::<Option<String>>(row, "reason", what)?.unwrap_or_default(),
            error_class: column(row, "error_class", what)?,
            error_code: column(row, "error_code", what)?,
            error_message: column(row, "error_message", what)?,
        })
    }
}

impl Listed for Cause {
    fn key(&self) -> impl Ord + use<> {
        self.cause.clone()
    }

    fn add(&mut self, other: Self) {
        self.letters += other.letters;
        self.first_dead_at = self.first_dead_at.min(other.first_dead_at);
        self.last_dead_at = self.last_dead_at.max(other.last_dead_at);
    }

    fn weight(&self) -> i64 {
        self.letters as i64
    }
}

/// The number of messages dead-lettered with one cause in one minute.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deaths {
    /// The [cause](crate::admin::Cause).
    pub cause: String,
    /// The start of the minute.
    pub minute: DateTime<Utc>,
    /// The number of dead letters.
    pub letters: u64,
}

impl FromRow for Deaths {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            cause: column(row, "cause", what)?,
            minute: column(row, "minute", what)?,
            letters: call::count(row, "letter_ct", what)?,
        })
    }
}

listed!(Deaths: |row| (row.cause.clone(), row.minute), merge(letters));

/// A value that appears in nearly all dead letters and in almost no completed messages.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Common {
    /// Where the value appears: `message` or `headers`.
    pub part: String,
    /// The key of the value.
    pub key: String,
    /// The value, as JSON text.
    pub value: Box<RawValue>,
    /// How many of [`dead_of`](Self::dead_of) dead letters have it.
    pub dead: u64,
    /// How many dead letters were compared.
    pub dead_of: u64,
    /// How many of [`done_of`](Self::done_of) completed messages have it.
    pub done: u64,
    /// How many completed messages were compared.
    pub done_of: u64,
}

impl FromRow for Common {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let count = |name: &str| call::count(row, name, what);
        Ok(Self {
            part: column(row, "part", what)?,
            key: column(row, "key", what)?,
            value: column::<RawJson>(row, "value", what)?.0,
            dead: count("dead_ct")?,
            dead_of: count("dead_of")?,
            done: count("done_ct")?,
            done_of: count("done_of")?,
        })
    }
}

/// Analysing dead letters.
impl Queue {
    /// Groups the matching dead letters by cause. Returns up to `qty` (1 to 10000) causes, most frequent first.
    ///
    /// # SQL
    /// `vtq.dlq_causes`
    pub async fn dlq_causes(&self, filter: &RedriveFilter, qty: u16) -> Result<Vec<Cause>> {
        let statement = "\
            SELECT cause, letter_ct, first_dead_at, last_dead_at, msg_id, reason, error_class, \
            error_code, error_message \
            FROM vtq.dlq_causes($1, $2, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &i32::from(qty)];
        self.query("list dead-letter causes of", statement, params).on_all().await.map(first(qty))
    }

    /// Returns whether the error of a delivery would give a dead letter this cause.
    #[doc(hidden)]
    pub async fn attempt_has_cause(&self, id: MessageId, read_ct: i32, cause: &Cause) -> Result<bool> {
        // The ID of a crash does not depend on the error, so every attempt would match.
        if cause.is_crash() {
            return Ok(false);
        }
        let statement = "\
            SELECT EXISTS ( \
                SELECT FROM vtq.attempts($1, $2) AS a \
                WHERE a.read_ct = $3 AND vtq._cause($4, a.error_class, a.error_code, a.error_message) = $5 \
            )";
        let params: Params<'_> =
            &[&self.name.as_str(), &id, &read_ct, &cause.reason.as_str(), &cause.cause.as_str()];
        self.query("compare errors of", statement, params).on_shard_of(id).await
    }

    /// Returns whether one of the latest 1000 failures after `since` has the error of this cause.
    #[doc(hidden)]
    pub async fn has_failed_with(&self, cause: &Cause, since: DateTime<Utc>) -> Result<bool> {
        if cause.is_crash() {
            return Ok(false);
        }
        let statement = "\
            SELECT EXISTS ( \
                SELECT FROM vtq.errors($1, $2::timestamptz + interval '1 microsecond') AS e \
                WHERE vtq._cause($3, e.error_class, e.error_code, e.error_message) = $4 \
            )";
        let params: Params<'_> =
            &[&self.name.as_str(), &since, &cause.reason.as_str(), &cause.cause.as_str()];
        let query = self.query("compare errors of", statement, params);
        Ok(self.vtq.on_all(|shard| query.on::<bool>(shard)).await?.contains(&true))
    }

    /// Counts the matching dead letters by cause and minute.
    ///
    /// # SQL
    /// `vtq.dlq_minutes`
    pub async fn dlq_minutes(&self, filter: &RedriveFilter) -> Result<Vec<Deaths>> {
        let statement = "SELECT cause, minute, letter_ct FROM vtq.dlq_minutes($1, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        self.query("count dead letters per minute in", statement, params).on_all().await
    }

    /// Finds values that the matching dead letters share and that completed messages do not have.
    ///
    /// # SQL
    /// `vtq.dlq_common`
    pub async fn dlq_common(&self, filter: &RedriveFilter) -> Result<Vec<Common>> {
        let statement =
            "SELECT part, key, value, dead_ct, dead_of, done_ct, done_of FROM vtq.dlq_common($1, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        let query = self.query("compare dead letters of", statement, params);
        let all = self.vtq.on_all(|shard| query.on::<Vec<Common>>(shard)).await?;
        // Each shard compares its own sample, so use the result of the largest.
        Ok(all.into_iter().max_by_key(|found| found.first().map(|common| common.dead_of)).unwrap_or_default())
    }
}
