//! Returns the result of a message, and waits for it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::Uri;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};
use vtq::admin::Scope;

use super::authorize::Target;
use super::extract::{Json, MessageParam, Path, QueueParam, query};
use super::problem::Problem;
use super::state::Api;
use crate::access::{Access, Field};
use crate::shutdown::StopWaiting;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Wait {
    /// How long to wait while the message is pending. Default: 0.
    #[param(minimum = 0, maximum = 60)]
    wait_seconds: Option<f64>,
}

/// How a message ended.
#[derive(Serialize, ToSchema)]
pub(super) struct JobResult {
    msg_id: i64,
    /// `pending`, `done`, or a failure: `dead`, `cancelled`, `purged`, `superseded`, `moved` or `invalid_result`.
    /// `unknown` means that there is no such message, or that its result was not requested or has expired.
    state: &'static str,
    /// The value that the worker returned.
    #[schema(value_type = Value)]
    result: Option<Box<RawValue>>,
    /// Why there is no result.
    error: Option<String>,
    ended_at: Option<DateTime<Utc>>,
}

/// Get or wait for a result
///
/// The message must have been sent with `options.keep_result_seconds`. A token with only the scope `send` gets the
/// results of the messages that it has sent.
#[utoipa::path(
    get, path = "/queues/{queue}/messages/{msg_id}/result", tag = "Messages", params(QueueParam, MessageParam, Wait),
    responses(
        (status = 200, description = "The result, or the state `pending`.", body = JobResult),
        (status = 429, description = "The server has too many long polls."),
    ),
)]
pub(super) async fn get_result(
    State(api): State<Arc<Api>>,
    target: Target,
    Path(MessageParam { msg_id }): Path<MessageParam>,
    Extension(stop): Extension<StopWaiting>,
    uri: Uri,
) -> Result<Json<JobResult>, Problem> {
    let Wait { wait_seconds } = query(&uri, |_| true)?;
    let mut found = None;
    if let Some(slot) = api.long_polls.reserve(wait_seconds, stop)? {
        access_to(&target, msg_id).await?;
        let remaining = slot.deadline.saturating_duration_since(Instant::now());
        found = slot.stop.run_until_cancelled(target.queue.wait_for_result(msg_id, remaining)).await;
        target.reauthorize(&api).await?;
    }
    let found = match found {
        Some(found) => found?,
        None => target.queue.results(&[msg_id]).await?.pop().ok_or_else(Problem::internal)?,
    };
    // This check comes last, because another sender can replace the payload until the message starts.
    let access = access_to(&target, msg_id).await?;
    let ids = [msg_id];
    let reveal = access.reveal(target.name(), &ids);
    Ok(Json(JobResult {
        msg_id,
        state: found.state.as_str(),
        result: found.result.filter(|json| reveal.exact(Field::Result, json.get()).is_some()),
        error: reveal.text(Field::Error, found.error),
        ended_at: found.ended_at,
    }))
}

/// Requires the scope `read`, or that the caller has sent the message.
async fn access_to(target: &Target, msg_id: i64) -> Result<Access, Problem> {
    if target.access.has(Scope::Read) {
        return Ok(target.access.clone());
    }
    let is_sender = target.queue.is_sender(msg_id, target.access.name()).await?;
    Ok(target.access.for_result(is_sender)?)
}
