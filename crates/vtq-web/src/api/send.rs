//! Sends messages.

mod idempotency;
mod options;
pub(super) mod publish;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use vtq::batch::BATCH_HEADER;
use vtq::{KIND_HEADER, Outgoing, SendOutcome, SendReport};

use self::idempotency::{Idempotency, IdempotencyParam};
use self::options::SendOptions;
use super::authorize::Target;
use super::extract::{Json, QueueParam, Text, parse, query, set, within};
use super::problem::Problem;
use super::state::Api;

const MAX_BULK_MESSAGES: usize = 10_000;

/// A message of a bulk send.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewMessage {
    /// Any JSON value. Numbers keep all their digits.
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
    /// The job kind, which selects a worker's handler.
    kind: Option<String>,
    #[schema(value_type = Option<HashMap<String, Value>>)]
    headers: Option<BTreeMap<String, Box<RawValue>>>,
    unique_key: Option<String>,
    group_key: Option<String>,
    exclusive_key: Option<String>,
}

impl NewMessage {
    fn names_batch(&self) -> bool {
        self.headers.as_ref().is_some_and(|headers| headers.contains_key(BATCH_HEADER))
    }

    fn convert(self) -> Result<Outgoing, Problem> {
        let mut message = Outgoing::new(&self.payload)?;
        let mut headers = self.headers.unwrap_or_default();
        headers.extend(self.kind.map(|kind| (KIND_HEADER.to_owned(), text_of(&kind))));
        if !headers.is_empty() {
            message = message.headers_json(&text_of(&headers))?;
        }
        message = set(message, self.unique_key, Outgoing::unique_key);
        message = set(message, self.group_key, Outgoing::group_key);
        Ok(set(message, self.exclusive_key, Outgoing::exclusive_key))
    }
}

fn text_of(value: &impl Serialize) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).expect("strings and parsed JSON can be written")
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
    #[schema(value_type = Option<HashMap<String, Value>>)]
    headers: Option<BTreeMap<String, Box<RawValue>>>,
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

/// The send of any route, in one form.
struct Submission {
    messages: Vec<NewMessage>,
    options: SendOptions,
    idempotency: Option<Idempotency>,
    is_bulk: bool,
}

impl Submission {
    async fn send(self, api: &Api, target: &Target) -> Result<(StatusCode, Vec<Sent>), Problem> {
        let Self { messages, options, idempotency, is_bulk } = self;
        if options.batch_id.is_some() || messages.iter().any(NewMessage::names_batch) {
            target.access.require_for_batch_members()?;
        }
        let needs_sender = options.needs_sender();
        let options = options.convert()?;
        let convert = |(index, message): (usize, NewMessage)| {
            message.convert().map_err(|problem| if is_bulk { problem.at(index) } else { problem })
        };
        let messages: Vec<Outgoing> =
            messages.into_iter().enumerate().map(convert).collect::<Result<_, _>>()?;
        let reports = match (idempotency, messages.as_slice()) {
            (Some(idempotency), _) => idempotency.send(target, &messages, &options).await,
            (None, _) if needs_sender => {
                target.queue.send_as(&messages, &options, target.access.name()).await.map_err(Into::into)
            }
            (None, [only]) if !is_bulk => {
                target.queue.send_report(only, &options).await.map(|report| vec![report]).map_err(Into::into)
            }
            (None, _) => target.queue.send_batch_report(&messages, &options).await.map_err(Into::into),
        };
        let reports = reports.map_err(Problem::with_own_key)?;
        Ok((announce(api, target, &reports).await, reports.iter().map(Sent::from).collect()))
    }
}

/// Send a message
#[utoipa::path(
    post, path = "/queues/{queue}/messages", tag = "Sending", params(QueueParam, IdempotencyParam), request_body = SendRequest,
    responses(
        (status = 201, description = "A message was created.", body = Sent),
        (status = 200, description = "The unique key or the idempotency key was in use, so no message was created.", body = Sent),
        (status = 422, description = "The idempotency key is in use for another request."),
    ),
)]
pub(super) async fn send(
    State(api): State<Arc<Api>>,
    target: Target,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<(StatusCode, Json<Sent>), Problem> {
    let SendRequest { payload, kind, headers: own_headers, unique_key, group_key, exclusive_key, options } =
        parse(&body)?;
    let submission = Submission {
        messages: vec![NewMessage {
            payload,
            kind,
            headers: own_headers,
            unique_key,
            group_key,
            exclusive_key,
        }],
        options: options.unwrap_or_default(),
        idempotency: Idempotency::of(&headers, &body)?,
        is_bulk: false,
    };
    let (status, mut sent) = submission.send(&api, &target).await?;
    Ok((status, Json(sent.pop().ok_or_else(Problem::internal)?)))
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
/// The body must be JSON, and becomes the payload. To keep the exact bytes and the HTTP headers, use `/webhooks`.
#[utoipa::path(
    post, path = "/queues/{queue}/messages/raw", tag = "Sending", params(QueueParam, IdempotencyParam, RawParams),
    request_body(content = Value, content_type = "application/json"),
    responses(
        (status = 201, description = "A message was created.", body = Sent),
        (status = 200, description = "The idempotency key was in use, so no message was created.", body = Sent),
        (status = 422, description = "The idempotency key is in use for another request."),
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
    let kind = kind.map(|kind| format!(r#", "kind": {}"#, json!(kind))).unwrap_or_default();
    send(api, target, headers, Text(format!(r#"{{"payload": {payload}{kind}}}"#))).await
}

/// Send many messages
///
/// The send is atomic: if one message is invalid, none is sent.
#[utoipa::path(
    post, path = "/queues/{queue}/messages/bulk", tag = "Sending", params(QueueParam, IdempotencyParam), request_body = BulkRequest,
    responses(
        (status = 201, description = "At least one message was created.", body = BulkSent),
        (status = 200, description = "All unique keys or the idempotency key were in use, so no message was created.", body = BulkSent),
        (status = 422, description = "The idempotency key is in use for another request."),
    ),
)]
pub(super) async fn send_bulk(
    State(api): State<Arc<Api>>,
    target: Target,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<(StatusCode, Json<BulkSent>), Problem> {
    let BulkRequest { messages, options } = parse(&body)?;
    within("the number of messages", messages.len(), 1..=MAX_BULK_MESSAGES)?;
    let idempotency = Idempotency::of(&headers, &body)?;
    let submission =
        Submission { messages, options: options.unwrap_or_default(), idempotency, is_bulk: true };
    let (status, messages) = submission.send(&api, &target).await?;
    Ok((status, Json(BulkSent { messages })))
}

/// Wakes a waiting reader, records the send, and returns its status.
pub(super) async fn announce(api: &Api, target: &Target, reports: &[SendReport]) -> StatusCode {
    api.long_polls.wake(target.name());
    let stored = reports.iter().filter(|report| report.outcome != SendOutcome::Skipped);
    target
        .access
        .record_traffic("send", target.name(), &stored.map(|report| report.id).collect::<Vec<_>>())
        .await;
    if reports.iter().any(|report| report.outcome.is_new()) { StatusCode::CREATED } else { StatusCode::OK }
}
