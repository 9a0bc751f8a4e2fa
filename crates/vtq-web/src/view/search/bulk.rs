//! The buttons, the confirmation page and the result of a bulk operation.

use chrono::{DateTime, Utc};
use maud::{Html, html};

use crate::privileges::Action;
use crate::search::bulk::Operation;
use crate::search::criteria::{FIELDS, Params, Search};
use crate::search::list::Row;
use crate::view::{self, Tab, View, Visitor};
use crate::words::{count, pluralize, state_name};

fn noun(search: &Search) -> &'static str {
    if search.is_dead() { "dead letter" } else { "message" }
}

/// Returns the label of an operation's button, and the words for its result.
fn wording(operation: &str, search: &Search) -> (&'static str, &'static str) {
    match (operation, search.is_dead()) {
        ("retry", false) => ("Retry now", "set to run now"),
        ("retry", true) => ("Retry", "retried"),
        ("remove", false) => ("Cancel", "cancelled"),
        ("remove", true) => ("Purge", "purged"),
        ("move", _) => ("Move", "moved"),
        _ => ("Undo", "restored"),
    }
}

/// Wraps controls in a form that posts a search with additional parameters.
fn post(id: &str, search: &Search, more: &Params, controls: &Html) -> Html {
    html! {
        form id=(id) method="post" action=(search.bulk_path()) {
            @for (name, value) in search.params().0.iter().chain(&more.0) { input type="hidden" name=(name) value=(value); }
            (controls)
        }
    }
}

/// The operations that are offered for at least one row.
pub(super) struct Offers<'a> {
    operations: Vec<Operation>,
    /// The destinations of a move.
    targets: Vec<&'a String>,
}

impl<'a> Offers<'a> {
    pub(super) fn new(search: &Search, rows: &[Row], queues: &'a [String], visitor: &Visitor) -> Self {
        let is_offered = |action| rows.iter().any(|row| visitor.may(action, &row.queue));
        let mut operations = vec![Operation::Retry, Operation::Remove];
        operations.retain(|operation| is_offered(operation.action(search)));
        let may_move = is_offered(Action::Undoable);
        let is_target = |queue: &&String| {
            may_move && search.queue.as_ref() != Some(queue) && visitor.may(Action::SendWithKey, queue)
        };
        Self { operations, targets: queues.iter().filter(is_target).collect() }
    }
}

/// Renders the buttons above a table whose rows can be selected.
pub(super) fn form(search: &Search, Offers { operations, targets }: &Offers<'_>, table: &Html) -> Html {
    let button = |name: &str| html! { button.btn.quiet name="do" value=(name) { (wording(name, search).0) } };
    let controls = html! {
        // Browsers submit a form through its first button when Enter is pressed in a field. This one prevents that.
        button hidden disabled {}
        div.bulk {
            div.scope role="radiogroup" aria-label="Apply to" {
                label { input type="radio" name="scope" value="selected" checked; "Selected rows" }
                label { input type="radio" name="scope" value="all"; "All matches" }
            }
            button.link #select-page type="button" { "Select this page" }
            div.buttons {
                @for operation in operations { (button(operation.name())) }
                @if !targets.is_empty() {
                    span.move {
                        select name="to" aria-label="Destination queue" {
                            option value="" { "Destination" }
                            @for queue in targets { option { (queue) } }
                        }
                        (button("move"))
                    }
                }
            }
        }
        (table)
    };
    post("rows", search, &Params::default(), &controls)
}

