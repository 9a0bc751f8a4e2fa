//! Leases messages and records their outcomes.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use vtq::{Failure, Fate, Lease, Message, Queue, ReadOptions, Reason, Settled};

use super::authorize::Target;
use super::extract::{Json, Path, QueueParam, optional_seconds, seconds, set, within};
use super::handover::Handover;
use super::problem::Problem;
use super::state::Api;
use crate::query_error::QueryError;
use crate::shutdown::StopWaiting;

const MAX_READ_MESSAGES: usize = 100;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadRequest {
    /// The maximum number of messages. Default: 1.
    #[schema(minimum = 1, maximum = 100)]
    limit: Option<usize>,
    /// How long the messages are hidden from other readers. Default: the queue's visibility timeout.
    #[schema(minimum = 0.001, maximum = 43200)]
    visibility_timeout_seconds: Option<f64>,
    /// How long to wait if no message is ready. Default: 0.
    #[schema(minimum = 0, maximum = 60)]
    wait_seconds: Option<f64>,
}

/// A leased message.
#[derive(Serialize, ToSchema)]
struct Delivery {
    msg_id: i64,
    /// Identifies this delivery in the path of `ack`, `fail`, `defer` and `extend`.
    lease: String,
    /// The current attempt, starting at 1.
    attempt: i32,
    kind: Option<String>,
    priority: i16,
    enqueued_at: DateTime<Utc>,
    /// When another reader may receive the message.
    visible_at: DateTime<Utc>,
    /// The time limit of this attempt, which the client must enforce.
    timeout_seconds: Option<f64>,
    #[schema(value_type = Option<HashMap<String, Value>>)]
    headers: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
}

