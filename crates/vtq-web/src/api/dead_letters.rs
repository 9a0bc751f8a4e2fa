//! Lists, retries and purges dead letters.

use std::sync::Arc;

use axum::extract::State;
use axum::http::Uri;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};
use vtq::admin::{RedriveFilter, RedriveOptions, Scope, Undo};
use vtq::{KIND_HEADER, Reason};

use super::authorize::Target;
use super::extract::{Json, QueueParam, optional_seconds, query, set, within};
use super::problem::Problem;
use super::state::Api;
use crate::access::{Field, Recorded};

const MAX_LISTED: u16 = 1_000;
const MAX_CHANGED: u16 = 10_000;

/// Selects the dead letters that match every key.
#[derive(Default, Deserialize, Serialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeadLetterFilter {
    /// Such as `attempts_exhausted` or `permanent_failure`.
    reason: Option<String>,
    /// A cause ID from `vtq dlq causes` or the web UI.
    cause: Option<String>,
    kind: Option<String>,
    error_class: Option<String>,
    error_code: Option<String>,
    /// Text that the error message contains, ignoring case.
    error_contains: Option<String>,
    batch_id: Option<i64>,
    unique_key: Option<String>,
    group_key: Option<String>,
    exclusive_key: Option<String>,
    min_attempts: Option<u16>,
    dead_after: Option<DateTime<Utc>>,
    dead_before: Option<DateTime<Utc>>,
}

