//! Stores a request as its source sent it, so that a worker can verify its signature.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use serde_json::Map;
use utoipa::{IntoParams, ToSchema};
use vtq::admin::{MessageFilter, Payload};
use vtq::{KIND_HEADER, Outgoing, SendOptions, Vtq};

use super::authorize::Target;
use super::extract::{Bytes, Json, QueueParam, query};
use super::problem::Problem;
use super::send::{Sent, announce};
use super::state::Api;

/// How long a delivery's ID stays in use after its message succeeds. Sources repeat a delivery for up to several days.
const DELIVERY_ID_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
const MAX_DELIVERY_ID_BYTES: usize = 255;
/// The headers that carry credentials for this server or a proxy.
const CREDENTIALS: [HeaderName; 3] = [header::AUTHORIZATION, header::PROXY_AUTHORIZATION, header::COOKIE];

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct WebhookParams {
    /// The job kind, which selects a worker's handler.
    #[param(min_length = 1, max_length = 200)]
    kind: Option<String>,
    /// The request header that identifies a delivery. A repeated delivery creates no message while the first is queued,
    /// and for 7 days after it succeeds.
    #[param(example = "Webhook-Id")]
    id_header: Option<String>,
}

/// The payload of a message that a webhook has created.
#[derive(Serialize, ToSchema)]
pub(super) struct Webhook {
    /// The HTTP headers by lowercase name, without credentials. Repeated headers are joined with `, `.
    headers: BTreeMap<String, String>,
    /// The URL's query string, without the `?`.
    query: String,
    /// The exact body, in `encoding`.
    body: String,
    /// `utf-8`, or `base64` if the body is not UTF-8 or contains a NUL byte.
    encoding: &'static str,
}

/// A body of any type.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code)]
struct AnyBody(Vec<u8>);

/// Receive a webhook
///
/// Accepts any content type. The message's payload is a `Webhook` with the exact body and the request's headers.
#[utoipa::path(
    post, path = "/queues/{queue}/webhooks", tag = "Sending", params(QueueParam, WebhookParams),
    request_body(content = inline(AnyBody), content_type = "application/octet-stream"),
    responses((status = 200, description = "The webhook is stored, or was stored earlier.", body = Sent)),
)]
pub(super) async fn receive_webhook(
    State(api): State<Arc<Api>>,
    target: Target,
    uri: Uri,
    headers: HeaderMap,
    Bytes(body): Bytes,
) -> Result<Json<Sent>, Problem> {
    // Sources may add parameters, so unknown ones are only stored.
    let WebhookParams { kind, id_header } = query(&uri, |key| matches!(key, "kind" | "id_header"))?;
    let webhook = Webhook::new(&uri, &headers, body, target.secret());
    let (mut message, mut options) = (Outgoing::new(&webhook)?, SendOptions::new());
    if let Some(kind) = kind.as_deref() {
        message = message.headers(&Map::from_iter([(KIND_HEADER.to_owned(), kind.into())]))?;
    }
    if let Some(name) = id_header {
        let mut key = webhook.delivery_key(&name, None)?;
        // A role that may only send cannot look the key up.
        if let Some(kind) = &kind
            && !is_held_by_kind(&api.vtq, target.name(), &key, kind).await.unwrap_or(false)
        {
            key = webhook.delivery_key(&name, Some(kind))?;
        }
        message = message.unique_key(key);
        options = options.unique_for(DELIVERY_ID_RETENTION);
    }
    let report = target.queue.send_report(&message, &options).await?;
    // Some sources count every status except 200 as a failure.
    announce(&api, &target, &[report]).await;
    Ok(Json(Sent::from(&report)))
}

/// Returns whether a message of this kind has a key without the kind, as earlier releases stored it.
async fn is_held_by_kind(vtq: &Vtq, queue: &str, key: &str, kind: &str) -> vtq::Result<bool> {
    let queue = vtq.shard_for(Some(key)).await?.queue(queue)?;
    for holder in queue.keys(Some(key), 3).await?.into_iter().filter(|holder| holder.kind == "unique") {
        let mut filter = MessageFilter::new().ids(holder.id.as_slice()).header(KIND_HEADER, kind);
        if holder.state.as_deref() == Some("done") {
            filter = filter.state("done");
        }
        if !queue.find(&filter, 1, None, Payload::Without).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Webhook {
    /// `secret` is the caller's token. A proxy may copy it, or the header that carries it, into another header.
    fn new(uri: &Uri, headers: &HeaderMap, body: Vec<u8>, secret: Option<&str>) -> Self {
        let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let secrets = [secret, authorization.and_then(|value| value.rsplit(' ').next())];
        let is_secret = |text: &str| secrets.iter().flatten().any(|secret| text.contains(secret));
        let mut kept = BTreeMap::<String, String>::new();
        for (name, value) in headers.iter().filter(|(name, _)| !CREDENTIALS.contains(name)) {
            let value = header_text(value.as_bytes());
            if !is_secret(&value) {
                kept.entry(name.to_string()).and_modify(|all| all.extend([", ", &value])).or_insert(value);
            }
        }
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !is_secret(pair));
        // PostgreSQL cannot store NUL in JSON.
        let (body, encoding) = match str::from_utf8(&body) {
            Ok(text) if !text.contains('\0') => (text.to_owned(), "utf-8"),
            _ => (BASE64_STANDARD.encode(&body), "base64"),
        };
        Self { headers: kept, query: pairs.collect::<Vec<_>>().join("&"), body, encoding }
    }

    /// Returns the unique key of this delivery. It includes the header's name, because sources may share a queue, and
    /// the kind, because a source may send one event to a URL for each kind.
    fn delivery_key(&self, name: &str, kind: Option<&str>) -> Result<String, Problem> {
        let name = name.to_ascii_lowercase();
        match self.headers.get(&name) {
            Some(id) if (1..=MAX_DELIVERY_ID_BYTES).contains(&id.len()) => {
                // The name of a header has no slash. The kind is cut, because a key can have only 1024 bytes.
                let kind: Option<String> = kind.map(|kind| {
                    let kind = kind.replace('%', "%25").replace(':', "%3A");
                    kind.char_indices().take_while(|(at, _)| *at < 600).map(|(_, letter)| letter).collect()
                });
                Ok(kind.map_or_else(|| format!("{name}:{id}"), |kind| format!("{name}/{kind}:{id}")))
            }
            _ => Err(Problem::invalid(format!(
                "id_header is {name:?}, so the request needs that header, with a value of 1 to {MAX_DELIVERY_ID_BYTES} \
                 bytes that is not a credential"
            ))),
        }
    }
}

/// Decodes a header's value as UTF-8, or else as ISO 8859-1.
fn header_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned)
}
