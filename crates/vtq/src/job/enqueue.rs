//! Sends jobs: immediately, in a transaction, or on a schedule.

use tokio_postgres::GenericClient;

use super::Job;
use super::messages::{self, Sender};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::on::VtqOn;
use crate::queue::send::{self, Outgoing, SendOptions};
use crate::schedule::Schedule;
use crate::worker::Transaction;

/// Enqueueing jobs.
impl Vtq {
    /// Sends a job to its queue, with the [options](Job::send_defaults) and the [keys](Job::job_keys) of its type.
    ///
    /// To enqueue in your own transaction, use [`on`](Self::on).
    ///
    /// # Errors
    /// As [`Queue::send`](crate::Queue::send).
    pub async fn enqueue<J: Job>(&self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// Sends a job to its queue, with options that override its type's defaults one by one.
    ///
    /// # Errors
    /// As [`Queue::send_with`](crate::Queue::send_with).
    pub async fn enqueue_with<J: Job>(&self, job: &J, options: &SendOptions) -> Result<MessageId> {
        let queue = self.queue(J::QUEUE)?;
        let (message, options) = messages::one(job, options)?;
        queue.send_with(&message, &options).await
    }

    /// Sends a batch of jobs atomically. Returns their ids in input order.
    ///
    /// # Errors
    /// As [`Queue::send_batch`](crate::Queue::send_batch).
    pub async fn enqueue_batch<J: Job>(&self, jobs: &[J], options: &SendOptions) -> Result<Vec<MessageId>> {
        let queue = self.queue(J::QUEUE)?;
        let (messages, options) = messages::many(jobs, options)?;
        queue.send_batch(&messages, &options).await
    }
}

impl<C: GenericClient> VtqOn<'_, C> {
    /// As [`Vtq::enqueue`].
    pub async fn enqueue<J: Job>(&self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// As [`Vtq::enqueue_with`].
    pub async fn enqueue_with<J: Job>(&self, job: &J, options: &SendOptions) -> Result<MessageId> {
        let queue = QueueName::new(J::QUEUE)?;
        let (message, options) = messages::one(job, options)?;
        send::send(self.client, &queue, &message, &options).await
    }

    /// As [`Vtq::enqueue_batch`].
    pub async fn enqueue_batch<J: Job>(&self, jobs: &[J], options: &SendOptions) -> Result<Vec<MessageId>> {
        let queue = QueueName::new(J::QUEUE)?;
        let (messages, options) = messages::many(jobs, options)?;
        send::send_batch(self.client, &queue, &messages, &options).await
    }
}

impl Transaction {
    /// Like [`Vtq::enqueue`], but the job is sent only if this transaction commits.
    pub async fn enqueue<J: Job>(&self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// Like [`Vtq::enqueue_with`], but the job is sent only if this transaction commits.
    pub async fn enqueue_with<J: Job>(&self, job: &J, options: &SendOptions) -> Result<MessageId> {
        VtqOn { client: &**self }.enqueue_with(job, options).await
    }
}

/// Returns a job and its options as the argument of the SQL function `vtq.enqueue`, for drivers that vtq has no methods for.
///
/// Bind it as text in `SELECT msg_id FROM vtq.enqueue($1::text::jsonb)`.
///
/// # Errors
/// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if the job cannot be serialized to JSON or stored as
/// `jsonb`.
pub fn job_json<J: Job>(job: &J, options: &SendOptions) -> Result<String> {
    let queue = QueueName::new(J::QUEUE)?;
    let (message, options) = messages::one(job, options)?;
    send::description::standalone(&queue, &[message], &options)
}

impl Schedule {
    /// Creates a schedule that enqueues a job at each occurrence of a cron expression. See [`new`](Self::new).
    ///
    /// It has the job's [options](Job::send_defaults) and [keys](Job::job_keys), which the other methods override.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if the job cannot be serialized to JSON or stored
    /// as `jsonb`. [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if its type declares an option that
    /// schedules lack, such as `on_conflict`.
    pub fn job<J: Job>(name: impl Into<String>, cron: impl Into<String>, job: &J) -> Result<Self> {
        let schedule = Self::new(name, cron, J::QUEUE, Outgoing::new(job)?);
        Ok(schedule.of_job_type(J::KIND, Sender::Schedule.options(Some(job))?))
    }
}
