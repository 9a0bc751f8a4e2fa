//! The actions that reach the relatives of a job, which can be in other queues.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use vtq::admin::Scope;
use vtq::{MessageId, Queue};

use super::changes::done;
use super::rejection::Rejection;
use crate::search::bulk::{self, Tally};
use crate::view::Visitor;
use crate::view::family::{Family, may_retry};
use crate::watch::Watch;

type Jobs = BTreeSet<(String, MessageId)>;

/// Retries all dead letters of a job's family, and redirects to the topmost job.
pub(super) async fn retry(
    watch: &Watch,
    visitor: &Visitor,
    name: &str,
    id: i64,
) -> Result<Response, Rejection> {
    visitor.access.require(Scope::Operate, name)?;
    let queue = watch.vtq.queue(name)?;
    let jobs = queue.awaited_family(id).await?;
    let reject =
        |status, why| Rejection::new(status, &format!("The family of {name}/{id} was not retried."), why, "");
    if !may_retry(&jobs, visitor) {
        return Err(reject(
            StatusCode::FORBIDDEN,
            "It has jobs in a queue to which your token does not apply.",
        ));
    }
    let dead: Jobs = jobs.iter().filter(|job| job.is_dead).map(|job| (job.queue.clone(), job.id)).collect();
    let Some(top) = jobs.first().filter(|_| !dead.is_empty()) else {
        return Err(reject(StatusCode::CONFLICT, "It has no dead letter to retry."));
    };
    let details = json!({ "family": true });
    for (queue, ids) in by_queue(&dead) {
        visitor.access.act("dlq_retry", queue, &ids, details.clone()).await?;
    }
    let retried = Jobs::from_iter(queue.redrive_family(id).await?);
    // These were dead-lettered in the meantime.
    for (queue, ids) in by_queue(&(&retried - &dead)) {
        visitor.access.record_effect("dlq_retry", queue, &ids, details.clone()).await;
    }
    Ok(done(watch, &format!("/q/{}/{}", top.queue, top.id)))
}

/// Retries a dead child job with its dead ancestors, and redirects to the topmost job of the family.
pub(super) async fn retry_with_ancestors(
    watch: &Watch,
    visitor: &Visitor,
    name: &str,
    id: i64,
) -> Result<Response, Rejection> {
    visitor.access.require(Scope::Operate, name)?;
    let queue = watch.vtq.queue(name)?;
    let jobs = queue.family(id).await?;
    let ancestors = Family { queue: name, id, jobs: &jobs, awaited: &[] }
        .lineage()
        .into_iter()
        .skip(1)
        .collect::<Vec<_>>();
    // An ancestor that is still queued may be a dead letter by the time of the retry.
    if ancestors.iter().any(|job| !visitor.access.allows(Scope::Operate, &job.queue)) {
        let why = "Its ancestors are in a queue to which your token does not apply.";
        return Err(Rejection::new(StatusCode::FORBIDDEN, &format!("{name}/{id} was not retried."), why, ""));
    }
    let details = json!({ "with_ancestors": true });
    visitor.access.act("dlq_retry", name, &[id], details.clone()).await?;
    for job in ancestors.iter().filter(|job| job.location == "dead_letter") {
        visitor.access.act("dlq_retry", &job.queue, &[job.id], details.clone()).await?;
    }
    queue.redrive_with_ancestors(id).await?;
    let (name, id) = ancestors.last().map_or((name, id), |top| (top.queue.as_str(), top.id));
    Ok(done(watch, &format!("/q/{name}/{id}")))
}

/// Undoes an operation in one queue, and records the child jobs that return with its messages.
pub(super) async fn undo(visitor: &Visitor, queue: &Queue, act: i64, tally: &mut Tally) -> vtq::Result<()> {
    let saved = Jobs::from_iter(queue.saved_children(act).await?);
    // Earlier batches stay restored after an error.
    let result = bulk::undo(queue, act, tally).await;
    if !saved.is_empty() {
        let remaining = Jobs::from_iter(queue.saved_children(act).await?);
        for (name, ids) in by_queue(&(&saved - &remaining)) {
            let details = json!({ "act": act, "changed": ids.len(), "with_ancestor": true });
            visitor.access.record_effect("undo", name, &ids, details).await;
        }
    }
    result
}

fn by_queue(jobs: &Jobs) -> BTreeMap<&str, Vec<MessageId>> {
    let mut queues = BTreeMap::<_, Vec<_>>::new();
    for (queue, id) in jobs {
        queues.entry(queue.as_str()).or_default().push(*id);
    }
    queues
}
