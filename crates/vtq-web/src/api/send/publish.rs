//! Publishes a message to a topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use vtq::SendOptions;

use super::NewMessage;
use super::idempotency::{Idempotency, IdempotencyParam};
use crate::access::Access;
use crate::api::extract::{Json, Path, Text, optional_seconds, parse, set};
use crate::api::problem::Problem;
use crate::api::state::Api;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(in crate::api) struct TopicParam {
    /// Words that are separated by dots, such as `order.paid`.
    #[param(max_length = 255, pattern = "^[A-Za-z0-9_-]+([.][A-Za-z0-9_-]+)*$")]
    topic: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct PublishRequest {
    /// Any JSON value. Numbers keep all their digits.
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
    /// The job kind, for subscriptions that set none.
    kind: Option<String>,
    #[schema(value_type = Option<HashMap<String, Value>>)]
    headers: Option<BTreeMap<String, Box<RawValue>>>,
    /// A copy is skipped if its queue has a job of its kind with this key.
    unique_key: Option<String>,
    /// In each queue, the messages of a group run one at a time, in order.
    group_key: Option<String>,
    options: Option<PublishOptions>,
}

/// Options for all copies.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PublishOptions {
    /// Delays the copies.
    #[schema(minimum = 0)]
    delay_seconds: Option<f64>,
    /// When the copies become due. It cannot be combined with a delay.
    visible_at: Option<DateTime<Utc>>,
    /// A copy does not start after this time.
    expires_at: Option<DateTime<Utc>>,
    /// How long the unique key stays in use after a copy succeeds.
    #[schema(minimum = 0)]
    unique_for_seconds: Option<f64>,
}

impl PublishOptions {
    fn convert(&self) -> Result<SendOptions, Problem> {
        let mut to = SendOptions::new();
        to = set(to, optional_seconds("delay_seconds", self.delay_seconds)?, SendOptions::delay);
        to = set(to, self.visible_at, SendOptions::visible_at);
        to = set(to, self.expires_at, SendOptions::expires_at);
        Ok(set(to, optional_seconds("unique_for_seconds", self.unique_for_seconds)?, SendOptions::unique_for))
    }
}

#[derive(Serialize, ToSchema)]
struct PublishedCopy {
    queue: String,
    /// The new message, or the earlier one that has the key.
    msg_id: i64,
}

#[derive(Serialize, ToSchema)]
pub(in crate::api) struct PublishedCopies {
    /// In order of queue. The list is empty if the topic has no subscriber.
    messages: Vec<PublishedCopy>,
}

/// Publish a message
///
/// Sends a copy to each queue that subscribes to the topic, atomically.
#[utoipa::path(
    post, path = "/topics/{topic}/messages", tag = "Sending", params(TopicParam, IdempotencyParam), request_body = PublishRequest,
    responses(
        (status = 201, description = "Each subscriber has its copy.", body = PublishedCopies),
        (status = 200, description = "The idempotency key was in use, or the topic has no subscriber.", body = PublishedCopies),
        (status = 422, description = "The idempotency key is in use for another request."),
    ),
)]
pub(in crate::api) async fn publish(
    State(api): State<Arc<Api>>,
    Extension(access): Extension<Access>,
    Path(TopicParam { topic }): Path<TopicParam>,
    request_headers: HeaderMap,
    Text(body): Text,
) -> Result<(StatusCode, Json<PublishedCopies>), Problem> {
    let PublishRequest { payload, kind, headers, unique_key, group_key, options } = parse(&body)?;
    let message =
        NewMessage { payload, kind, headers, unique_key, group_key, exclusive_key: None }.convert()?;
    let options = options.unwrap_or_default().convert()?;
    let (copies, is_new) = match Idempotency::of(&request_headers, &body)? {
        Some(idempotency) => idempotency.publish(&api.vtq, &access, &topic, &message, &options).await?,
        None => (api.vtq.publish_with(&topic, &message, &options).await?, true),
    };
    let mut status = StatusCode::OK;
    for copy in copies.iter().filter(|_| is_new) {
        status = StatusCode::CREATED;
        api.long_polls.wake(&copy.queue);
        access.record_traffic("send", &copy.queue, &[copy.id]).await;
    }
    let messages =
        copies.into_iter().map(|copy| PublishedCopy { queue: copy.queue, msg_id: copy.id }).collect();
    Ok((status, Json(PublishedCopies { messages })))
}
