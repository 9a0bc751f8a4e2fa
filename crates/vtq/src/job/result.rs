//! Jobs that declare the type of their result.

use std::future::Future;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Job;
use super::keys::JobKeys;
use crate::client::Vtq;
use crate::error::Result;
use crate::failure::Failure;
use crate::message::MessageId;
use crate::queue::options::QueueOptions;
use crate::queue::result::HandlerResult;
use crate::queue::send::SendOptions;
use crate::worker::Context;

/// As for `"keep_result": true` in SQL.
const KEEP_RESULT: Duration = Duration::from_secs(86_400);

/// A job whose handler returns a value. Implement it instead of [`Job`], which every such type then implements too.
///
/// Its callers get the value from [`Vtq::call_for_result`], [`Vtq::wait_for_result`] or [`Context::call_for_results`].
/// A restricted role needs the grant `send-unique` to enqueue it.
///
/// # Examples
/// ```no_run
/// use std::time::Duration;
/// use vtq::{Context, Failure, JobWithResult, Vtq};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct CountWords { text: String }
///
/// impl JobWithResult for CountWords {
///     const QUEUE: &'static str = "texts";
///     const KIND: Option<&'static str> = Some("count_words");
///     type State = ();
///     type Output = usize;
///
///     async fn compute(self, _: &(), _: Context) -> Result<usize, Failure> {
///         Ok(self.text.split(' ').count())
///     }
/// }
///
/// async fn count(vtq: &Vtq, text: String) -> vtq::Result<usize> {
///     vtq.call_for_result(&CountWords { text }, Duration::from_secs(30)).await
/// }
/// ```
///
/// A caller that expects another type does not compile:
/// ```compile_fail,E0308
/// # use std::time::Duration;
/// # use vtq::{Context, Failure, JobWithResult, Vtq};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct CountWords { text: String }
/// # impl JobWithResult for CountWords {
/// #     const QUEUE: &'static str = "texts";
/// #     const KIND: Option<&'static str> = Some("count_words");
/// #     type State = ();
/// #     type Output = usize;
/// #     async fn compute(self, _: &(), _: Context) -> Result<usize, Failure> { Ok(0) }
/// # }
/// async fn count(vtq: &Vtq, text: String) -> vtq::Result<String> {
///     vtq.call_for_result(&CountWords { text }, Duration::from_secs(30)).await
/// }
/// ```
///
/// Neither does a handler that returns another type, or nothing:
/// ```compile_fail,E0271
/// # use vtq::{Context, Failure, JobWithResult};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct CountWords { text: String }
/// impl JobWithResult for CountWords {
/// #   const QUEUE: &'static str = "texts";
/// #   const KIND: Option<&'static str> = Some("count_words");
/// #   type State = ();
///     type Output = usize;
///
///     async fn compute(self, _: &(), _: Context) -> Result<(), Failure> {
///         Ok(())
///     }
/// }
/// ```
pub trait JobWithResult: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// As [`Job::QUEUE`].
    const QUEUE: &'static str;

    /// As [`Job::KIND`].
    const KIND: Option<&'static str>;

    /// As [`Job::State`].
    type State: Send + Sync + 'static;

    /// The type of the result. Its JSON may have up to 1 MiB.
    type Output: Serialize + DeserializeOwned;

    /// As [`Job::options`].
    fn options() -> QueueOptions {
        QueueOptions::new()
    }

    /// As [`Job::send_defaults`]. The result is kept for one day, unless [`keep_result`](SendOptions::keep_result) is set.
    fn send_defaults() -> SendOptions {
        SendOptions::new()
    }

    /// As [`Job::job_keys`].
    fn job_keys(&self) -> JobKeys {
        JobKeys::undeclared()
    }

    /// Processes the job as [`Job::run`] does, and returns its result.
    ///
    /// To complete the job in a [transaction](Context::transaction), pass the result to [`Context::set_result`] first.
    fn compute(
        self,
        state: &Self::State,
        context: Context,
    ) -> impl Future<Output = Result<Self::Output, Failure>> + Send;
}

#[diagnostic::do_not_recommend]
impl<J: JobWithResult> Job for J {
    const QUEUE: &'static str = <J as JobWithResult>::QUEUE;
    const KIND: Option<&'static str> = <J as JobWithResult>::KIND;
    type State = <J as JobWithResult>::State;

    fn options() -> QueueOptions {
        <J as JobWithResult>::options()
    }

    fn send_defaults() -> SendOptions {
        let mut defaults = <J as JobWithResult>::send_defaults();
        defaults.keep_result.get_or_insert(KEEP_RESULT);
        defaults
    }

    fn job_keys(&self) -> JobKeys {
        JobWithResult::job_keys(self)
    }

    async fn run(self, state: &<J as JobWithResult>::State, context: Context) -> Result<(), Failure> {
        let (record, wants_result) = (context.record.clone(), context.wants_result());
        record.output().owes_result = wants_result;
        // A sender that finds the unique key taken can ask for the result while the job runs.
        let may_be_wanted = wants_result || JobWithResult::job_keys(&self).keys.unique.is_some();
        let output = self.compute(state, context).await?;
        if may_be_wanted {
            let result = Box::new(HandlerResult::of(&output));
            record.output().result = Some(result);
        }
        Ok(())
    }
}

/// The results of jobs.
impl Vtq {
    /// Enqueues a job, and waits for its result.
    ///
    /// # Errors
    /// As [`enqueue`](Self::enqueue) and [`wait_for_result`](Self::wait_for_result).
    /// # Cancel safety
    /// A job that was enqueued still runs.
    pub async fn call_for_result<J: JobWithResult>(&self, job: &J, timeout: Duration) -> Result<J::Output> {
        let id = self.enqueue(job).await?;
        self.wait_for_result::<J>(id, timeout).await
    }

    /// Waits until a job has ended, and returns its result. Commit the job's transaction first. The call does not check
    /// that the ID belongs to a job of this type.
    ///
    /// # Errors
    /// As [`JobResult::value`](crate::results::JobResult::value). After a timeout, the job continues.
    /// # Cancel safety
    /// Cancel safe.
    pub async fn wait_for_result<J: JobWithResult>(
        &self,
        id: MessageId,
        timeout: Duration,
    ) -> Result<J::Output> {
        self.queue(<J as JobWithResult>::QUEUE)?.wait_for_result(id, timeout).await?.value()
    }
}
