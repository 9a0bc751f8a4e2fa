//! Sends a signal to a job.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use vtq::steps::SignalOutcome;

use super::authorize::Target;
use super::extract::{Json, MessageParam, Path, QueueParam, Text};
use super::problem::Problem;
use super::state::Api;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct NameParam {
    /// The name that the job waits for.
    #[param(min_length = 1, max_length = 200, example = "approved")]
    name: String,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Signalled {
    /// `stored`, or `duplicate` if the job already has this signal. It then keeps the first value.
    #[schema(value_type = String)]
    outcome: SignalOutcome,
}

/// Send a signal
///
/// The body is the signal's value: any JSON, or empty for null. A job accepts a signal before and while it waits, and as a
/// dead letter. It is safe to repeat the request until the job completes.
#[utoipa::path(
    post, path = "/queues/{queue}/messages/{msg_id}/signals/{name}", tag = "Sending", params(QueueParam, MessageParam, NameParam),
    request_body(content = Value, content_type = "application/json"),
    responses(
        (status = 200, description = "The signal is stored, or was stored earlier.", body = Signalled),
        (status = 404, description = "The queue or the job does not exist, or the job is completed."),
        (status = 409, description = "The job has seen its wait time out."),
    ),
)]
pub(super) async fn send_signal(
    State(api): State<Arc<Api>>,
    target: Target,
    Path(MessageParam { msg_id }): Path<MessageParam>,
    Path(NameParam { name }): Path<NameParam>,
    Text(body): Text,
) -> Result<Json<Signalled>, Problem> {
    let value = RawValue::from_string(if body.trim().is_empty() { "null".to_owned() } else { body })
        .map_err(|error| Problem::invalid(format!("the body is not JSON: {error}")))?;
    let (queue, outcome) = (target.name(), target.queue.signal(msg_id, &name, &value).await?);
    match outcome {
        SignalOutcome::Stored => {
            api.long_polls.wake(queue);
            target.access.record_traffic("signal", queue, &[msg_id]).await;
        }
        SignalOutcome::Duplicate => {}
        SignalOutcome::TooLate => {
            let detail =
                format!("signal {name:?} is too late: the wait of message {queue}/{msg_id} has timed out");
            return Err(Problem::new(StatusCode::CONFLICT, "conflict", detail));
        }
        _ => {
            let detail = format!("message {queue}/{msg_id} is neither queued nor a dead letter");
            return Err(Problem::new(StatusCode::NOT_FOUND, "message_not_found", detail));
        }
    }
    Ok(Json(Signalled { outcome }))
}
