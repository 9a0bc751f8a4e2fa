//! Dead letters: setting aside, sending back, purging, sweeping.

use std::time::Duration;

use crate::error::Result;
use crate::failure::{Reason, Record};
use crate::message::payload;
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::queue::filter::RedriveFilter;
use crate::queue::settle::Settled;
use crate::queue::undo::{MovedReport, Undo};
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json};

/// Which dead letters to purge.
#[derive(Debug, Clone, Copy)]
pub enum Purge {
    /// This one.
    One(MessageId),
    /// Those that died this long ago or longer; zero: all.
    OlderThan(Duration),
}

/// What a sweep did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Messages that moved to the dead letters: exhausted or expired.
    pub dead: u64,
    /// Deliveries without an outcome that were written down.
    pub abandoned: u64,
}

/// Moves a held message to the dead letters.
pub(crate) async fn dead_letter<C: Caller>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    reason: Reason,
    error: &Record,
) -> Result<Settled> {
    let error = payload::encode("error", error)?;
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &reason.as_str(), &Json(&error)];
    let answer: String =
        call::value(client, &format!("dead-letter in queue `{queue}`"), crate::sql::DEAD_LETTER, params)
            .await?;
    Ok(if answer == "dead" { Settled::Done } else { Settled::LeaseLost })
}

/// Sends one dead letter back into its queue.
pub(crate) async fn redrive<C: Caller>(
    client: &C,
    queue: &QueueName,
    id: MessageId,
    delay: Option<Duration>,
) -> Result<bool> {
    let params: Params<'_> = &[&queue.as_str(), &id, &delay.map(Interval)];
    call::value(client, &format!("redrive in queue `{queue}`"), crate::sql::REDRIVE, params).await
}

/// Sends one batch of dead letters back into their queue.
pub(crate) async fn redrive_all<C: Caller>(
    client: &C,
    queue: &QueueName,
    qty: u16,
    filter: &RedriveFilter,
) -> Result<u64> {
    let params: Params<'_> = &[&queue.as_str(), &i32::from(qty), &filter.encode()?];
    call::value(client, &format!("redrive in queue `{queue}`"), crate::sql::REDRIVE_ALL, params)
        .await
        .map(i64::unsigned_abs)
}

pub(crate) async fn try_on_dead<C: Caller>(client: &C, queue: &QueueName) -> Result<String> {
    let what = format!("try the notices of queue `{queue}`");
    call::value(client, &what, crate::sql::TRY_ON_DEAD, &[&queue.as_str()]).await
}

pub(crate) async fn redrive_batch<C: Caller>(
    client: &C,
    queue: &QueueName,
    qty: u16,
    filter: &RedriveFilter,
) -> Result<Vec<MessageId>> {
    let params: Params<'_> = &[&queue.as_str(), &i32::from(qty), &filter.encode()?];
    call::value(client, &format!("redrive in queue `{queue}`"), crate::sql::REDRIVE_BATCH, params).await
}

/// Moves one batch of dead letters into another queue.
pub(crate) async fn redrive_to<C: Caller>(
    client: &C,
    queue: &QueueName,
    to: &QueueName,
    qty: u16,
    filter: &RedriveFilter,
) -> Result<MovedReport> {
    let params: Params<'_> = &[&queue.as_str(), &to.as_str(), &i32::from(qty), &filter.encode()?];
    let what = format!("move dead letters of queue `{queue}`");
    let row = call::row(client, &what, crate::sql::REDRIVE_TO, params).await?;
    Ok(MovedReport { moved: call::count(&row, 0, &what)?, taken: call::count(&row, 1, &what)? })
}

/// Counts the dead letters that cannot be sent back, since another message has their unique key or id.
pub(crate) async fn redrive_taken<C: Caller>(
    client: &C,
    queue: &QueueName,
    filter: &RedriveFilter,
) -> Result<u64> {
    let params: Params<'_> = &[&queue.as_str(), &filter.encode()?];
    let what = format!("count in queue `{queue}`");
    call::value(client, &what, crate::sql::REDRIVE_TAKEN, params).await.map(i64::unsigned_abs)
}

/// Removes one dead letter, or one batch of them.
pub(crate) async fn dlq_purge<C: Caller>(
    client: &C,
    queue: &QueueName,
    which: Purge,
    qty: u16,
) -> Result<u64> {
    let (id, older_than) = match which {
        Purge::One(id) => (Some(id), None),
        Purge::OlderThan(age) => (None, Some(Interval(age))),
    };
    let params: Params<'_> = &[&queue.as_str(), &id, &older_than, &i32::from(qty)];
    let what = format!("purge dead letters of queue `{queue}`");
    call::value(client, &what, crate::sql::DLQ_PURGE, params).await.map(i64::unsigned_abs)
}

/// Removes one batch of the dead letters that fit.
pub(crate) async fn dlq_purge_all<C: Caller>(
    client: &C,
    queue: &QueueName,
    filter: &RedriveFilter,
    qty: u16,
    undo: Undo,
) -> Result<u64> {
    let params: Params<'_> = &[&queue.as_str(), &filter.encode()?, &i32::from(qty), &undo.act()];
    let what = format!("purge dead letters of queue `{queue}`");
    call::value(client, &what, crate::sql::DLQ_PURGE_ALL, params).await.map(i64::unsigned_abs)
}

/// Moves messages that can no longer run to the dead letters.
pub(crate) async fn sweep<C: Caller>(client: &C, queue: &QueueName, qty: u16) -> Result<Swept> {
    let what = format!("sweep queue `{queue}`");
    let row = call::row(client, &what, crate::sql::SWEEP, &[&queue.as_str(), &i32::from(qty)]).await?;
    Ok(Swept { dead: call::count(&row, 0, &what)?, abandoned: call::count(&row, 1, &what)? })
}
