//! The search page: the filters, one page of matches, and the operations on them.

pub(crate) mod bulk;
mod filters;
pub(crate) mod value;

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::Preview;

use super::{Tab, View, Visitor, backlog, error_text, waiting};
use crate::access::{Field, Reveal};
use crate::search::bulk::Operation;
use crate::search::criteria::{DEAD, Params, Search};
use crate::search::list::{Matches, Row, Total};
use crate::words::{capitalize, pluralize, state_name};

/// The data of the search page.
#[derive(Debug)]
pub(crate) struct PageData<'a> {
    pub(crate) search: &'a Search,
    /// The queues that the visitor may see.
    pub(crate) queues: &'a [String],
    /// The matches, or why the search is invalid.
    pub(crate) matches: &'a Result<Matches, String>,
    /// The jobs that have the value of the payload filter, if that is a bare value without matches.
    pub(crate) by_value: Option<&'a value::Found>,
    /// All parameters of the request, which may report an operation.
    pub(crate) params: &'a Params,
}

pub(crate) fn view(data: &PageData<'_>, visitor: &Visitor) -> View {
    let search = data.search;
    let title = title(search);
    let body = html! {
        @if let Some(queue) = &search.queue {
            p.crumb {
                (super::crumbs(queue))
                @if search.is_dead() { " / " a href=(format!("/q/{queue}/dead")) { "dead letters by cause" } }
            }
        }
        h1 { (title) }
        (bulk::notice(search, data.params, visitor))
        @if visitor.rights.may_read { (value::form(search.queue.as_deref(), "", false)) }
        (filters::form(search, data.queues, visitor))
        @match data.matches {
            Ok(matches) => (results(data, matches, visitor)),
            Err(problem) => { p.notice.bad role="alert" { (problem) } },
        }
    };
    View { tab: Tab::Search, is_live: false, ..View::new(title, body, command(search, data.queues)) }
}

fn title(search: &Search) -> String {
    let queue = search.queue.as_deref().unwrap_or("all queues");
    match search.state.as_deref() {
        None => format!("Queued messages in {queue}"),
        Some(DEAD) => format!("Dead letters of {queue}"),
        Some(state) => format!("Messages in {queue}: {}", state_name(state)),
    }
}

/// Returns the command that lists the same matches. `vtq messages` takes one queue.
fn command(search: &Search, queues: &[String]) -> String {
    let flags = search.flags();
    match (&search.queue, queues) {
        (Some(queue), _) if search.is_dead() => format!("vtq dlq list {queue}{flags}"),
        (None, _) if search.is_dead() => format!("vtq dlq list{flags}"),
        (Some(queue), _) | (None, [queue]) => format!("vtq messages {queue}{flags}"),
        (None, _) => format!("vtq messages QUEUE{flags}"),
    }
}

fn results(data: &PageData<'_>, matches: &Matches, visitor: &Visitor) -> Html {
    let search = data.search;
    let is_editable = matches.rows.iter().any(|row| is_editable(search, row, visitor));
    let table = table(search, &matches.rows, visitor);
    let is_first_page = data.params.get("after").is_none();
    html! {
        @for error in &matches.errors { p.notice.bad { (capitalize(&error.to_string())) "." } }
        @if !matches.rows.is_empty() { (total(search, matches, visitor)) }
        @if let Some(found) = data.by_value {
            div.total { h2 { "No payload is exactly this value. " (value::title(found)) } }
            (value::results(found, visitor))
        } @else if matches.rows.is_empty() {
            p.lead.first {
                @if search.is_dead() { "No dead letters found. " a href=(search.in_state(None).url()) { "Search queued messages" } }
                @else { "No messages found. " a href=(search.in_state(Some(DEAD)).url()) { "Search dead letters" } }
            }
        } @else if is_editable {
            (bulk::form(search, &bulk::Offers::new(search, &matches.rows, data.queues, visitor), &table))
        } @else {
            div.first { (table) }
        }
        @if matches.next.is_some() || !is_first_page {
            nav.act aria-label="Pages" {
                @if !is_first_page { a.btn.quiet href=(search.url()) { "Newest" } }
                @if let Some(next) = &matches.next {
                    a.btn.quiet rel="next" href=(search.url_with(Params::default().with("after", next))) { "Older" }
                }
            }
        }
    }
}

fn is_editable(search: &Search, row: &Row, visitor: &Visitor) -> bool {
    let is_offered = |operation: &Operation| visitor.may(operation.action(search), &row.queue);
    !search.is_archived() && [Operation::Retry, Operation::Remove].iter().any(is_offered)
}

