//! Batches: run a job when a set of jobs is done.
//!
//! A *batch* is a set of messages, its *members*, whose completion vtq tracks. When no member is queued any more, the batch
//! sends its *follow-up* messages, each exactly once. [`Queue::send_batch`] and [`batch_fn`](crate::worker::batch_fn) are
//! unrelated: they send and handle several messages in one call, and track nothing.
//!
//! ```no_run
//! use vtq::Outgoing;
//! use vtq::batch::{Batch, FollowUp};
//!
//! # async fn example(vtq: &vtq::Vtq) -> vtq::Result<()> {
//! let photos = [Outgoing::new("a.jpg")?, Outgoing::new("b.jpg")?];
//! let batch = Batch::new().on_success(FollowUp::new("mails", Outgoing::new("album ready")?)?);
//! let id = vtq.queue("thumbnails")?.fan_out(&photos, &batch).await?;
//! println!("{} photos left", vtq.batch_status(id).await?.queued);
//! # Ok(()) }
//! ```

mod definition;
mod member;
mod status;

use tokio_postgres::GenericClient;

pub use self::definition::{Batch, FollowUp};
pub use self::member::BatchSummary;
pub use self::status::{BatchFilter, BatchState, BatchStatus};
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::job::messages::members;
pub use crate::message::{BATCH_HEADER, BatchId};
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::on::VtqOn;
use crate::queue::send::description::{Described, given_options};
use crate::queue::send::headers::Headers;
use crate::queue::send::spread::to_one_shard;
use crate::queue::send::{Outgoing, SendOptions};
use crate::sql::call::{self, Caller, Driver};
use crate::sql::param::Params;
use crate::sql::wire::Json;

/// How many members one transaction of a cancellation removes.
const CANCELLED_PER_CALL: i32 = 1000;

/// `vtq.fan_out` for members with keys or options. A materialized row is complete before the next query reads it, so the
/// seal follows the sends.
const FAN_OUT_DESCRIBED: &str = "
    WITH created AS MATERIALIZED (SELECT vtq.batch_create($1, $2, $3) AS id),
    filled AS MATERIALIZED (
        SELECT c.id, (
            SELECT count(*)
            FROM unnest($4::jsonb[]) AS p (part), vtq.enqueue(p.part, $5::jsonb || jsonb_build_object('batch_id', c.id))
        )
        FROM created AS c
    )
    SELECT f.id FROM filled AS f, vtq.batch_seal(f.id)";

/// Batches. A missing batch is reported as [`ErrorKind::BatchNotFound`](crate::ErrorKind::BatchNotFound).
impl Vtq {
    /// Creates a batch, enqueues jobs as its members, and seals it, atomically.
    ///
    /// The members have the [options](Job::send_defaults) and the [keys](Job::job_keys) of their type. A job whose unique
    /// key is in use does not become a member.
    ///
    /// # Errors
    /// As [`Queue::fan_out`].
    pub async fn fan_out<J: Job>(&self, jobs: &[J], batch: &Batch) -> Result<BatchId> {
        let queue = self.queue(J::QUEUE)?;
        let (messages, options) = members(jobs, &SendOptions::new())?;
        queue.fan_out_with(&messages, &options, batch).await
    }

    /// Creates an open batch. Add members with [`SendOptions::batch_id`](crate::SendOptions::batch_id), then
    /// [seal](Self::seal_batch) it.
    ///
    /// With [shards](Self::sharded), the batch and all its members are stored on one shard.
    ///
    /// # SQL
    /// `vtq.batch_create`
    pub async fn create_batch(&self, batch: &Batch) -> Result<BatchId> {
        self.on_any(|shard| async move {
            let client = shard.client().await?;
            client.bounded("create a batch", create(&*client, batch)).await
        })
        .await
    }

    /// Seals a batch, so that it ends when no member is queued. Returns `false` if it was already sealed.
    ///
    /// # SQL
    /// `vtq.batch_seal`
    pub async fn seal_batch(&self, id: BatchId) -> Result<bool> {
        let shard = self.of_id(id).await?;
        let client = shard.client().await?;
        let was_open = client.bounded("seal a batch", seal(&*client, id)).await?;
        // The last member may have been acknowledged before the seal was committed. After an error, a sweep does this.
        let _ = client.bounded("finish a batch", finish(&*client, &[id])).await;
        Ok(was_open)
    }

    /// Cancels a batch, and removes its queued members, even if they are running. Returns how many were removed.
    ///
    /// The batch rejects new members and sends `on_end`, but never `on_success`. Members that another transaction has locked
    /// are skipped. [`Queue::undo`] restores the members, but the batch stays cancelled. After an error, repeat the call.
    ///
    /// # SQL
    /// `vtq.batch_cancel`
    pub async fn cancel_batch(&self, id: BatchId) -> Result<u64> {
        let shard = self.of_id(id).await?;
        let operation_id = shard.now().await?.timestamp_micros();
        let (what, statement) = (format!("cancel batch {id}"), "SELECT vtq.batch_cancel($1, $2, $3)");
        let mut cancelled = 0;
        loop {
            let rows = shard.rows(&what, statement, &[&id, &CANCELLED_PER_CALL, &operation_id]).await?;
            match call::count(call::only(&rows, &what)?, 0, &what)? {
                0 => return Ok(cancelled),
                removed => cancelled += removed,
            }
        }
    }
}

