//! The list of batches, and the page of one batch.

use maud::{Html, html};
use vtq::MessageId;
use vtq::batch::{BatchState, BatchStatus};

use super::error_text::cut;
use super::{Tab, View, Visitor, cell};
use crate::privileges::Action;
use crate::search::criteria::{DEAD, Params, Search};
use crate::words::{capitalize, count, pluralize};

const STATES: [&str; 4] = ["open", "sealed", "ended", "succeeded"];

pub(crate) fn list(
    batches: &[BatchStatus],
    state: Option<&str>,
    has_children: bool,
    has_more: bool,
    visitor: &Visitor,
) -> View {
    let title = state.map_or_else(|| "Batches".to_owned(), |state| format!("{} batches", capitalize(state)));
    let selection = |state: Option<&str>, has_children: bool| {
        let params = state.iter().fold(Params::default(), |params, state| params.with("state", state));
        if has_children { params.with("children", true) } else { params }
    };
    let body = html! {
        h1 { (title) }
        nav.choices aria-label="Filter by state" {
            a href=(selection(None, has_children).url("/batches")) aria-current=[state.is_none().then_some("true")] { "All" }
            @for known in STATES {
                a href=(selection(Some(known), has_children).url("/batches")) aria-current=[(state == Some(known)).then_some("true")] { (capitalize(known)) }
            }
            a href=(selection(state, !has_children).url("/batches")) { @if has_children { "Hide" } @else { "Show" } " batches of child jobs" }
        }
        @if batches.is_empty() {
            p.lead.first { "No batches found. A batch tracks a set of messages, and can send a follow-up when they have finished." }
        } @else {
            table.first {
                thead {
                    tr {
                        th { "Batch" } th { "State" } th { "Progress" }
                        @for name in ["Succeeded", "Queued", "Dead", "Dropped"] { th.n { (name) } }
                        th { "Created" }
                    }
                }
                tbody { @for batch in batches { (row(batch, visitor)) } }
            }
        }
        @if let Some(last) = batches.last().filter(|_| has_more) {
            div.act { a.btn.quiet rel="next" href=(selection(state, has_children).with("before", last.batch_id).url("/batches")) { "Older" } }
        }
    };
    let flag = state.map(|state| format!(" --state {}", vtq::shell_word(state))).unwrap_or_default();
    let command = format!("vtq batch list{flag}{}", if has_children { "" } else { " --no-children" });
    View { tab: Tab::Batches, is_live: false, ..View::new(title, body, command) }
}

fn row(batch: &BatchStatus, visitor: &Visitor) -> Html {
    let number = |number: i64, label, class| cell(Some(number.unsigned_abs()), label, class);
    html! {
        tr {
            td {
                a.m href=(format!("/batches/{}", batch.batch_id)) {
                    (batch.batch_id) @if let Some(name) = &batch.name { ": " bdi { (cut(name, 60)) } }
                }
            }
            td { (batch.state) @if batch.cancelled_at.is_some() { ", cancelled" } }
            td.gauge { (bar(batch)) }
            (number(batch.succeeded, "succeeded", None)) (number(batch.queued, "queued", None))
            (number(batch.dead, "dead", Some("dead"))) (number(batch.dropped, "dropped", None))
            td data-l="created" { (visitor.clock.when(batch.created_at)) }
        }
    }
}

/// `removed` is the number of members that the visitor has just removed by cancelling the batch.
pub(crate) fn one(batch: &BatchStatus, removed: Option<u64>, visitor: &Visitor) -> View {
    let (id, clock) = (batch.batch_id, &visitor.clock);
    let title = title(batch);
    // A single queue's page is quicker than a search of all queues.
    let queue = batch.queues.first().filter(|_| batch.queues.len() == 1).map(String::as_str);
    let members = |state| Search::new(queue, state).with("batch_id", id).url();
    let counts = [
        ("done", "succeeded", batch.succeeded),
        ("dead", "dead-lettered", batch.dead),
        ("dropped", "dropped", batch.dropped),
        ("queued", "queued", batch.queued),
    ];
    let times = [
        ("Sealed", batch.sealed_at),
        ("Cancelled", batch.cancelled_at),
        ("Ended", batch.ended_at),
        ("Succeeded", batch.succeeded_at),
    ];
    let body = html! {
        p.crumb { a href="/batches" { "Batches" } }
        h1 { (title) }
        p.lead { (capitalize(&batch.why)) "." }
        @if let Some(removed) = removed { (cancellation(batch, removed)) }
        div.progress #progress {
            (bar(batch))
            p.legend { @for (class, label, number) in counts { span class=(format!("key {class}-key")) { b { (count(number.unsigned_abs())) } " " (label) } } }
        }
        div.act {
            @if batch.dead > 0 { a.btn href=(members(Some(DEAD))) { "View " (pluralize(batch.dead.unsigned_abs(), "dead letter")) } }
            @if batch.queued > 0 { a.btn.quiet href=(members(Some("in_flight"))) { "View running members" } }
            @if batch.queued > 0 { a.btn.quiet href=(members(None)) { "View " (pluralize(batch.queued.unsigned_abs(), "queued message")) } }
        }
        dl.facts.first.narrow {
            @if let Some(name) = &batch.name { dt { "Name" } dd { bdi { (name) } } }
            dt { "State" } dd { (batch.state) }
            @if !batch.queues.is_empty() { dt { "Queues" } dd { @for queue in &batch.queues { (super::queue_link(queue)) " " } } }
            dt { "Created" } dd { (clock.to_the_second(batch.created_at)) }
            @for (label, at) in times { @if let Some(at) = at { dt { (label) } dd { (clock.to_the_second(at)) } } }
            (follow_up("Follow-up on end", batch.on_end_queue.as_deref(), batch.on_end_msg_id, "not sent yet"))
            (follow_up("Follow-up on success", batch.on_success_queue.as_deref(), batch.on_success_msg_id, unsent_success(batch)))
        }
        (cancel_form(batch, visitor))
    };
    View { tab: Tab::Batches, ..View::new(title, body, format!("vtq batch show {id}")) }
}

