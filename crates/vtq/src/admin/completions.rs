//! Counts completed messages by minute, for the overview of the web UI.

use chrono::{DateTime, Utc};
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::shards::merge::listed;
use crate::sql::call::{self, column};

/// The messages that a queue completed in one minute.
#[doc(hidden)]
#[derive(Debug)]
pub struct Completed {
    pub queue: String,
    pub minute: DateTime<Utc>,
    pub done: u64,
}

impl FromRow for Completed {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            queue: column(row, "queue", what)?,
            minute: column(row, "began_at", what)?,
            done: call::count(row, "done_ct", what)?,
        })
    }
}

listed!(Completed: |row| (row.queue.clone(), row.minute), merge(done));

impl Vtq {
    /// Returns the completions that workers have reported for all queues. It reads no archive.
    #[doc(hidden)]
    pub async fn reported_completions(&self, since: DateTime<Utc>) -> Result<Vec<Completed>> {
        // OFFSET 0 keeps one range of the primary key for each queue, instead of a scan of the whole week.
        let statement = "
            SELECT q.queue, m.began_at, m.done_ct
            FROM vtq._queue AS q
            CROSS JOIN LATERAL (
                SELECT f.began_at, f.done_ct FROM vtq._figure AS f
                WHERE f.queue = q.queue AND f.minutes = 1 AND f.began_at >= $1
                OFFSET 0
            ) AS m";
        Query::new(self, "count completed messages", statement, &[&since]).on_available().await
    }
}
