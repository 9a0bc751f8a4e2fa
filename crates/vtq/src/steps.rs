//! Steps: jobs that resume where they stopped, sleep, and wait without a worker.
//!
//! A *step* is a named value that belongs to a message and is written once. Each delivery runs the handler from the top, and
//! finished steps return their stored values. A sleep or a wait *suspends* the job, which frees its slot and uses no attempt.
//! The wait then never resolves: the worker drops the handler's future, once its concurrent steps are saved.
//!
//! ```
//! use std::time::Duration;
//! use vtq::{Context, Failure, testing::Delivery};
//!
//! async fn fulfil(order: i64, context: Context) -> Result<(), Failure> {
//!     let payment: String = context.step("charge", || charge(order)).await?;
//!     context.sleep("cool off", Duration::from_secs(3600)).await?;
//!     let approver: String = context.wait("approved", Duration::from_secs(86_400)).await?;
//!     context.set_result(&(payment, approver));
//!     Ok(())
//! }
//! # async fn charge(order: i64) -> std::io::Result<String> { Ok(format!("pay-{order}")) }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let delivery = Delivery::of(&7).step("approved", "ann");
//! fulfil(7, delivery.context()).await.unwrap();
//! assert_eq!(delivery.result(), Some(serde_json::json!(["pay-7", "ann"])));
//! # }
//! ```
//!
//! A wait returns an error of the class `Suspended` only where no worker can drop it: with a [test](crate::testing)
//! context, in a [batch handler](crate::worker::batch_fn), and in a spawned task that outlives its handler.
//!
//! The methods are on [`Context`]. [`Queue::signal`] sends a signal, and [`Queue::steps`] lists a job's steps.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::error::Result;
use crate::failure::Failure;
use crate::job::messages::members;
use crate::job::{Job, JobWithResult};
use crate::message::{BatchId, MessageId};
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::send::SendOptions;
use crate::queue::send::description::standalone;
use crate::queue::step;
use crate::sql::call;
use crate::sql::wire::RawJson;
use crate::worker::Context;

pub use crate::failure::FailedStep;
pub use crate::queue::step::{ChildFailure, SignalOutcome};
#[doc(hidden)]
pub use crate::queue::step::{StepRequest, Suspension};
#[doc(hidden)]
pub use crate::worker::StepRefusal;
#[doc(inline)]
pub use crate::worker::{CHILD_FAILED, CallOptions, OnTimeout, STEP_FAILED, StepOptions, TIMED_OUT};

/// A step of a queued message or a dead letter.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Step {
    /// The name that the handler or the signal has given it.
    pub name: String,
    /// `checkpoint`, `failure`, `sleep`, `signal`, `children` or `any`.
    pub kind: String,
    /// `open`, `done`, `timed_out` or `failed`.
    pub state: String,
    /// The value, once the step is done.
    #[debug(skip)]
    pub value: Option<Box<RawValue>>,
    /// Why it has timed out or failed.
    pub error: Option<String>,
    /// When it was added.
    pub created_at: DateTime<Utc>,
    /// When it stopped being open.
    pub ended_at: Option<DateTime<Utc>>,
    /// Its timeout, the end of a sleep, or its next try.
    pub due_at: Option<DateTime<Utc>>,
    /// Whether the message is suspended until this step ends.
    pub is_waiting: bool,
    /// The batch of its child jobs.
    pub batch_id: Option<BatchId>,
}

/// Steps and signals.
impl Queue {
    /// Sends a named value to a job, before or while it [waits](Context::wait) for that name. Dead letters accept signals too.
    ///
    /// # SQL
    /// `vtq.signal`
    pub async fn signal(
        &self,
        id: MessageId,
        name: &str,
        value: &(impl Serialize + Sync + ?Sized),
    ) -> Result<SignalOutcome> {
        let client = self.vtq.of_id(id).await?.client().await?;
        client.bounded("send a signal", step::signal(&*client, self.name(), id, name, value)).await
    }

    /// Like [`signal`](Self::signal), for the newest queued message with this unique key, or else the newest dead letter.
    /// Also returns that message's ID.
    ///
    /// # SQL
    /// `vtq.signal_by_key`
    pub async fn signal_by_key(
        &self,
        unique_key: &str,
        name: &str,
        value: &(impl Serialize + Sync + ?Sized),
    ) -> Result<(SignalOutcome, Option<MessageId>)> {
        let client = self.vtq.shard_for(Some(unique_key)).await?.client().await?;
        let sending = step::signal_by_key(&*client, self.name(), unique_key, name, value);
        client.bounded("send a signal", sending).await
    }

