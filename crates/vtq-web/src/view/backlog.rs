//! What a backlog consists of. Each value links to its messages, where the bulk operations apply.

use maud::{Html, html};
use vtq::admin::{Backlog, Share};

use super::Visitor;
use super::error_text::cut;
use crate::access::Field;
use crate::exact_json::ExactJson;
use crate::search::criteria::Search;
use crate::watch::jobs::BACKLOG_STATES;
use crate::words::{count, pluralize, rounded};

/// The most rows for each kind of value. The results of several shards can have more.
const ROWS_PER_PART: usize = 10;

/// Renders the section of a queue's page.
pub(super) fn section(queue: &str, backlog: Option<&Backlog>, visitor: &Visitor) -> Html {
    let search = Search::new(Some(queue), Some(BACKLOG_STATES));
    html! {
        @if let Some(table) = backlog.and_then(|backlog| table(&search, backlog, visitor)) {
            section #backlog { h2 { "What the backlog consists of" } (table) }
        }
    }
}

/// Renders the values of the matches of a search in one queue. Returns `None` if the visitor would see none.
pub(super) fn table(search: &Search, backlog: &Backlog, visitor: &Visitor) -> Option<Html> {
    let queue = search.queue.as_deref()?;
    let rows: Vec<Html> = backlog
        .shares
        .chunk_by(|one, next| one.part == next.part)
        .flat_map(|part| {
            part.iter().filter_map(|share| row(queue, search, share, backlog, visitor)).take(ROWS_PER_PART)
        })
        .collect();
    let may_hide = !visitor.rights.may_read;
    (!rows.is_empty()).then(|| html! {
        table.shares {
            thead { tr { th { "Field" } th { "Value" } th { "Share" } th.n { "Messages" } } }
            tbody { @for row in rows { (row) } }
        }
        p.why.note {
            @if backlog.sampled < backlog.total { "Estimated from a sample of " (count(backlog.sampled)) " of " (total(backlog)) ". " }
            @if may_hide { "Keys and payload values require read access." }
        }
    })
}

/// `1,243 messages`, `about 1,000,000 messages`.
pub(super) fn total(backlog: &Backlog) -> String {
    match backlog.is_estimated {
        true => format!("about {}", pluralize(rounded(backlog.total), "message")),
        false => pluralize(backlog.total, "message"),
    }
}

fn row(queue: &str, search: &Search, share: &Share, backlog: &Backlog, visitor: &Visitor) -> Option<Html> {
    let (label, field) = match share.part.as_str() {
        "kind" => ("Kind", None),
        "group_key" => ("Group", Some(Field::Key)),
        "exclusive_key" => ("Exclusive key", Some(Field::Key)),
        "headers" => ("Header", Some(Field::Headers)),
        _ => ("Payload", Some(Field::Payload)),
    };
    let filter = share.filter.get();
    // A secret is omitted, because its link would contain it.
    if field.is_some_and(|field| {
        visitor.access.reveal(queue, &[]).masked(field, filter).is_none_or(|masked| masked != filter)
    }) {
        return None;
    }
    let text: Option<String> = serde_json::from_str(share.value.get()).ok();
    let value = html! { bdi { (cut(text.as_deref().filter(|text| !text.trim().is_empty()).unwrap_or(share.value.get()), 100)) } };
    let percent = 100.0 * share.messages as f64 / backlog.total.max(1) as f64;
    Some(html! {
        tr {
            td { (label) @if let Some(key) = share.key.as_ref().filter(|key| !key.is_empty()) { " " bdi.m { (cut(key, 60)) } } }
            td { @match narrowed(search, share, text.as_deref()) { Some(search) => a.m href=(search.url()) { (value) }, None => span.m { (value) } } }
            td.gauge { div {
                svg.bar aria-hidden="true" { rect.dropped width=(format!("{percent:.1}%")) height="100%" {} }
                span { (percent.round()) "%" }
            } }
            td.n data-l="messages" {
                @if backlog.sampled < backlog.total { "about " (count(rounded(share.messages).min(if backlog.is_estimated { u64::MAX } else { backlog.total }))) } @else { (count(share.messages)) }
            }
        }
    })
}

/// Adds a value to a search. Returns `None` if the search form cannot express it. `text` is the value if it is a string.
fn narrowed(search: &Search, share: &Share, text: Option<&str>) -> Option<Search> {
    match share.part.as_str() {
        "message" => {
            let ExactJson::Object(mut filter) = ExactJson::parse(share.filter.get()).ok()? else {
                return None;
            };
            Some(search.with_payload(filter.remove("message")?))
        }
        "headers" => {
            let (name, value) = (share.key.as_deref()?, text?);
            let header = format!("{name}={value}");
            (vtq::input::header(&header) == Ok((name, value))).then(|| search.with("header", &header))
        }
        // An empty parameter would select all messages.
        part => text.filter(|text| !text.is_empty()).map(|text| search.with(part, text)),
    }
}
