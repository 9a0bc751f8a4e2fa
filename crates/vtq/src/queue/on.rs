//! Queue operations on your own connection or transaction.
//!
//! A message sent in your transaction is enqueued only if that transaction commits. If a handler acknowledges its message
//! in the transaction that makes its changes, those changes are applied exactly once.
//!
//! ```no_run
//! # async fn example(client: &mut tokio_postgres::Client, vtq: &vtq::Vtq) -> Result<(), Box<dyn std::error::Error>> {
//! let orders = vtq.queue("orders")?;
//! let tx = client.transaction().await?;
//! tx.execute("INSERT INTO purchase (id) VALUES (7)", &[]).await?;
//! orders.on(&tx).send(&serde_json::json!({"purchase": 7})).await?;
//! tx.commit().await?;
//! # Ok(()) }
//! ```
//!
//! For sqlx, enable the feature `sqlx-0_8` or `sqlx-0_9`, and call `on_sqlx` in place of `on`.

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;

use std::time::Duration;

use serde::Serialize;
use tokio_postgres::GenericClient;

use crate::admin::export::{self, ImportedLetters};
use crate::admin::{bulk, redrive};
use crate::client::Vtq;
use crate::error::Result;
use crate::failure::{Failure, Reason, Record};
use crate::message::{Lease, Message, MessageId};
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::read::{self, ReadOptions};
use crate::queue::reschedule::{DueTime, RescheduleOutcome, reschedule, reschedule_by_key};
use crate::queue::result;
use crate::queue::send::{self, Outgoing, SendOptions, SendReport};
use crate::queue::settle::{self, Fate, Settled};
use crate::queue::step::{self, SignalOutcome};

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
pub use self::sqlx::{QueueOnSqlx, VtqOnSqlx};
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
pub use crate::sql::sqlx::{SqlxConnection, SqlxPool, SqlxTransaction};

/// A client or a transaction of tokio-postgres, or a handler's [`Transaction`](crate::worker::Transaction).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a client or a transaction of tokio-postgres",
    note = "for sqlx, call `on_sqlx(&mut tx)`; for the wrapper of a pool, dereference it, as in `on(&*tx)`"
)]
pub trait AsClient {
    /// The type that runs the statements.
    type Client: GenericClient;

    /// Returns the driver's client or transaction.
    fn as_client(&self) -> &Self::Client;
}

#[diagnostic::do_not_recommend]
impl<C: GenericClient> AsClient for C {
    type Client = C;

    fn as_client(&self) -> &C {
        self
    }
}

/// A queue bound to your own connection or transaction. Created by [`Queue::on`].
///
/// The methods behave like their counterparts on [`Queue`], but use neither the pool nor the statement limit. They take
/// effect when your transaction commits. Like any SQL error, an error aborts that transaction.
#[derive(Debug)]
pub struct QueueOn<'a, C> {
    client: &'a C,
    name: &'a QueueName,
}

impl Queue {
    /// Binds the queue to your own connection or transaction.
    pub fn on<'a, C: AsClient>(&'a self, client: &'a C) -> QueueOn<'a, C::Client> {
        QueueOn { client: client.as_client(), name: self.name() }
    }
}

/// Enqueues jobs on your own connection or transaction. Created by [`Vtq::on`].
#[derive(Debug)]
pub struct VtqOn<'a, C> {
    pub(crate) client: &'a C,
}

impl Vtq {
    /// Returns a handle that enqueues jobs on your own connection or transaction.
    pub fn on<'a, C: AsClient>(&self, client: &'a C) -> VtqOn<'a, C::Client> {
        VtqOn { client: client.as_client() }
    }
}

