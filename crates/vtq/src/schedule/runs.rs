//! The recent runs of schedules, and their outcomes.

use std::collections::HashMap;
use std::fmt;

use chrono::{DateTime, Utc};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::info::ScheduleInfo;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::message::MessageId;
use crate::sql::call;
use crate::sql::param::Params;

/// The outcome of a scheduled run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RunOutcome {
    /// Its message waits in the queue, for its first attempt or a retry.
    Pending,
    /// A worker has its message.
    Running,
    /// It has succeeded.
    Done,
    /// Its message was dead-lettered.
    Dead,
    /// Its message was cancelled.
    Cancelled,
    /// Its message was purged.
    Purged,
    /// A newer message with its unique key has replaced its message.
    Superseded,
    /// Its message was moved to another queue.
    Moved,
    /// It was not sent in time, and was skipped.
    Missed,
    /// It was skipped, because the schedule was paused.
    Paused,
    /// It was skipped, because a message had the unique key.
    Overlap,
    /// It was sent, but its end was not recorded.
    #[serde(other)]
    Unknown,
}

impl RunOutcome {
    /// Whether the run is dead or missed.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Dead | Self::Missed)
    }
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A run of a schedule, or consecutive runs that were missed or paused.
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// When it was due.
    pub due_at: DateTime<Utc>,
    /// Its outcome.
    pub outcome: RunOutcome,
    /// The number of consecutive missed or paused runs, of which this is the first. Otherwise 1.
    #[serde(alias = "run_ct")]
    pub count: u64,
    /// Whether [`Vtq::schedule_run`] sent it.
    pub is_manual: bool,
    /// The queue of its message.
    pub queue: String,
    /// Its message, if one was sent.
    #[serde(rename = "msg_id")]
    pub id: Option<MessageId>,
    /// When its message left the queue.
    pub ended_at: Option<DateTime<Utc>>,
    /// The error of its dead letter, if the role may read that.
    #[debug(skip)]
    pub error: Option<String>,
}

/// The latest finished run of a schedule, and its last success.
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct ScheduleOutcome {
    /// The schedule.
    pub name: String,
    /// The outcome of that run. Pauses and overlaps do not count, and a missed run counts until a later one is sent.
    pub outcome: Option<RunOutcome>,
    /// When that run was due.
    pub due_at: Option<DateTime<Utc>>,
    /// When a run last succeeded.
    pub last_success_at: Option<DateTime<Utc>>,
}

/// The outcomes of schedules.
impl Vtq {
    /// Lists up to `qty` (1 to 10000) recent runs of a schedule, newest first.
    ///
    /// # SQL
    /// `vtq.schedule_runs`
    pub async fn schedule_runs(&self, name: &str, qty: u16) -> Result<Vec<Run>> {
        let statement = "SELECT to_json(r)::text FROM vtq.schedule_runs($1, $2) AS r";
        let what = format!("list the runs of schedule `{name}`");
        self.documents_on_first(&what, statement, &[&name, &i32::from(qty)]).await
    }

    /// Lists the outcome of each schedule, in order of name.
    ///
    /// # SQL
    /// `vtq.schedule_outcomes`
    pub async fn schedule_outcomes(&self) -> Result<Vec<ScheduleOutcome>> {
        let statement = "SELECT to_json(o)::text FROM vtq.schedule_outcomes() AS o";
        self.documents_on_first("list the outcomes of schedules", statement, &[]).await
    }

    /// Lists the schedules with their outcomes, which are empty for a role that may not read them. For the CLI
    /// and the web UI.
    #[doc(hidden)]
    pub async fn schedules_with_outcomes(&self) -> Result<Vec<(ScheduleInfo, ScheduleOutcome)>> {
        let schedules = self.schedules().await?;
        let outcomes = match self.schedule_outcomes().await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            outcomes => outcomes?,
        };
        let mut by_name: HashMap<_, _> = outcomes.into_iter().map(|one| (one.name.clone(), one)).collect();
        let pair = |info: ScheduleInfo| {
            let outcome = by_name.remove(&info.name).unwrap_or_default();
            (info, outcome)
        };
        Ok(schedules.into_iter().map(pair).collect())
    }

    async fn documents_on_first<T: DeserializeOwned>(
        &self,
        what: &str,
        statement: &str,
        params: Params<'_>,
    ) -> Result<Vec<T>> {
        let client = self.first().await?.client().await?;
        let rows: Vec<String> = client.bounded(what, call::values(&*client, what, statement, params)).await?;
        let documents: serde_json::Result<Vec<T>> =
            rows.iter().map(|row| serde_json::from_str(row)).collect();
        documents.map_err(|error| Error::invalid(format!("cannot {what}: {error}")))
    }
}
