//! The handlers of `/q/NAME` and of the actions on a queue.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::Response;
use serde::Deserialize;
use serde_json::json;
use vtq::Queue;
use vtq::admin::{Act, Exact, Scope};

use super::changes::done;
use super::page::render;
use super::rejection::Rejection;
use crate::audit::acts_by_actor;
use crate::privileges::Action;
use crate::search::bulk::Tally;
use crate::search::criteria::Params;
use crate::view::history::Selection;
use crate::view::operations::{Operations, Report};
use crate::view::queue::{self, PageData};
use crate::view::{PAUSE_REASON, Visitor, keys};
use crate::watch::Watch;

pub(super) async fn show(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(selection): Query<Selection>,
    Query(report): Query<Report>,
) -> Result<Response, Rejection> {
    let snapshot = watch.snapshot_for(&name).await?;
    let Some(found) = snapshot.queue(&name) else { return Err(Rejection::no_queue(&name, &snapshot)) };
    let handle = watch.vtq.queue(&name)?;
    // If one of these queries fails, the page is shown without that section.
    let (jobs, options, dlq_summary, acts, history) = tokio::join!(
        watch.jobs.of_queue(&handle, found),
        handle.options(),
        watch.dlq_summary_soon(&handle),
        acts_by_actor(&watch.vtq, &handle),
        watch.history(&handle, selection.period())
    );
    let (options, acts) = (options.ok(), acts.unwrap_or_default());
    let (dlq_summary, history) = (dlq_summary.ok().flatten(), history.ok().flatten());
    let differences = watch.shard_differences().await.unwrap_or_default();
    let foreign_acts = foreign_acts(&visitor, &handle, &acts).await;
    let data = PageData {
        options: options.as_ref(),
        differences: &differences,
        dlq_summary: dlq_summary.as_deref(),
        operations: Operations { queue: found, acts: &acts, foreign_acts: &foreign_acts, report: &report },
        jobs: &jobs,
        history: history.as_deref(),
        selection: &selection,
    };
    Ok(render(&watch, &visitor, &queue::view(found, &snapshot, &data, &visitor)))
}

/// Returns the operations that have moved messages to a queue that the visitor or the database role may not change.
async fn foreign_acts(visitor: &Visitor, queue: &Queue, acts: &[Act]) -> Vec<i64> {
    let mut ids = Vec::new();
    let is_unrestricted = visitor.access.queues().is_none() && visitor.privileges.are_complete();
    if is_unrestricted || !visitor.rights.may_act {
        return ids;
    }
    for act in acts {
        if matches!(act.verb.as_str(), "cancel" | "purge") {
            continue;
        }
        let targets = queue.undo_targets(act.id).await.unwrap_or_default();
        if targets.iter().any(|target| !visitor.may(Action::Undoable, target)) {
            ids.push(act.id);
        }
    }
    ids
}

/// Lists the keys in use.
pub(super) async fn keys(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let key = params.get("key");
    if key.is_some() {
        visitor.access.require(Scope::Read, &name)?;
    }
    let in_use = watch.vtq.queue(&name)?.keys(key, keys::MAX_SHOWN).await?;
    Ok(render(&watch, &visitor, &keys::view(&name, key, &in_use, &visitor)))
}

pub(super) async fn pause(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
) -> Result<Response, Rejection> {
    visitor.access.act("pause", &name, &[], json!({})).await?;
    let queue = watch.vtq.queue(&name)?;
    // The page may be stale, and a second pause would replace the reason and the end of the first.
    let metrics = queue.metrics(Exact::No).await?;
    if metrics.is_paused {
        return Ok(done(&watch, &format!("/q/{name}?done=already_paused")));
    }
    // If some shards are paused, the others get the same reason and end.
    queue.pause(metrics.pause_reason.as_deref().or(Some(PAUSE_REASON)), metrics.paused_until).await?;
    Ok(done(&watch, &format!("/q/{name}")))
}

pub(super) async fn resume(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
) -> Result<Response, Rejection> {
    visitor.access.act("resume", &name, &[], json!({})).await?;
    watch.vtq.queue(&name)?.resume().await?;
    Ok(done(&watch, &format!("/q/{name}")))
}

#[derive(Deserialize)]
pub(super) struct Undo {
    act: i64,
}

/// Undoes an operation.
pub(super) async fn undo(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(undo): Query<Undo>,
) -> Result<Response, Rejection> {
    let queue = may_act(&watch, &visitor, &name)?;
    authorize_undo(&visitor, std::slice::from_ref(&queue), undo.act).await?;
    let mut tally = Tally::default();
    super::family::undo(&visitor, &queue, undo.act, &mut tally).await?;
    Ok(done(&watch, &report_url(&name, "undo", undo.act, &tally)))
}

/// Returns the address of a queue's page with the [`Report`] of an operation.
pub(super) fn report_url(queue: &str, operation: &str, act: i64, tally: &Tally) -> String {
    tally.report(operation).with("act", act).url(&format!("/q/{queue}"))
}

/// Authorizes and records an undo in its queues, and in those to which the operation has moved messages.
pub(super) async fn authorize_undo(visitor: &Visitor, queues: &[Queue], act: i64) -> Result<(), Rejection> {
    let mut names = std::collections::BTreeSet::new();
    for queue in queues {
        visitor.access.require(Scope::Operate, queue.name().as_str())?;
        names.insert(queue.name().to_string());
        names.extend(queue.undo_targets(act).await?);
    }
    for name in &names {
        visitor.access.require(Scope::Operate, name)?;
    }
    for name in &names {
        visitor.access.act("undo", name, &[], json!({ "act": act })).await?;
    }
    Ok(())
}

/// Returns the queue if the visitor may change it.
pub(super) fn may_act(watch: &Watch, visitor: &Visitor, name: &str) -> Result<Queue, Rejection> {
    visitor.access.require(Scope::Operate, name)?;
    Ok(watch.vtq.queue(name)?)
}
