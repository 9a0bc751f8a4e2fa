//! The unique, group and exclusive keys that are in use in a queue.

use maud::{Html, html};
use vtq::admin::KeyInUse;

use super::error_text::cut;
use super::{View, Visitor};
use crate::access::Field;
use crate::search::criteria::Search;
use crate::words::{count, state_name};

pub(crate) const MAX_SHOWN: u16 = 100;

/// Renders the page. `wanted` is the one key that the visitor has asked for.
pub(crate) fn view(queue: &str, wanted: Option<&str>, keys: &[KeyInUse], visitor: &Visitor) -> View {
    let title = format!("Keys in use in {queue}");
    let body = html! {
        p.crumb { (super::crumbs(queue)) }
        h1 { (title) }
        @if visitor.rights.may_read {
            form.inline.value role="search" aria-label="Key" action=(format!("/q/{queue}/keys")) {
                input name="key" value=[wanted] aria-label="Key" placeholder="A whole key" autocomplete="off" autocapitalize="off" spellcheck="false";
                button.btn.quiet { "Find the key" }
            }
        }
        @if keys.is_empty() {
            p.lead.first { @if wanted.is_some() { "This key is not in use." } @else { "No key is in use." } }
        } @else {
            table.matches.first #keys {
                thead { tr { th { "Key" } th { "Type" } th { "Held by" } th { "Since" } th.n { "Waiting" } } }
                tbody { @for key in keys { (row(queue, key, visitor)) } }
            }
        }
        @if keys.len() >= usize::from(MAX_SHOWN) { p.why.note { "Only " (MAX_SHOWN) " keys are shown, starting with the most waiting messages." } }
    };
    let argument = wanted.map(|key| format!(" -- {}", vtq::shell_word(key))).unwrap_or_default();
    View { is_live: false, ..View::new(title, body, format!("vtq keys {queue}{argument}")) }
}

fn row(queue: &str, key: &KeyInUse, visitor: &Visitor) -> Html {
    let list = Search::new(Some(queue), key.state.as_deref().filter(|state| *state == "done"));
    html! {
        tr {
            td {
                @match visitor.access.reveal(queue, &[]).text(Field::Key, Some(&key.key)) {
                    Some(text) => { a.m href=(list.with(&format!("{}_key", key.kind), text).url()) { bdi { (cut(text, 60)) } } }
                    None => { span.why { "Requires read access" } }
                }
            }
            td { (key.kind) }
            td {
                @if let Some(id) = key.id { a.m href=(format!("/q/{queue}/{id}")) { (queue) "/" (id) } } @else { "–" }
                @if let Some(state) = &key.state { " " span.why { (state_name(state)) } }
                @if key.holders > 1 { span.why { " and " (count(key.holders - 1)) " more" } }
            }
            td.when data-l="since" { @if let Some(at) = key.since { (visitor.clock.to_the_second(at)) } @else { "–" } }
            (super::cell(Some(key.waiting), "waiting", None))
        }
    }
}
