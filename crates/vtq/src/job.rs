//! Jobs: typed messages that define their queue, its options and their handler.

mod declared;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_postgres::GenericClient;

use crate::admin::dead_letters::DeadLetterDetail;
use crate::client::Vtq;
use crate::error::{ErrorKind, Result};
use crate::failure::Failure;
use crate::message::{KIND_HEADER, Message, MessageId};
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::on::VtqOn;
use crate::queue::options::{Created, QueueOptions};
use crate::queue::send::{self, Outgoing, SendOptions};
use crate::schedule::Schedule;
use crate::worker::{Capsule, Context, Handler, IntoOutcome, Outcome, Transaction, WorkerBuilder, typed};

/// A typed message that defines its queue and its handler.
///
/// [`Vtq::create`] creates the queue, [`Vtq::enqueue`] sends a job, and [`WorkerBuilder::job`] runs it. A job may run
/// more than once, so it must be idempotent. Job types can share a queue if each has a different
/// [`KIND`](Self::KIND).
///
/// # Examples
/// ```no_run
/// use vtq::{Context, Failure, Job, QueueOptions, Vtq, Worker};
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
///     const QUEUE: &'static str = "charges";
///     type State = Card;
///
///     fn options() -> QueueOptions { QueueOptions::new().max_attempts(8) }
///
///     async fn run(self, card: &Card, _: Context) -> Result<(), Failure> {
///         card.charge(self.order, self.cents).await?;
///         Ok(())
///     }
/// }
///
/// # async fn example() -> vtq::Result<()> {
/// let vtq = Vtq::connect("postgres://localhost/shop").await?;
/// vtq.create::<Charge>().await?;
/// vtq.enqueue(&Charge { order: 7, cents: 1200 }).await?;
/// Worker::builder(&vtq).job::<Charge>(Card).build()?.run(vtq::shutdown_signal()).await?;
/// # Ok(()) }
/// ```
pub trait Job: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The queue name.
    const QUEUE: &'static str;

    /// The job kind, which distinguishes the job types of one queue. It is sent in the header [`KIND_HEADER`]. Default: none.
    ///
    /// A message without a kind runs as the job type without a kind, or else as the queue's only job type. A worker
    /// defers any other message that it has no job type for, because a newer worker may have one. After about an hour,
    /// each attempt fails with the class `UnknownKind`.
    const KIND: Option<&'static str> = None;

    /// The state that all jobs of this type share, such as connections, clients or settings. Use `()` if there is none.
    type State: Send + Sync + 'static;

    /// Returns the queue options that differ from the defaults.
    fn options() -> QueueOptions {
        QueueOptions::new()
    }

    /// Processes the job.
    ///
    /// After an error or a panic, the job is retried with the queue's backoff. Return [`Failure::permanent`] to
    /// dead-letter it, [`Failure::retry_after`] to choose the delay, or [`Failure::defer`] to postpone it. If its
    /// [`Context`] is cancelled and the future does not finish within the grace period, the future is dropped.
    fn run(self, state: &Self::State, context: Context) -> impl Future<Output = Result<(), Failure>> + Send;
}

impl Queue {
    /// Creates the queue, or sets these options if it exists. For `vtq migrate --manifest`.
    #[doc(hidden)]
    pub async fn create_or_update(&self, options: &QueueOptions) -> Result<Created> {
        match self.create(options).await {
            Err(error) if error.kind() == ErrorKind::QueueExists => {
                self.set(options).await?;
                Ok(Created::Existing)
            }
            created => created,
        }
    }
}

/// Creating job queues and enqueueing jobs.
impl Vtq {
    /// Creates a job's queue, or updates it to match [`Job::options`].
    ///
    /// Call it at startup. Options that the job does not set keep their current values. The call requires the privileges
    /// of the queue's owner. If your application's role only has worker privileges, call it during deployment, together
    /// with `migrate`.
    ///
    /// The job types of a queue share its options. If two of them set different values, the later call wins, and logs a
    /// warning.
    ///
    /// # SQL
    /// `vtq.create_queue`, `vtq.set_queue`
    pub async fn create<J: Job>(&self) -> Result<Created> {
        let options = J::options();
        let created = self.queue(J::QUEUE)?.create_or_update(&options).await?;
        declared::record(J::QUEUE, std::any::type_name::<J>(), &options);
        Ok(created)
    }

