//! The handlers of `/batches`, `/batches/ID` and `/batches/ID/cancel`.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use vtq::ErrorKind;
use vtq::batch::{BatchFilter, BatchState, BatchStatus};

use super::changes::done;
use super::page::render;
use super::rejection::Rejection;
use crate::search::criteria::Params;
use crate::view::{Visitor, batches};
use crate::watch::Watch;

/// The number of batches on a page.
const PAGE_SIZE: u16 = 50;

pub(super) async fn list(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let mut filter = BatchFilter::new().limit(PAGE_SIZE + 1);
    let has_children = params.get("children").is_some();
    if !has_children {
        filter = filter.without_children();
    }
    if let Some(state) = params.get("state") {
        filter = filter.state(state.parse()?);
    }
    if let Some(before) = params.get("before") {
        filter = filter.before(batch_id(before)?);
    }
    let mut found = watch.vtq.batches(&filter).await?;
    let has_more = found.len() > PAGE_SIZE.into();
    found.truncate(PAGE_SIZE.into());
    Ok(render(
        &watch,
        &visitor,
        &batches::list(&found, params.get("state"), has_children, has_more, &visitor),
    ))
}

pub(super) async fn show(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(id): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let removed = params.get("removed").and_then(|removed| removed.parse().ok());
    Ok(render(&watch, &visitor, &batches::one(&find(&watch, &id).await?, removed, &visitor)))
}

/// Does what `vtq batch cancel` does, and records it for each queue of the batch.
pub(super) async fn cancel(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(id): Path<String>,
) -> Result<Response, Rejection> {
    let batch = find(&watch, &id).await?;
    let any_queue = ["*".to_owned()];
    for queue in if batch.queues.is_empty() { &any_queue[..] } else { &batch.queues } {
        visitor.access.act("batch_cancel", queue, &[], json!({ "batch_id": batch.batch_id })).await?;
    }
    let removed = watch.vtq.cancel_batch(batch.batch_id).await?;
    let id = batch.batch_id;
    if watch.vtq.batch_status(id).await?.state == BatchState::Succeeded {
        let (title, command) = (format!("Batch {id} was not cancelled."), format!("vtq batch show {id}"));
        return Err(Rejection::new(StatusCode::CONFLICT, &title, "It has already succeeded.", &command));
    }
    Ok(done(&watch, &format!("/batches/{id}?removed={removed}")))
}

async fn find(watch: &Watch, id: &str) -> Result<BatchStatus, Rejection> {
    match watch.vtq.batch_status(batch_id(id)?).await {
        Err(error) if error.kind() == ErrorKind::BatchNotFound => Err(not_found(id)),
        status => Ok(status?),
    }
}

fn batch_id(text: &str) -> Result<i64, Rejection> {
    text.parse().map_err(|_| not_found(text))
}

fn not_found(id: &str) -> Rejection {
    let text = "A batch is deleted some time after it has ended.";
    Rejection::new(StatusCode::NOT_FOUND, &format!("Batch “{id}” does not exist."), text, "vtq batch list")
}
