//! Queue operations on a sqlx connection or transaction.

use serde::Serialize;

use crate::admin::bulk;
use crate::client::Vtq;
use crate::error::Result;
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::queue::reschedule::{DueTime, RescheduleOutcome, reschedule, reschedule_by_key};
use crate::queue::send::{self, Outgoing, SendOptions, SendReport};
use crate::queue::settle::{self, Settled};
use crate::queue::step::{self, SignalOutcome};
use crate::queue::{Queue, result};
use crate::sql::sqlx::{Sqlx, SqlxConnection};

/// A queue bound to a sqlx connection or transaction. Created by [`Queue::on_sqlx`].
///
/// The methods take effect when your transaction commits. Like any SQL error, an error aborts that transaction.
#[derive(Debug)]
pub struct QueueOnSqlx<'a, C> {
    pub(crate) connection: &'a mut C,
    pub(crate) name: &'a QueueName,
}

/// Enqueues and signals jobs on a sqlx connection or transaction. Created by [`Vtq::on_sqlx`].
#[derive(Debug)]
pub struct VtqOnSqlx<'a, C> {
    pub(crate) connection: &'a mut C,
}

impl Vtq {
    /// Returns a handle that enqueues jobs on a sqlx connection or transaction. Requires the feature `sqlx-0_8` or
    /// `sqlx-0_9`.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(feature = "sqlx-0_8")] mod example { use sqlx_0_8 as sqlx;
    /// async fn order(vtq: &vtq::Vtq, pool: &sqlx::PgPool, charge: &impl vtq::Job) -> anyhow::Result<()> {
    ///     let mut tx = pool.begin().await?;
    ///     sqlx::query("INSERT INTO purchase (id) VALUES (7)").execute(&mut *tx).await?;
    ///     vtq.on_sqlx(&mut tx).enqueue(charge).await?;
    ///     Ok(tx.commit().await?)
    /// }
    /// # }
    /// ```
    pub fn on_sqlx<'a, C: SqlxConnection>(&self, connection: &'a mut C) -> VtqOnSqlx<'a, C> {
        VtqOnSqlx { connection }
    }
}

impl<C: SqlxConnection> VtqOnSqlx<'_, C> {
    pub(crate) fn driver(&mut self) -> Sqlx<'_> {
        Sqlx::new(self.connection)
    }
}

impl Queue {
    /// Binds the queue to a sqlx connection or transaction. Requires the feature `sqlx-0_8` or `sqlx-0_9`.
    ///
    /// Its `send` methods do not send the [kind](crate::Job::KIND) of a job. For jobs, use [`Vtq::on_sqlx`].
    pub fn on_sqlx<'a, C: SqlxConnection>(&'a self, connection: &'a mut C) -> QueueOnSqlx<'a, C> {
        QueueOnSqlx { connection, name: self.name() }
    }
}

impl<C: SqlxConnection> QueueOnSqlx<'_, C> {
    /// As [`Queue::send`].
    pub async fn send(&mut self, message: &(impl Serialize + ?Sized)) -> Result<MessageId> {
        self.send_with(&Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// As [`Queue::send_with`].
    pub async fn send_with(&mut self, message: &Outgoing, options: &SendOptions) -> Result<MessageId> {
        Ok(self.send_report(message, options).await?.id)
    }

    /// As [`Queue::send_batch`].
    pub async fn send_batch(
        &mut self,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<MessageId>> {
        Ok(self.send_batch_report(messages, options).await?.iter().map(|report| report.id).collect())
    }

    /// As [`Queue::send_report`].
    pub async fn send_report(&mut self, message: &Outgoing, options: &SendOptions) -> Result<SendReport> {
        send::send_report(&Sqlx::new(self.connection), self.name, message, options).await
    }

    /// As [`Queue::send_batch_report`].
    pub async fn send_batch_report(
        &mut self,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<SendReport>> {
        send::send_batch_report(&Sqlx::new(self.connection), self.name, messages, options).await
    }

    /// As [`Queue::ack`]. In a handler, prefer [`Context::done_in_sqlx`](crate::Context::done_in_sqlx).
    pub async fn ack(&mut self, lease: Lease) -> Result<Settled> {
        Ok(settle::settled(
            lease,
            &settle::ack(&Sqlx::new(self.connection), self.name, &[lease], None).await?,
        ))
    }

    /// As [`Queue::ack_with_result`].
    pub async fn ack_with_result(
        &mut self,
        lease: Lease,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Settled> {
        result::ack_with_result(&Sqlx::new(self.connection), self.name, lease, value).await
    }

    /// As [`Queue::cancel`].
    pub async fn cancel(&mut self, id: MessageId) -> Result<bool> {
        bulk::cancel(&Sqlx::new(self.connection), self.name, id).await
    }

    /// As [`Queue::reschedule`].
    pub async fn reschedule(&mut self, id: MessageId, due: impl Into<DueTime>) -> Result<RescheduleOutcome> {
        reschedule(&Sqlx::new(self.connection), self.name, id, due.into()).await
    }

    /// As [`Queue::reschedule_by_key`], on this connection's shard.
    pub async fn reschedule_by_key(
        &mut self,
        unique_key: &str,
        due: impl Into<DueTime>,
    ) -> Result<(RescheduleOutcome, Option<MessageId>)> {
        reschedule_by_key(&Sqlx::new(self.connection), self.name, unique_key, due.into()).await
    }

    /// As [`Queue::signal`]. Until the transaction ends, no outcome can be recorded for the job.
    pub async fn signal(
        &mut self,
        id: MessageId,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<SignalOutcome> {
        step::signal(&Sqlx::new(self.connection), self.name, id, name, value).await
    }

    /// As [`Queue::signal_by_key`]. Until the transaction ends, no outcome can be recorded for the job.
    pub async fn signal_by_key(
        &mut self,
        unique_key: &str,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(SignalOutcome, Option<MessageId>)> {
        step::signal_by_key(&Sqlx::new(self.connection), self.name, unique_key, name, value).await
    }
}