fn title(batch: &BatchStatus) -> String {
    let (id, total) = (batch.batch_id, batch.total.unsigned_abs());
    let progress =
        format!("{} of {} succeeded", count(batch.succeeded.unsigned_abs()), pluralize(total, "message"));
    match batch.state {
        _ if batch.cancelled_at.is_some() => format!("Batch {id} was cancelled. {progress}."),
        BatchState::Succeeded => format!("Batch {id} has succeeded."),
        BatchState::Ended => format!("Batch {id} has ended. {progress}."),
        _ => format!("Batch {id} is in progress. {progress}."),
    }
}

/// Renders the form that cancels a batch. It is folded, because an undo does not reopen the batch.
fn cancel_form(batch: &BatchStatus, visitor: &Visitor) -> Html {
    let has_effect =
        batch.state != BatchState::Succeeded && (batch.cancelled_at.is_none() || batch.queued > 0);
    html! {
        @if has_effect && visitor.rights.may_act && batch.queues.iter().all(|queue| visitor.may(Action::Undoable, queue)) {
            details.narrow #cancel {
                summary { "Cancel the batch…" }
                p {
                    "Its queued members are removed, even if they are running. The batch rejects new members, and never sends its follow-up on success. "
                    "You can restore the members for 24 hours on the page of their queue, but the batch stays cancelled."
                }
                div.act { form method="post" action=(format!("/batches/{}/cancel", batch.batch_id)) { button.btn { "Cancel batch " (batch.batch_id) } } }
            }
        }
    }
}

fn cancellation(batch: &BatchStatus, removed: u64) -> Html {
    super::notice(&html! {
        p {
            b { (pluralize(removed, "message")) " removed." }
            @if batch.queued > 0 { " " (super::are(batch.queued.unsigned_abs())) " still queued. Cancel again if a transaction had locked them." }
        }
    })
}

/// Says whether the follow-up on success can still be sent.
fn unsent_success(batch: &BatchStatus) -> &'static str {
    match batch.cancelled_at {
        Some(_) => "will not be sent",
        None if batch.dropped > 0 => "will not be sent, unless the dropped members are restored",
        None => "not sent yet",
    }
}

/// `unsent` describes a follow-up that has no message.
fn follow_up(label: &str, queue: Option<&str>, id: Option<MessageId>, unsent: &str) -> Html {
    html! {
        @if let Some(queue) = queue {
            dt { (label) }
            dd {
                @if let Some(id) = id { "sent as " a.m href=(format!("/q/{queue}/{id}")) { (queue) "/" (id) } }
                @else { "to " (super::queue_link(queue)) ", " (unsent) }
            }
        }
    }
}

/// Draws the shares of the members that have succeeded, were dead-lettered and were dropped.
fn bar(batch: &BatchStatus) -> Html {
    let share = |number: i64| format!("{:.2}%", 100.0 * number as f64 / batch.total.max(1) as f64);
    let finished = batch.total - batch.queued;
    html! {
        svg.bar role="img" aria-label=(format!("{finished} of {} finished", batch.total)) {
            // Each rectangle starts at the left edge, and covers a part of the one before it.
            @for (class, end) in [("dropped", finished), ("died", batch.succeeded + batch.dead), ("done", batch.succeeded)] {
                rect class=(class) width=(share(end)) height="100%" {}
            }
        }
    }
}
