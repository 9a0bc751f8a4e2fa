//! The tree of a job's parents and children, and the retry of its dead letters.

use serde::Deserialize;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::merge::listed;
use crate::sql::call::column;

/// A row of `vtq.family`. Only the web UI uses it.
#[doc(hidden)]
#[derive(derive_more::Debug, Clone, Deserialize)]
#[non_exhaustive]
#[debug("Relative({queue}/{id})")]
pub struct Relative {
    pub depth: usize,
    #[serde(rename = "queue_name")]
    pub queue: String,
    #[serde(rename = "job_id")]
    pub id: MessageId,
    pub kind: Option<String>,
    pub location: String,
    pub wait_reason: Option<String>,
    pub step: Option<String>,
    pub step_kind: Option<String>,
    pub child_ct: usize,
    pub is_blocker: bool,
    pub is_awaited: bool,
    /// Why a dead letter was dead-lettered.
    pub reason: Option<String>,
    pub error_class: Option<String>,
    pub error_code: Option<String>,
    pub error_message: Option<String>,
}

impl FromRow for Relative {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<tokio_postgres::types::Json<Self>>(row, 0, what)?.0)
    }
}

/// The queue and the ID of a job.
impl FromRow for (String, MessageId) {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok((column(row, 0, what)?, column(row, 1, what)?))
    }
}

listed!((String, MessageId): |job| job.clone());

/// A row of `vtq._awaited_family`, for the CLI and the web UI.
#[doc(hidden)]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AwaitedJob {
    pub queue: String,
    pub id: MessageId,
    pub is_dead: bool,
}

impl FromRow for AwaitedJob {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            queue: column(row, "queue", what)?,
            id: column(row, "msg_id", what)?,
            is_dead: column(row, "is_dead", what)?,
        })
    }
}

/// Families of jobs.
impl Queue {
    /// Returns the family of a job, each job before its children.
    #[doc(hidden)]
    pub async fn family(&self, id: MessageId) -> Result<Vec<Relative>> {
        let statement = "SELECT to_jsonb(f) || vtq._error_of_job(f.queue_name, f.job_id, f.location) \
            FROM vtq.family($1, $2) AS f";
        self.query("show the family of a message of", statement, &[&self.name.as_str(), &id])
            .on_shard_of(id)
            .await
    }

    /// Retries a dead child job, and each of its dead ancestors that waits for it. Returns the queue and the ID of each,
    /// the child first. The list is empty if there is no such dead letter.
    ///
    /// # SQL
    /// `vtq.redrive_with_ancestors`
    pub async fn redrive_with_ancestors(&self, id: MessageId) -> Result<Vec<(String, MessageId)>> {
        let statement = "SELECT queue_name, job_id FROM vtq.redrive_with_ancestors($1, $2)";
        self.query("retry dead letters of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }

    /// Retries the dead letters among a job, the ancestors that wait for it, and all descendants that these wait for, in
    /// one transaction. Returns the queue and the ID of each, children first.
    ///
    /// # SQL
    /// `vtq.redrive_family`
    pub async fn redrive_family(&self, id: MessageId) -> Result<Vec<(String, MessageId)>> {
        let statement = "SELECT queue_name, job_id FROM vtq.redrive_family($1, $2)";
        self.query("retry dead letters of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }

    /// Returns the jobs that [`redrive_family`](Self::redrive_family) retries if they are dead, the topmost first.
    #[doc(hidden)]
    pub async fn awaited_family(&self, id: MessageId) -> Result<Vec<AwaitedJob>> {
        let statement = "SELECT queue, msg_id, is_dead FROM vtq._awaited_family($1, $2)";
        self.query("show the family of a message of", statement, &[&self.name.as_str(), &id])
            .on_shard_of(id)
            .await
    }

    /// Returns the child jobs, in all queues, that were cancelled by an operation and have not been restored.
    #[doc(hidden)]
    pub async fn saved_children(&self, act: i64) -> Result<Vec<(String, MessageId)>> {
        let statement = "SELECT queue, msg_id FROM vtq._saved_children($1)";
        // A purge or a restart saves them under the next ID.
        let acts: &[i64] = &[act, act.saturating_add(1)];
        self.query("look up an operation on", statement, &[&acts]).on_all().await
    }
}