impl DeadLetterFilter {
    fn convert(self, target: &Target, ids: Option<&[i64]>) -> Result<RedriveFilter, Problem> {
        use RedriveFilter as To;
        // The matches reveal whether the text is there.
        let texts = [&self.error_contains, &self.unique_key, &self.group_key, &self.exclusive_key];
        if texts.iter().any(|text| text.is_some())
            && !target.access.reveal(target.name(), &[]).allows(Field::Key)
        {
            target.access.require(Scope::Read, target.name())?;
        }
        if let Some(reason) = self.reason.as_deref().filter(|reason| !Reason::NAMES.contains(reason)) {
            let names = Reason::NAMES.join(", ");
            return Err(Problem::invalid(format!(
                "reason {reason:?} is not known: it must be one of {names}"
            )));
        }
        if let Some(ids) = ids {
            within("the number of msg_ids", ids.len(), 1..=MAX_CHANGED.into())?;
        }
        let mut to = set(To::new(), ids, To::ids);
        to = set(to, self.reason, To::reason);
        to = set(to, self.cause, To::cause);
        to = set(to, self.kind, |to, kind| to.header(KIND_HEADER, kind));
        to = set(to, self.error_class, To::error_class);
        to = set(to, self.error_code, To::error_code);
        to = set(to, self.error_contains, To::error_contains);
        to = set(to, self.batch_id, To::batch_id);
        to = set(to, self.unique_key, To::unique_key);
        to = set(to, self.group_key, To::group_key);
        to = set(to, self.exclusive_key, To::exclusive_key);
        to = set(to, self.min_attempts.map(u32::from), To::min_attempts);
        to = set(to, self.dead_after, To::dead_after);
        Ok(set(to, self.dead_before, To::dead_before))
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Paging {
    /// The maximum number of dead letters. Default: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<u16>,
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct DeadLetter {
    msg_id: i64,
    kind: Option<String>,
    reason: String,
    attempts: i32,
    enqueued_at: DateTime<Utc>,
    dead_lettered_at: DateTime<Utc>,
    error_class: Option<String>,
    /// Null unless the token has the scope `read`.
    error_message: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct DeadLetterPage {
    dead_letters: Vec<DeadLetter>,
    /// Null on the last page.
    next_cursor: Option<String>,
}

/// List dead letters
///
/// Returns the newest first. A filter on a key or on the error message needs the scope `read`.
#[utoipa::path(
    get, path = "/queues/{queue}/dead-letters", tag = "Dead letters", params(QueueParam, Paging, DeadLetterFilter),
    responses((status = 200, description = "One page.", body = DeadLetterPage)),
)]
pub(super) async fn list_dead_letters(target: Target, uri: Uri) -> Result<Json<DeadLetterPage>, Problem> {
    let is_paging = |key: &str| matches!(key, "limit" | "cursor");
    let paging: Paging = query(&uri, is_paging)?;
    let filter = query::<DeadLetterFilter>(&uri, |key| !is_paging(key))?.convert(&target, None)?;
    let limit = within("limit", paging.limit.unwrap_or(100), 1..=MAX_LISTED)?;
    let before = paging.cursor.as_deref().map(parse_cursor).transpose()?;
    // One more row shows whether there is a next page.
    let mut found = target.queue.dlq_find(&filter, limit + 1, before).await?;
    let has_more = found.len() > limit.into();
    found.truncate(limit.into());
    let last = found.last().filter(|_| has_more);
    let next_cursor = last.map(|last| format!("{}_{}", last.dead_lettered_at.timestamp_micros(), last.id));
    let ids: Vec<i64> = found.iter().filter(|one| one.error_message.is_some()).map(|one| one.id).collect();
    let reveal = target.access.reveal(target.name(), &ids);
    let dead_letters = found.into_iter().map(|one| DeadLetter {
        msg_id: one.id,
        kind: one.kind,
        reason: one.reason,
        attempts: one.attempts,
        enqueued_at: one.enqueued_at,
        dead_lettered_at: one.dead_lettered_at,
        error_class: one.error_class,
        error_message: reveal.text(Field::Error, one.error_message),
    });
    Ok(Json(DeadLetterPage { dead_letters: dead_letters.collect(), next_cursor }))
}

fn parse_cursor(cursor: &str) -> Result<(DateTime<Utc>, i64), Problem> {
    let parts = cursor.split_once('_');
    parts
        .and_then(|(at, id)| DateTime::from_timestamp_micros(at.parse().ok()?).zip(id.parse().ok()))
        .ok_or_else(|| Problem::invalid(format!("cursor {cursor:?} is not the next_cursor of a page")))
}

/// The dead letters that a change applies to.
struct Selection {
    filter: RedriveFilter,
    limit: u16,
    /// Identifies the operation for an undo.
    began_at: DateTime<Utc>,
    recorded: Recorded,
}

/// Validates the selection of a change, and records the change.
async fn select(
    api: &Api,
    target: &Target,
    action: &'static str,
    (filter, ids, limit): (Option<DeadLetterFilter>, Option<Vec<i64>>, Option<u16>),
) -> Result<Selection, Problem> {
    let limit =
        within("limit", limit.unwrap_or(if ids.is_some() { MAX_CHANGED } else { 1_000 }), 1..=MAX_CHANGED)?;
    let filter = filter.unwrap_or_default();
    let mut given = json!(filter);
    if let Value::Object(keys) = &mut given {
        keys.retain(|_, value| !value.is_null());
        // These values need the scope read, which a reader of the log may lack.
        for (_, value) in
            keys.iter_mut().filter(|(name, _)| name.ends_with("_key") || *name == "error_contains")
        {
            *value = json!(true);
        }
    }
    let filter = filter.convert(target, ids.as_deref())?;
    let began_at = api.vtq.now().await?;
    let details = json!({ "filter": given, "limit": limit, "act": began_at.timestamp_micros() });
    let recorded = target.access.act(action, target.name(), &ids.unwrap_or_default(), details).await?;
    Ok(Selection { filter, limit, began_at, recorded })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RetryRequest {
    filter: Option<DeadLetterFilter>,
    /// Only these dead letters.
    #[schema(min_items = 1, max_items = 10000)]
    msg_ids: Option<Vec<i64>>,
    /// The maximum number of dead letters. Default: 1000, or all of `msg_ids`.
    #[schema(minimum = 1, maximum = 10000)]
    limit: Option<u16>,
    #[schema(minimum = 0)]
    delay_seconds: Option<f64>,
    /// Forget the jobs' steps and signals, so that their handlers repeat all work. Default: false.
    from_start: Option<bool>,
    /// Forget this step and all later ones. Dead letters without it are not retried. Not together with `from_start`.
    #[schema(min_length = 1, max_length = 200)]
    from_step: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Retried {
    /// The messages that are queued again.
    msg_ids: Vec<i64>,
    /// How many dead letters remain because another message has their unique key. It is counted once the limit is not reached.
    skipped: u64,
}

/// Retry dead letters
///
/// Requeues the oldest matching dead letters. Repeat the request until `msg_ids` is empty, and set `filter.dead_before`
/// so that messages that fail again do not match. `vtq undo` can reverse it for 24 hours.
#[utoipa::path(
    post, path = "/queues/{queue}/dead-letters/retry", tag = "Dead letters", params(QueueParam), request_body = Option<RetryRequest>,
    responses((status = 200, description = "The retried messages.", body = Retried)),
)]
pub(super) async fn retry_dead_letters(
    State(api): State<Arc<Api>>,
    target: Target,
    Json(request): Json<RetryRequest>,
) -> Result<Json<Retried>, Problem> {
    let delay = optional_seconds("delay_seconds", request.delay_seconds)?;
    let is_from_start = request.from_start == Some(true);
    if is_from_start && request.from_step.is_some() {
        return Err(Problem::invalid("give from_start or from_step, not both"));
    }
    let Selection { filter, limit, began_at, recorded } =
        select(&api, &target, "dlq_retry", (request.filter, request.msg_ids, request.limit)).await?;
    let options = set(RedriveOptions::new().together(began_at), delay, RedriveOptions::delay);
    let options = set(options, request.from_step.as_deref(), RedriveOptions::from_step);
    let options = if is_from_start { options.from_start() } else { options };
    let retried = target.queue.redrive_with(limit, &filter, &options).await?;
    let mut outcome = json!({ "changed": retried.ids.len() });
    if is_from_start {
        outcome["from_start"] = json!(true);
    } else if request.from_step.is_some() {
        // The name of a step is as confidential as a payload.
        outcome["from_step"] = json!(true);
    }
    recorded.complete(outcome).await;
    api.watch.invalidate();
    api.long_polls.wake(target.name());
    Ok(Json(Retried { msg_ids: retried.ids, skipped: retried.taken }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PurgeRequest {
    /// The queue's name, as confirmation.
    #[schema(example = "orders")]
    confirm: String,
    filter: Option<DeadLetterFilter>,
    /// Only these dead letters.
    #[schema(min_items = 1, max_items = 10000)]
    msg_ids: Option<Vec<i64>>,
    /// The maximum number of dead letters. Default: 1000, or all of `msg_ids`.
    #[schema(minimum = 1, maximum = 10000)]
    limit: Option<u16>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Purged {
    purged: u64,
}

/// Purge dead letters
///
/// Deletes matching dead letters. Repeat the request until `purged` is 0. `vtq undo` can reverse it for 24 hours.
#[utoipa::path(
    post, path = "/queues/{queue}/dead-letters/purge", tag = "Dead letters", params(QueueParam), request_body = PurgeRequest,
    responses((status = 200, description = "The number of purged dead letters.", body = Purged)),
)]
pub(super) async fn purge_dead_letters(
    State(api): State<Arc<Api>>,
    target: Target,
    Json(request): Json<PurgeRequest>,
) -> Result<Json<Purged>, Problem> {
    if request.confirm != target.name() {
        let detail = format!("nothing was purged: confirm must be the queue's name, \"{}\"", target.name());
        return Err(Problem::invalid(detail));
    }
    let Selection { filter, limit, began_at, recorded } =
        select(&api, &target, "dlq_purge", (request.filter, request.msg_ids, request.limit)).await?;
    let purged = target.queue.dlq_purge_all(&filter, limit, Undo::Together(began_at)).await?;
    recorded.complete(json!({ "changed": purged })).await;
    api.watch.invalidate();
    Ok(Json(Purged { purged }))
}
