//! The form with the filters of a search.

use maud::{Html, html};

use crate::search::criteria::{DEAD, FIELDS, Field, Search};
use crate::view::Visitor;
use crate::words::state_name;

/// The values of the parameter `state`, with their labels.
const STATES: [(&str, &str); 11] = [
    ("", "All queued"),
    (DEAD, "Dead letters"),
    ("ready", "Ready"),
    ("in_flight", "In flight"),
    ("delayed", "Delayed"),
    ("retrying", "Retrying"),
    ("waiting", "Waiting"),
    ("exhausted", "Exhausted"),
    ("expired", "Expired"),
    ("done", "Done"),
    ("superseded", "Replaced"),
];
/// How many filters are visible while "More filters" is closed.
const MAIN_FIELDS: usize = 3;

pub(super) fn form(search: &Search, queues: &[String], visitor: &Visitor) -> Html {
    let is_set = |field: &Field| search.values(field).next().is_some();
    let applies =
        |field: &Field| field.applies(search.is_dead()) && (visitor.rights.may_read || !field.is_sensitive);
    let fields: Vec<&Field> = FIELDS.iter().filter(|field| is_set(field) || applies(field)).collect();
    let (main, more) = fields.split_at(MAIN_FIELDS.min(fields.len()));
    let state = search.state.as_deref().unwrap_or_default();
    // A token that is limited to some queues cannot open `/search`.
    let own_queue = search.queue.as_ref().filter(|_| visitor.access.queues().is_some());
    let action = own_queue.map_or_else(|| "/search".to_owned(), |queue| format!("/q/{queue}/messages"));
    html! {
        form.filters #filters role="search" aria-label="Messages" action=(action) {
            div.fields {
                @if own_queue.is_none() {
                    label {
                        "Queue"
                        select name="queue" {
                            option value="" { "All queues" }
                            @for queue in queues { option selected[search.queue.as_ref() == Some(queue)] { (queue) } }
                        }
                    }
                }
                label {
                    "State"
                    select name="state" {
                        @for (value, label) in STATES { option value=(value) selected[value == state] { (label) } }
                        @if !STATES.iter().any(|(value, _)| *value == state) { option value=(state) selected { (state_name(state)) } }
                    }
                }
                @for field in main { (inputs(search, field)) }
            }
            details open[more.iter().any(|field| is_set(field))] {
                summary { "More filters" }
                div.fields { @for field in more { (inputs(search, field)) } }
            }
            div.act {
                button.btn { "Search" }
                @if FIELDS.iter().any(is_set) {
                    a href=(Search::new(search.queue.as_deref(), search.state.as_deref()).url()) { "Clear filters" }
                }
            }
        }
    }
}

/// Renders an input for each value of a filter. There is always an empty one for another header.
fn inputs(search: &Search, field: &Field) -> Html {
    let mut values: Vec<&str> = search.values(field).collect();
    if values.is_empty() || field.name == "header" {
        values.push("");
    }
    html! {
        @for value in values {
            label {
                (field.label)
                input name=(field.name) value=(value) placeholder=(field.example) autocomplete="off" autocapitalize="off" spellcheck="false";
            }
        }
    }
}
