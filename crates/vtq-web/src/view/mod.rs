//! The pages, one per file. They are rendered on the server, and a script only refreshes them.

mod activity;
mod backlog;
pub(crate) mod batches;
mod blocked;
mod chart;
pub(crate) mod dead;
mod dots;
pub(crate) mod error_text;
pub(crate) mod family;
mod findings;
mod health;
pub(crate) mod history;
pub(crate) mod keys;
mod kinds;
pub(crate) mod message;
pub(crate) mod now;
pub(crate) mod operations;
pub(crate) mod payload;
pub(crate) mod queue;
pub(crate) mod queue_list;
pub(crate) mod restart;
mod running;
pub(crate) mod schedules;
pub(crate) mod search;
mod steps;
mod waiting;
pub(crate) mod workers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chrono::{DateTime, Utc};
use maud::{DOCTYPE, Html, html};
use vtq::admin::Scope;

use crate::access::{Access, Kind};
use crate::privileges::{Action, Privileges};
use crate::rights::Rights;
use crate::words::{Clock, Count};

/// If a snapshot is older than this, the page shows when it was taken.
const OLD: Duration = Duration::from_secs(10);

/// The reason that is recorded when a button pauses a queue or a schedule.
pub(crate) const PAUSE_REASON: &str = "paused in the web UI";

pub(crate) const STYLE: &str = include_str!("style.css");
pub(crate) const SCRIPT: &str = include_str!("page.js");

/// The time zone and permissions of the person who views a page.
#[derive(Debug, Clone)]
pub(crate) struct Visitor {
    pub(crate) clock: Clock,
    /// Decides which hints are shown. Actions and sensitive text go through `access`, which records them.
    pub(crate) rights: Rights,
    pub(crate) access: Access,
    /// Whether the visitor would have more permissions with the token.
    pub(crate) lacks_token: bool,
    pub(crate) privileges: Arc<Privileges>,
    /// Whether the page has omitted a button because of the database role. The footer then says so.
    pub(crate) lacks_privilege: Arc<AtomicBool>,
}

impl Visitor {
    /// Returns whether to offer an action. Both the visitor and the server's database role must be permitted to run it.
    pub(crate) fn may(&self, action: Action, queue: &str) -> bool {
        if !self.access.allows(Scope::Operate, queue) {
            return false;
        }
        let is_permitted = self.privileges.permit(action, queue);
        self.lacks_privilege.fetch_or(!is_permitted, Ordering::Relaxed);
        is_permitted
    }
}

/// The entries of the navigation bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Now,
    Search,
    Batches,
    Workers,
    Schedules,
}

/// A page without its header and footer.
pub(crate) struct View {
    /// The main heading, which is also the title of the browser tab.
    pub(crate) title: String,
    pub(crate) tab: Tab,
    pub(crate) body: Html,
    /// The equivalent CLI command. It is empty if there is none.
    pub(crate) command: String,
    /// When the displayed snapshot was taken.
    pub(crate) as_of: Option<DateTime<Utc>>,
    /// Whether the script refreshes the page. Lists are not refreshed, so that rows do not move while they are read.
    pub(crate) is_live: bool,
}

impl View {
    /// Creates a view under "Overview" that the script refreshes, and that shows no snapshot.
    pub(crate) fn new(title: String, body: Html, command: impl Into<String>) -> Self {
        Self { title, tab: Tab::Now, body, command: command.into(), as_of: None, is_live: true }
    }
}

