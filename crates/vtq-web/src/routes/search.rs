//! The handlers that list matches: `/search`, `/q/NAME/messages` and `/q/NAME/letters`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use vtq::admin::Scope;
use vtq::{Queue, QueueName};

use super::page::render;
use super::rejection::Rejection;
use crate::access::Field;
use crate::query_error::is_invalid_input;
use crate::search::criteria::{DEAD, Params, Search};
use crate::search::list::{self, Cursor, Matches, Total};
use crate::view::Visitor;
use crate::view::search::value::{self, Found};
use crate::view::search::{self, PageData};
use crate::watch::Watch;
use crate::words::capitalize;

/// The time limit of a search for a value, if the visitor asks for a longer one.
const LONG_TIME_LIMIT: Duration = Duration::from_secs(20);
const MAX_VALUE_MATCHES: u16 = 50;

pub(super) async fn all_queues(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let search = Search::read(&params);
    if search.queue.is_some() && params.get("value").is_none() {
        return Ok(Redirect::to(&search.url()).into_response());
    }
    show(&watch, &visitor, &params).await
}

pub(super) async fn messages(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    show(&watch, &visitor, &in_queue(params, &name)).await
}

pub(super) async fn dead_letters(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    show(&watch, &visitor, &in_queue(params, &name).with("state", DEAD)).await
}

/// Limits a search to one queue, whose cursor may also be given as `id` and `at`.
fn in_queue(params: Params, queue: &str) -> Params {
    let cursor = params.get("id").map(|id| format!("{queue}.{id}.{}", params.get("at").unwrap_or("0")));
    params.with("queue", queue).with("after", cursor.unwrap_or_default())
}

async fn show(watch: &Watch, visitor: &Visitor, params: &Params) -> Result<Response, Rejection> {
    let search = Search::read(params);
    check_filters(&search, visitor)?;
    let mut names: Vec<String> = watch.vtq.queue_names().await?.iter().map(ToString::to_string).collect();
    names.retain(|name| visitor.access.allows(Scope::View, name));
    let queues = match &search.queue {
        Some(name) if !names.contains(name) => {
            return Err(Rejection::no_queue(name, &*watch.snapshot_for(name).await?));
        }
        Some(name) => vec![watch.vtq.queue(name)?],
        None => names.iter().map(|name| watch.vtq.queue(name)).collect::<vtq::Result<_>>()?,
    };
    if let Some(text) = params.get("value") {
        let found = find_value(watch, visitor, &search, text, params).await?;
        return Ok(render(watch, visitor, &value::view(&found, visitor)));
    }
    let matches = find(watch, &search, &queues, params.get("after")).await?;
    // As a filter, a bare value matches only a payload that is nothing else.
    let has_none = matches.as_ref().is_ok_and(|matches| matches.rows.is_empty());
    let by_value = match params.get("message").and_then(bare_value).filter(|_| has_none) {
        Some(text) => Some(find_value(watch, visitor, &search, &text, &Params::default()).await?),
        None => None,
    };
    let data =
        PageData { search: &search, queues: &names, matches: &matches, by_value: by_value.as_ref(), params };
    let status = if matches.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok((status, render(watch, visitor, &search::view(&data, visitor))).into_response())
}

/// Returns the text of a JSON number or string.
fn bare_value(json: &str) -> Option<String> {
    match serde_json::from_str(json).ok()? {
        serde_json::Value::String(text) if !text.trim().is_empty() => Some(text),
        serde_json::Value::Number(_) => Some(json.trim().to_owned()),
        _ => None,
    }
}

/// Searches for a value in the queue of a search, or in all queues. The parameter `own_queues` selects a token's queues.
async fn find_value(
    watch: &Watch,
    visitor: &Visitor,
    search: &Search,
    text: &str,
    params: &Params,
) -> Result<Found, Rejection> {
    require_read_access(search, visitor)?;
    let own_queues = visitor.access.queues().filter(|_| params.get("own_queues").is_some());
    let mut queues = Vec::new();
    for name in own_queues.unwrap_or(search.queue.as_slice()) {
        require_read_access(&Search::new(Some(name), None), visitor)?;
        queues.push(QueueName::new(name)?);
    }
    let is_longer = params.get("longer").is_some();
    let time_limit = if is_longer { LONG_TIME_LIMIT } else { watch.search_limits.value };
    let result = watch.vtq.search(text, &queues, MAX_VALUE_MATCHES, time_limit).await?;
    let longer_limit = (!is_longer).then_some(LONG_TIME_LIMIT);
    Ok(Found {
        value: text.to_owned(),
        queue: search.queue.clone(),
        queues,
        time_limit,
        longer_limit,
        result,
    })
}

/// Returns a page of matches, or a sentence that explains why the search is invalid.
async fn find(
    watch: &Watch,
    search: &Search,
    queues: &[Queue],
    after: Option<&str>,
) -> vtq::Result<Result<Matches, String>> {
    let Some(cursor) = after.map_or_else(|| Some(Cursor::default()), Cursor::parse) else {
        return Ok(Err("The link to this page is incomplete. Search again.".to_owned()));
    };
    let filter = match search.filter(watch.vtq.now().await?) {
        Ok(filter) => filter,
        Err(problem) => return Ok(Err(problem)),
    };
    let began = Instant::now();
    let mut matches = match list::page(queues, &filter, &cursor).await {
        Err(error) if is_invalid_input(&error) => {
            return Ok(Err(capitalize(&format!("{error}."))));
        }
        result => result?,
    };
    let max_wait = watch.search_limits.total.saturating_sub(began.elapsed());
    matches.total = match after.is_none() && matches.next.is_none() {
        true => Some(Total::Exact(matches.rows.len() as u64)),
        false => list::total(queues, &filter, !search.is_archived(), max_wait).await,
    };
    Ok(Ok(matches))
}

/// Requires read access for filters whose matches reveal the contents of messages, and records their use.
pub(super) fn check_filters(search: &Search, visitor: &Visitor) -> Result<(), Rejection> {
    if search.is_sensitive() { require_read_access(search, visitor) } else { Ok(()) }
}

fn require_read_access(search: &Search, visitor: &Visitor) -> Result<(), Rejection> {
    if visitor.access.reveal(search.queue.as_deref().unwrap_or("*"), &[]).allows(Field::Payload) {
        return Ok(());
    }
    let text = "Filters on payloads, headers, keys and error texts reveal the contents of messages.";
    Err(Rejection::new(StatusCode::FORBIDDEN, "This search requires read access.", text, ""))
}