    /// Returns the steps of a queued message or a dead letter, oldest first.
    ///
    /// # SQL
    /// `vtq.steps`
    pub async fn steps(&self, id: MessageId) -> Result<Vec<Step>> {
        const WHAT: &str = "list the steps of a message";
        let shard = self.vtq.of_id(id).await?;
        let rows = shard.rows(WHAT, "SELECT * FROM vtq.steps($1, $2)", &[&self.name().as_str(), &id]).await?;
        let step = |row| {
            Ok(Step {
                name: call::column(row, "name", WHAT)?,
                kind: call::column(row, "kind", WHAT)?,
                state: call::column(row, "state", WHAT)?,
                value: call::column::<Option<RawJson>>(row, "value", WHAT)?.map(|json| json.0),
                error: call::column(row, "error", WHAT)?,
                created_at: call::column(row, "created_at", WHAT)?,
                ended_at: call::column(row, "ended_at", WHAT)?,
                due_at: call::column(row, "due_at", WHAT)?,
                is_waiting: call::column(row, "is_waiting", WHAT)?,
                batch_id: call::column(row, "batch_id", WHAT)?,
            })
        };
        rows.iter().map(step).collect()
    }
}

/// Child jobs.
impl Context {
    /// Like [`call`](Self::call), for jobs that declare the type of their results.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_for_results<J: JobWithResult>(
        &self,
        name: &str,
        jobs: &[J],
    ) -> Result<Vec<J::Output>, Failure> {
        self.call(name, jobs).await
    }

    /// Like [`call_with`](Self::call_with), for jobs that declare the type of their results.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_for_results_with<J: JobWithResult>(
        &self,
        name: &str,
        jobs: &[J],
        options: &CallOptions,
    ) -> Result<Vec<J::Output>, Failure> {
        self.call_with(name, jobs, options).await
    }

    /// Runs jobs as children, and returns their [results](Self::set_result) in order. The job is suspended until then, for
    /// up to 7 days. This is [`start`](Self::start) followed by [`wait`](Self::wait).
    ///
    /// If a later delivery lists the same jobs in another order, each result is in the place of its job.
    ///
    /// # Errors
    /// As those methods. A permanent failure if a later delivery lists other jobs, so that some would get another's result.
    pub async fn call<J: Job, T: DeserializeOwned>(&self, name: &str, jobs: &[J]) -> Result<Vec<T>, Failure> {
        self.call_with(name, jobs, &CallOptions::new()).await
    }

    /// Like [`call`](Self::call), with a timeout that can cancel the children.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_with<J: Job, T: DeserializeOwned>(
        &self,
        name: &str,
        jobs: &[J],
        options: &CallOptions,
    ) -> Result<Vec<T>, Failure> {
        self.start(name, jobs, &SendOptions::new()).await?;
        self.wait_for(name, "signal", options.timeout, None, options.on_timeout).await
    }

    /// Sends up to 10000 jobs as children, unless an earlier delivery has sent them under this name. The options
    /// override their type's [defaults](Job::send_defaults) one by one.
    ///
    /// # Errors
    /// As [`step`](Self::step). Children cannot have a unique key, a batch, or the group of their parent.
    pub async fn start<J: Job>(&self, name: &str, jobs: &[J], options: &SendOptions) -> Result<(), Failure> {
        let queue = QueueName::new(J::QUEUE)?;
        let (messages, options) = members(jobs, options)?;
        let children = standalone(&queue, &messages, &options)?;
        self.start_children(name, children, digest(jobs)).await
    }
}

/// Identifies each child by its queue, kind and payload. Returns `None` for an empty list.
fn digest<J: Job>(jobs: &[J]) -> Option<String> {
    let hash = |job: &J| {
        let mut call = serde_json::to_value((J::QUEUE, J::KIND, job)).ok()?;
        // The order of a `HashMap` differs in each delivery.
        call.sort_all_objects();
        Some(format!("{:x}", u64::from_be_bytes(*Sha256::digest(call.to_string()).first_chunk()?)))
    };
    jobs.first()?;
    Some(jobs.iter().map(hash).collect::<Option<Vec<_>>>()?.join(" "))
}
