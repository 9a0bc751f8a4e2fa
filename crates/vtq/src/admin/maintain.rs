//! Sweeps and maintenance. Workers run both periodically.

use serde_json::{Map, Value};

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::name::QueueName;
use crate::queue::{Queue, run};
use crate::sql::call::{self, Caller};

/// The result of a sweep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// The number of exhausted or expired messages that were dead-lettered.
    pub dead: u64,
    /// The number of deliveries that were recorded as abandoned.
    pub abandoned: u64,
}

/// Maintenance.
impl Queue {
    /// Dead-letters messages that can no longer run, and records deliveries whose lease expired without an outcome.
    ///
    /// # SQL
    /// `vtq.sweep`
    pub async fn sweep(&self, qty: u16) -> Result<Swept> {
        run!(self.vtq, "sweep", sweep, &self.name, qty)
    }

    /// Applies retention, manages archive partitions and runs compaction. Returns a report.
    ///
    /// The caller must own the queue or have [worker privileges](crate::admin::Purpose::Work) on it.
    ///
    /// # SQL
    /// `vtq.maintain`
    pub async fn maintain(&self) -> Result<Map<String, Value>> {
        run!(self.vtq, "maintain", maintain, &self.name)
    }
}

/// Dead-letters messages that can no longer run.
pub(crate) async fn sweep<C: Caller>(client: &C, queue: &QueueName, qty: u16) -> Result<Swept> {
    let statement = "SELECT dead, abandoned FROM vtq.sweep($1, $2)";
    let what = format!("sweep queue `{queue}`");
    let row = call::row(client, &what, statement, &[&queue.as_str(), &i32::from(qty)]).await?;
    Ok(Swept { dead: call::count(&row, 0, &what)?, abandoned: call::count(&row, 1, &what)? })
}

/// Applies retention, manages partitions and runs compaction.
pub(crate) async fn maintain<C: Caller>(client: &C, queue: &QueueName) -> Result<Map<String, Value>> {
    let statement = "SELECT vtq.maintain($1)";
    let what = format!("maintain queue `{queue}`");
    Map::from_row(&call::row(client, &what, statement, &[&queue.as_str()]).await?, &what)
}
