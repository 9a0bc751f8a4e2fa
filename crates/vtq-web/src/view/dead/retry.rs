//! The two steps of retrying dead letters: a small trial, then the rest.

use maud::{Html, html};
use vtq::admin::{Cause, RedrivePhase};

use super::data::PageData;
use super::{rest, trial};
use crate::privileges::Action;
use crate::redrive::{Redrive, Trial};
use crate::view::{self, Visitor, dots, error_text};
use crate::words::capitalize;

/// Renders the phase in the words of `vtq dlq status`.
pub(super) fn heading(redrive: &Redrive, visitor: &Visitor) -> Html {
    let status = &redrive.status;
    html! {
        h2 #retry { (capitalize(&redrive.phase.to_string())) }
        p { "Retry started by " (status.started_by) " at " (visitor.clock.when(status.started_at)) "." }
    }
}

/// Renders the steps for a cause that has no redrive.
pub(super) fn offer(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Html {
    let name = data.queue.name();
    if let Some(other) = data.redrive.filter(|redrive| redrive.is_active()) {
        return step(1, &after(name, other, visitor));
    }
    if !visitor.may(Action::Undoable, name) {
        return step(1, &by_command(name, cause));
    }
    html! {
        (step(1, &trial::offer(data, cause, visitor)))
        @if cause.letters > u64::from(Trial(cause).size()) { (later_step()) }
    }
}

/// Renders the progress of a redrive, and its steps.
pub(super) fn steps(data: &PageData<'_>, redrive: &Redrive, visitor: &Visitor) -> Html {
    let status = &redrive.status;
    html! {
        @if status.outcomes().are_recorded() { (dots::draw(status.total, status.done, status.failed)) }
        @match redrive.phase {
            RedrivePhase::Trial | RedrivePhase::TrialFailed => {
                (step(1, &trial::progress(data, redrive, visitor)))
                @if Some(status.total) > status.trial { (later_step()) }
            }
            _ if redrive.tried.is_empty() => { (step(1, &rest::progress(data, redrive, visitor))) }
            _ => {
                (step(1, &trial::progress(data, redrive, visitor)))
                (step(2, &rest::progress(data, redrive, visitor)))
            }
        }
    }
}

fn step(number: u8, content: &Html) -> Html {
    html! { div.step { b { (number) } div { (content) } } }
}

fn later_step() -> Html {
    html! { div.step.wait { b { "2" } div { h3 { "Then retry the rest" } } } }
}

fn by_command(queue: &str, cause: &Cause) -> Html {
    html! {
        h3 { "Retry a few first, then the rest" }
        p { "You have read-only access. Run this command instead:" }
        (view::command(&Trial(cause).command(queue)))
    }
}

fn after(queue: &str, other: &Redrive, visitor: &Visitor) -> Html {
    html! {
        h3 { "Another retry is in progress" }
        p {
            "A queue has one retry at a time."
            @if let Some(cause) = other.cause() {
                " In progress: "
                a href=(format!("/q/{queue}/dead?cause={}#panel", cause.cause)) { (error_text::cause_name(cause, visitor)) }
            }
        }
    }
}
