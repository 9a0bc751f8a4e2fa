//! The worker: one engine (fetch, heartbeat, settle, listen) on a thread of its own, handlers on the caller's runtime.

mod builder;
mod connection;
mod engine;
mod event;
mod fetch;
mod handler;
mod health;
mod listen;
mod log;
mod maintain;
mod mutex;
mod notice;
mod run;
mod schedule;
mod settle;
mod shards;
mod shared;
mod trouble;
mod upkeep;

pub use builder::{Capsule, WakeUp, WorkerBuilder};
pub use event::{Ending, WorkerEvent};
pub use handler::batch::batch_fn;
pub(crate) use handler::cancel::Cancel;
pub use handler::cancel::CancelCause;
pub use handler::context::Context;
pub use handler::outcome::{IntoOutcome, Outcome};
pub use handler::transaction::Transaction;
pub(crate) use handler::typed;
pub use handler::{Handler, handler_fn, json};
pub use health::{Condition, WorkerHealth};
pub(crate) use listen::hears;
pub use shared::stopped::Stopped;

use std::future::Future;

use crate::connect::Vtq;
use crate::error::Result;

/// Reads messages, runs handlers for them, and settles each message as its handler says. Made by [`Worker::builder`].
///
/// # Examples
/// ```no_run
/// use vtq::{Capsule, Vtq, Worker, json};
///
/// #[derive(serde::Deserialize)]
/// struct Order { id: u64 }
///
/// # async fn example() -> vtq::Result<()> {
/// let vtq = Vtq::connect("postgres://localhost/shop").await?;
/// let orders = Capsule::new(["orders"], json(|order: Order, _| async move { println!("{}", order.id) }));
/// let worker = Worker::builder(&vtq).capsule(orders.concurrency(16)).build()?;
/// worker.run(std::future::pending()).await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Worker {
    builder: WorkerBuilder,
    health: WorkerHealth,
}

impl WorkerBuilder {
    /// Checks the settings, and makes the worker.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) names the setting, the value and the rule.
    pub fn build(self) -> Result<Worker> {
        self.check()?;
        Ok(Worker { builder: self, health: WorkerHealth::default() })
    }
}

impl Worker {
    /// Makes a builder to configure a worker.
    ///
    /// On [shards](Vtq::sharded) the worker serves all of them, and a capsule's concurrency is the total over all shards.
    pub fn builder(vtq: &Vtq) -> WorkerBuilder {
        WorkerBuilder::new(vtq.clone())
    }

    /// Returns a handle that reports the worker's health, also while it runs.
    pub fn health(&self) -> WorkerHealth {
        self.health.clone()
    }

    /// Runs until `shutdown` ends, and then until the handlers that run have ended or the drain timeout has.
    ///
    /// The database may be away at the start and at any time: the worker backs off, and carries on when it is back.
    ///
    /// # Errors
    /// Only permanent errors: an invalid configuration, a queue that does not exist at the start, or a schema that does
    /// not match this library.
    /// # Cancel safety
    /// Dropping the future ends the worker at once: its messages come back when their visibility timeout lapses.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send) -> Result<Stopped> {
        shards::run(self.builder, &self.health, shutdown).await
    }
}
