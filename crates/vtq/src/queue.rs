//! The queue handle, and its methods for producers and consumers. The methods for operators are in `admin/`.

pub(crate) mod backoff;
pub mod on;
pub(crate) mod options;
pub(crate) mod outlook;
pub(crate) mod read;
pub(crate) mod reschedule;
pub(crate) mod result;
pub(crate) mod send;
pub(crate) mod settle;
pub(crate) mod step;
pub(crate) mod suspects;

use std::slice::from_ref;
use std::time::Duration;

use serde::Serialize;

use crate::client::Vtq;
use crate::error::{ErrorKind, Result};
use crate::failure::{Failure, Reason, Record};
use crate::message::{Lease, Message, MessageId};
use crate::name::QueueName;
use crate::queue::read::ReadOptions;
use crate::queue::send::{Outgoing, SendOptions, SendReport};
use crate::queue::settle::{Fate, Settled};

/// Runs a function of a client on a pooled connection of one database, within the statement limit.
macro_rules! run {
    ($vtq:expr, $what:literal, $function:path $(, $argument:expr)*) => {{
        let client = $vtq.client().await?;
        client.bounded(concat!($what, " a queue"), $function(&*client $(, $argument)*)).await
    }};
}
pub(crate) use run;

/// A handle to one queue. It is cheap to clone.
///
/// Each method runs one SQL function on a pooled connection. To run operations in your own transaction, see
/// [`on`](crate::queue::on). Only [`create`](Self::create) creates the queue.
///
/// The methods are not cancel safe, because a dropped future may already have run its statement. A dropped read can hide
/// its messages until their visibility timeout expires. Any other operation is either applied or not.
///
/// # Errors
/// Any method can fail with the [`ErrorKind`](crate::ErrorKind) `QueueNotFound`, `NotMigrated`, `Timeout`, `Unavailable`,
/// `PermissionDenied` or `InvalidArgument`. Each method documents its other errors.
#[derive(Debug, Clone)]
pub struct Queue {
    pub(crate) vtq: Vtq,
    pub(crate) name: QueueName,
}

impl Vtq {
    /// Returns a handle to a queue, without checking that the queue exists.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the name is invalid.
    pub fn queue(&self, name: impl AsRef<str>) -> Result<Queue> {
        Ok(Queue { vtq: self.clone(), name: QueueName::new(name.as_ref())? })
    }
}

impl Queue {
    /// Returns the queue's name.
    pub fn name(&self) -> &QueueName {
        &self.name
    }
}

