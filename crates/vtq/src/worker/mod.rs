//! Workers, which read messages and run their handlers.
//!
//! A [`Worker`] runs one or more worker pools. Each [`Capsule`] is a pool with its queues, its handler and its
//! concurrency. A handler is a [`Job`](crate::Job), or a closure passed to [`json`], [`handler_fn`] or [`batch_fn`].
//!
//! Handlers run on the caller's runtime. The worker reads messages, extends leases and records outcomes on a dedicated
//! thread.

mod attempt;
mod availability;
mod backoff;
mod builder;
mod connection;
mod dead_letters;
mod ending;
mod engine;
mod event;
mod fetch;
mod handler;
mod health;
mod lending;
mod listen;
mod log;
mod maintain;
mod mutex;
mod notice;
mod other_kinds;
mod panic;
mod pattern;
mod plans;
mod run;
mod schedule;
mod settle;
mod shards;
mod shared;
mod stall;
mod upkeep;
mod watch;

pub use attempt::CancelCause;
pub(crate) use attempt::Event;
#[doc(hidden)]
pub use attempt::Location;
#[doc(hidden)]
pub use availability::Availability;
pub use builder::{Capsule, WakeUp, WorkerBuilder};
pub use ending::Ending;
pub use event::WorkerEvent;
pub use handler::batch::batch_fn;
pub use handler::context::Context;
#[doc(hidden)]
pub use handler::kind::select_kind;
pub use handler::middleware::Next;
pub use handler::outcome::{IntoOutcome, Outcome};
pub(crate) use handler::record::AttemptRecord;
#[doc(hidden)]
pub use handler::record::Blame;
#[doc(hidden)]
pub use handler::remote::{ISOLATED_PROCESSES, Readiness};
pub use handler::transaction::Transaction;
pub(crate) use handler::typed;
pub use handler::{Handler, handler_fn, json};
#[doc(hidden)]
pub use handler::{
    step_errors::{CHILD_FAILED, STEP_FAILED, TIMED_OUT},
    step_options::{CallOptions, OnTimeout, StepOptions},
    step_store::StepRefusal,
};
pub use health::{Condition, WorkerHealth};
#[doc(hidden)]
pub use pattern::QueuePattern;
pub use shared::stopped::Stopped;

use std::future::Future;

use crate::client::Vtq;
use crate::error::Result;

/// Reads messages, runs their handlers, and records the outcomes. Created by [`Worker::builder`].
///
/// # Examples
/// ```no_run
/// use vtq::Vtq;
/// use vtq::worker::{Capsule, Worker, json};
///
/// #[derive(serde::Deserialize)]
/// struct Order { id: u64 }
///
/// # async fn example() -> vtq::Result<()> {
/// let vtq = Vtq::connect_from_env().await?;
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
    /// Validates the settings and creates the worker.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) names the setting, the value and the rule.
    pub fn build(self) -> Result<Worker> {
        self.check()?;
        Ok(Worker { builder: self.apply_middleware(), health: WorkerHealth::default() })
    }
}

impl Worker {
    /// Creates a builder to configure a worker.
    ///
    /// With [shards](Vtq::sharded), the worker reads from all of them, and a worker pool's concurrency is the total
    /// across shards.
    pub fn builder(vtq: &Vtq) -> WorkerBuilder {
        WorkerBuilder::new(vtq.clone())
    }

    /// Returns a handle that reports the worker's health, also while it runs.
    pub fn health(&self) -> WorkerHealth {
        self.health.clone()
    }

    /// Runs until `shutdown` completes, and then waits up to the drain timeout for running handlers.
    ///
    /// If the database is unavailable, at startup or later, the worker reconnects with backoff.
    ///
    /// # Errors
    /// Only permanent errors: an invalid configuration, a queue that does not exist at the start, or a schema that does
    /// not match this library. [`ErrorKind::Stuck`](crate::ErrorKind::Stuck) if handlers that block their threads keep
    /// the worker from processing messages. Dropping the runtime would wait for them, so call [`std::process::exit`].
    /// The worker also logs its error, as the event `failed`.
    /// # Cancel safety
    /// Dropping the future stops the worker immediately. Running handlers are cancelled and dropped without a grace
    /// period, and no other handler starts. The messages are redelivered when their leases expire.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send) -> Result<Stopped> {
        let Self { mut builder, health } = self;
        panic::record_locations();
        let hooks = dead_letters::Runner::start(&mut builder);
        let stopped = shards::run(builder, &health, std::pin::pin!(shutdown)).await;
        if let Err(error) = &stopped {
            log::failed(error);
        }
        if let Some(hooks) = hooks {
            hooks.finish().await;
        }
        stopped
    }
}