    /// Sends a job to its queue.
    ///
    /// To enqueue in your own transaction, use [`on`](Self::on).
    ///
    /// # Errors
    /// As [`Queue::send`](crate::Queue::send).
    pub async fn enqueue<J: Job>(&self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// Sends a job to its queue with custom options.
    ///
    /// # Errors
    /// As [`Queue::send_with`](crate::Queue::send_with).
    pub async fn enqueue_with<J: Job>(&self, job: &J, options: &SendOptions) -> Result<MessageId> {
        self.queue(J::QUEUE)?.send_with(&Outgoing::new(job)?, &with_kind::<J>(options)).await
    }

    /// Sends a batch of jobs atomically. Returns their ids in input order.
    ///
    /// # Errors
    /// As [`Queue::send_batch`](crate::Queue::send_batch).
    pub async fn enqueue_batch<J: Job>(&self, jobs: &[J], options: &SendOptions) -> Result<Vec<MessageId>> {
        self.queue(J::QUEUE)?.send_batch(&outgoing(jobs)?, &with_kind::<J>(options)).await
    }
}

impl<C: GenericClient> VtqOn<'_, C> {
    /// As [`Vtq::enqueue`].
    pub async fn enqueue<J: Job>(&self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// As [`Vtq::enqueue_with`].
    pub async fn enqueue_with<J: Job>(&self, job: &J, options: &SendOptions) -> Result<MessageId> {
        send::send(self.client, &QueueName::new(J::QUEUE)?, &Outgoing::new(job)?, &with_kind::<J>(options))
            .await
    }

    /// As [`Vtq::enqueue_batch`].
    pub async fn enqueue_batch<J: Job>(&self, jobs: &[J], options: &SendOptions) -> Result<Vec<MessageId>> {
        send::send_batch(self.client, &QueueName::new(J::QUEUE)?, &outgoing(jobs)?, &with_kind::<J>(options))
            .await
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
/// [`ErrorKind::InvalidPayload`] if the job cannot be serialized to JSON or stored as `jsonb`.
pub fn job_json<J: Job>(job: &J, options: &SendOptions) -> Result<String> {
    send::description::standalone(
        &QueueName::new(J::QUEUE)?,
        &[Outgoing::new(job)?],
        &with_kind::<J>(options),
    )
}

pub(crate) fn with_kind<J: Job>(options: &SendOptions) -> Cow<'_, SendOptions> {
    J::KIND.map_or(Cow::Borrowed(options), |kind| Cow::Owned(options.clone().header(KIND_HEADER, kind)))
}

pub(crate) fn outgoing<J: Job>(jobs: &[J]) -> Result<Vec<Outgoing>> {
    jobs.iter().enumerate().map(|(at, job)| Outgoing::new(job).map_err(|error| error.at(at))).collect()
}

impl Schedule {
    /// Creates a schedule that enqueues a job at each occurrence of a cron expression. See [`new`](Self::new).
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`] if the job cannot be serialized to JSON or stored as `jsonb`.
    pub fn job<J: Job>(name: impl Into<String>, cron: impl Into<String>, job: &J) -> Result<Self> {
        Ok(Self::new(name, cron, J::QUEUE, Outgoing::new(job)?).with_kind(J::KIND))
    }
}

impl WorkerBuilder {
    /// Registers a job type. The job types of one queue share a concurrency of 10. Pass the state by value, or in an
    /// [`Arc`] to share it with other job types.
    ///
    /// To change the concurrency, use `capsule(Capsule::job::<Charge>(shop).concurrency(20))`.
    pub fn job<J: Job>(self, state: impl Into<Arc<J::State>>) -> Self {
        self.capsule(Capsule::job::<J>(state))
    }

    /// Adds a final-failure handler, which runs after this worker has dead-lettered a job of this type for any reason.
    ///
    /// It runs at most once per dead letter, after the commit, for up to a minute. Up to 32 run concurrently. A stopping
    /// worker waits for them up to its [grace period](Self::grace), and logs those that it loses. A handler is not retried,
    /// and does not run if the worker crashes first or the payload cannot be decoded. For a guaranteed message, use
    /// [`QueueOptions::on_dead`].
    pub fn on_dead_letter<J: Job, R: Future<Output = ()> + Send + 'static>(
        self,
        run: impl Fn(J, DeadLetterDetail) -> R + Send + Sync + 'static,
    ) -> Self {
        self.on_dead_letter_of((J::QUEUE, J::KIND), move |letter| {
            match serde_json::from_str(letter.body.get()) {
                Ok(job) => Box::pin(run(job, letter)),
                Err(_) => Box::pin(async {}),
            }
        })
    }
}

impl Capsule {
    /// Creates a worker pool that processes a job's queue with [`run`](Job::run). The default concurrency is 10.
    pub fn job<J: Job>(state: impl Into<Arc<J::State>>) -> Self {
        Self::of_job(J::QUEUE, J::KIND, JobHandler::<J> { state: state.into() })
    }
}

struct JobHandler<J: Job> {
    state: Arc<J::State>,
}

impl<J: Job> Handler for JobHandler<J> {
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        match typed::<J>(message, context) {
            Ok((job, context)) => job.run(&self.state, context).await.into_outcome(),
            Err(outcome) => outcome,
        }
    }
}