/// Reports the operation that the parameters describe, with a button that undoes it.
pub(super) fn notice(search: &Search, params: &Params, visitor: &Visitor) -> Html {
    let number = |name: &str| params.get(name).and_then(|text| text.parse::<u64>().ok());
    let (Some(operation), Some(changed)) = (params.get("done"), number("changed")) else { return html! {} };
    let reasons = match (operation, search.is_dead()) {
        ("undo", _) => "already running or completed, or unique key in use",
        (_, true) => "unique key in use, or no longer a dead letter",
        ("retry", false) => "already due, locked, or no longer queued",
        ("move", false) => "in flight, locked, unique key in use, or no longer queued",
        _ => "locked by a transaction, or no longer queued",
    };
    let undo = params
        .get("act")
        .zip(params.get("in"))
        .filter(|(_, queues)| queues.split('.').all(|queue| visitor.may(Action::Undoable, queue)));
    view::notice(&html! {
        p {
            b { (pluralize(changed, noun(search))) " " (wording(operation, search).1) "." }
            @if let Some(skipped) = number("skipped").filter(|skipped| *skipped > 0) { " " (count(skipped)) " skipped: " (reasons) "." }
        }
        @if let Some((act, queues)) = undo {
            @let more = Params::default().with("do", "undo").with("act", act).with("in", queues);
            (post("undo", search, &more, &html! { button.btn.quiet data-key="u" { "Undo" } }))
        }
    })
}

/// Asks for confirmation of an operation on all matches. `counts` has the queues with matches, as of `at`.
pub(crate) fn confirmation(
    search: &Search,
    operation: &Operation,
    counts: &[(&str, u64)],
    at: DateTime<Utc>,
    visitor: &Visitor,
) -> View {
    let total: u64 = counts.iter().map(|(_, matches)| matches).sum();
    let (label, done) = wording(operation.name(), search);
    let matches = pluralize(total, noun(search));
    let question = match operation {
        Operation::Move(to) => format!("Move {matches} to {to}"),
        Operation::Retry if !search.is_dead() => format!("Retry {matches} now"),
        _ => format!("{label} {matches}"),
    };
    let title = match total {
        0 => format!("No matching {} can be {done}.", noun(search)),
        _ => format!("{question}?"),
    };
    let queues: Vec<&str> = counts.iter().map(|(queue, _)| *queue).collect();
    let more = Params::default()
        .with("do", operation.name())
        .with("to", operation.target().unwrap_or_default())
        .with("scope", "all")
        .with("at", at.timestamp_micros())
        .with("in", queues.join("."));
    let buttons = html! {
        div.act {
            @if total > 0 { button.btn { (question) } }
            a.btn.quiet href=(search.url()) { "Back to the results" }
        }
    };
    let body = html! {
        h1 { (title) }
        @if total > 0 {
            p.lead {
                (effect(operation, search)) " Matches that arrive after " (visitor.clock.to_the_second(at)) " are not included. "
                @if operation.can_be_undone(search) { "You can undo this for 24 hours." } @else { "This cannot be undone." }
            }
        }
        dl.facts.first.narrow {
            @if let Some(state) = &search.state { dt { "State" } dd { (state_name(state)) } }
            @if FIELDS.iter().all(|field| search.values(field).next().is_none()) {
                dt { "Filter" } dd { b { "None, so every " (noun(search)) @if search.state.is_some() && !search.is_dead() { " in this state" } " matches" } }
            }
            @for field in FIELDS { @for value in search.values(field) { dt { (field.label) } dd { bdi { (value) } } } }
            @for (queue, matches) in counts { dt { (view::queue_link(queue)) } dd { (pluralize(*matches, noun(search))) } }
        }
        (post("confirm", search, &more, &buttons))
    };
    let commands: Vec<String> = queues.iter().map(|queue| operation.command(search, queue)).collect();
    View { tab: Tab::Search, is_live: false, ..View::new(title, body, commands.join("; ")) }
}

fn effect(operation: &Operation, search: &Search) -> &'static str {
    match (operation, search.is_dead()) {
        (Operation::Retry, false) => {
            "Delayed and retrying messages become due immediately. Sleeps end only if the search is for a step or \
             for suspended jobs."
        }
        (Operation::Retry, true) => {
            "They return to their queues immediately, each with a new set of attempts."
        }
        (Operation::Remove, false) => "They are removed from their queues, even if they are in flight.",
        (Operation::Remove, true) => "They are removed from the dead-letter queue.",
        (Operation::Move(_), false) => {
            "Each gets a new ID and a new set of attempts. Messages in flight are skipped."
        }
        (Operation::Move(_), true) => "Each gets a new ID and a new set of attempts.",
    }
}
