//! The context that a handler gets with its message.

use std::sync::Arc;

use serde::Serialize;

use crate::client::Vtq;
use crate::failure::Failure;
use crate::message::{Lease, Message};
use crate::name::QueueName;
use crate::queue::result::{HandlerResult, ProgressReport};
use crate::worker::handler::gate::GateHandle;
use crate::worker::handler::record::{AttemptRecord, CancelCause};
use crate::worker::handler::step_requests::StepRequests;
use crate::worker::other_kinds::OtherKinds;

/// The error class of a handler that has stopped because its attempt was cancelled.
pub(super) const CANCELLED: &str = "AttemptCancelled";

/// Information about an attempt, passed to the handler with its message.
#[derive(Debug, Clone)]
pub struct Context {
    pub(crate) queue: QueueName,
    pub(crate) worker_id: Arc<str>,
    pub(crate) attempt: i32,
    pub(crate) max_attempts: i32,
    pub(crate) message: Option<Message>,
    pub(crate) lease: Lease,
    pub(crate) wants_result: bool,
    pub(crate) record: AttemptRecord,
    /// `None` in a test context.
    pub(crate) run: Option<Run>,
    /// Set when the handler starts. `None` if a test calls the handler itself.
    pub(crate) gate: Option<GateHandle>,
}

/// The worker that runs an attempt.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) vtq: Vtq,
    /// The worker's number in the database.
    pub(crate) worker: i32,
    /// How many other workers may be tried for a kind that this one lacks.
    pub(crate) other_workers: u32,
    /// The number of the message's shard, or 0 without shards.
    pub(crate) shard: usize,
    pub(crate) step_requests: StepRequests,
    pub(crate) other_kinds: OtherKinds,
}

impl Context {
    /// Creates a test context, which has no worker and no database.
    pub(crate) fn fake(queue: QueueName, message: Message, record: AttemptRecord) -> Self {
        Self {
            queue,
            worker_id: "test".into(),
            attempt: message.attempt,
            max_attempts: message.max_attempts,
            lease: message.lease,
            message: Some(message),
            wants_result: true,
            record,
            run: None,
            gate: None,
        }
    }

    /// Returns the queue's name.
    pub fn queue(&self) -> &QueueName {
        &self.queue
    }

    /// Returns the worker's ID, which consists of the host name, the process ID and a random suffix.
    pub fn worker_id(&self) -> &str {
        &self.worker_id
    }

    /// Returns the number of this attempt, starting at 1. Released and deferred deliveries do not count.
    pub fn attempt(&self) -> i32 {
        self.attempt
    }

    /// Returns the message's attempt limit, which defaults to the queue's. If the handler fails when
    /// [`attempt`](Self::attempt) equals this number, the message is dead-lettered.
    pub fn max_attempts(&self) -> i32 {
        self.max_attempts
    }

    /// Records this error if the delivery ends with a deferral. It is for frameworks that count their own retries.
    #[doc(hidden)]
    pub fn set_caught(&self, failure: Failure) {
        self.record.output().caught = Some(failure);
    }

    /// Returns the raw message in a handler made by [`json`](crate::worker::json) and in a [`Job`](crate::Job). Other handlers
    /// get `None`, because the message is their argument.
    pub fn message(&self) -> Option<&Message> {
        self.message.as_ref()
    }

    /// Returns the message's lease. Use it to acknowledge the message in a transaction of another pool or driver.
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Returns whether the sender has asked for a [result](crate::results). In a test context, it returns `true`.
    pub fn wants_result(&self) -> bool {
        self.wants_result
    }

    /// Sets the message's [result](crate::results), which is stored if this attempt succeeds. It does nothing unless the
    /// sender has asked for a result. With a [`transaction`](Self::transaction), call it before `done`.
    ///
    /// If the value cannot be stored as `jsonb` or exceeds 1 MiB, the message is still acknowledged. Its sender then gets
    /// the state [`InvalidResult`](crate::results::ResultState::InvalidResult), with the reason.
    pub fn set_result(&self, value: &(impl Serialize + ?Sized)) {
        if self.wants_result {
            let result = Box::new(HandlerResult::of(value));
            self.record.output().result = Some(result);
        }
    }

    /// Records why the handler's result cannot be stored. For `vtq start`.
    #[doc(hidden)]
    pub fn reject_result(&self, reason: String) {
        self.record.output().result = Some(Box::new(HandlerResult::invalid(reason)));
    }

    /// Reports how far the attempt has got, for `vtq explain` and the web UI. `percent` is clamped to the range 0 to 100,
    /// and `note` is truncated to 1000 characters. The note may be empty.
    ///
    /// The call does not wait for the database. The worker stores the latest report about once per second.
    pub fn report_progress(&self, percent: impl Into<Option<f64>>, note: &str) {
        if let Some(report) = ProgressReport::new(percent.into(), note) {
            self.record.output().progress = Some(Box::new(report));
        }
    }

    /// Returns an error if the attempt is cancelled. Call it with `?` before each part of a long job.
    ///
    /// After a shutdown, the job then runs again without having used an attempt.
    ///
    /// # Examples
    /// ```
    /// # async fn insert(row: &str) -> std::io::Result<()> { Ok(()) }
    /// async fn import(rows: &[&str], context: vtq::Context) -> Result<(), vtq::Failure> {
    ///     for row in rows {
    ///         context.check_cancelled()?;
    ///         insert(row).await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// A failure with the class `AttemptCancelled`. The [`CancelCause`] decides what happens to the job.
    pub fn check_cancelled(&self) -> Result<(), Failure> {
        self.cancelled().map_or(Ok(()), |cause| Err(cause.into()))
    }

    /// Returns why the attempt was cancelled, or `None` if it was not.
    ///
    /// Once this has returned a cause, on any clone of the context, the handler's work counts as unfinished even if it
    /// returns `Ok`. To finish the job despite that, acknowledge it in a [`transaction`](Self::transaction).
    pub fn cancelled(&self) -> Option<CancelCause> {
        self.record.reveal_cause()
    }

    /// Waits until the attempt is cancelled. Select on this future in handlers that wait for a long time. When it
    /// completes, the handler's work counts as unfinished, as after [`cancelled`](Self::cancelled).
    ///
    /// # Examples
    /// The cause converts to the error of [`check_cancelled`](Self::check_cancelled):
    /// ```
    /// # async fn download() -> Result<(), vtq::Failure> { Ok(()) }
    /// # async fn example(context: vtq::Context) -> Result<(), vtq::Failure> {
    /// tokio::select! {
    ///     result = download() => result,
    ///     cause = context.until_cancelled() => Err(cause.into()),
    /// }
    /// # }
    /// ```
    pub async fn until_cancelled(&self) -> CancelCause {
        let cause = self.record.wait().await;
        self.record.reveal_cause();
        cause
    }
}

/// Converts the cause to the error of [`Context::check_cancelled`].
impl From<CancelCause> for Failure {
    fn from(cause: CancelCause) -> Self {
        let reason = match cause {
            CancelCause::LeaseLost => "its lease was lost",
            CancelCause::TimedOut => "it has exceeded its timeout",
            CancelCause::Shutdown => "the worker is stopping",
            CancelCause::Interrupted => "an operator has interrupted it",
        };
        Self::new(format!("the attempt was cancelled, because {reason}")).class(CANCELLED)
    }
}
