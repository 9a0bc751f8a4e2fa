//! Shows the status of a batch.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vtq::admin::Scope;

use super::extract::{Json, Path};
use super::problem::Problem;
use super::state::Api;
use crate::access::Access;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct BatchParam {
    /// The batch's ID.
    #[param(example = 1)]
    batch_id: i64,
}

/// The state and the exact counts of a batch.
#[derive(Serialize, ToSchema)]
pub(super) struct Batch {
    batch_id: i64,
    name: Option<String>,
    /// `open`, `sealed`, `ended` or `succeeded`.
    state: &'static str,
    /// The sum of `queued`, `succeeded`, `dead` and `dropped`.
    total: i64,
    /// Members that are in a queue, including the running ones.
    queued: i64,
    succeeded: i64,
    dead: i64,
    /// Members that were cancelled, purged or superseded.
    dropped: i64,
    /// The queues that members have entered.
    queues: Vec<String>,
    created_at: DateTime<Utc>,
    sealed_at: Option<DateTime<Utc>>,
    cancelled_at: Option<DateTime<Utc>>,
    ended_at: Option<DateTime<Utc>>,
    succeeded_at: Option<DateTime<Utc>>,
}

/// Get a batch
///
/// A limited token must apply to the queues of all members.
#[utoipa::path(
    get, path = "/batches/{batch_id}", tag = "Messages", params(BatchParam),
    responses((status = 200, description = "The batch.", body = Batch)),
)]
pub(super) async fn get_batch(
    State(api): State<Arc<Api>>,
    Extension(access): Extension<Access>,
    Path(BatchParam { batch_id }): Path<BatchParam>,
) -> Result<Json<Batch>, Problem> {
    let status = api.vtq.batch_status(batch_id).await?;
    let is_covered =
        !status.queues.is_empty() && status.queues.iter().all(|queue| access.allows(Scope::View, queue));
    if access.queues().is_some() && !is_covered {
        let detail = format!("token \"{}\" does not apply to the queues of batch {batch_id}", access.name());
        return Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail));
    }
    Ok(Json(Batch {
        batch_id,
        name: status.name,
        state: status.state.as_str(),
        total: status.total,
        queued: status.queued,
        succeeded: status.succeeded,
        dead: status.dead,
        dropped: status.dropped,
        queues: status.queues,
        created_at: status.created_at,
        sealed_at: status.sealed_at,
        cancelled_at: status.cancelled_at,
        ended_at: status.ended_at,
        succeeded_at: status.succeeded_at,
    }))
}