/// Sending messages.
impl Queue {
    /// Sends one message with the queue's default options.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload), with the path of the invalid value.
    /// # SQL
    /// `vtq.send`
    pub async fn send(&self, message: &(impl Serialize + ?Sized)) -> Result<MessageId> {
        self.send_with(&Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// Sends one message with custom options.
    ///
    /// # SQL
    /// `vtq.send`
    pub async fn send_with(&self, message: &Outgoing, options: &SendOptions) -> Result<MessageId> {
        let send =
            |shard: Vtq| async move { run!(shard, "send to", send::send, &self.name, message, options) };
        send::spread::to_one_shard(&self.vtq, from_ref(message), options, send).await
    }

    /// Sends a batch of messages atomically. Returns their ids in input order.
    ///
    /// A batch goes to one [shard](crate::Vtq::sharded), so with shards all its keys must have the same tag. Otherwise
    /// use [`send_each`](Self::send_each).
    ///
    /// # Errors
    /// If one message caused the error, [`Error::index`](crate::Error::index) identifies it.
    /// # SQL
    /// `vtq.send_batch`
    pub async fn send_batch(&self, messages: &[Outgoing], options: &SendOptions) -> Result<Vec<MessageId>> {
        let send = |shard: Vtq| async move {
            run!(shard, "send to", send::send_batch, &self.name, messages, options)
        };
        send::spread::to_one_shard(&self.vtq, messages, options, send).await
    }

    /// Like [`send_batch`](Self::send_batch), but the outcome of an error is rarely [unknown](Error::is_outcome_unknown).
    /// If the connection fails during the commit, waits up to `limit` for the database to confirm a rollback. For `vtq send`.
    #[doc(hidden)]
    pub async fn send_batch_two_step(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
        limit: Duration,
    ) -> Result<Vec<MessageId>> {
        let send_to = |shard: Vtq| async move {
            let client = shard.client().await?;
            let what = format!("send to queue `{}`", self.name);
            let commit = client
                .two_step(&what, send::send_batch(&client.in_transaction(), &self.name, messages, options))
                .await?;
            drop(client);
            commit.resolve(&shard, limit).await
        };
        match send::spread::to_one_shard(&self.vtq, messages, options, send_to).await {
            // An aborted transaction cannot look up the cause, such as a rename. A plain send reports it.
            Err(error) if error.kind() == ErrorKind::QueueNotFound => {
                self.send_batch(messages, options).await
            }
            result => result,
        }
    }

    /// Sends one message, and reports whether it is new or its unique key was in use.
    ///
    /// # Errors
    /// [`ErrorKind::KeyTaken`](crate::ErrorKind::KeyTaken) with [`OnConflict::Error`](crate::OnConflict::Error).
    /// # SQL
    /// `vtq.send_report`
    pub async fn send_report(&self, message: &Outgoing, options: &SendOptions) -> Result<SendReport> {
        let send = |shard: Vtq| async move {
            run!(shard, "send to", send::send_report, &self.name, message, options)
        };
        send::spread::to_one_shard(&self.vtq, from_ref(message), options, send).await
    }

    /// Sends a batch of messages, and reports whether each one is new, in input order.
    ///
    /// An invalid message fails the entire batch. A unique key conflict does so only with
    /// [`OnConflict::Error`](crate::OnConflict::Error).
    ///
    /// # Errors
    /// [`ErrorKind::KeyTaken`](crate::ErrorKind::KeyTaken). If one message caused the error,
    /// [`Error::index`](crate::Error::index) identifies it.
    /// # SQL
    /// `vtq.send_batch_report`
    pub async fn send_batch_report(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<SendReport>> {
        let send = |shard: Vtq| async move {
            run!(shard, "send to", send::send_batch_report, &self.name, messages, options)
        };
        send::spread::to_one_shard(&self.vtq, messages, options, send).await
    }

    /// Sends the valid messages of a batch, and returns a result for each element, in input order.
    ///
    /// An element that is already an error, as from [`Outgoing::new`], is returned as its result. An element also fails
    /// individually if the database rejects it, or if its key is in use with
    /// [`OnConflict::Error`](crate::OnConflict::Error). The other elements are sent atomically. This method is not
    /// available in your own transaction, which the first rejection would abort.
    ///
    /// With [shards](crate::Vtq::sharded), the send is atomic per shard. If a shard fails, each of its elements gets that
    /// error.
    ///
    /// # Errors
    /// The call fails if an error prevents sending any element. The error of a single element has an
    /// [`Error::index`](crate::Error::index).
    /// # SQL
    /// `vtq.send_batch_report`
    pub async fn send_each(
        &self,
        messages: Vec<Result<Outgoing>>,
        options: &SendOptions,
    ) -> Result<Vec<Result<SendReport>>> {
        if self.vtq.list().is_some() {
            return send::spread::to_each_shard(&self.vtq, &self.name, messages, options).await;
        }
        run!(self.vtq, "send to", send::send_each, &self.name, messages, options)
    }
}

/// Reading messages and recording their outcomes.
impl Queue {
    /// Leases up to `qty` visible messages and hides them for the visibility timeout.
    ///
    /// Returns between 0 and `qty` messages, ordered by priority and then by how long they have been ready. Each message
    /// has a [`Lease`]. Delivery is at least once: when the database's clock reaches `visible_at`, another reader may
    /// receive the message.
    ///
    /// # Cancel safety
    /// Not cancel safe: if dropped after the statement ran, the batch stays hidden until its timeout.
    /// # SQL
    /// `vtq.read`
    pub async fn read(&self, options: &ReadOptions) -> Result<Vec<Message>> {
        run!(self.vtq, "read from", read::read, &self.name, options)
    }

    /// Returns up to `qty` (1 to 10000) messages that a read would deliver, without leasing them.
    ///
    /// # SQL
    /// `vtq.peek`
    pub async fn peek(&self, qty: usize) -> Result<Vec<Message>> {
        run!(self.vtq, "peek at", read::peek, &self.name, qty)
    }

    /// Acknowledges a message.
    ///
    /// # SQL
    /// `vtq.ack`
    pub async fn ack(&self, lease: Lease) -> Result<Settled> {
        Ok(settle::settled(lease, &self.ack_batch(&[lease]).await?))
    }

    /// Acknowledges a message, and stores its [result](crate::results) if the sender has asked for one.
    ///
    /// # Errors
    /// If the result cannot be stored as `jsonb` or exceeds 1 MiB, the message is not acknowledged.
    /// # SQL
    /// `vtq.ack_with_result`
    pub async fn ack_with_result(&self, lease: Lease, value: &(impl Serialize + ?Sized)) -> Result<Settled> {
        run!(self.vtq, "acknowledge a message in", result::ack_with_result, &self.name, lease, value)
    }

    /// Acknowledges a batch of messages. Returns the acknowledged ids in order. The other leases were lost.
    ///
    /// # SQL
    /// `vtq.ack`
    pub async fn ack_batch(&self, leases: &[Lease]) -> Result<Vec<MessageId>> {
        run!(self.vtq, "acknowledge messages in", settle::ack, &self.name, leases, None)
    }

    /// Extends leases to `visibility_timeout` from now, by default the queue's. Returns the ids that are still leased, in
    /// order.
    ///
    /// # SQL
    /// `vtq.extend`
    pub async fn extend(
        &self,
        leases: &[Lease],
        visibility_timeout: Option<Duration>,
    ) -> Result<Vec<MessageId>> {
        run!(self.vtq, "extend leases in", settle::extend, &self.name, leases, visibility_timeout)
    }

    /// Records a failed attempt. The message is retried after its backoff, or dead-lettered if it has no attempts left.
    ///
    /// A delay set on the failure overrides the backoff. This method ignores whether the failure is permanent, so use
    /// [`dead_letter`](Self::dead_letter) for that. Repeating the call returns the same result and changes nothing.
    ///
    /// # SQL
    /// `vtq.fail`
    pub async fn fail(&self, lease: Lease, failure: &Failure) -> Result<Fate> {
        run!(self.vtq, "record a failure in", settle::fail, &self.name, lease, failure)
    }

    /// Postpones a leased message without using an attempt.
    ///
    /// # SQL
    /// `vtq.defer`
    pub async fn defer(&self, lease: Lease, delay: Duration, reason: Option<&str>) -> Result<Fate> {
        run!(self.vtq, "defer messages in", settle::defer, &self.name, lease, delay, reason)
    }

    /// Records the same failure for a batch of messages in one transaction. Returns each result, in order.
    ///
    /// With a `reason`, the messages are dead-lettered immediately, as by [`dead_letter`](Self::dead_letter). Pass at
    /// most a few hundred leases per call to keep the transaction short.
    ///
    /// # SQL
    /// `vtq.fail`
    pub async fn fail_batch(
        &self,
        leases: &[Lease],
        failure: &Failure,
        reason: Option<Reason>,
    ) -> Result<Vec<Fate>> {
        run!(self.vtq, "record failures in", settle::fail_batch, &self.name, leases, failure, reason)
    }

    /// Postpones a batch of leased messages in one transaction. Returns each result, in order.
    ///
    /// # SQL
    /// `vtq.defer`
    pub async fn defer_batch(
        &self,
        leases: &[Lease],
        delay: Duration,
        reason: Option<&str>,
    ) -> Result<Vec<Fate>> {
        run!(self.vtq, "defer messages in", settle::defer_batch, &self.name, leases, delay, reason)
    }

    /// Returns leased messages to the queue immediately, without using an attempt. Returns the released ids, in order.
    ///
    /// # SQL
    /// `vtq.release`
    pub async fn release(&self, leases: &[Lease], reason: Option<&str>) -> Result<Vec<MessageId>> {
        run!(self.vtq, "release messages in", settle::release, &self.name, leases, reason, None)
    }

    /// Dead-letters a leased message immediately.
    ///
    /// # Errors
    /// [`ErrorKind::TableMissing`](crate::ErrorKind::TableMissing) if the dead-letter table is missing. The message stays
    /// in the queue.
    /// # SQL
    /// `vtq.dead_letter`
    pub async fn dead_letter(
        &self,
        lease: Lease,
        reason: Reason,
        failure: Option<&Failure>,
    ) -> Result<Settled> {
        let nothing = Record::default();
        let error = failure.map_or(&nothing, |failure| &failure.0.error);
        run!(self.vtq, "dead-letter a message in", settle::dead_letter, &self.name, lease, reason, error)
    }
}
