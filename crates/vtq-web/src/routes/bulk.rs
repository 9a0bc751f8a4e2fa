//! The handlers of `/search/bulk` and `/q/NAME/bulk`, which change the selected rows or all matches of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{Form, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use chrono::{DateTime, Utc};
use serde_json::json;
use vtq::admin::Scope;
use vtq::{MessageId, Queue, QueueName};

use super::changes::done;
use super::page::render;
use super::rejection::Rejection;
use super::search::check_filters;
use crate::query_error::QueryError;
use crate::search::bulk::{Operation, Tally};
use crate::search::criteria::{Filter, Params, Search};
use crate::view::{self, Visitor};
use crate::watch::Watch;
use crate::words::{capitalize, pluralize};

/// The part of an operation that concerns one queue.
struct Target {
    queue: Queue,
    filter: Filter,
    /// The selected rows. It is empty if the operation applies to all matches.
    ids: Vec<MessageId>,
}

/// Counts the matches, and asks for confirmation.
pub(super) async fn confirm(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    queue: Option<Path<String>>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let search = authorize(&visitor, queue, &params)?;
    let operation = operation(&watch, &visitor, &search, &params).await?;
    let now = watch.vtq.now().await?;
    let filter = search.filter_until(now).map_err(|problem| invalid(&problem))?;
    let names = match &search.queue {
        Some(name) => vec![QueueName::new(name)?],
        None => watch.vtq.queue_names().await?,
    };
    let sources = names
        .iter()
        .filter(|name| operation.target() != Some(name.as_str()))
        .filter(|name| visitor.may(operation.action(&search), name.as_str()));
    let queues: Vec<Queue> = sources.map(|name| watch.vtq.queue(name)).collect::<vtq::Result<_>>()?;
    let counts = operation.count(&queues, &filter).await?;
    let counts: Vec<(&str, u64)> = queues
        .iter()
        .map(|queue| queue.name().as_str())
        .zip(counts)
        .filter(|(_, count)| *count > 0)
        .collect();
    Ok(render(
        &watch,
        &visitor,
        &view::search::bulk::confirmation(&search, &operation, &counts, now, &visitor),
    ))
}

/// Runs an operation or undoes one, and redirects to the search with a report.
pub(super) async fn apply(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    queue: Option<Path<String>>,
    Form(params): Form<Params>,
) -> Result<Response, Rejection> {
    let search = authorize(&visitor, queue, &params)?;
    match params.get("do") {
        Some("undo") => undo(&watch, &visitor, &search, &params).await,
        _ => change(&watch, &visitor, &search, &params).await,
    }
}

/// Reads the search, if the visitor may use its filters and make changes.
fn authorize(visitor: &Visitor, queue: Option<Path<String>>, params: &Params) -> Result<Search, Rejection> {
    visitor.access.require_scope(Scope::Operate)?;
    let mut search = Search::read(params);
    search.queue = queue.map(|Path(name)| name).or(search.queue);
    check_filters(&search, visitor)?;
    Ok(search)
}

async fn operation(
    watch: &Watch,
    visitor: &Visitor,
    search: &Search,
    params: &Params,
) -> Result<Operation, Rejection> {
    if search.is_archived() {
        return Err(invalid("Archived messages cannot be changed."));
    }
    match (params.get("do"), params.get("to")) {
        (Some("retry"), _) => Ok(Operation::Retry),
        (Some("remove"), _) => Ok(Operation::Remove),
        (Some("move"), Some(to)) if search.queue.as_deref() != Some(to) => {
            visitor.access.require(Scope::Operate, to)?;
            let queue = watch.vtq.queue(to)?;
            // This fails if the destination does not exist.
            queue.options().await?;
            Ok(Operation::Move(queue.name().clone()))
        }
        (Some("move"), _) => Err(invalid("Choose another queue as the destination.")),
        _ => Err(invalid("The parameter “do” must be retry, remove, move or undo.")),
    }
}