impl<C: GenericClient> QueueOn<'_, C> {
    /// As [`Queue::send`].
    pub async fn send(&self, message: &(impl Serialize + ?Sized)) -> Result<MessageId> {
        self.send_with(&Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// As [`Queue::send_with`].
    pub async fn send_with(&self, message: &Outgoing, options: &SendOptions) -> Result<MessageId> {
        send::send(self.client, self.name, message, options).await
    }

    /// As [`Queue::send_batch`].
    pub async fn send_batch(&self, messages: &[Outgoing], options: &SendOptions) -> Result<Vec<MessageId>> {
        send::send_batch(self.client, self.name, messages, options).await
    }

    /// As [`Queue::send_report`].
    pub async fn send_report(&self, message: &Outgoing, options: &SendOptions) -> Result<SendReport> {
        send::send_report(self.client, self.name, message, options).await
    }

    /// As [`Queue::send_batch_report`].
    pub async fn send_batch_report(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<SendReport>> {
        send::send_batch_report(self.client, self.name, messages, options).await
    }

    /// As [`Queue::read`]. The messages stay locked until the transaction ends, so no other session can read them. A
    /// rollback undoes the read.
    pub async fn read(&self, options: &ReadOptions) -> Result<Vec<Message>> {
        read::read(self.client, self.name, options).await
    }

    /// As [`Queue::peek`].
    pub async fn peek(&self, qty: usize) -> Result<Vec<Message>> {
        read::peek(self.client, self.name, qty).await
    }

    /// As [`Queue::ack`].
    pub async fn ack(&self, lease: Lease) -> Result<Settled> {
        Ok(settle::settled(lease, &self.ack_batch(&[lease]).await?))
    }

    /// As [`Queue::ack_with_result`].
    pub async fn ack_with_result(&self, lease: Lease, value: &(impl Serialize + ?Sized)) -> Result<Settled> {
        result::ack_with_result(self.client, self.name, lease, value).await
    }

    /// As [`Queue::ack_batch`].
    pub async fn ack_batch(&self, leases: &[Lease]) -> Result<Vec<MessageId>> {
        settle::ack(self.client, self.name, leases, None).await
    }

    /// As [`Queue::extend`].
    pub async fn extend(
        &self,
        leases: &[Lease],
        visibility_timeout: Option<Duration>,
    ) -> Result<Vec<MessageId>> {
        settle::extend(self.client, self.name, leases, visibility_timeout).await
    }

    /// As [`Queue::fail`].
    pub async fn fail(&self, lease: Lease, failure: &Failure) -> Result<Fate> {
        settle::fail(self.client, self.name, lease, failure).await
    }

    /// As [`Queue::defer`].
    pub async fn defer(&self, lease: Lease, delay: Duration, reason: Option<&str>) -> Result<Fate> {
        settle::defer(self.client, self.name, lease, delay, reason).await
    }

    /// As [`Queue::release`].
    pub async fn release(&self, leases: &[Lease], reason: Option<&str>) -> Result<Vec<MessageId>> {
        settle::release(self.client, self.name, leases, reason, None).await
    }

    /// As [`Queue::dead_letter`].
    pub async fn dead_letter(
        &self,
        lease: Lease,
        reason: Reason,
        failure: Option<&Failure>,
    ) -> Result<Settled> {
        let nothing = Record::default();
        let error = failure.map_or(&nothing, |failure| &failure.0.error);
        settle::dead_letter(self.client, self.name, lease, reason, error).await
    }

    /// As [`Queue::cancel`].
    pub async fn cancel(&self, id: MessageId) -> Result<bool> {
        bulk::cancel(self.client, self.name, id).await
    }

    /// As [`Queue::reschedule`].
    pub async fn reschedule(&self, id: MessageId, due: impl Into<DueTime>) -> Result<RescheduleOutcome> {
        reschedule(self.client, self.name, id, due.into()).await
    }

    /// As [`Queue::reschedule_by_key`], on this connection's shard.
    pub async fn reschedule_by_key(
        &self,
        unique_key: &str,
        due: impl Into<DueTime>,
    ) -> Result<(RescheduleOutcome, Option<MessageId>)> {
        reschedule_by_key(self.client, self.name, unique_key, due.into()).await
    }

    /// As [`Queue::run_now`].
    pub async fn run_now(&self, id: MessageId) -> Result<bool> {
        bulk::run_now(self.client, self.name, id).await
    }

    /// As [`Queue::signal`]. Until the transaction ends, no outcome can be recorded for the job.
    pub async fn signal(
        &self,
        id: MessageId,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<SignalOutcome> {
        step::signal(self.client, self.name, id, name, value).await
    }

    /// As [`Queue::signal_by_key`], on this connection's shard.
    pub async fn signal_by_key(
        &self,
        unique_key: &str,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(SignalOutcome, Option<MessageId>)> {
        step::signal_by_key(self.client, self.name, unique_key, name, value).await
    }

    /// As [`Queue::redrive`].
    pub async fn redrive(&self, id: MessageId, delay: Option<Duration>) -> Result<bool> {
        redrive::redrive(self.client, self.name, id, delay).await
    }

    /// As [`Queue::dlq_import`].
    pub async fn dlq_import(&self, letters: &[Outgoing]) -> Result<ImportedLetters> {
        export::dlq_import(self.client, self.name, letters).await
    }
}
