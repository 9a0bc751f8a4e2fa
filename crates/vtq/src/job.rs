//! Jobs: typed messages that define their queue, their options and their handler.

// rustdoc lists the methods of `Vtq` in this order.
mod create;
mod enqueue;
mod result;

mod declared;
mod keys;
pub(crate) mod kindless;
pub(crate) mod messages;
mod published;
mod register;
mod sample;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;

use std::future::Future;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::enqueue::job_json;
pub use self::keys::JobKeys;
pub use self::result::JobWithResult;
use crate::failure::Failure;
use crate::queue::options::QueueOptions;
use crate::queue::send::SendOptions;
use crate::worker::Context;

/// A typed message that defines its queue, its options and its handler.
///
/// [`Vtq::create`](crate::Vtq::create) creates the queue, [`Vtq::enqueue`](crate::Vtq::enqueue) sends a job, and
/// [`WorkerBuilder::job`](crate::worker::WorkerBuilder::job) runs it. A job may run more than once, so it must be
/// idempotent. Job types can share a queue if each has a different [`KIND`](Self::KIND). For a job that returns a value,
/// implement [`JobWithResult`] instead.
///
/// Write a job without arguments as `struct Report {}`. A worker with `struct Report;` would reject the fields that a
/// later version adds.
///
/// # Examples
/// ```no_run
/// use vtq::{Context, Failure, Job, JobKeys, SendOptions, Vtq, Worker};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Charge { order: i64, cents: i64 }
///
/// struct Card;
/// impl Card {
///     async fn charge(&self, order: i64, cents: i64) -> std::io::Result<()> { Ok(()) }
/// }
///
/// impl Job for Charge {
///     const QUEUE: &'static str = "payments";
///     const KIND: Option<&'static str> = Some("charge");
///     type State = Card;
///
///     fn send_defaults() -> SendOptions {
///         SendOptions::new().max_attempts(8)
///     }
///
///     fn job_keys(&self) -> JobKeys {
///         JobKeys::new().unique(format!("charge/{}", self.order))
///     }
///
///     async fn run(self, card: &Card, _: Context) -> Result<(), Failure> {
///         card.charge(self.order, self.cents).await?;
///         Ok(())
///     }
/// }
///
/// # async fn example() -> vtq::Result<()> {
/// let vtq = Vtq::connect_from_env().await?;
/// vtq.create::<Charge>().await?;
/// vtq.enqueue(&Charge { order: 7, cents: 1200 }).await?;
/// Worker::builder(&vtq).job::<Charge>(Card).build()?.run(vtq::shutdown_signal()).await?;
/// # Ok(()) }
/// ```
pub trait Job: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The queue name.
    const QUEUE: &'static str;

    /// The job kind, which distinguishes the job types of one queue. It is sent in the header
    /// [`KIND_HEADER`](crate::KIND_HEADER). Use `None` only for a type whose messages must have no
    /// kind, such as those for a worker that knows none.
    ///
    /// A message without a kind runs as the job type without a kind. If this process has used no such type for the queue,
    /// the message runs as the worker's only type for it, with a warning, unless another live worker has a different type.
    ///
    /// A worker defers any other message that it has no job type for, because a newer worker may have one. After about an
    /// hour, each attempt fails with the class `UnknownKind`.
    const KIND: Option<&'static str>;

    /// The state that all jobs of this type share, such as connections, clients or settings. Use `()` if there is none.
    type State: Send + Sync + 'static;

    /// Returns the options of the whole queue that differ from the defaults, such as its rate limit or its priority levels.
    fn options() -> QueueOptions {
        QueueOptions::new()
    }

    /// Returns the options of each job of this type, such as its attempts, backoff, timeout and priority.
    ///
    /// Every way to enqueue the type applies them, and a call's options override them one by one. They are stored with
    /// each message, so they do not affect the other types of the queue. A priority must be one of the queue's
    /// [levels](QueueOptions::priorities).
    ///
    /// [Schedules](crate::schedule::Schedule::job), [follow-ups](crate::batch::FollowUp::job) and
    /// [subscriptions](crate::topic::Subscription::job) reject the options that they cannot apply.
    /// [`keep_result`](SendOptions::keep_result) applies only to the calls that return the job's ID.
    fn send_defaults() -> SendOptions {
        SendOptions::new()
    }

    /// Returns the keys of this job. A call's keys override them.
    ///
    /// A [child job](Context::start) cannot have a unique key, and a [follow-up](crate::batch::FollowUp) cannot have any.
    /// A [subscription](crate::topic::Subscription::job) rejects a type that implements this method.
    fn job_keys(&self) -> JobKeys {
        JobKeys::undeclared()
    }

    /// Processes the job.
    ///
    /// After an error or a panic, the job is retried with its backoff. Return [`Failure::permanent`] to dead-letter it,
    /// [`Failure::retry_after`] to choose the delay, or [`Failure::defer`] to postpone it. A long job should call
    /// [`Context::check_cancelled`]. If it does not finish within the grace period after a cancellation, its future is
    /// dropped.
    fn run(self, state: &Self::State, context: Context) -> impl Future<Output = Result<(), Failure>> + Send;
}