/// Adds the header and footer to a view. With `is_unavailable`, everything but the headline is greyed out.
pub(crate) fn frame(view: &View, database: &str, visitor: &Visitor, is_unavailable: bool) -> Html {
    let link = |tab: Tab, path: &str, name: &str| {
        html! { a href=(path) aria-current=[(view.tab == tab).then_some("page")] { (name) } }
    };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (view.title) " – vtq" }
                link rel="icon" href=(ICON);
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                header.top {
                    a.brand href="/" {
                        svg width="20" height="18" aria-hidden="true" {
                            path d="M1.5 1v16M4.5 1v16M9.5 1v16M18.5 1v16" stroke="currentColor" stroke-width="2" {}
                        }
                        "vtq " span { (database) }
                    }
                    nav aria-label="Views" {
                        @if visitor.access.queues().is_some() {
                            (link(Tab::Now, "/", "Queues"))
                        } @else {
                            (link(Tab::Now, "/", "Overview"))
                            (link(Tab::Search, "/search", "Search"))
                            (link(Tab::Batches, "/batches", "Batches"))
                            (link(Tab::Workers, "/workers", "Workers"))
                            (link(Tab::Schedules, "/schedules", "Schedules"))
                        }
                    }
                    form.jump role="search" aria-label="Go to" action="/go" {
                        label.sr for="j" { "Go to a queue or a message" @if visitor.rights.may_read { ", or search for a value" } }
                        @let example = if visitor.rights.may_read { "Find 4711 or orders/42" } else { "Go to orders/42" };
                        input #j name="to" placeholder=(example) autocomplete="off" spellcheck="false" required;
                        kbd { "/" }
                    }
                    span.clock #clock { (visitor.clock.now()) }
                    button.icon #theme type="button" aria-label="Toggle dark mode" {
                        svg width="18" height="18" aria-hidden="true" {
                            circle cx="9" cy="9" r="7" fill="none" stroke="currentColor" stroke-width="1.6" {}
                            path d="M9 2a7 7 0 0 1 0 14z" fill="currentColor" {}
                        }
                    }
                }
                p.sr role="status" #say {}
                main #main class=[is_unavailable.then_some("away")] data-live[view.is_live] {
                    @if let Some(at) = view.as_of.filter(|at| !is_unavailable && visitor.clock.since(*at) > OLD) {
                        p.why { "Data as of " (visitor.clock.to_the_second(at)) }
                    }
                    (view.body)
                    p.term {
                        @if !view.command.is_empty() { "CLI equivalent " (command(&view.command)) }
                        @if visitor.lacks_token { span { "For more access, open the link that vtq serve printed at startup." } }
                        @if visitor.lacks_privilege.load(Ordering::Relaxed) {
                            span { "Some actions are not offered, because the web UI's database role lacks their privileges. See vtq grant --help." }
                        }
                    }
                }
                (identity(&visitor.access))
                script { (Html::from_already_escaped_const(SCRIPT)) }
            }
        }
    }
}

/// Names the visitor. The user of a proxy signs out at the proxy.
fn identity(access: &Access) -> Html {
    html! {
        @if access.kind() != Kind::Anonymous {
            footer.who {
                p { "Signed in as " b { bdi { (access.name()) } } }
                @if access.kind() != Kind::User { form method="post" action="/sign-out" { button { "Sign out" } } }
            }
        }
    }
}

const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M1.5 2v12M4 2v12M8 2v12M14.5 2v12' stroke='%23c0261f' stroke-width='1.8'/%3E%3C/svg%3E";

/// Renders the name of a queue as a link to its page.
fn queue_link(queue: &str) -> Html {
    html! { a.m href=(format!("/q/{queue}")) { (queue) } }
}

/// Names a batch. A token that is limited to some queues cannot open its page, so it gets no link.
fn batch_link(id: i64, visitor: &Visitor) -> Html {
    html! {
        @if visitor.access.queues().is_none() { a href=(format!("/batches/{id}")) { "batch " (id) } }
        @else { "batch " (id) }
    }
}

/// Renders the beginning of the breadcrumbs of a page below a queue: `Overview / orders`.
fn crumbs(queue: &str) -> Html {
    html! { a href="/" { "Overview" } " / " (queue_link(queue)) }
}

/// Renders a command as a button that copies it.
fn command(text: &str) -> Html {
    html! { button.cmd type="button" { (text) } }
}

/// Renders the result of the visitor's last action. The script scrolls to it.
fn notice(content: &Html) -> Html {
    html! { div.notice #notice role="status" tabindex="-1" { (content) } }
}

/// Renders a numeric table cell. A zero is dimmed.
fn cell(count: Option<impl Into<Count>>, label: &str, class: Option<&str>) -> Html {
    let count: Option<Count> = count.map(Into::into);
    let text = count.map_or_else(|| "–".to_owned(), |count| count.to_string());
    let tone = if count.unwrap_or_default().number == 0 { "z" } else { class.unwrap_or_default() };
    html! { td class=(format!("n {tone}")) data-l=(label) { (text) } }
}

/// `1 message is`, `7 messages are`.
fn are(messages: impl Into<Count>) -> String {
    let messages: Count = messages.into();
    format!("{} {}", messages.of("message"), if messages.number == 1 { "is" } else { "are" })
}

/// `1 message was`, `7 messages were`.
fn were(messages: u64) -> String {
    format!("{} {}", crate::words::pluralize(messages, "message"), if messages == 1 { "was" } else { "were" })
}

/// Renders an action button, or the equivalent command if the action is not offered.
fn act_button(action: &str, text: &str, is_main: bool, says: &str, is_offered: bool) -> Html {
    html! {
        @if is_offered {
            form method="post" action=(action) { button.btn.quiet[!is_main] { (text) } }
        } @else {
            (command(says))
        }
    }
}

fn pause_button(queue: &str, is_main: bool, visitor: &Visitor) -> Html {
    let command = format!("vtq pause {queue} --reason {}", vtq::shell_word(PAUSE_REASON));
    act_button(
        &format!("/q/{queue}/pause"),
        "Pause the queue",
        is_main,
        &command,
        visitor.may(Action::Pause, queue),
    )
}