impl Queue {
    /// Creates a batch, sends messages as its members, and seals it, atomically.
    ///
    /// For members with keys or other options, or in several queues, use [`Vtq::create_batch`].
    ///
    /// # Errors
    /// As [`send_batch`](Self::send_batch). [`ErrorKind::Refused`](crate::ErrorKind::Refused) if the queue is unlogged.
    /// # SQL
    /// `vtq.fan_out`
    pub async fn fan_out(&self, messages: &[Outgoing], batch: &Batch) -> Result<BatchId> {
        if let Some(index) = messages.iter().position(Outgoing::has_keys) {
            let sentence =
                "fan_out does not accept messages with keys. Use create_batch and SendOptions::batch_id";
            return Err(Error::invalid(sentence).at(index));
        }
        self.fan_out_with(messages, &SendOptions::new(), batch).await
    }

    async fn fan_out_with(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
        batch: &Batch,
    ) -> Result<BatchId> {
        let send = |shard: Vtq| async move {
            let client = shard.client().await?;
            client.bounded("send a batch", fan_out(&*client, &self.name, messages, options, batch)).await
        };
        to_one_shard(&self.vtq, messages, options, send).await
    }
}

impl<C: GenericClient> VtqOn<'_, C> {
    /// As [`Vtq::fan_out`].
    pub async fn fan_out<J: Job>(&self, jobs: &[J], batch: &Batch) -> Result<BatchId> {
        let queue = QueueName::new(J::QUEUE)?;
        let (messages, options) = members(jobs, &SendOptions::new())?;
        fan_out(self.client, &queue, &messages, &options, batch).await
    }

    /// As [`Vtq::create_batch`].
    pub async fn create_batch(&self, batch: &Batch) -> Result<BatchId> {
        create(self.client, batch).await
    }

    /// As [`Vtq::seal_batch`].
    pub async fn seal_batch(&self, id: BatchId) -> Result<bool> {
        seal(self.client, id).await
    }
}

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
impl<C: crate::queue::on::SqlxConnection> crate::queue::on::VtqOnSqlx<'_, C> {
    /// As [`Vtq::fan_out`].
    pub async fn fan_out<J: Job>(&mut self, jobs: &[J], batch: &Batch) -> Result<BatchId> {
        let queue = QueueName::new(J::QUEUE)?;
        let (messages, options) = members(jobs, &SendOptions::new())?;
        fan_out(&self.driver(), &queue, &messages, &options, batch).await
    }

    /// As [`Vtq::create_batch`].
    pub async fn create_batch(&mut self, batch: &Batch) -> Result<BatchId> {
        create(&self.driver(), batch).await
    }

    /// As [`Vtq::seal_batch`].
    pub async fn seal_batch(&mut self, id: BatchId) -> Result<bool> {
        seal(&self.driver(), id).await
    }
}

async fn fan_out<C: Driver>(
    client: &C,
    queue: &QueueName,
    messages: &[Outgoing],
    options: &SendOptions,
    batch: &Batch,
) -> Result<BatchId> {
    let what = format!("send a batch of {} messages to queue `{queue}`", messages.len());
    let [on_end, on_success] = batch.follow_ups();
    if messages.iter().any(Outgoing::has_keys) || given_options(options).next().is_some() {
        let Described { parts, defaults } = Described::new(queue, messages, options)?;
        let parts: Vec<_> = parts.iter().map(|part| Json(part.as_str())).collect();
        let params: Params<'_> = &[&batch.name, &on_end, &on_success, &parts, &Json(defaults.as_str())];
        return call::value(client, &what, FAN_OUT_DESCRIBED, params).await;
    }
    let headers = Headers::of(options)?;
    let payloads: Vec<_> = messages.iter().map(|message| Json(message.body.as_str())).collect();
    let headers: Vec<_> = messages.iter().map(|message| headers.of_message(message).map(Json)).collect();
    let params: Params<'_> = &[&queue.as_str(), &payloads, &headers, &batch.name, &on_end, &on_success];
    call::value(client, &what, "SELECT vtq.fan_out($1, $2, $3, $4, $5, $6)", params).await
}

async fn create<C: Driver>(client: &C, batch: &Batch) -> Result<BatchId> {
    let [on_end, on_success] = batch.follow_ups();
    let statement = "SELECT vtq.batch_create($1, $2, $3)";
    call::value(client, "create a batch", statement, &[&batch.name, &on_end, &on_success]).await
}

async fn seal<C: Driver>(client: &C, id: BatchId) -> Result<bool> {
    call::value(client, &format!("seal batch {id}"), "SELECT vtq.batch_seal($1)", &[&id]).await
}

async fn finish<C: Caller>(client: &C, ids: &[BatchId]) -> Result<()> {
    call::rows(client, "finish a batch", crate::sql::BATCH_FINISH, &[&ids]).await.map(drop)
}
