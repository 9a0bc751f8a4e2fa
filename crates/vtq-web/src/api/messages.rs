//! Shows a message with its progress and attempts, and waits for it to change.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};
use utoipa::{IntoParams, ToSchema};
use vtq::{MessageId, Queue};

use super::authorize::Target;
use super::changes::When;
use super::extract::{Json, MessageParam, Path, QueueParam, query};
use super::long_poll::Slot;
use super::problem::Problem;
use super::state::Api;
use crate::access::{Field, Reveal};
use crate::shutdown::StopWaiting;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Wait {
    /// How long to wait for the message to change. A message that is `done` or `superseded` is returned immediately.
    /// Default: 0.
    #[param(minimum = 0, maximum = 60)]
    wait_seconds: Option<f64>,
    /// The `version` of the previous response. If the message has changed since then, it is returned immediately.
    /// Default: its version when the request arrives.
    version: Option<String>,
}

/// A queued, dead-lettered or archived message.
#[derive(Serialize, ToSchema)]
pub(super) struct Message {
    msg_id: i64,
    /// `ready`, `in_flight`, `delayed`, `retrying`, `waiting`, `exhausted`, `expired`, `superseded`, `dead` or `done`.
    state: String,
    /// An opaque value that changes with the state, the delivery, the due time and the progress.
    version: String,
    /// Null unless the message is in flight, and this delivery has reported progress.
    progress: Option<Progress>,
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

/// The latest progress of a running message.
#[derive(Serialize, Deserialize, ToSchema)]
struct Progress {
    /// From 0 to 100.
    percent: Option<f64>,
    /// Null unless the token has the scope `read`.
    note: Option<String>,
    reported_at: DateTime<Utc>,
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
    read_ct: Option<i64>,
    progress: Option<Progress>,
    attempts: Vec<vtq::admin::Attempt>,
}

/// Get a message, or wait for it to change
///
/// A completed message can be found only while the queue's archive keeps it.
#[utoipa::path(
    get, path = "/queues/{queue}/messages/{msg_id}", tag = "Messages", params(QueueParam, MessageParam, Wait),
    responses(
        (status = 200, description = "The message. Its `version` is unchanged if the wait has timed out.", body = Message),
        (status = 429, description = "The server has too many long polls."),
    ),
)]
pub(super) async fn get_message(
    State(api): State<Arc<Api>>,
    target: Target,
    Path(MessageParam { msg_id }): Path<MessageParam>,
    Extension(stop): Extension<StopWaiting>,
    uri: Uri,
) -> Result<Json<Message>, Problem> {
    // This route has always ignored other parameters.
    let Wait { wait_seconds, version } = query(&uri, |key| matches!(key, "wait_seconds" | "version"))?;
    let ids = [msg_id];
    let reveal = target.access.reveal(target.name(), &ids);
    let Some(slot) = api.status_polls.reserve(wait_seconds, stop)? else {
        let lookup = Lookup { queue: &target.queue, msg_id, reveal };
        return lookup.with_contents(lookup.status().await?).await.map(Json);
    };
    // This handle leaves a connection to the other requests of the API.
    let queue = api.watch.vtq.queue(target.name())?;
    let message = Lookup { queue: &queue, msg_id, reveal }.next_version(&api, &slot, version).await;
    target.reauthorize(&api).await?;
    message.map(Json)
}

/// The queries of one request.
struct Lookup<'a> {
    queue: &'a Queue,
    msg_id: MessageId,
    reveal: Reveal<'a>,
}

impl Lookup<'_> {
    /// Returns the message once its version differs from `known`, or when the wait ends.
    async fn next_version(
        &self,
        api: &Api,
        slot: &Slot<'_>,
        mut known: Option<String>,
    ) -> Result<Message, Problem> {
        let watched = api.changes.watch(self.queue);
        let mut seen = watched.see(self.msg_id, When::Now).await;
        loop {
            let turn = watched.turn.lock().await;
            let message = match &seen {
                Some(seen) => self.decode(&seen.explanation)?,
                None => self.status().await?,
            };
            let has_changed = *known.get_or_insert_with(|| message.version.clone()) != message.version;
            let is_over = slot.stop.is_cancelled() || Instant::now() >= slot.deadline;
            if has_changed || is_over || matches!(message.state.as_str(), "done" | "superseded") {
                return self.with_contents(message).await;
            }
            drop(turn);
            let change = watched.see(self.msg_id, When::ChangedFrom(seen));
            seen = match timeout_at(slot.deadline, slot.stop.run_until_cancelled(change)).await {
                Ok(Some(changed)) => changed,
                _ => watched.see(self.msg_id, When::Now).await,
            };
        }
    }

    /// Adds the headers and the payload, if the caller may read them.
    async fn with_contents(&self, mut message: Message) -> Result<Message, Problem> {
        let reveal = self.reveal;
        if reveal.allows(Field::Payload) {
            let (headers, payload) = self.queue.show(self.msg_id).await?.unzip();
            message.headers =
                headers.flatten().filter(|json| reveal.exact(Field::Headers, json.get()).is_some());
            message.payload = payload.filter(|json| reveal.exact(Field::Payload, json.get()).is_some());
        }
        Ok(message)
    }

    /// Returns the message without its headers and payload.
    async fn status(&self) -> Result<Message, Problem> {
        self.decode(self.queue.explain(self.msg_id).await?.get())
    }

    /// Converts the result of `vtq.explain`.
    fn decode(&self, explained: &str) -> Result<Message, Problem> {
        let (queue, msg_id, reveal) = (self.queue.name(), self.msg_id, self.reveal);
        let facts: Facts = serde_json::from_str(explained).map_err(|error| {
            tracing::warn!(
                "cannot decode the explanation of message {queue}/{msg_id}: {:?}",
                error.classify()
            );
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
        let progress = facts
            .progress
            .map(|progress| Progress { note: reveal.text(Field::ProgressNote, progress.note), ..progress });
        // In the other states, `next_at` moves with each extension of a lease or with a rate limit.
        let due_at = facts.next_at.filter(|_| matches!(state.as_str(), "delayed" | "retrying"));
        let last_ended_at = facts.attempts.last().map(|attempt| attempt.ended_at);
        // The digest covers only text that the caller may see, because a short note could be guessed from it.
        let digest =
            Sha256::digest(json!([state, facts.read_ct, last_ended_at, due_at, progress]).to_string());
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
        Ok(Message {
            msg_id,
            state,
            version: URL_SAFE_NO_PAD.encode(&digest[..9]),
            progress,
            kind: facts.kind,
            enqueued_at: facts.enqueued_at,
            next_at: facts.next_at,
            attempts: attempts.collect(),
            explanation: may_read
                .then_some(facts.why)
                .filter(|_| reveal.allows_explanation(&serde_json::from_str(explained).unwrap_or_default())),
            headers: None,
            payload: None,
        })
    }
}
