//! The search for a plain value in all states.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Html, html};
use vtq::QueueName;
use vtq::admin::{SearchMatch, SearchResult};

use crate::access::Field;
use crate::search::criteria::{DEAD, Params, Search};
use crate::view::error_text::cut;
use crate::view::{Tab, View, Visitor, waiting};
use crate::words::{duration, pluralize};

/// How many of the tables that were not searched are named.
const MAX_UNSEARCHED: usize = 10;

/// A search for a value, and its result.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) value: String,
    /// The queue in the address of the page.
    pub(crate) queue: Option<String>,
    /// The queues that were searched. It is empty for all queues, and has several only for a limited token.
    pub(crate) queues: Vec<QueueName>,
    pub(crate) time_limit: Duration,
    /// The time limit that the visitor can still ask for.
    pub(crate) longer_limit: Option<Duration>,
    pub(crate) result: SearchResult,
}

pub(crate) fn view(found: &Found, visitor: &Visitor) -> View {
    let (title, queue) = (title(found), found.queue.as_deref());
    let body = html! {
        @if let Some(queue) = queue { p.crumb { (crate::view::crumbs(queue)) } }
        h1 { (title) }
        (form(queue, &found.value, found.queues.len() > 1))
        (results(found, visitor))
        p.why.note { a href=(Search::new(queue, None).url()) { "Search with filters" } }
    };
    let flag = found.queues.iter().map(|queue| format!(" --queue {queue}")).collect::<Vec<_>>().concat();
    let separator = if found.value.starts_with('-') { " --" } else { "" };
    let command = format!("vtq search{flag}{separator} {}", vtq::shell_word(&found.value));
    View { tab: Tab::Search, is_live: false, ..View::new(title, body, command) }
}

pub(super) fn title(found: &Found) -> String {
    let jobs = match found.result.matches.len() {
        0 => "no job".to_owned(),
        some => pluralize(some as u64, "job"),
    };
    let so_far = if found.result.unsearched.is_empty() { "" } else { " so far" };
    format!("Found {jobs} with “{}”{so_far}.", cut(&found.value, 60))
}

pub(super) fn form(queue: Option<&str>, value: &str, is_for_own_queues: bool) -> Html {
    html! {
        form.inline.value role="search" aria-label="Value" action=(Search::new(queue, None).url()) {
            input name="value" value=(value) aria-label="Value" placeholder="An order number, address, key or error"
                autocomplete="off" autocapitalize="off" spellcheck="false" required;
            @if is_for_own_queues { input type="hidden" name="own_queues" value="true"; }
            button.btn.quiet { "Find in all states" }
        }
    }
}

pub(super) fn results(found: &Found, visitor: &Visitor) -> Html {
    let SearchResult { matches, unsearched, .. } = &found.result;
    let longer = Params::default().with("value", &found.value).with("longer", true);
    let longer = if found.queues.len() > 1 { longer.with("own_queues", true) } else { longer };
    let queues: Vec<&str> = found.queues.iter().map(QueueName::as_str).collect();
    html! {
        @if !unsearched.is_empty() {
            div.notice #unsearched role="status" {
                p {
                    b { "Not searched: " }
                    (unsearched.iter().take(MAX_UNSEARCHED).map(ToString::to_string).collect::<Vec<_>>().join("; "))
                    @if unsearched.len() > MAX_UNSEARCHED { "; and " (unsearched.len() - MAX_UNSEARCHED) " more" }
                    "."
                }
                @if let Some(limit) = found.longer_limit.filter(|_| unsearched.iter().any(|part| part.why == "time_limit")) {
                    a.btn.quiet href=(Search::new(found.queue.as_deref(), None).url_with(longer)) { "Search for up to " (duration(limit)) }
                }
            }
        }
        @if !matches.is_empty() {
            (lists(found))
            table.matches.first {
                thead { tr { th { "Message" } th { "Kind" } th { "State" } th { "Sent" } } }
                tbody { @for one in matches { (row(one, visitor)) } }
            }
        }
        p.why.note {
            "The search covers the payloads, headers, keys, IDs and last errors in "
            @if queues.is_empty() { "all queues" } @else { (queues.join(", ")) }
            ", for up to " (duration(found.time_limit)) ". It cannot find jobs that were cancelled, or completed without an archive."
        }
    }
}

/// Links to the ordinary lists that have matches, or may have some. They have pages and bulk operations.
fn lists(found: &Found) -> Html {
    let matched = found.result.matches.iter().map(|one| (&one.queue, &one.location));
    let unfinished = found.result.unsearched.iter().filter(|part| part.why != "unreadable");
    let places: BTreeSet<_> = matched
        .chain(unfinished.map(|part| (&part.queue, &part.location)))
        .map(|(queue, location)| (location.as_str(), found.queue.is_some().then_some(queue.as_str())))
        .collect();
    let lists = [
        ("dead_letter", Some(DEAD), "dead letters"),
        ("live", None, "queued messages"),
        ("archive", Some("done,superseded"), "archived messages"),
    ];
    html! {
        div.act #lists {
            @for (location, state, noun) in lists {
                @for (_, queue) in places.iter().filter(|place| place.0 == location) {
                    a.btn.quiet href=(Search::new(*queue, state).with("search", &found.value).url()) {
                        "List the matching " (noun) @if let Some(queue) = queue { " of " (queue) }
                    }
                }
            }
        }
    }
}

fn row(one: &SearchMatch, visitor: &Visitor) -> Html {
    let step = visitor.access.reveal(&one.queue, &[]).text(Field::Key, one.step.as_deref());
    html! {
        tr {
            td { a.m href=(format!("/q/{}/{}", one.queue, one.id)) { (one.queue) "/" (one.id) } }
            td.z[one.kind.is_none()] { bdi { (cut(one.kind.as_deref().unwrap_or("–"), 60)) } }
            td { (waiting::status(&one.location, one.wait_reason.as_deref(), one.step_kind.as_deref(), step)) }
            td.when data-l="sent" { (visitor.clock.to_the_second(one.enqueued_at)) }
        }
    }
}
