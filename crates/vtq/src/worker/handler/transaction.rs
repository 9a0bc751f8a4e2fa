//! A handler's transaction, which commits its writes and the acknowledgement atomically.

use std::ops::Deref;
use std::time::Duration;

use tokio_postgres::Client;

use crate::client::{HandlerClient, Vtq};
use crate::duration::brief;
use crate::error::{Error, ErrorKind, Result};
use crate::message::Lease;
use crate::name::QueueName;
use crate::queue::on::AsClient;
use crate::queue::{result, settle, step};
use crate::sql::call::Driver;
use crate::worker::handler::context::Context;
use crate::worker::handler::record::AttemptRecord;

/// How long the rollback of a dropped transaction may take before its connection is closed instead.
const ROLLBACK_LIMIT: Duration = Duration::from_secs(2);

/// A handler's transaction. Created by [`Context::transaction`].
///
/// It dereferences to the driver's client, so you can run statements on it. [`done`](Self::done) acknowledges the
/// message and commits. If the transaction is dropped first, for example by `?`, it is rolled back and the message is
/// not acknowledged.
#[derive(derive_more::Debug)]
#[must_use = "a transaction that is dropped is rolled back"]
pub struct Transaction {
    /// `None` once the transaction has ended.
    #[debug(skip)]
    client: Option<HandlerClient>,
    queue: QueueName,
    lease: Lease,
    worker: i32,
    #[debug(skip)]
    record: AttemptRecord,
    /// Whether it counts in the attempt's `transaction_ct`.
    is_counted: bool,
}

impl Context {
    /// Begins a transaction on a pooled connection, for the handler's writes to this database.
    ///
    /// The isolation level is READ COMMITTED. The worker keeps the message's lease while the transaction is open,
    /// regardless of the visibility timeout. Change settings only with `SET LOCAL`, because the connection returns to
    /// the pool.
    ///
    /// Up to 32 handlers can have a transaction concurrently, or as many as a custom
    /// [`pool_size`](crate::ConnectOptions::pool_size) allows. Further calls wait, so a second transaction in the same
    /// attempt may wait indefinitely. The wait fails after the [`pool_timeout`](crate::ConnectOptions::pool_timeout) only
    /// if no transaction has begun in that time, and the handler has steps that it does not poll.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn charge(order: i64, context: vtq::Context) -> vtq::Result<(), vtq::Failure> {
    /// let tx = context.transaction().await?;
    /// tx.execute("INSERT INTO receipt (order_id) VALUES ($1)", &[&order]).await?;
    /// tx.done().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the database is unavailable. Returns [`ErrorKind::Refused`] for a test context, which has no database.
    pub async fn transaction(&self) -> Result<Transaction> {
        let mut transaction = self.begin().await?;
        transaction.is_counted = true;
        self.record.output().transaction_ct += 1;
        Ok(transaction)
    }

    pub(super) async fn begin(&self) -> Result<Transaction> {
        let Some(run) = &self.run else {
            return Err(Error::new(
                ErrorKind::Refused,
                "cannot begin a transaction: this context was made for a test and has no database",
            ));
        };
        let client = tokio::select! {
            biased;
            client = run.vtq.begin_for_handler() => client?,
            error = self.until_deadlocked(&run.vtq) => return Err(error),
        };
        Ok(Transaction {
            client: Some(client),
            queue: self.queue.clone(),
            lease: self.lease,
            worker: run.worker,
            record: self.record.clone(),
            is_counted: false,
        })
    }

    /// Completes if the pool's connections seem to be held by steps that cannot end while this handler waits for one.
    async fn until_deadlocked(&self, vtq: &Vtq) -> Error {
        loop {
            let waited = vtq.until_transactions_stall().await;
            if let Some(gate) = &self.gate
                && gate.has_step_set_aside().await
            {
                let message = format!(
                    "cannot begin a transaction: none of the pool's connections has become free in {}, and this handler \
                    has steps that it does not poll, as in a buffered stream. Run fewer steps concurrently, or raise `pool_size`",
                    brief(waited)
                );
                return Error::new(ErrorKind::Timeout, message);
            }
        }
    }
}

impl Transaction {
    /// Acknowledges the message and commits the transaction, atomically.
    ///
    /// The handler's return value is then ignored.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Refused`] if the message was redelivered, cancelled or suspended, or if a
    /// [`JobWithResult`](crate::JobWithResult) has not set its result. Otherwise it returns the database's error. Nothing
    /// is committed after an error, unless the connection was lost during the commit.
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, the commit may still succeed.
    pub async fn done(mut self) -> Result<()> {
        acknowledge(&self.client().caller(), &self.queue, self.lease, self.worker, &self.record).await?;
        self.end().await?;
        self.record.settle();
        Ok(())
    }

    /// Commits the transaction without acknowledging the message. The handler's return value decides the outcome.
    ///
    /// # Errors
    /// Returns the database's error, including when an earlier statement in the transaction failed. Nothing is
    /// committed in that case.
    pub async fn commit(mut self) -> Result<()> {
        self.end().await
    }

    pub(super) async fn save_step(&self, name: &str, value: &str) -> Result<step::Saved> {
        step::save(&self.client().caller(), &self.queue, self.lease, (name, value), self.worker).await
    }

    fn client(&self) -> &HandlerClient {
        self.client.as_ref().expect("a transaction has its client until it has ended")
    }

    async fn end(&mut self) -> Result<()> {
        self.client().commit().await?;
        self.client.take().expect("a transaction ends once").release();
        Ok(())
    }
}

/// Acknowledges an attempt's message with its result. After an error, the transaction must roll back.
pub(super) async fn acknowledge(
    client: &impl Driver,
    queue: &QueueName,
    lease: Lease,
    worker: i32,
    record: &AttemptRecord,
) -> Result<()> {
    if record
        .output()
        .steps
        .as_ref()
        .is_some_and(|steps| steps.suspension.is_some() || steps.errors.fatal.is_some())
    {
        let message = format!(
            "message {} of queue `{queue}` is suspended, or a step has ended its delivery, so the transaction is rolled back",
            lease.id
        );
        return Err(Error::new(ErrorKind::Refused, message));
    }
    let result = record.output().result.clone();
    if result.is_none() && record.output().owes_result {
        let message = format!(
            "message {} of queue `{queue}` would be completed without its result, so the transaction is rolled back: \
            call `Context::set_result` first",
            lease.id
        );
        return Err(Error::new(ErrorKind::Refused, message));
    }
    let settled = match result {
        Some(value) => result::ack_results(client, queue, &[(lease, &value)], worker).await?,
        None => settle::ack(client, queue, &[lease], Some(worker)).await?,
    };
    if settled.is_empty() {
        let id = lease.id;
        return Err(Error::new(
            ErrorKind::Refused,
            format!(
                "message {id} of queue `{queue}` was redelivered or cancelled, so the transaction is rolled back"
            ),
        ));
    }
    Ok(())
}

impl AsClient for Transaction {
    type Client = Client;

    fn as_client(&self) -> &Client {
        self
    }
}

impl Deref for Transaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client()
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.record.output().transaction_ct -= u32::from(self.is_counted);
        if let Some(client) = self.client.take() {
            client.roll_back(ROLLBACK_LIMIT);
        }
    }
}
