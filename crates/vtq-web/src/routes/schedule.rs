//! The handlers of `/schedules` and of the actions on a schedule.

use std::sync::Arc;

use axum::extract::{Form, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::json;
use vtq::schedule::{ScheduleInfo, ScheduleState};
use vtq::{Error, ErrorKind};

use super::changes::done;
use super::page::render;
use super::rejection::Rejection;
use crate::search::criteria::Params;
use crate::view::{self, PAUSE_REASON, Visitor};
use crate::watch::Watch;

const SHOWN_RUNS: u16 = 100;

/// Lists the schedules, or with `name` the runs of one.
pub(super) async fn list(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    if let Some(name) = params.get("name") {
        let runs = match watch.vtq.schedule_runs(name, SHOWN_RUNS).await {
            Err(error) if error.kind() == ErrorKind::ScheduleNotFound => return Err(not_found(name)),
            runs => runs.map_err(needs("read"))?,
        };
        let schedule = find(&watch, name, "read").await?;
        return Ok(render(
            &watch,
            &visitor,
            &view::schedules::runs::view(&schedule, &runs, &params, &visitor),
        ));
    }
    let schedules = watch.vtq.schedules_with_outcomes().await.map_err(needs("read"))?;
    Ok(render(&watch, &visitor, &view::schedules::view(&schedules, &params, &visitor)))
}

async fn find(watch: &Watch, name: &str, grant: &str) -> Result<ScheduleInfo, Rejection> {
    let schedules = watch.vtq.schedules().await.map_err(needs(grant))?;
    schedules.into_iter().find(|schedule| schedule.name == name).ok_or_else(|| not_found(name))
}

fn not_found(name: &str) -> Rejection {
    let (title, text) = (format!("Schedule “{name}” does not exist."), "It may have been removed.");
    Rejection::new(StatusCode::NOT_FOUND, &title, text, "vtq schedule list")
}

/// Converts an error. If a privilege is missing, it advises this grant, because `operate` does not cover schedules.
fn needs(grant: &str) -> impl FnOnce(Error) -> Rejection {
    move |error| {
        if error.kind() != ErrorKind::PermissionDenied {
            return error.into();
        }
        let title = "The web UI's database role lacks a required privilege.";
        let text = "Viewing schedules needs the grant read. Changing one needs plan, and running one also needs operate on its queue.";
        Rejection::new(
            StatusCode::FORBIDDEN,
            title,
            text,
            &format!("vtq grant ROLE --to {grant} --queue QUEUE"),
        )
    }
}

/// The name is a form field, because it may contain slashes and periods that proxies change in a path.
#[derive(Deserialize)]
pub(super) struct ScheduleForm {
    schedule: String,
    #[serde(rename = "do")]
    action: Action,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Pause,
    Resume,
    Run,
}

pub(super) async fn change(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Query(params): Query<Params>,
    Form(form): Form<ScheduleForm>,
) -> Result<Response, Rejection> {
    let (vtq, name) = (&watch.vtq, form.schedule.as_str());
    let schedule = find(&watch, name, "plan").await?;
    let action = match form.action {
        Action::Pause => "schedule_pause",
        Action::Resume => "schedule_resume",
        Action::Run => "schedule_run",
    };
    visitor.access.act(action, &schedule.queue, &[], json!({ "schedule": name })).await?;
    let mut report = view::schedules::parts::selection(&params);
    match form.action {
        // The page was stale, and a second pause would replace the reason and the end of the first.
        Action::Pause if schedule.state == ScheduleState::Paused => {
            report = report.with("already_paused", name)
        }
        Action::Pause => {
            _ = vtq.schedule_pause(name, Some(PAUSE_REASON), None).await.map_err(needs("plan"))?
        }
        Action::Resume => _ = vtq.schedule_resume(name).await.map_err(needs("plan"))?,
        Action::Run => {
            report = report.with("ran", name).with("id", vtq.schedule_run(name).await.map_err(needs("plan"))?)
        }
    }
    Ok(done(&watch, &report.url("/schedules")))
}
