//! The results and the progress of messages.
//!
//! A [`JobWithResult`](crate::JobWithResult) declares the type of its result. For any other message, a sender asks for a
//! result with [`SendOptions::keep_result`](crate::SendOptions::keep_result), and waits with
//! [`Queue::wait_for_result`]. A handler supplies it with [`Context::set_result`](crate::Context::set_result).
//!
//! ```no_run
//! use std::time::Duration;
//! use vtq::{Outgoing, SendOptions};
//!
//! # async fn example(squares: vtq::Queue) -> vtq::Result<()> {
//! let options = SendOptions::new().keep_result(Duration::from_secs(3600));
//! let id = squares.send_with(&Outgoing::new(&12)?, &options).await?;
//! let square: u64 = squares.wait_for_result(id, Duration::from_secs(30)).await?.value()?;
//! # Ok(()) }
//! ```

mod job_result;
mod last_error;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

pub use self::job_result::{JobResult, ResultState};
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
#[doc(hidden)]
pub use crate::queue::result::MAX_RESULT_BYTES;
use crate::shards::key::of_id;
use crate::sql::call::column;

/// The latest progress that a running message has reported.
#[derive(derive_more::Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// The message ID.
    pub msg_id: MessageId,
    /// From 0 to 100.
    pub percent: Option<f64>,
    /// Text for people.
    #[debug(skip)]
    pub note: Option<String>,
    /// When the progress was stored, by the database's clock.
    pub reported_at: DateTime<Utc>,
}

/// Results and progress.
impl Queue {
    /// Waits until a message has ended, and returns its result. If the timeout expires first, the state is
    /// [`Pending`](ResultState::Pending). The result is looked up at least once, even with a timeout of zero.
    ///
    /// All waiters of a [`Vtq`](crate::Vtq) handle share one listening connection and one pooled connection per shard.
    /// Behind a transaction pooler they poll, at least once per second.
    ///
    /// # Errors
    /// An unavailable database is an error only if it is still unavailable when the timeout expires. If no lookup has
    /// returned 5 seconds after that, the error is [`Timeout`](crate::ErrorKind::Timeout).
    /// # Cancel safety
    /// Cancel safe. The message keeps running, and its result is stored.
    /// # SQL
    /// `vtq.watch_results`
    pub async fn wait_for_result(&self, id: MessageId, timeout: Duration) -> Result<JobResult> {
        wait::wait(self, id, timeout).await
    }

    /// Returns the current state and result of each distinct message, in order of ID.
    ///
    /// # SQL
    /// `vtq.results`
    pub async fn results(&self, ids: &[MessageId]) -> Result<Vec<JobResult>> {
        let what = format!("look up results in queue `{}`", self.name);
        let mut results = Vec::new();
        for (position, ids) in self.ids_by_shard(ids) {
            let shard = self.vtq.reach(position).await?;
            let rows =
                shard.rows(&what, "SELECT * FROM vtq.results($1, $2)", &[&self.name.as_str(), &ids]).await?;
            let mut found = JobResult::from_rows(&rows, &what)?;
            last_error::add(&shard, &self.name, &mut found, &what).await?;
            results.append(&mut found);
        }
        Ok(results)
    }

    /// Returns the progress of those messages that are running and have reported any, in order of ID.
    ///
    /// # SQL
    /// `vtq.progress`
    pub async fn progress(&self, ids: &[MessageId]) -> Result<Vec<Progress>> {
        let what = format!("look up progress in queue `{}`", self.name);
        let rows = self.rows_by_shard(&what, "SELECT * FROM vtq.progress($1, $2)", ids).await?;
        let decode = |row| {
            Ok(Progress {
                msg_id: column(row, "msg_id", &what)?,
                percent: column(row, "percent", &what)?,
                note: column(row, "note", &what)?,
                reported_at: column(row, "reported_at", &what)?,
            })
        };
        rows.iter().map(decode).collect()
    }

    /// Runs a statement on the shards of these messages, with the queue's name and each shard's IDs as its parameters.
    async fn rows_by_shard(&self, what: &str, statement: &str, ids: &[MessageId]) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for (position, ids) in self.ids_by_shard(ids) {
            let shard = self.vtq.reach(position).await?;
            rows.extend(shard.rows(what, statement, &[&self.name.as_str(), &ids]).await?);
        }
        Ok(rows)
    }

    fn ids_by_shard(&self, ids: &[MessageId]) -> BTreeMap<usize, Vec<MessageId>> {
        let mut shards = BTreeMap::<usize, Vec<MessageId>>::new();
        for &id in ids {
            shards.entry(of_id(id, self.vtq.shards().len())).or_default().push(id);
        }
        shards
    }
}
