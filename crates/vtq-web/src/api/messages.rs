//! Shows a message with its attempts.

use axum::http::StatusCode;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::authorize::Target;
use super::extract::{Json, MessageParam, Path, QueueParam};
use super::problem::Problem;
use crate::access::Field;

/// A queued, dead-lettered or archived message.
#[derive(Serialize, ToSchema)]
pub(super) struct Message {
    msg_id: i64,
    /// `ready`, `in_flight`, `delayed`, `retrying`, `waiting`, `exhausted`, `expired`, `superseded`, `dead` or `done`.
    state: String,
    kind: Option<String>,
    enqueued_at: Option<DateTime<Utc>>,
    /// When the state changes without intervention.
    next_at: Option<DateTime<Utc>>,
    /// The unsuccessful deliveries, oldest first.
    attempts: Vec<Attempt>,
    /// The state in a sentence. Present if the token has the scope `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    explanation: Option<String>,
    /// Present if the message has headers and the token has the scope `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<HashMap<String, Value>>)]
    headers: Option<Box<RawValue>>,
    /// Present if the token has the scope `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Value>)]
    payload: Option<Box<RawValue>>,
}

/// An unsuccessful delivery.
#[derive(Serialize, ToSchema)]
struct Attempt {
    attempt: i32,
    /// Such as `failed`, `timed_out`, `abandoned` or `deferred`.
    outcome: String,
    started_at: Option<DateTime<Utc>>,
    ended_at: DateTime<Utc>,
    worker: Option<String>,
    error_class: Option<String>,
    error_code: Option<String>,
    /// Null unless the token has the scope `read`.
    error_message: Option<String>,
    /// Null unless the token has the scope `read`.
    error_detail: Option<String>,
    /// The reason for a deferral. Null unless the token has the scope `read`.
    reason: Option<String>,
}

/// The keys of `vtq.explain` that the API returns.
#[derive(Deserialize)]
struct Facts {
    r#where: String,
    state: Option<String>,
    why: String,
    kind: Option<String>,
    enqueued_at: Option<DateTime<Utc>>,
    next_at: Option<DateTime<Utc>>,
    superseded_by: Option<i64>,
    attempts: Vec<vtq::admin::Attempt>,
}

/// Get a message
///
/// A completed message can be found only while the queue's archive keeps it.
#[utoipa::path(
    get, path = "/queues/{queue}/messages/{msg_id}", tag = "Messages", params(QueueParam, MessageParam),
    responses((status = 200, description = "The message.", body = Message)),
)]
pub(super) async fn get_message(
    target: Target,
    Path(MessageParam { msg_id }): Path<MessageParam>,
) -> Result<Json<Message>, Problem> {
    let (queue, ids) = (target.name(), [msg_id]);
    let reveal = target.access.reveal(queue, &ids);
    let explained = target.queue.explain(msg_id).await?;
    let facts: Facts = serde_json::from_str(explained.get()).map_err(|error| {
        tracing::warn!("cannot decode the explanation of message {queue}/{msg_id}: {:?}", error.classify());
        Problem::internal()
    })?;
    let state = match (facts.r#where.as_str(), facts.state) {
        ("gone", _) => {
            let detail = format!("message {queue}/{msg_id} is not stored: {}", facts.why);
            return Err(Problem::new(StatusCode::NOT_FOUND, "message_not_found", detail));
        }
        ("dead_letter", _) => "dead".to_owned(),
        ("live", Some(state)) => state,
        _ if facts.superseded_by.is_some() => "superseded".to_owned(),
        _ => "done".to_owned(),
    };
    let may_read = reveal.allows(Field::Payload);
    let (headers, payload) = if may_read { target.queue.show(msg_id).await?.unzip() } else { (None, None) };
    let attempts = facts.attempts.into_iter().map(|attempt| Attempt {
        attempt: attempt.attempt,
        outcome: attempt.outcome,
        started_at: attempt.started_at,
        ended_at: attempt.ended_at,
        worker: attempt.worker,
        error_class: attempt.error_class,
        error_code: attempt.error_code,
        error_message: reveal.text(Field::Error, attempt.error_message),
        error_detail: reveal.text(Field::Error, attempt.error_detail),
        reason: reveal.text(Field::Error, attempt.reason),
    });
    Ok(Json(Message {
        msg_id,
        state,
        kind: facts.kind,
        enqueued_at: facts.enqueued_at,
        next_at: facts.next_at,
        attempts: attempts.collect(),
        explanation: may_read.then_some(facts.why).filter(|_| {
            reveal.allows_explanation(&serde_json::from_str(explained.get()).unwrap_or_default())
        }),
        headers: headers.flatten().filter(|json| reveal.exact(Field::Headers, json.get()).is_some()),
        payload: payload.filter(|json| reveal.exact(Field::Payload, json.get()).is_some()),
    }))
}
