//! The frames for steps: a handler's requests, and the results that name a step.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use vtq::steps::{StepRefusal, StepRequest, Suspension};
use vtq::worker::Outcome;
use vtq::{Context, Failure};

use super::socket::Writer;
use crate::runner::run_result::RunResult;

#[derive(Serialize)]
struct Reply {
    r#type: &'static str,
    request: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<StepRefusal>,
}

/// Answers a `load`, `save` or `start` frame in the background. `job` is `None` if its attempt has ended.
pub(super) fn answer(line: &[u8], request: u64, job: Option<Context>, writer: Writer) {
    // The parser's error may quote the line.
    let parsed = serde_json::from_slice::<StepRequest>(line).ok();
    tokio::spawn(async move {
        let refuse = |class, message: &str| Err(StepRefusal { class, message: message.to_owned() });
        let steps = match (job, parsed) {
            (Some(job), Some(parsed)) => job.request_steps(parsed).await,
            (None, _) => refuse("lease_lost", "this attempt has ended"),
            (_, None) => refuse("rejected", "the name and the value of a step must be valid Unicode strings"),
        };
        let (steps, error) = match steps {
            Ok(steps) => (RawValue::from_string(steps).ok(), None),
            Err(error) => (None, Some(error)),
        };
        writer.send(&Reply { r#type: "reply", request, steps, error });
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
    let texts = [&suspension.step, &suspension.kind];
    if texts.into_iter().chain(suspension.among.iter().flatten()).any(|text| text.contains('\0')) {
        return None;
    }
    context.suspend(suspension);
    Some(RunResult::other("suspended", Outcome::defer(std::time::Duration::ZERO)))
}

/// Adds the step that the frame of a permanent failure names.
pub(super) fn with_step(failure: Failure, line: &[u8]) -> Failure {
    #[derive(Deserialize)]
    struct Frame {
        step: String,
    }
    match serde_json::from_slice(line) {
        Ok(Frame { step }) => failure.reopening(&step),
        Err(_) => failure,
    }
}
