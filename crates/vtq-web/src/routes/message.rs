//! The handlers of `/q/NAME/ID` and of the actions on a message.

use std::sync::Arc;

use axum::extract::{Form, Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use vtq::admin::{KeyInUse, RedriveFilter, RedriveOptions, Resent, Undo};
use vtq::steps::SignalOutcome;

use super::changes::done;
use super::page::render;
use super::queue::report_url;
use super::rejection::Rejection;
use crate::access::Field;
use crate::audit::explain_by_actor;
use crate::search::bulk::{Operation, Tally};
use crate::search::criteria::Filter;
use crate::view::Visitor;
use crate::view::family::Family;
use crate::view::message::{self, MAX_SHOWN_ATTEMPTS, PageData};
use crate::view::payload::{Contents, Mode};
use crate::watch::{Watch, blocked};

#[derive(Deserialize)]
pub(super) struct Params {
    /// `show` shows the payload with its secrets masked, and `reveal` shows it exactly.
    message: Option<String>,
    /// `all` shows large documents in full, and all steps.
    size: Option<String>,
}

pub(super) async fn show(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Response, Rejection> {
    let id = number(&name, &id)?;
    let queue = watch.vtq.queue(&name)?;
    let ids = [id];
    let reveal = visitor.access.reveal(&name, &ids);
    let mut facts = explain_by_actor(&watch.vtq, &queue, id).await?;
    if let Some(steps) = queue.with_unsaved_failures(id, facts.get("steps")).await {
        facts["steps"] = steps;
    }
    let (is_worker_lost, blocked_group) =
        (is_worker_lost(&watch, &facts).await, blocked_group(&queue, &facts).await);
    let facts = reveal.document(facts);
    let attempts = queue.attempts(id).await?;
    let earlier = attempts.len().saturating_sub(MAX_SHOWN_ATTEMPTS);
    // If one of these queries fails, the page is shown without that part.
    let jobs = queue.family(id).await.unwrap_or_default();
    let awaited = match jobs.iter().any(|job| job.location == "dead_letter") {
        true => queue.awaited_family(id).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let result = queue.results(&[id]).await.unwrap_or_default().pop();
    let is_whole = params.size.as_deref() == Some("all");
    let mut contents = None;
    if let Some(mode) = params.message.filter(|_| reveal.allows(Field::Payload)) {
        let mode = Mode { is_revealed: mode == "reveal", is_whole };
        let contents = contents.insert(Contents::new(mode));
        contents.add(
            "Result",
            Field::Result,
            result.as_ref().and_then(|result| result.result.as_deref()),
            reveal,
        );
        if let Some((headers, payload)) = queue.show(id).await? {
            contents.add("Payload", Field::Payload, Some(&payload), reveal);
            contents.add("Headers", Field::Headers, headers.as_deref(), reveal);
        }
        if facts["steps"].is_array() {
            contents.add("Step values", Field::Payload, queue.step_values(id).await?.as_deref(), reveal);
        }
    }
    let data = PageData {
        queue: &name,
        id,
        facts: &facts,
        reveal,
        attempts: &attempts[earlier..],
        earlier,
        result: result.as_ref(),
        contents,
        family: Family { queue: &name, id, jobs: &jobs, awaited: &awaited },
        is_worker_lost,
        blocked_group,
        is_whole,
    };
    Ok(render(&watch, &visitor, &message::view(&data, &visitor)))
}

async fn is_worker_lost(watch: &Watch, facts: &Value) -> bool {
    let Some(worker_id) = facts["holder"]["worker_id"].as_str() else { return false };
    blocked::is_gone(&watch.vtq.workers().await.unwrap_or_default(), worker_id)
}

async fn blocked_group(queue: &vtq::Queue, facts: &Value) -> Option<KeyInUse> {
    let key = facts["group_key"].as_str().filter(|_| facts["where"] == "dead_letter")?;
    blocked::groups(queue, Some(key)).await.ok()?.pop()
}

/// Parses a message id from the URL.
fn number(queue: &str, text: &str) -> Result<i64, Rejection> {
    text.trim().parse().map_err(|_| {
        let title = format!("“{text}” is not a valid message ID.");
        let says = format!("Specify a message by its queue and numeric ID, such as {queue}/42.");
        Rejection::new(StatusCode::NOT_FOUND, &title, &says, &format!("vtq messages {queue}"))
    })
}

#[derive(Deserialize)]
pub(super) struct Retry {
    #[serde(default)]
    from_start: bool,
    #[serde(default)]
    with_ancestors: bool,
    #[serde(default)]
    family: bool,
}

pub(super) async fn redrive(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Query(Retry { from_start, with_ancestors, family }): Query<Retry>,
) -> Result<Response, Rejection> {
    if from_start {
        let (options, details) = (RedriveOptions::new().from_start(), json!({ "from_start": true }));
        restart(&watch, &visitor, &name, id, options, details).await?;
    } else if with_ancestors {
        return super::family::retry_with_ancestors(&watch, &visitor, &name, id).await;
    } else if family {
        return super::family::retry(&watch, &visitor, &name, id).await;
    } else {
        visitor.access.act("dlq_retry", &name, &[id], json!({})).await?;
        watch.vtq.queue(&name)?.redrive(id, None).await?;
    }
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}

#[derive(Deserialize)]
pub(super) struct FromStep {
    step: String,
}

/// Retries a dead letter without one of its steps and all later ones. The audit log omits the name, which is stored text.
pub(super) async fn retry_from_step(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Form(FromStep { step }): Form<FromStep>,
) -> Result<Response, Rejection> {
    let (options, details) = (RedriveOptions::new().from_step(step), json!({ "from_step": true }));
    restart(&watch, &visitor, &name, id, options, details).await?;
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}

/// Retries a dead letter without some of its steps, as an operation that can be undone.
async fn restart(
    watch: &Watch,
    visitor: &Visitor,
    name: &str,
    id: i64,
    options: RedriveOptions,
    mut details: Value,
) -> Result<(), Rejection> {
    let act = watch.vtq.now().await?;
    details["act"] = act.timestamp_micros().into();
    let recorded = visitor.access.act("dlq_retry", name, &[id], details).await?;
    let (filter, options) = (RedriveFilter::new().ids(&[id]), options.together(act));
    let retried = watch.vtq.queue(name)?.redrive_with(1, &filter, &options).await?;
    recorded.complete(json!({})).await;
    if retried.taken > 0 {
        let (title, why) =
            (format!("{name}/{id} was not retried."), "Another message has its unique key or its ID.");
        return Err(Rejection::new(StatusCode::CONFLICT, &title, why, &format!("vtq keys {name}")));
    }
    Ok(())
}

#[derive(Deserialize)]
pub(super) struct Signal {
    name: String,
    /// JSON, or empty for null.
    #[serde(default)]
    value: String,
}

/// Sends a signal. The audit log omits its name and its value, which are stored text.
pub(super) async fn signal(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Form(signal): Form<Signal>,
) -> Result<Response, Rejection> {
    let reject = |status, why: &str| {
        let title = format!("The signal was not sent to {name}/{id}.");
        Rejection::new(status, &title, why, &format!("vtq explain {name}/{id}"))
    };
    let json = if signal.value.trim().is_empty() { "null".to_owned() } else { signal.value };
    let value = RawValue::from_string(json).map_err(|error| {
        reject(
            StatusCode::BAD_REQUEST,
            &format!("Its value is not JSON: {error}. Put text in double quotes."),
        )
    })?;
    visitor.access.act("signal", &name, &[id], json!({})).await?;
    let queue = watch.vtq.queue(&name)?;
    // A signal would follow a move, into a queue that the visitor has not seen and may have no access to.
    if !matches!(facts_of(&queue, id).await?["where"].as_str(), Some("live" | "dead_letter")) {
        return Err(reject(StatusCode::CONFLICT, "The job has left this queue."));
    }
    let why = match queue.signal(id, &signal.name, &value).await? {
        SignalOutcome::Stored => return Ok(done(&watch, &format!("/q/{name}/{id}"))),
        SignalOutcome::Duplicate => "The job already has this signal, which keeps its first value.",
        SignalOutcome::TooLate => "The wait has timed out.",
        _ => "The job is neither queued nor a dead letter.",
    };
    Err(reject(StatusCode::CONFLICT, why))
}

/// Returns `vtq.explain`, for a check of what the visitor has seen.
async fn facts_of(queue: &vtq::Queue, id: i64) -> vtq::Result<Value> {
    Ok(serde_json::from_str(queue.explain(id).await?.get()).unwrap_or_default())
}

/// Makes a delayed or retrying message due now, or ends its sleep.
pub(super) async fn run_now(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Query(Delivery { read_ct }): Query<Delivery>,
) -> Result<Response, Rejection> {
    visitor.access.act("retry", &name, &[id], json!({})).await?;
    let queue = watch.vtq.queue(&name)?;
    if let Some(read_ct) = read_ct
        && facts_of(&queue, id).await?["read_ct"] != read_ct
    {
        let (title, why) = (format!("{name}/{id} was not changed."), "That sleep has already ended.");
        return Err(Rejection::new(StatusCode::CONFLICT, &title, why, &format!("vtq explain {name}/{id}")));
    }
    queue.run_now(id).await?;
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}

#[derive(Deserialize)]
pub(super) struct Delivery {
    /// The delivery that the visitor has seen, so that a later one is not affected.
    read_ct: Option<i32>,
}

/// Stops a running handler, so that its message runs again.
pub(super) async fn interrupt(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Query(Delivery { read_ct }): Query<Delivery>,
) -> Result<Response, Rejection> {
    visitor.access.act("interrupt", &name, &[id], json!({ "read_ct": read_ct })).await?;
    let why = match watch.vtq.queue(&name)?.interrupt(id, read_ct).await {
        Ok(true) => return Ok(done(&watch, &format!("/q/{name}/{id}"))),
        Ok(false) => "That attempt has already ended.",
        Err(error) if error.code() == Some("55P03") => {
            "An open transaction has locked the message. Try again."
        }
        Err(error) => return Err(error.into()),
    };
    let title = format!("{name}/{id} was not interrupted.");
    Err(Rejection::new(StatusCode::CONFLICT, &title, why, &format!("vtq explain {name}/{id}")))
}

/// Sends an archived message again, and redirects to the new message.
pub(super) async fn resend(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    visitor.access.act("resend", &name, &[id], json!({})).await?;
    let why = match watch.vtq.queue(&name)?.resend(id).await? {
        Resent::Sent(new_id) => return Ok(done(&watch, &format!("/q/{name}/{new_id}"))),
        Resent::Skipped => "Another message has its unique key.",
        _ => "It is not in the archive.",
    };
    let title = format!("{name}/{id} was not sent again.");
    Err(Rejection::new(StatusCode::CONFLICT, &title, why, &format!("vtq resend {name}/{id}")))
}

/// Cancels a queued message and redirects to the queue's page, which offers the undo.
pub(super) async fn cancel(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    let act = watch.vtq.now().await?;
    let details = json!({ "act": act.timestamp_micros() });
    let recorded = visitor.access.act("cancel", &name, &[id], details).await?;
    let is_cancelled = watch.vtq.queue(&name)?.cancel_with_undo(id, Undo::Together(act)).await?;
    recorded.complete(json!({})).await;
    let tally = Tally { changed: is_cancelled.into(), skipped: 0 };
    Ok(done(&watch, &report_url(&name, "cancel", act.timestamp_micros(), &tally)))
}

/// Purges a dead letter and redirects to its page, which offers the undo.
pub(super) async fn purge(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
) -> Result<Response, Rejection> {
    let act = watch.vtq.now().await?;
    let details = json!({ "act": act.timestamp_micros() });
    let recorded = visitor.access.act("dlq_purge", &name, &[id], details).await?;
    let filter = Filter::DeadLetters(RedriveFilter::new().ids(&[id]));
    let mut tally = Tally::default();
    Operation::Remove.apply(&watch.vtq.queue(&name)?, &filter, act, &mut tally).await?;
    recorded.complete(json!({ "changed": tally.changed })).await;
    if tally.changed == 0 {
        let title = format!("{name}/{id} was not purged.");
        let why = "It is no longer a dead letter, or an open transaction has locked it.";
        return Err(Rejection::new(StatusCode::CONFLICT, &title, why, &format!("vtq explain {name}/{id}")));
    }
    Ok(done(&watch, &format!("/q/{name}/{id}")))
}
