//! Lists, pauses and resumes queues.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::ToSchema;
use vtq::admin::{Exact, Metrics, QueueHealth, Scope};

use super::authorize::Target;
use super::extract::{Json, QueueParam};
use super::problem::Problem;
use super::state::Api;
use crate::access::{Access, Field};

/// A queue's health and message counts. Counts above 5000 are estimates, and a count that cannot be read is null.
#[derive(Serialize, ToSchema)]
pub(super) struct Queue {
    name: String,
    /// `healthy`, `paused`, `falling_behind`, `failing`, `breaker_open`, `no_worker` or `unreadable`.
    health: &'static str,
    /// When that state began.
    since: Option<DateTime<Utc>>,
    /// The cause of that state, or the reason for a pause.
    detail: Option<String>,
    last_error_class: Option<String>,
    /// Null unless the token has the scope `read`.
    last_error: Option<String>,
    paused: bool,
    /// Running workers. Clients of this API are not counted.
    workers: Option<u64>,
    ready: Option<u64>,
    in_flight: Option<u64>,
    delayed: Option<u64>,
    retrying: Option<u64>,
    /// Messages that wait for their group or exclusive key.
    waiting: Option<u64>,
    dead: Option<u64>,
    oldest_ready_seconds: Option<f64>,
}

impl Queue {
    fn new(metrics: Metrics, health: QueueHealth, access: &Access) -> Self {
        Self {
            health: health.state.as_str(),
            since: health.since,
            detail: health.detail,
            last_error_class: health.last_error_class,
            last_error: access.reveal(&metrics.queue, &[]).text(Field::Error, health.last_error),
            paused: metrics.is_paused,
            workers: health.workers,
            ready: metrics.ready,
            in_flight: metrics.in_flight,
            delayed: metrics.delayed,
            retrying: metrics.retrying,
            waiting: metrics.waiting,
            dead: metrics.dead,
            oldest_ready_seconds: metrics.oldest_ready_age.map(|age| age.as_secs_f64()),
            name: metrics.queue,
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(super) struct QueueList {
    queues: Vec<Queue>,
}

/// List queues
///
/// Returns the queues that the token applies to, in order of name.
#[utoipa::path(get, path = "/queues", tag = "Queues", responses((status = 200, description = "The queues.", body = QueueList)))]
pub(super) async fn list_queues(
    State(api): State<Arc<Api>>,
    Extension(access): Extension<Access>,
) -> Result<Json<QueueList>, Problem> {
    let metrics = api.vtq.metrics_all(Exact::No).await?;
    let mut health: HashMap<_, _> =
        api.vtq.health_all().await?.into_iter().map(|health| (health.queue.clone(), health)).collect();
    let visible = metrics.into_iter().filter(|metrics| access.allows(Scope::View, &metrics.queue));
    let queues = visible.filter_map(|metrics| {
        // The queue may have been dropped between the two queries.
        health.remove(&metrics.queue).map(|health| Queue::new(metrics, health, &access))
    });
    Ok(Json(QueueList { queues: queues.collect() }))
}

/// Get a queue
#[utoipa::path(
    get, path = "/queues/{queue}", tag = "Queues", params(QueueParam),
    responses((status = 200, description = "The queue.", body = Queue)),
)]
pub(super) async fn get_queue(target: Target) -> Result<Json<Queue>, Problem> {
    let (metrics, health) = (target.queue.metrics(Exact::No).await?, target.queue.health().await?);
    Ok(Json(Queue::new(metrics, health, &target.access)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PauseRequest {
    reason: Option<String>,
    /// When the queue resumes automatically. Default: never.
    until: Option<DateTime<Utc>>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Change {
    /// False if the queue was already in the requested state.
    changed: bool,
}

/// Pause a queue
///
/// A paused queue accepts messages, but delivers none.
#[utoipa::path(
    post, path = "/queues/{queue}/pause", tag = "Queues", params(QueueParam), request_body = Option<PauseRequest>,
    responses((status = 200, description = "The queue is paused.", body = Change)),
)]
pub(super) async fn pause(
    State(api): State<Arc<Api>>,
    target: Target,
    Json(PauseRequest { reason, until }): Json<PauseRequest>,
) -> Result<Json<Change>, Problem> {
    target.access.act("pause", target.name(), &[], json!({ "reason": reason, "until": until })).await?;
    let changed = target.queue.pause(reason.as_deref(), until).await?;
    api.watch.invalidate();
    Ok(Json(Change { changed }))
}

/// Resume a queue
#[utoipa::path(
    post, path = "/queues/{queue}/resume", tag = "Queues", params(QueueParam),
    responses((status = 200, description = "The queue delivers messages.", body = Change)),
)]
pub(super) async fn resume(State(api): State<Arc<Api>>, target: Target) -> Result<Json<Change>, Problem> {
    target.access.act("resume", target.name(), &[], json!({})).await?;
    let changed = target.queue.resume().await?;
    api.watch.invalidate();
    api.long_polls.wake(target.name());
    Ok(Json(Change { changed }))
}
