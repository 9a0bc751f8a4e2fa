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
use crate::query_error::QueryError;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct NameParam {
    /// The name that the job waits for.
    #[param(min_length = 1, max_length = 200, example = "approved")]
    name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyParam {
    /// The unique key of the job.
    #[param(min_length = 1, example = "order-7")]
    unique_key: String,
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
    signal(&api, &target, (Some(msg_id), None), &name, body).await
}

/// Send a signal by unique key
///
/// Like sending a signal to an ID, for the newest queued message with this unique key, or else the newest dead letter.
#[utoipa::path(
    post, path = "/queues/{queue}/unique-keys/{unique_key}/signals/{name}", tag = "Sending", params(QueueParam, KeyParam, NameParam),
    request_body(content = Value, content_type = "application/json"),
    responses(
        (status = 200, description = "The signal is stored, or was stored earlier.", body = Signalled),
        (status = 404, description = "The queue does not exist, or no job has the key."),
        (status = 409, description = "The job has seen its wait time out."),
    ),
)]
pub(super) async fn send_signal_by_key(
    State(api): State<Arc<Api>>,
    target: Target,
    Path(KeyParam { unique_key }): Path<KeyParam>,
    Path(NameParam { name }): Path<NameParam>,
    Text(body): Text,
) -> Result<Json<Signalled>, Problem> {
    signal(&api, &target, (None, Some(&unique_key)), &name, body).await
}

fn value_of(body: String) -> Result<Box<RawValue>, Problem> {
    RawValue::from_string(if body.trim().is_empty() { "null".to_owned() } else { body })
        .map_err(|error| Problem::invalid(format!("the body is not JSON: {error}")))
}

/// Signals the job with this ID or unique key.
async fn signal(
    api: &Api,
    target: &Target,
    job: (Option<i64>, Option<&str>),
    name: &str,
    body: String,
) -> Result<Json<Signalled>, Problem> {
    let sent = target.queue.signal_within(target.access.queues(), job, name, &value_of(body)?).await?;
    let (outcome, msg_id) = sent.ok_or_else(|| target.access.denied_after_move())?;
    let queue = target.name();
    let not_found = |detail| Problem::new(StatusCode::NOT_FOUND, "message_not_found", detail);
    let msg_id = msg_id.ok_or_else(|| {
        not_found(format!("no queued message or dead letter of queue {queue} has this unique key"))
    })?;
    match outcome {
        SignalOutcome::Stored => {
            api.long_polls.wake(queue);
            target.access.record_traffic("signal", queue, &[msg_id]).await;
            follow_move(api, target, msg_id).await;
        }
        SignalOutcome::Duplicate => {}
        SignalOutcome::TooLate => {
            let detail =
                format!("signal {name:?} is too late: the wait of message {queue}/{msg_id} has timed out");
            return Err(Problem::new(StatusCode::CONFLICT, "conflict", detail));
        }
        _ => return Err(not_found(format!("message {queue}/{msg_id} is neither queued nor a dead letter"))),
    }
    Ok(Json(Signalled { outcome }))
}

/// Records a stored signal under the job's current queue and ID too, if the request has named earlier ones.
async fn follow_move(api: &Api, target: &Target, msg_id: i64) {
    match target.queue.current_address(msg_id).await {
        Ok((queue, id)) if (queue.as_str(), id) != (target.name(), msg_id) => {
            api.long_polls.wake(&queue);
            target.access.record_traffic("signal", &queue, &[id]).await;
        }
        Ok(_) => {}
        Err(error) => tracing::warn!("{}", QueryError::from(error)),
    }
}
