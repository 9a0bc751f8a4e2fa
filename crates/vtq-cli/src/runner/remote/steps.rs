//! The frames for steps: a handler's requests, and the results that name a step.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use vtq::steps::{StepRefusal, StepRequest, Suspension};
use vtq::worker::Outcome;
use vtq::{Context, Failure};

use super::process::{Link, Process};
use super::socket::Writer;
use crate::runner::run_result::RunResult;
use crate::runner::shutdown::Shutdown;

#[derive(Serialize)]
struct Reply {
    r#type: &'static str,
    request: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<StepRefusal>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stopping: bool,
    /// Tells a package that the requests `try`, `tried` and `cancel` get a reply.
    has_tries: bool,
}

/// Returns whether frames of this type are requests for steps.
pub(super) fn is_request(kind: &str) -> bool {
    matches!(
        kind,
        "load"
            | "save"
            | "start"
            | "fail"
            | "check"
            | "committed"
            | "verify"
            | "pair"
            | "discard"
            | "try"
            | "tried"
            | "cancel"
    )
}

/// The call that has sent a request.
pub(super) struct Caller {
    id: u64,
    /// `None` if its attempt has ended.
    job: Option<Context>,
    link: Arc<Link>,
    writer: Writer,
    shutdown: Shutdown,
}

impl Caller {
    pub(super) fn new(process: &Process, id: u64, shutdown: &Shutdown) -> Self {
        let job = process.job(id).cloned();
        Self { id, job, link: process.link(), writer: process.writer.clone(), shutdown: shutdown.clone() }
    }

    /// Returns whether a request reports a try that the worker's stop signal may have ended.
    async fn is_interrupted_try(&self, request: Option<&StepRequest>) -> bool {
        let (Some(job), Some(StepRequest::Tried { name, value })) = (&self.job, request) else {
            return false;
        };
        serde_json::from_str::<serde_json::Value>(value).is_ok_and(|report| report["outcome"] == "retry")
            && self.link.was_stopped(self.id, &self.shutdown, job).await
            && self.link.interrupt_step(self.id, name)
    }
}

/// Answers a request in the background.
pub(super) fn answer(line: &[u8], request: u64, caller: Caller) {
    // The parser's error may quote the line.
    let parsed = serde_json::from_slice::<StepRequest>(line).ok();
    tokio::spawn(async move {
        let is_interrupted = caller.is_interrupted_try(parsed.as_ref()).await;
        let Caller { job, writer, link, .. } = caller;
        // A request that waits for the database must not keep the process.
        drop(link);
        let refuse = |class, message: &str| Err(StepRefusal { class, message: message.to_owned() });
        let steps = match (&job, parsed) {
            // The try stays due, and the package releases the job instead of beginning it.
            _ if is_interrupted => Ok("{}".to_owned()),
            (Some(job), Some(parsed)) => job.request_steps(parsed).await,
            (None, _) => refuse("lease_lost", "this attempt has ended"),
            (_, None) => refuse("rejected", "the name and the value of a step must be valid Unicode strings"),
        };
        let (steps, error) = match steps {
            Ok(steps) => (RawValue::from_string(steps).ok(), None),
            Err(error) => (None, Some(error)),
        };
        let stopping = is_interrupted || job.is_some_and(|job| job.is_stopping());
        writer.send(&Reply { r#type: "reply", request, steps, error, stopping, has_tries: true });
    });
}

/// Returns the result of a frame with the outcome `suspend`, or `None` for any other frame.
pub(super) fn suspension(line: &[u8], context: &Context) -> Option<RunResult> {
    #[derive(Deserialize)]
    struct Frame {
        outcome: String,
    }
    serde_json::from_slice::<Frame>(line).ok().filter(|frame| frame.outcome == "suspend")?;
    // A flattened field could not read a fraction, because serde_json keeps all digits of numbers.
    let suspension: Suspension = serde_json::from_slice(line).ok()?;
    let failures = suspension.failures.iter().flat_map(|(name, failure)| [name, failure]);
    let texts = [&suspension.step, &suspension.kind].into_iter().chain(failures);
    if texts.chain(suspension.among.iter().flatten()).any(|text| text.contains('\0')) {
        return None;
    }
    context.suspend(suspension);
    Some(RunResult::other("suspended", Outcome::defer(std::time::Duration::ZERO)))
}

/// The steps that a result frame names.
#[derive(Default, Deserialize)]
struct Named {
    step: Option<String>,
    reopen: Option<Vec<String>>,
}

/// Adds the steps that the frame of a failure names.
pub(super) fn with_step(mut failure: Failure, line: &[u8]) -> Failure {
    let Named { step, reopen } = serde_json::from_slice(line).unwrap_or_default();
    if let Some(step) = step.filter(|_| failure.is_permanent()) {
        failure = failure.reopening(&step);
    }
    reopen.iter().flatten().fold(failure, |failure, step| failure.raised_by(step))
}

/// Records the steps that the frame of a deferral names.
pub(super) fn note_deferral(line: &[u8], context: &Context) {
    if let Ok(Named { reopen: Some(steps), .. }) = serde_json::from_slice(line) {
        context.reopen_after_deferral(&steps);
    }
}
