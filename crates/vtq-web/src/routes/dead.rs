//! The handlers that show, redrive and purge dead letters: `/q/NAME/dead` and `/q/NAME/purge`.

use std::sync::Arc;

use axum::extract::{Form, Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::json;
use vtq::admin::{Exact, RedriveFilter, RedriveStatus};

use super::changes::done;
use super::page::render;
use super::queue::{may_act, report_url};
use super::rejection::Rejection;
use crate::redrive::{Redrive, Rest, Trial, filter_for};
use crate::search::bulk::{Operation, Tally};
use crate::search::criteria::Filter;
use crate::view::Visitor;
use crate::view::dead::{self, PageData};
use crate::watch::Watch;

#[derive(Deserialize)]
pub(super) struct Params {
    cause: Option<String>,
}

pub(super) async fn show(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let snapshot = watch.snapshot_for(&name).await?;
    if snapshot.queue(&name).is_none() {
        return Err(Rejection::no_queue(&name, &snapshot));
    }
    let handle = watch.vtq.queue(&name)?;
    let redrive = Redrive::fetch(&handle, watch.now()).await?;
    match &redrive {
        Some(redrive) if !redrive.is_active() => watch.invalidate_before(&handle, redrive.status.changed_at),
        Some(_) if visitor.rights.may_act => watch.redrives.start(&watch.vtq),
        _ => {}
    }
    let snapshot = watch.snapshot().await?;
    let Some(queue) = snapshot.queue(&name) else { return Err(Rejection::no_queue(&name, &snapshot)) };
    let Some(dlq_summary) = watch.dlq_summary_soon(&handle).await? else {
        return Ok(render(&watch, &visitor, &dead::being_grouped(queue)));
    };
    let mut data = PageData::new(queue, &dlq_summary, params.cause.as_deref(), redrive.as_ref());
    let mut example = None;
    if let Some(cause) = data.opened() {
        let (found, is_still_failing) =
            tokio::join!(watch.example(&handle, cause), watch.is_still_failing(&handle, queue, cause));
        (example, data.is_still_failing) = (found.ok(), is_still_failing.ok());
    }
    data.example = example.as_deref();
    Ok(render(&watch, &visitor, &dead::view(&data, &visitor)))
}

#[derive(Deserialize)]
pub(super) struct Purge {
    cause: String,
    /// The number of dead letters, which the user types as confirmation.
    number: String,
}

/// Purges the dead letters of a cause. The purge can be undone.
pub(super) async fn purge(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Form(purge): Form<Purge>,
) -> Result<Response, Rejection> {
    let queue = may_act(&watch, &visitor, &name)?;
    let dlq_summary = watch.dlq_summary(&queue).await?;
    let found = dlq_summary.causes.iter().find(|cause| cause.cause == purge.cause);
    let typed: String = purge.number.chars().filter(char::is_ascii_digit).collect();
    let Some(cause) = found.filter(|cause| cause.letters.to_string() == typed) else {
        let text = "The number that you typed does not match the current number of dead letters. Reload the page and try again.";
        let command = format!("vtq dlq purge {name} --cause {}", purge.cause);
        return Err(Rejection::new(StatusCode::CONFLICT, "No dead letters were purged.", text, &command));
    };
    let (filter, act) = (Filter::DeadLetters(filter_for(cause)), watch.vtq.now().await?);
    let details = json!({ "filter": { "cause": purge.cause }, "act": act.timestamp_micros() });
    let recorded = visitor.access.act("dlq_purge", &name, &[], details).await?;
    let mut tally = Tally::default();
    let purged = Operation::Remove.apply(&queue, &filter, act, &mut tally).await;
    recorded.complete(json!({ "changed": tally.changed })).await;
    purged?;
    Ok(done(&watch, &report_url(&name, "purge", act.timestamp_micros(), &tally)))
}

/// The form that starts, continues or stops a redrive.
#[derive(Deserialize)]
pub(super) struct RedriveForm {
    act: Action,
    cause: String,
    pace: Option<u16>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Try,
    Send,
    Stop,
}

pub(super) async fn redrive(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Form(form): Form<RedriveForm>,
) -> Result<Response, Rejection> {
    let queue = may_act(&watch, &visitor, &name)?;
    let cause = form.cause.as_str();
    let action = match form.act {
        Action::Try => "redrive_start",
        Action::Send => "redrive_continue",
        Action::Stop => "redrive_stop",
    };
    let recorded =
        visitor.access.act(action, &name, &[], json!({ "cause": cause, "rate": form.pace })).await?;
    let conflict = |text: &str| {
        Rejection::new(StatusCode::CONFLICT, "Nothing was changed.", text, &format!("vtq dlq status {name}"))
    };
    // The page that sent the form may show an older redrive.
    let is_other = |status: &RedriveStatus| status.cause.as_ref().map_or("", |own| &own.cause) != cause;
    let status = queue.redrive_status().await?;
    let to_queue = status.as_ref().and_then(|status| status.to_queue.clone());
    let other = status.filter(is_other);
    match form.act {
        Action::Try => {
            let Some(found) = queue.dlq_causes(&RedriveFilter::new().cause(cause), 1).await?.pop() else {
                return Err(conflict("No dead letters have this cause any more."));
            };
            let metrics = queue.metrics(Exact::No).await?;
            if metrics.is_paused || metrics.is_partially_paused {
                return Err(conflict("The queue is paused, so the trial cannot run. Resume it first."));
            }
            let selected = Trial(&found).run(&queue, visitor.access.name()).await?;
            let act = queue.redrive_status().await?.map(|status| status.act);
            recorded.complete(json!({ "selected": selected, "act": act })).await;
        }
        Action::Send if other.is_some() => {
            return Err(conflict("Another retry has replaced this one. Reload the page."));
        }
        Action::Stop if other.as_ref().is_some_and(RedriveStatus::is_in_progress) => {
            return Err(conflict("The retry in progress is for other dead letters. Reload the page."));
        }
        Action::Send => {
            if let Some(target) = &to_queue {
                visitor.access.act(action, target, &[], json!({ "from": name })).await?;
            }
            let rest = Rest {
                per_second: form.pace.unwrap_or(50).clamp(1, 1_000),
                counts_failures: to_queue.is_none(),
            };
            if !rest.run(&queue).await? {
                return Err(conflict("The retry has already finished."));
            }
        }
        Action::Stop => {
            queue.redrive_stop().await?;
        }
    }
    watch.redrives.wake(&watch.vtq);
    Ok(done(&watch, &format!("/q/{name}/dead?cause={cause}")))
}
