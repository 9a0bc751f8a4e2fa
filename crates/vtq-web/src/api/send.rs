//! Sends messages.

mod options;

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use utoipa::{IntoParams, ToSchema};
use vtq::batch::BATCH_HEADER;
use vtq::{KIND_HEADER, Outgoing, SendOutcome, SendReport};

use self::options::SendOptions;
use super::Api;
use super::authorize::Target;
use super::extract::{Json, QueueParam, Text, query, set, within};
use super::problem::Problem;

const MAX_BULK_MESSAGES: usize = 10_000;
/// How long an idempotency key stays in use after its message succeeds, unless the request sets another time.
const IDEMPOTENCY_SECONDS: f64 = 24.0 * 3600.0;

/// A message of a bulk send.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewMessage {
    /// Any JSON value. Numbers keep all their digits.
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
    /// The job kind, which selects a worker's handler.
    kind: Option<String>,
    #[schema(value_type = Option<Object>)]
    headers: Option<Map<String, Value>>,
    unique_key: Option<String>,
    group_key: Option<String>,
    exclusive_key: Option<String>,
}

impl NewMessage {
    fn convert(self, target: &Target, idempotency_key: Option<String>) -> Result<Outgoing, Problem> {
        if idempotency_key.is_some() && self.unique_key.is_some() {
            return Err(Problem::invalid(
                "Idempotency-Key sets the unique key, so unique_key must be omitted",
            ));
        }
        let mut message = Outgoing::new(&self.payload)?;
        let mut headers = self.headers.unwrap_or_default();
        // A member can keep its batch from succeeding, and the batch may belong to other queues.
        if target.access.queues().is_some() && headers.contains_key(BATCH_HEADER) {
            let detail = format!(
                "token \"{}\" is limited to queues, so it may not set the header {BATCH_HEADER}",
                target.access.name()
            );
            return Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail));
        }
        headers.extend(self.kind.map(|kind| (KIND_HEADER.to_owned(), kind.into())));
        if !headers.is_empty() {
            message = message.headers(&headers)?;
        }
        message = set(message, self.unique_key.or(idempotency_key), Outgoing::unique_key);
        message = set(message, self.group_key, Outgoing::group_key);
        Ok(set(message, self.exclusive_key, Outgoing::exclusive_key))
    }
}

// `serde(flatten)` would parse the payload, so the fields of `NewMessage` are repeated.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SendRequest {
    /// Any JSON value. Numbers keep all their digits.
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
    /// The job kind, which selects a worker's handler.
    kind: Option<String>,
    #[schema(value_type = Option<Object>)]
    headers: Option<Map<String, Value>>,
    /// At most one queued message has this key.
    unique_key: Option<String>,
    /// The messages of a group run one at a time, in order.
    group_key: Option<String>,
    /// Limits how many messages with this key run concurrently.
    exclusive_key: Option<String>,
    options: Option<SendOptions>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BulkRequest {
    #[schema(min_items = 1, max_items = 10000)]
    messages: Vec<NewMessage>,
    options: Option<SendOptions>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Sent {
    /// The new message, or the existing one that has the unique key.
    msg_id: i64,
    /// `sent` or `superseded` for a new message; `skipped` or `replaced` if the unique key was in use.
    outcome: &'static str,
}

impl From<&SendReport> for Sent {
    fn from(report: &SendReport) -> Self {
        Self { msg_id: report.id, outcome: report.outcome.as_str() }
    }
}

#[derive(Serialize, ToSchema)]
pub(super) struct BulkSent {
    /// In the order of the request.
    messages: Vec<Sent>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
struct Idempotency {
    /// Makes a repeated request return the same messages. It becomes their unique key, and stays in use for 24 hours after
    /// they succeed.
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 255, nullable = false)]
    key: Option<String>,
}

impl Idempotency {
    fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let Some(value) = headers.get("idempotency-key") else { return Ok(Self { key: None }) };
        let key = value.to_str().ok().filter(|key| (1..=255).contains(&key.len()));
        let key = key
            .ok_or_else(|| Problem::invalid("Idempotency-Key must be 1 to 255 printable ASCII characters"))?;
        Ok(Self { key: Some(key.to_owned()) })
    }

    fn options(&self, options: Option<SendOptions>) -> Result<vtq::SendOptions, Problem> {
        let mut options = options.unwrap_or_default();
        if self.key.is_some() {
            options.unique_for_seconds.get_or_insert(IDEMPOTENCY_SECONDS);
        }
        options.convert()
    }
}

