//! A handler's own transaction: what it writes and the end of its message commit together, or not at all.

use std::ops::Deref;
use std::time::Duration;

use tokio_postgres::Client;

use crate::connect::HandlerClient;
use crate::error::{Error, ErrorKind, Result};
use crate::message::Lease;
use crate::name::QueueName;
use crate::queue::settle;
use crate::worker::handler::cancel::Cancel;
use crate::worker::handler::context::Context;

/// How long the rollback of a dropped transaction may take before its connection is closed instead.
const ROLLBACK_LIMIT: Duration = Duration::from_secs(2);

/// A transaction of a handler. Made by [`Context::transaction`].
///
/// It derefs to the driver's client, so that statements run on it as on any other connection. [`done`](Self::done)
/// settles the message and commits. Dropped before that, as by `?`, it is rolled back, and the message is as if it had
/// not been touched.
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
    cancel: Cancel,
}

impl Context {
    /// Begins a transaction on a connection of the pool, for what the handler writes to this database.
    ///
    /// Its level is READ COMMITTED. The message stays with this run for as long as the transaction takes, whatever its
    /// visibility timeout is. Up to 32 handlers can have a transaction at once, or as many as a custom
    /// [`pool_size`](crate::ConnectOptions::pool_size) leaves room for; further calls wait. So a second transaction in
    /// the same run may wait for ever. Change settings only with `SET LOCAL`, because the connection goes back to the
    /// pool.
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
    /// When the database cannot be reached; [`ErrorKind::Refused`] for a test context, which has no database.
    pub async fn transaction(&self) -> Result<Transaction> {
        let Some(run) = &self.run else {
            return Err(Error::new(
                ErrorKind::Refused,
                "this context was made for a test and has no database, so it can begin no transaction",
            ));
        };
        let client = run.vtq.begin_for_handler().await?;
        Ok(Transaction {
            client: Some(client),
            queue: self.queue.clone(),
            lease: self.lease,
            worker: run.worker,
            cancel: self.cancel.clone(),
        })
    }
}

impl Transaction {
    /// Settles the message as done and commits, with all that was written here.
    ///
    /// What the handler returns afterwards is ignored.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] when the message was delivered again or cancelled meanwhile; otherwise the database's
    /// error. Nothing is committed then, except that a commit during which the connection broke may have succeeded.
    /// # Cancel safety
    /// None: a commit whose future was dropped may have happened.
    pub async fn done(mut self) -> Result<()> {
        let (queue, lease) = (&self.queue, self.lease);
        let settled = settle::ack(&self.client().caller(), queue, &[lease], Some(self.worker)).await?;
        if settled.is_empty() {
            let id = lease.id;
            return Err(Error::new(
                ErrorKind::Refused,
                format!(
                    "message {id} of queue `{queue}` was delivered again or cancelled: nothing is committed"
                ),
            ));
        }
        self.end().await?;
        self.cancel.settle();
        Ok(())
    }

    /// Commits the transaction without settling the message; the handler's return value settles it.
    ///
    /// # Errors
    /// The database's error, also if an earlier statement of the transaction failed; nothing is committed then.
    pub async fn commit(mut self) -> Result<()> {
        self.end().await
    }

    fn client(&self) -> &HandlerClient {
        self.client.as_ref().expect("a transaction has its client until it has ended")
    }

    async fn end(&mut self) -> Result<()> {
        self.client().commit().await?;
        self.client.take().expect("a transaction ends once").give_back();
        Ok(())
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
        if let Some(client) = self.client.take() {
            client.roll_back(ROLLBACK_LIMIT);
        }
    }
}
