//! Lists and interrupts the messages that are in flight.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use tokio_postgres::types::Json;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::{BatchId, MessageId};
use crate::queue::Queue;
use crate::shards::merge::{first, listed};
use crate::sql::call::column;
use crate::sql::param::Params;

/// A message in flight. The field names are its JSON keys.
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunningMessage {
    /// The message id.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    /// The delivery number.
    pub read_ct: i32,
    /// `running`, `prefetched` until its worker reports the start, or `stopping` after an interruption.
    pub state: String,
    /// Its job kind.
    pub kind: Option<String>,
    /// The attempt number.
    pub attempt: i32,
    /// The batch of which it is a member.
    pub batch_id: Option<BatchId>,
    /// Its worker. `None` for a reader that is not a worker.
    pub worker_id: Option<String>,
    /// When it was delivered.
    pub started_at: DateTime<Utc>,
    /// The seconds since then.
    pub run_time_s: f64,
    /// The progress that its handler has reported, from 0 to 100.
    pub percent: Option<f64>,
    /// The note of that report.
    #[debug(skip)]
    pub note: Option<String>,
    /// The time of that report.
    pub reported_at: Option<DateTime<Utc>>,
}

impl FromRow for RunningMessage {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<Json<Self>>(row, 0, what)?.0)
    }
}

listed!(RunningMessage: |row| (row.started_at, row.id));

/// Managing running messages.
impl Queue {
    /// Lists up to `qty` (1 to 10000) messages in flight, the one that has run longest first.
    ///
    /// # SQL
    /// `vtq.running`
    pub async fn running(&self, qty: u16) -> Result<Vec<RunningMessage>> {
        let statement = "\
            SELECT to_jsonb(r) || jsonb_build_object('run_time_s', extract(epoch FROM r.run_time)) \
            FROM vtq.running($1, $2) AS r";
        let params: Params<'_> = &[&self.name.as_str(), &i32::from(qty)];
        self.query("list running messages of", statement, params).on_all().await.map(first(qty))
    }

    /// Stops a message's handler, and runs the message again without using an attempt. Returns `false` if it is not in flight.
    ///
    /// With `read_ct`, only that delivery is interrupted. The message keeps its keys until the handler has stopped.
    ///
    /// # SQL
    /// `vtq.interrupt`
    pub async fn interrupt(&self, id: MessageId, read_ct: Option<i32>) -> Result<bool> {
        let params: Params<'_> = &[&self.name.as_str(), &id, &read_ct];
        self.query("interrupt a message of", "SELECT vtq.interrupt($1, $2, $3)", params).on_shard_of(id).await
    }
}
