//! The operations on a queue's page: the result of the visitor's last one, and those that can be undone.

use maud::{Html, html};
use serde::Deserialize;
use vtq::admin::Act;

use super::Visitor;
use crate::privileges::Action;
use crate::watch::QueueSnapshot;
use crate::words::{count, pluralize};

/// The result of an operation, from the parameters of the page.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// `cancel`, `purge`, `undo` or `already_paused`.
    done: String,
    act: Option<i64>,
    changed: u64,
    skipped: u64,
}

/// The recent operations of a queue.
#[derive(Debug)]
pub(crate) struct Operations<'a> {
    pub(crate) queue: &'a QueueSnapshot,
    /// The operations that can be undone.
    pub(crate) acts: &'a [Act],
    /// The IDs of those that the visitor's token may not undo.
    pub(crate) foreign_acts: &'a [i64],
    pub(crate) report: &'a Report,
}

impl Operations<'_> {
    /// Renders the result of the visitor's last operation, if there is one.
    pub(super) fn notice(&self, visitor: &Visitor) -> Html {
        let Report { done, changed, skipped, .. } = self.report;
        let act = self.acts.iter().find(|act| Some(act.id) == self.report.act);
        let content = match (done.as_str(), act) {
            ("already_paused", _) if self.queue.metrics.is_paused => {
                html! { p { b { "The queue is already paused." } " Its reason and its end were not changed." } }
            }
            ("cancel", _) if *changed == 0 => {
                html! { p { b { "Nothing was cancelled." } " The message is no longer queued." } }
            }
            ("purge", _) if *changed == 0 => {
                html! { p { b { "Nothing was purged." } " The dead letters are gone, or a transaction has locked them." } }
            }
            ("cancel" | "purge", Some(act)) => {
                html! { p { b { (describe(act)) "." } } (self.undo_button(act, visitor)) }
            }
            ("undo", _) if *skipped == 0 => html! { p { b { (count(*changed)) " restored." } } },
            ("undo", _) => html! {
                p {
                    b { (count(*changed)) " restored, " (count(*skipped)) " skipped." }
                    @if let Some(act) = act { " " (why_skipped(act)) }
                }
            },
            _ => return Html::default(),
        };
        super::notice(&content)
    }

    /// Lists the operations of the last day, each with an undo button.
    pub(super) fn section(&self, visitor: &Visitor) -> Html {
        let was_skipped = |act: &Act| self.report.done == "undo" && self.report.act == Some(act.id);
        html! {
            @if !self.acts.is_empty() {
                section #acts {
                    h2 { "Recent operations" }
                    ul.finds {
                        @for act in self.acts {
                            li {
                                i { (visitor.clock.when(act.began_at)) }
                                p {
                                    (describe(act)) " by " span.m { (act.role) } ". "
                                    span {
                                        @if was_skipped(act) { "Skipped by the undo. You can try again" } @else { "Can be undone" }
                                        " until " (visitor.clock.when(act.kept_until)) "."
                                    }
                                }
                                (self.undo_button(act, visitor))
                            }
                        }
                    }
                }
            }
        }
    }

    fn undo_button(&self, act: &Act, visitor: &Visitor) -> Html {
        if self.foreign_acts.contains(&act.id) {
            return Html::default();
        }
        let (queue, id) = (self.queue.name(), act.id);
        let (path, command) = (format!("/q/{queue}/undo?act={id}"), format!("vtq undo {queue}/{id}"));
        super::act_button(&path, "Undo", false, &command, visitor.may(Action::Undoable, queue))
    }
}

fn describe(act: &Act) -> String {
    let (noun, verb) = match act.verb.as_str() {
        "cancel" => ("message", "cancelled"),
        "move" => ("message", "moved"),
        "purge" => ("dead letter", "purged"),
        _ => ("dead letter", "retried"),
    };
    format!("{} {verb}", pluralize(act.messages, noun))
}

fn why_skipped(act: &Act) -> &'static str {
    match act.verb.as_str() {
        "cancel" => "A message is skipped if a newer one has taken its unique key.",
        "purge" => "A dead letter is skipped if another one has its ID.",
        "move" => {
            "A message is skipped if it is running, has completed or has changed, or if its unique key is in use."
        }
        _ => "A message is skipped if it is running, has completed or has changed.",
    }
}
