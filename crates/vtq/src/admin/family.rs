//! The tree of a job's parents and children, and the retry of a dead child with its ancestors.

use serde::Deserialize;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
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

/// Families of jobs.
impl Queue {
    /// Returns the family of a job, each job before its children.
    #[doc(hidden)]
    pub async fn family(&self, id: MessageId) -> Result<Vec<Relative>> {
        let statement = "SELECT to_jsonb(f) FROM vtq.family($1, $2) AS f";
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
}
