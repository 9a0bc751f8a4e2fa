//! Lists schedules and their runs.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vtq::admin::Scope;

use super::extract::{Json, Path, query, within};
use super::problem::Problem;
use super::state::Api;
use crate::access::{Access, Field};

/// A schedule and the outcome of its latest finished run.
#[derive(Serialize, ToSchema)]
pub(super) struct Schedule {
    name: String,
    /// `active`, `paused`, `failing`, `new`, `ended` or `held`.
    state: String,
    /// A cron expression, or an interval such as `@every 5400s`.
    cron: String,
    timezone: String,
    queue: String,
    next_at: Option<DateTime<Utc>>,
    /// The outcome of the latest finished run, such as `done`, `dead` or `missed`.
    last_outcome: Option<String>,
    last_success_at: Option<DateTime<Utc>>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct ScheduleList {
    schedules: Vec<Schedule>,
}

/// List schedules
///
/// A limited token gets the schedules of its queues.
#[utoipa::path(
    get, path = "/schedules", tag = "Queues",
    responses((status = 200, description = "The schedules, in order of name.", body = ScheduleList)),
)]
pub(super) async fn list_schedules(
    State(api): State<Arc<Api>>,
    Extension(access): Extension<Access>,
) -> Result<Json<ScheduleList>, Problem> {
    let all = api.watch.vtq.schedules_with_outcomes().await?;
    let visible = all.into_iter().filter(|(info, _)| access.allows(Scope::View, &info.queue));
    let schedules = visible.map(|(info, last)| Schedule {
        name: info.name,
        state: info.state.to_string(),
        cron: info.cron,
        timezone: info.timezone,
        queue: info.queue,
        next_at: info.next_at,
        last_outcome: last.outcome.map(|outcome| outcome.to_string()),
        last_success_at: last.last_success_at,
    });
    Ok(Json(ScheduleList { schedules: schedules.collect() }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct ScheduleParam {
    /// The schedule's name. Encode a slash as `%2F`.
    #[param(example = "nightly")]
    schedule: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct RunsQuery {
    /// The maximum number of entries.
    #[param(minimum = 1, maximum = 1000, default = 20)]
    limit: Option<u16>,
}

/// A run, or consecutive runs that were missed or paused.
#[derive(Serialize, ToSchema)]
pub(super) struct ScheduleRun {
    due_at: DateTime<Utc>,
    /// `pending`, `running`, `done`, `dead`, `cancelled`, `purged`, `superseded`, `moved` or `unknown`. For a run that was
    /// not sent: `missed`, `paused` or `overlap`.
    outcome: String,
    /// The number of consecutive missed or paused runs. Otherwise 1.
    count: u64,
    is_manual: bool,
    queue: String,
    msg_id: Option<i64>,
    ended_at: Option<DateTime<Utc>>,
    /// The error of its dead letter. Null unless the token has the scope `read`.
    error: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct ScheduleRunList {
    runs: Vec<ScheduleRun>,
}

/// List the recent runs of a schedule
#[utoipa::path(
    get, path = "/schedules/{schedule}/runs", tag = "Queues", params(ScheduleParam, RunsQuery),
    responses((status = 200, description = "The runs, newest first.", body = ScheduleRunList)),
)]
pub(super) async fn list_schedule_runs(
    State(api): State<Arc<Api>>,
    Extension(access): Extension<Access>,
    Path(ScheduleParam { schedule: name }): Path<ScheduleParam>,
    uri: Uri,
) -> Result<Json<ScheduleRunList>, Problem> {
    let RunsQuery { limit } = query(&uri, |_| true)?;
    let limit = within("limit", limit.unwrap_or(20), 1..=1000)?;
    let vtq = &api.watch.vtq;
    let Some(schedule) = vtq.schedules().await?.into_iter().find(|info| info.name == name) else {
        let detail = format!("schedule {name:?} does not exist");
        return Err(Problem::new(StatusCode::NOT_FOUND, "schedule_not_found", detail));
    };
    if !access.allows(Scope::View, &schedule.queue) {
        let detail = format!("token \"{}\" does not apply to the queue of schedule {name:?}", access.name());
        return Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail));
    }
    let all = vtq.schedule_runs(&name, limit).await?;
    // Earlier runs may have gone to another queue.
    let visible = all.into_iter().filter(|run| access.allows(Scope::View, &run.queue));
    let runs = visible.map(|run| ScheduleRun {
        due_at: run.due_at,
        outcome: run.outcome.to_string(),
        count: run.count,
        is_manual: run.is_manual,
        msg_id: run.id,
        ended_at: run.ended_at,
        error: access.reveal(&run.queue, run.id.as_slice()).text(Field::Error, run.error),
        queue: run.queue,
    });
    Ok(Json(ScheduleRunList { runs: runs.collect() }))
}