/// Send a message
#[utoipa::path(
    post, path = "/queues/{queue}/messages", tag = "Sending", params(QueueParam, Idempotency), request_body = SendRequest,
    responses(
        (status = 201, description = "A message was created.", body = Sent),
        (status = 200, description = "The unique key was in use, so no message was created.", body = Sent),
    ),
)]
pub(super) async fn send(
    State(api): State<Arc<Api>>,
    target: Target,
    headers: HeaderMap,
    Json(request): Json<SendRequest>,
) -> Result<(StatusCode, Json<Sent>), Problem> {
    let idempotency = Idempotency::of(&headers)?;
    let SendRequest { payload, kind, headers, unique_key, group_key, exclusive_key, options } = request;
    let options = idempotency.options(options)?;
    let message = NewMessage { payload, kind, headers, unique_key, group_key, exclusive_key };
    let message = message.convert(&target, idempotency.key)?;
    let report = target.queue.send_report(&message, &options).await?;
    Ok((announce(&api, &target, &[report]).await, Json(Sent::from(&report))))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RawParams {
    /// The job kind, which selects a worker's handler.
    #[param(min_length = 1, max_length = 200)]
    kind: Option<String>,
}

/// Send the body as a message
///
/// The complete body becomes the payload. Use this for webhook sources, which cannot wrap their events.
#[utoipa::path(
    post, path = "/queues/{queue}/messages/raw", tag = "Sending", params(QueueParam, Idempotency, RawParams),
    request_body(content = Value, content_type = "application/json"),
    responses(
        (status = 201, description = "A message was created.", body = Sent),
        (status = 200, description = "The idempotency key was in use, so no message was created.", body = Sent),
    ),
)]
pub(super) async fn send_raw(
    api: State<Arc<Api>>,
    target: Target,
    uri: Uri,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<(StatusCode, Json<Sent>), Problem> {
    // Webhook sources may add parameters, so unknown ones are ignored.
    let RawParams { kind } = query(&uri, |key| key == "kind")?;
    let payload = RawValue::from_string(body)
        .map_err(|error| Problem::invalid(format!("the body is not JSON: {error}")))?;
    let request = SendRequest {
        payload,
        kind,
        headers: None,
        unique_key: None,
        group_key: None,
        exclusive_key: None,
        options: None,
    };
    send(api, target, headers, Json(request)).await
}

/// Send many messages
///
/// The send is atomic: if one message is invalid, none is sent.
#[utoipa::path(
    post, path = "/queues/{queue}/messages/bulk", tag = "Sending", params(QueueParam, Idempotency), request_body = BulkRequest,
    responses(
        (status = 201, description = "At least one message was created.", body = BulkSent),
        (status = 200, description = "All unique keys were in use, so no message was created.", body = BulkSent),
    ),
)]
pub(super) async fn send_bulk(
    State(api): State<Arc<Api>>,
    target: Target,
    headers: HeaderMap,
    Json(request): Json<BulkRequest>,
) -> Result<(StatusCode, Json<BulkSent>), Problem> {
    within("the number of messages", request.messages.len(), 1..=MAX_BULK_MESSAGES)?;
    let idempotency = Idempotency::of(&headers)?;
    let options = idempotency.options(request.options)?;
    let convert = |(index, message): (usize, NewMessage)| {
        // The braces are a tag, which keeps the keys on one shard.
        let key = idempotency.key.as_ref().map(|key| format!("{{{key}}}:{index}"));
        message.convert(&target, key).map_err(|problem| problem.at(index))
    };
    let messages: Vec<Outgoing> =
        request.messages.into_iter().enumerate().map(convert).collect::<Result<_, _>>()?;
    let reports = target.queue.send_batch_report(&messages, &options).await?;
    let sent = BulkSent { messages: reports.iter().map(Sent::from).collect() };
    Ok((announce(&api, &target, &reports).await, Json(sent)))
}

/// Wakes a waiting reader, records the send, and returns its status.
async fn announce(api: &Api, target: &Target, reports: &[SendReport]) -> StatusCode {
    api.long_polls.wake(target.name());
    let stored = reports.iter().filter(|report| report.outcome != SendOutcome::Skipped);
    target
        .access
        .record_traffic("send", target.name(), &stored.map(|report| report.id).collect::<Vec<_>>())
        .await;
    if reports.iter().any(|report| report.outcome.is_new()) { StatusCode::CREATED } else { StatusCode::OK }
}
