//! The handlers of `/q/NAME/ID` and of the actions on a message.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use vtq::admin::{MessageFilter, Undo};

use super::{Rejection, done, render};
use crate::view::Visitor;
use crate::view::message::{self, MAX_SHOWN_ATTEMPTS, PageData};
use crate::view::payload::Contents;
use crate::watch::Watch;

#[derive(Deserialize)]
pub(super) struct Params {
    /// `show` shows the payload with its secrets masked, and `reveal` shows it exactly.
    message: Option<String>,
}

pub(super) async fn show(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let id = number(&name, &id)?;
    let queue = watch.vtq.queue(&name)?;
    let facts: Map<String, Value> = serde_json::from_str(queue.explain(id).await?.get()).unwrap_or_default();
    let attempts = queue.attempts(id).await?;
    let earlier = attempts.len().saturating_sub(MAX_SHOWN_ATTEMPTS);
    // If this query fails, the page is shown without the result.
    let result = queue.results(&[id]).await.unwrap_or_default().pop();
    let mut contents = None;
    if let Some(mode) = params.message.filter(|_| visitor.access.reveals_payload(&name, &[id])) {
        let is_revealed = mode == "reveal" && visitor.access.reveals_secrets(&name, &[id]);
        let contents = contents.insert(Contents::new(is_revealed));
        contents.add("Result", result.as_ref().and_then(|result| result.result.as_deref()));
        if let Some((headers, payload)) = queue.show(id).await? {
            contents.add("Payload", Some(&payload));
            contents.add("Headers", headers.as_deref());
        }
    }
    let data = PageData {
        queue: &name,
        id,
        facts: &facts,
        attempts: &attempts[earlier..],
        earlier,
        result: result.as_ref(),
        contents,
    };
    Ok(render(&watch, &visitor, &message::view(&data, &visitor)))
}

/// Parses a message id from the URL.
fn number(queue: &str, text: &str) -> Result<i64, Rejection> {
    text.trim().parse().map_err(|_| {
        let title = format!("“{text}” is not a valid message ID.");
        let says = format!("Specify a message by its queue and numeric ID, such as {queue}/42.");
        Rejection::new(StatusCode::NOT_FOUND, &title, &says, &format!("vtq messages {queue}"))
    })
}

pub(super) async fn redrive(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    visitor.access.act("dlq_retry", &name, &[id], json!({})).await?;
    watch.vtq.queue(&name)?.redrive(id, None).await?;
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}

/// Makes a delayed or retrying message due now.
pub(super) async fn run_now(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    visitor.access.act("retry", &name, &[id], json!({})).await?;
    watch.vtq.queue(&name)?.run_now(id).await?;
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}

/// Cancels a queued message and redirects to the queue's page, which offers the undo.
pub(super) async fn cancel(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    let act = watch.vtq.now().await?;
    visitor.access.act("cancel", &name, &[id], json!({ "act": act.timestamp_micros() })).await?;
    let queue = watch.vtq.queue(&name)?;
    let batch = queue.cancel_all(&MessageFilter::new().ids(&[id]), 1, None, Undo::Together(act)).await?;
    if batch.locked > 0 {
        // A handler's transaction has locked the message. This call waits for it to end, and cannot be undone.
        queue.cancel(id).await?;
    }
    Ok(done(&watch, &format!("/q/{name}")))
}