async fn change(
    watch: &Watch,
    visitor: &Visitor,
    search: &Search,
    params: &Params,
) -> Result<Response, Rejection> {
    let operation = operation(watch, visitor, search, params).await?;
    let now = watch.vtq.now().await?;
    let counted_at = params.get("at").and_then(|at| DateTime::from_timestamp_micros(at.parse().ok()?));
    let targets = match (params.get("scope"), counted_at) {
        (Some("all"), Some(at)) => all_matches(watch, search, params, at.min(now))?,
        (Some("all"), None) => {
            let mut params = search.params().with("do", operation.name());
            params.0.extend(operation.target().map(|to| ("to".to_owned(), to.to_owned())));
            return Ok(Redirect::to(&params.url(&search.bulk_path())).into_response());
        }
        _ => selected_rows(watch, search, params, now)?,
    };
    for target in &targets {
        visitor.access.require(Scope::Operate, target.queue.name().as_str())?;
    }
    let (mut tally, mut changed_in) = (Tally::default(), Vec::new());
    for Target { queue, filter, ids } in &targets {
        let (name, before) = (queue.name().as_str(), tally.changed);
        if operation.target() == Some(name) {
            continue;
        }
        let details =
            json!({ "filter": search.for_audit(), "to": operation.target(), "act": now.timestamp_micros() });
        let recorded = visitor.access.act(operation.audit_name(search), name, ids, details).await?;
        let applied = operation.apply(queue, filter, now, &mut tally).await;
        recorded.complete(json!({ "changed": tally.changed - before })).await;
        applied.map_err(|error| failed(watch, error, &tally))?;
        changed_in.extend((tally.changed > before).then_some(name));
    }
    let selected: u64 = targets.iter().map(|target| target.ids.len() as u64).sum();
    tally.skipped = tally.skipped.max(selected.saturating_sub(tally.changed));
    let mut report = tally.report(operation.name());
    if operation.can_be_undone(search) && !changed_in.is_empty() {
        report = report.with("act", now.timestamp_micros()).with("in", changed_in.join("."));
    }
    Ok(done(watch, &search.url_with(report)))
}

/// Selects the matches that the confirmation page counted at `at`.
fn all_matches(
    watch: &Watch,
    search: &Search,
    params: &Params,
    at: DateTime<Utc>,
) -> Result<Vec<Target>, Rejection> {
    let filter = search.filter_until(at).map_err(|problem| invalid(&problem))?;
    let target = |queue| Target { queue, filter: filter.clone(), ids: Vec::new() };
    Ok(listed_queues(watch, params)?.into_iter().map(target).collect())
}

/// Selects rows by ID alone, because a message may have left the searched state since the page was shown.
fn selected_rows(
    watch: &Watch,
    search: &Search,
    params: &Params,
    now: DateTime<Utc>,
) -> Result<Vec<Target>, Rejection> {
    let mut by_queue: BTreeMap<&str, BTreeSet<MessageId>> = BTreeMap::new();
    for row in params.all("row") {
        let parsed =
            row.split_once('/').and_then(|(queue, id)| Some((queue, id.parse().ok().filter(|id| *id > 0)?)));
        let (queue, id) =
            parsed.ok_or_else(|| invalid(&format!("The row “{row}” must have the form QUEUE/ID.")))?;
        by_queue.entry(queue).or_default().insert(id);
    }
    if by_queue.is_empty() {
        return Err(invalid("Select at least one row, or choose “All matches”."));
    }
    let any = Search::new(None, search.state.as_deref().filter(|_| search.is_dead()));
    let any = any.filter_until(now).map_err(|problem| invalid(&problem))?;
    let target = |(name, ids): (&str, BTreeSet<MessageId>)| {
        let ids = Vec::from_iter(ids);
        Ok(Target { queue: watch.vtq.queue(name)?, filter: any.clone().ids(&ids), ids })
    };
    by_queue.into_iter().map(target).collect()
}

async fn undo(
    watch: &Watch,
    visitor: &Visitor,
    search: &Search,
    params: &Params,
) -> Result<Response, Rejection> {
    let act = params.get("act").and_then(|act| act.parse::<i64>().ok());
    let act = act.ok_or_else(|| invalid("The parameter “act” must be an operation ID."))?;
    let queues = listed_queues(watch, params)?;
    super::queue::authorize_undo(visitor, &queues, act).await?;
    let mut tally = Tally::default();
    for queue in &queues {
        super::family::undo(visitor, queue, act, &mut tally)
            .await
            .map_err(|error| failed(watch, error, &tally))?;
    }
    Ok(done(watch, &search.url_with(tally.report("undo"))))
}

/// Returns the queues in the parameter `in`, which separates them by periods.
fn listed_queues(watch: &Watch, params: &Params) -> Result<Vec<Queue>, Rejection> {
    let names = params.get("in").ok_or_else(|| invalid("The parameter “in” must list the queues."))?;
    Ok(names.split('.').map(|name| watch.vtq.queue(name)).collect::<vtq::Result<_>>()?)
}

fn invalid(text: &str) -> Rejection {
    Rejection::new(StatusCode::BAD_REQUEST, "Nothing was changed.", text, "")
}

/// Reports an error, with the number of messages that earlier batches have changed.
fn failed(watch: &Watch, error: vtq::Error, tally: &Tally) -> Rejection {
    if tally.changed == 0 {
        return error.into();
    }
    watch.invalidate();
    stopped(&format!("{}. It had changed {}", QueryError::from(error), pluralize(tally.changed, "message")))
}

fn stopped(cause: &str) -> Rejection {
    let text = format!("{}. Repeat it to continue, or undo it on the page of each queue.", capitalize(cause));
    Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "The operation stopped early.", &text, "vtq undo")
}