impl From<Message> for Delivery {
    fn from(message: Message) -> Self {
        Self {
            msg_id: message.id(),
            lease: format!("{}:{}", message.lease.id, message.lease.read_ct),
            attempt: message.attempt,
            kind: message.kind(),
            priority: message.priority,
            enqueued_at: message.enqueued_at,
            visible_at: message.visible_at,
            timeout_seconds: message.timeout.map(|limit| limit.as_secs_f64()),
            headers: message.headers,
            payload: message.body,
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(super) struct Deliveries {
    messages: Vec<Delivery>,
}

/// Read messages
///
/// Leases messages for a visibility timeout. With `wait_seconds`, the response comes as soon as one is ready.
#[utoipa::path(
    post, path = "/queues/{queue}/read", tag = "Working", params(QueueParam), request_body = Option<ReadRequest>,
    responses(
        (status = 200, description = "The leased messages, or an empty list.", body = Deliveries),
        (status = 429, description = "The server has too many long polls."),
    ),
)]
pub(super) async fn read(
    State(api): State<Arc<Api>>,
    target: Target,
    Extension(stop): Extension<StopWaiting>,
    Json(request): Json<ReadRequest>,
) -> Result<Response, Problem> {
    let options = ReadOptions::new().qty(within("limit", request.limit.unwrap_or(1), 1..=MAX_READ_MESSAGES)?);
    let timeout = optional_seconds("visibility_timeout_seconds", request.visibility_timeout_seconds)?;
    let options = set(options, timeout, ReadOptions::visibility_timeout);
    let read = || async {
        target.reauthorize(&api).await?;
        let messages = target.queue.read_any_shard(&options).await?;
        api.upkeep.note_read(target.name());
        Ok(messages)
    };
    let messages = match api.long_polls.reserve(request.wait_seconds, stop)? {
        Some(slot) => api.long_polls.poll(target.name(), &slot, read).await?,
        None => read().await?,
    };
    let handover = Handover::begin(&api, &target, messages.iter().map(|message| message.lease).collect());
    let ids: Vec<i64> = messages.iter().map(Message::id).collect();
    target.access.record_traffic("read", target.name(), &ids).await;
    let deliveries = Deliveries { messages: messages.into_iter().map(Delivery::from).collect() };
    Ok(handover.respond(serde_json::to_vec(&deliveries).map_err(|_| Problem::internal())?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct LeaseParam {
    /// The `lease` of a message that was read.
    #[param(example = "1:1", pattern = "^[0-9]{1,18}:[0-9]{1,9}$")]
    lease: String,
}

/// An authorized request for the lease in its path.
pub(super) struct Leased {
    target: Target,
    /// The queue on the shard that stores the message.
    queue: Queue,
    lease: Lease,
}

impl<S: Send + Sync> FromRequestParts<S> for Leased {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let target = Target::from_request_parts(parts, state).await?;
        let Path(LeaseParam { lease }) = Path::from_request_parts(parts, state).await?;
        let parsed =
            lease.split_once(':').and_then(|(id, read_ct)| id.parse().ok().zip(read_ct.parse().ok()));
        let (id, read_ct) = parsed.ok_or_else(|| {
            Problem::invalid(format!("{lease:?} is not a lease: a read returns one, such as 42:1"))
        })?;
        Ok(Self { queue: target.queue.on_shard_of(id).await?, target, lease: Lease { id, read_ct } })
    }
}

impl Leased {
    /// Records an outcome. If that ends the message's batch, it then sends the follow-ups.
    async fn settle<T>(&self, outcome: impl Future<Output = vtq::Result<T>>) -> Result<T, Problem> {
        let batch = self.queue.batch_of(self.lease.id).await?;
        let settled = outcome.await?;
        // The outcome is stored, so the request succeeds. A later read or maintenance ends the batch instead.
        if let Some(batch) = batch
            && let Err(error) = self.queue.finish_batch(batch).await
        {
            tracing::warn!("{}", QueryError::from(error));
        }
        Ok(settled)
    }

    /// Records an action that took effect, or reports that the lease was lost.
    async fn finish(&self, action: &'static str, was_held: bool) -> Result<(), Problem> {
        let Lease { id, read_ct } = self.lease;
        if !was_held {
            let detail = format!(
                "lease {id}:{read_ct} is not valid: the message was delivered again, was removed, or already has an outcome"
            );
            return Err(Problem::new(StatusCode::CONFLICT, "lease_lost", detail));
        }
        self.target.access.record_traffic(action, self.target.name(), &[id]).await;
        Ok(())
    }

    async fn finish_with(&self, action: &'static str, fate: Fate) -> Result<Json<Outcome>, Problem> {
        self.finish(action, fate != Fate::LeaseLost).await?;
        Ok(Json(match fate {
            Fate::Again { visible_at } => Outcome { outcome: "queued", visible_at: Some(visible_at) },
            Fate::Superseded => Outcome { outcome: "superseded", visible_at: None },
            Fate::Dead | Fate::LeaseLost => Outcome { outcome: "dead", visible_at: None },
        }))
    }
}

/// What happened to a message that was failed or deferred.
#[derive(Serialize, ToSchema)]
pub(super) struct Outcome {
    /// `queued`, `dead`, or `superseded` by a newer message with its unique key.
    outcome: &'static str,
    /// When a queued message is due again.
    visible_at: Option<DateTime<Utc>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AckRequest {
    /// Any JSON value of at most 1 MiB. It is stored if the sender has asked for a result.
    #[schema(value_type = Option<Value>)]
    #[serde(default, deserialize_with = "present")]
    result: Option<Box<RawValue>>,
}

/// Keeps a JSON `null` distinct from a missing key.
fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(from).map(Some)
}

/// Acknowledge a message
#[utoipa::path(
    post, path = "/queues/{queue}/leases/{lease}/ack", tag = "Working", params(QueueParam, LeaseParam),
    request_body = Option<AckRequest>,
    responses((status = 204, description = "The message is completed."), (status = 409, description = "The lease was lost.")),
)]
pub(super) async fn ack(
    State(api): State<Arc<Api>>,
    leased: Leased,
    Json(AckRequest { result }): Json<AckRequest>,
) -> Result<StatusCode, Problem> {
    let settled = match result {
        Some(result) => leased.settle(leased.queue.ack_with_result(leased.lease, &result)).await?,
        None => leased.settle(leased.queue.ack(leased.lease)).await?,
    };
    // The next message of a group may be ready now.
    api.long_polls.wake(leased.target.name());
    leased.finish("ack", settled == Settled::Done).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FailRequest {
    error_message: String,
    /// The type of the error, such as `TimeoutError`. It is shown to viewers who may not read error messages.
    error_class: Option<String>,
    error_code: Option<String>,
    error_detail: Option<String>,
    /// Dead-letters the message without further attempts.
    permanent: Option<bool>,
    /// Overrides the backoff.
    #[schema(minimum = 0)]
    retry_after_seconds: Option<f64>,
}

/// Record a failed attempt
///
/// The message is retried after its backoff, or dead-lettered if it has no attempts left.
#[utoipa::path(
    post, path = "/queues/{queue}/leases/{lease}/fail", tag = "Working", params(QueueParam, LeaseParam), request_body = FailRequest,
    responses(
        (status = 200, description = "The failure is recorded.", body = Outcome),
        (status = 409, description = "The lease was lost."),
    ),
)]
pub(super) async fn fail(leased: Leased, Json(request): Json<FailRequest>) -> Result<Json<Outcome>, Problem> {
    let retry_after = optional_seconds("retry_after_seconds", request.retry_after_seconds)?;
    let mut failure = Failure::new(request.error_message);
    failure = set(failure, request.error_class, Failure::class);
    failure = set(failure, request.error_code, Failure::code);
    failure = set(failure, request.error_detail, Failure::detail);
    let (queue, lease) = (&leased.queue, leased.lease);
    let fate = match (request.permanent, retry_after) {
        (Some(true), Some(_)) => {
            return Err(Problem::invalid("a permanent failure cannot have retry_after_seconds"));
        }
        (Some(true), None) => {
            match leased.settle(queue.dead_letter(lease, Reason::PermanentFailure, Some(&failure))).await? {
                Settled::Done => Fate::Dead,
                Settled::LeaseLost => Fate::LeaseLost,
            }
        }
        _ => leased.settle(queue.fail(lease, &set(failure, retry_after, Failure::retry_after))).await?,
    };
    leased.finish_with("fail", fate).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeferRequest {
    #[schema(minimum = 0)]
    delay_seconds: f64,
    reason: Option<String>,
}

/// Defer a message
///
/// Postpones the message without using an attempt.
#[utoipa::path(
    post, path = "/queues/{queue}/leases/{lease}/defer", tag = "Working", params(QueueParam, LeaseParam), request_body = DeferRequest,
    responses(
        (status = 200, description = "The message is deferred.", body = Outcome),
        (status = 409, description = "The lease was lost."),
    ),
)]
pub(super) async fn defer(
    leased: Leased,
    Json(request): Json<DeferRequest>,
) -> Result<Json<Outcome>, Problem> {
    let delay = seconds("delay_seconds", request.delay_seconds)?;
    let fate = leased.settle(leased.queue.defer(leased.lease, delay, request.reason.as_deref())).await?;
    leased.finish_with("defer", fate).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExtendRequest {
    /// How long the message stays hidden from now on. Default: the queue's visibility timeout.
    #[schema(minimum = 0.001, maximum = 43200)]
    visibility_timeout_seconds: Option<f64>,
}

/// Extend a lease
#[utoipa::path(
    post, path = "/queues/{queue}/leases/{lease}/extend", tag = "Working", params(QueueParam, LeaseParam),
    request_body = Option<ExtendRequest>,
    responses((status = 204, description = "The lease is extended."), (status = 409, description = "The lease was lost.")),
)]
pub(super) async fn extend(
    State(api): State<Arc<Api>>,
    leased: Leased,
    Json(request): Json<ExtendRequest>,
) -> Result<StatusCode, Problem> {
    let timeout = optional_seconds("visibility_timeout_seconds", request.visibility_timeout_seconds)?;
    let held = leased.queue.extend(&[leased.lease], timeout).await?;
    api.upkeep.note_read(leased.target.name());
    leased.finish("extend", !held.is_empty()).await?;
    Ok(StatusCode::NO_CONTENT)
}