/// Renders the number of matches, and what they consist of if that is known.
fn total(search: &Search, matches: &Matches, visitor: &Visitor) -> Html {
    let noun = if search.is_dead() { "dead letter" } else { "message" };
    html! {
        div.total #total {
            @match &matches.total {
                Some(Total::Exact(total)) => h2 { (pluralize(*total, noun)) },
                Some(Total::Analyzed(backlog)) => {
                    h2 { (capitalize(&backlog::total(backlog))) }
                    @if let Some(table) = backlog::table(search, backlog, visitor) {
                        details #backlog { summary { "What they consist of" } (table) }
                    }
                }
                None => h2 { "More than " (pluralize(matches.rows.len() as u64, noun)) },
            }
        }
    }
}

/// Renders the keys of a message and the beginning of its payload on one line each.
fn contents(preview: &Preview, reveal: Reveal<'_>) -> Html {
    let keys = [
        ("unique", &preview.unique_key),
        ("group", &preview.group_key),
        ("exclusive", &preview.exclusive_key),
    ];
    let payload = preview.payload.as_deref().unwrap_or("(large payload)");
    html! {
        @if let Some(payload) = reveal.masked(Field::Payload, payload) { code { (error_text::cut(&payload, 120)) } }
        @for (label, key) in keys {
            @if key.is_some() {
                span.why { (label) " " @match reveal.text(Field::Key, key.as_deref()) { Some(key) => bdi.m { (error_text::cut(key, 60)) }, None => "key" } } " "
            }
        }
    }
}

fn table(search: &Search, rows: &[Row], visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let has_kinds = rows.iter().any(|row| row.kind.is_some());
    let has_keys =
        |one: &Preview| one.unique_key.is_some() || one.group_key.is_some() || one.exclusive_key.is_some();
    let has_contents = visitor.rights.may_read || rows.iter().flat_map(|row| &row.preview).any(has_keys);
    let has_errors = search.is_dead()
        || rows
            .iter()
            .any(|row| row.error_class.is_some() || row.error_code.is_some() || row.error_message.is_some());
    // The IDs make each page of results one view in the audit log.
    let ids_in =
        |queue: &str| -> Vec<_> { rows.iter().filter(|row| row.queue == queue).map(|row| row.id).collect() };
    let lines = error_text::short_lines(rows.iter().map(|row| {
        visitor
            .access
            .reveal(&row.queue, &ids_in(&row.queue))
            .text(Field::Error, row.error_message.as_deref())
    }));
    html! {
        table.matches {
            caption.sr { "Matches, newest first" }
            thead {
                tr {
                    th { "Message" }
                    @if has_kinds { th { "Kind" } }
                    @if search.is_dead() { th { "Dead-lettered" } }
                    @else { th { "State" } th { "Sent" } th { @if search.is_archived() { "Completed" } @else { "Due" } } }
                    th.n { "Attempts" }
                    @if has_contents { th { @if visitor.rights.may_read { "Payload and keys" } @else { "Keys" } } }
                    @if has_errors { th { "Last error" } }
                }
            }
            tbody {
                @for (row, line) in rows.iter().zip(&lines) {
                    @let name = format!("{}/{}", row.queue, row.id);
                    @let ids = ids_in(&row.queue);
                    @let reveal = visitor.access.reveal(&row.queue, &ids);
                    @let error = error_text::label_of_line(row.error_class.as_deref(), row.error_code.as_deref(), line);
                    tr {
                        td {
                            // With an ID, a refresh replaces the checkbox and cannot leave another message selected.
                            @if is_editable(search, row, visitor) { input id=(format!("row-{name}")) type="checkbox" name="row" value=(name) aria-label=(format!("Select {name}")); }
                            a.m href=(format!("/q/{name}")) { (name) }
                        }
                        @if has_kinds { td { @if let Some(kind) = &row.kind { (kind_link(search, kind)) } } }
                        @if !search.is_dead() {
                            td.state { (waiting::state(&row.state, row.wait_reason.as_deref(), row.step_kind.as_deref(), reveal.text(Field::Key, row.step.as_deref()))) }
                        }
                        td.when data-l=(if search.is_dead() { "dead-lettered" } else { "sent" }) title=(row.at.to_rfc3339()) { (clock.to_the_second(row.at)) }
                        @if !search.is_dead() {
                            td.when.z[row.due_at.is_none()] data-l=(if search.is_archived() { "completed" } else { "due" }) {
                                (row.due_at.map_or_else(|| "–".to_owned(), |at| clock.to_the_second(at)))
                            }
                        }
                        td.n.z[row.attempts == 0] data-l=(if row.attempts == 1 { "attempt" } else { "attempts" }) { (row.attempts) }
                        @if has_contents { td.contents { @if let Some(preview) = &row.preview { (contents(preview, reveal)) } } }
                        @if has_errors {
                            td.why.error {
                                @if let Some(error) = error { bdi { (error) } }
                                @else if search.is_dead() { (capitalize(Reason::in_words(&row.state))) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a job kind as a link that narrows a search to that kind.
pub(super) fn kind_link(search: &Search, kind: &str) -> Html {
    html! { a.kind href=(search.with("kind", kind).url()) { (kind) } }
}
