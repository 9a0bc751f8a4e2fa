//! Cancels or moves queued messages, or makes them due: by id, or in batches by a filter.

use tokio_postgres::Row;

use crate::admin::filter::MessageFilter;
use crate::admin::query::FromRow;
use crate::admin::undo::Undo;
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::reschedule::{DueTime, RescheduleOutcome, reschedule, reschedule_by_key};
use crate::queue::{Queue, run};
use crate::shards::merge::{Batch, Merge, merge_fields};
use crate::sql::call::{self, Caller, Driver, column};
use crate::sql::param::Params;

/// The result of one batch of a bulk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchReport {
    /// Messages that were changed or removed.
    pub done: u64,
    /// Matching messages that were skipped because another transaction has locked them.
    pub locked: u64,
    /// Messages that were not moved because they are running.
    pub in_flight: u64,
    /// Messages that were not moved because their unique key is in use in the target queue.
    pub taken: u64,
    /// The cursor for the next batch. `None` if this was the last batch.
    pub last: Option<MessageId>,
}

impl FromRow for BatchReport {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let count = |name: &str| call::count(row, name, what);
        Ok(Self {
            done: count("done")?,
            locked: count("locked")?,
            in_flight: count("in_flight")?,
            taken: count("taken")?,
            last: column(row, "last_msg_id", what)?,
        })
    }
}

/// Ids increase from shard to shard, so a single id works as a cursor over all shards.
impl Merge for BatchReport {
    fn merge(&mut self, other: Self) {
        merge_fields!(self, other: done, locked, in_flight, taken);
        self.last = other.last;
    }
}

impl Batch for BatchReport {
    /// The next shard has its turn only when this one has nothing left.
    fn used(&self) -> u64 {
        if self.last.is_some() { u64::MAX } else { 0 }
    }
}

/// Cancelling, moving and rescheduling messages.
impl Queue {
    /// Removes a queued message, even if it is in flight. Its worker detects this at the next heartbeat. Returns `false`
    /// if the message is not queued.
    ///
    /// # SQL
    /// `vtq.cancel`
    pub async fn cancel(&self, id: MessageId) -> Result<bool> {
        run!(self.vtq.of_id(id).await?, "cancel messages in", cancel, &self.name, id)
    }

    /// Makes a queued message due after a delay or at a time, unless it is running or suspended. It keeps its ID,
    /// attempts and keys.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the message would expire first.
    /// # SQL
    /// `vtq.reschedule`
    pub async fn reschedule(&self, id: MessageId, due: impl Into<DueTime>) -> Result<RescheduleOutcome> {
        run!(self.vtq.of_id(id).await?, "reschedule a message of", reschedule, &self.name, id, due.into())
    }

    /// Like [`reschedule`](Self::reschedule), for the newest queued message with this unique key. Also returns its ID.
    ///
    /// # SQL
    /// `vtq.reschedule_by_key`
    pub async fn reschedule_by_key(
        &self,
        unique_key: &str,
        due: impl Into<DueTime>,
    ) -> Result<(RescheduleOutcome, Option<MessageId>)> {
        let shard = self.vtq.shard_for(Some(unique_key)).await?;
        run!(shard, "reschedule a message of", reschedule_by_key, &self.name, unique_key, due.into())
    }

    /// Makes a delayed or retrying message due now. Returns `false` for any other message.
    ///
    /// # SQL
    /// `vtq.run_now`
    pub async fn run_now(&self, id: MessageId) -> Result<bool> {
        run!(self.vtq.of_id(id).await?, "reschedule a message of", run_now, &self.name, id)
    }

    /// Removes up to `qty` (1 to 10000) matching queued messages, oldest first. This includes messages in flight.
    ///
    /// Pass the previous batch's [`BatchReport::last`] as `after`, and repeat until it is `None`. Set
    /// [`sent_before`](MessageFilter::sent_before) to the loop's start time, so that the loop terminates while producers
    /// keep sending.
    ///
    /// # SQL
    /// `vtq.cancel_all`
    pub async fn cancel_all(
        &self,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
        undo: impl Into<Undo>,
    ) -> Result<BatchReport> {
        let statement = "\
            SELECT cancelled AS done, locked, 0::bigint AS in_flight, 0::bigint AS taken, last_msg_id \
            FROM vtq.cancel_all($1, $2, $5, $3, $4)";
        let act = undo.into().act();
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &after, &act];
        self.query("cancel messages of", statement, params).in_turn(qty).await
    }

    /// Moves up to `qty` (1 to 10000) matching queued messages to another queue. Messages in flight are skipped. Call it
    /// in a loop, like [`cancel_all`](Self::cancel_all).
    ///
    /// Each message gets a new id, and its attempts are reset. The header `vtq_moved_from` identifies the original.
    ///
    /// # SQL
    /// `vtq.move_all`
    pub async fn move_all(
        &self,
        to: &QueueName,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
        undo: impl Into<Undo>,
    ) -> Result<BatchReport> {
        let statement = "\
            SELECT moved AS done, locked, in_flight, taken, last_msg_id \
            FROM vtq.move_all($1, $2, $3, $6, $4, $5)";
        let act = undo.into().act();
        let params: Params<'_> = &[&self.name.as_str(), &to.as_str(), &filter.encode()?, &after, &act];
        self.query("move messages of", statement, params).in_turn(qty).await
    }

    /// Makes up to `qty` (1 to 10000) matching delayed or retrying messages due now. Call it in a loop, like
    /// [`cancel_all`](Self::cancel_all).
    ///
    /// It ends a job's sleep only if the filter has [`ids`](MessageFilter::ids), a [`step`](MessageFilter::step) or the
    /// [`wait_reason`](MessageFilter::wait_reason) `suspended`.
    ///
    /// # SQL
    /// `vtq.run_now_all`
    pub async fn run_now_all(
        &self,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
    ) -> Result<BatchReport> {
        let statement = "\
            SELECT due AS done, locked, 0::bigint AS in_flight, 0::bigint AS taken, last_msg_id \
            FROM vtq.run_now_all($1, $2, $4, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &after];
        self.query("reschedule messages of", statement, params).in_turn(qty).await
    }
}

/// Removes a queued message.
pub(crate) async fn cancel<C: Driver>(client: &C, queue: &QueueName, id: MessageId) -> Result<bool> {
    let statement = "SELECT vtq.cancel($1, $2)";
    call::value(client, &format!("cancel messages in queue `{queue}`"), statement, &[&queue.as_str(), &id])
        .await
}

/// Makes a delayed or retrying message due now.
pub(crate) async fn run_now<C: Caller>(client: &C, queue: &QueueName, id: MessageId) -> Result<bool> {
    let statement = "SELECT vtq.run_now($1, $2)";
    let what = format!("reschedule a message of queue `{queue}`");
    call::value(client, &what, statement, &[&queue.as_str(), &id]).await
}
