//! The dead-letter page, which groups a queue's dead letters by cause and offers to retry or purge them.

mod controls;
mod data;
mod examples;
mod list;
mod new_error;
mod panel;
mod rest;
mod retry;
mod state;
mod trial;

use maud::html;
use vtq::admin::RedrivePhase;

pub(crate) use self::data::PageData;
use super::{View, Visitor};
use crate::redrive::{Redrive, Trial};
use crate::watch::{MAX_COUNTED_CAUSES, QueueSnapshot};
use crate::words::{number, pluralize};

pub(crate) fn view(data: &PageData<'_>, visitor: &Visitor) -> View {
    let name = data.queue.name();
    let opened = data.opened();
    let title = title(data);
    let causes = data.causes();
    let labels = super::error_text::cause_names(&causes, visitor);
    let body = html! {
        p.crumb { (super::crumbs(name)) }
        h1 { (title) }
        @if let Some(redrive) = data.unlisted_redrive() {
            (panel::of_redrive(data, redrive, visitor))
        } @else if opened.is_none() {
            p.lead { "Messages that fail permanently are kept here, with their errors, until you retry or purge them." }
        }
        div.causes {
            @for (cause, label) in causes.iter().zip(&labels) {
                @let is_open = opened.is_some_and(|opened| opened.cause == cause.cause);
                (list::entry(data, cause, label, is_open, visitor))
                @if is_open { (panel::of_cause(data, cause, visitor)) }
            }
        }
    };
    let command = match opened.filter(|cause| data.redrive_of(cause).is_none()) {
        Some(cause) if !data.redrive.is_some_and(Redrive::is_active) => Trial(cause).command(name),
        _ if data.redrive.is_some() => format!("vtq dlq status {name}"),
        _ => format!("vtq dlq causes {name}"),
    };
    View { as_of: Some(data.dlq_summary.at), ..View::new(title, body, command) }
}

/// Renders a placeholder while the database groups the dead letters by cause.
pub(crate) fn being_grouped(queue: &QueueSnapshot) -> View {
    let name = queue.name();
    let dead = queue.counts().dead;
    let title = dead.map_or_else(|| uncounted(name), |dead| format!("{}.", dead.of("dead letter")));
    let body = html! {
        p.crumb { (super::crumbs(name)) }
        h1 { (title) }
        p.lead { "Grouping dead letters by cause. This can take several seconds." }
    };
    View::new(title, body, format!("vtq dlq causes {name}"))
}

fn uncounted(queue: &str) -> String {
    format!("The dead letters of {queue} cannot be counted.")
}

fn title(data: &PageData<'_>) -> String {
    if data.queue.metrics.dead.is_none() {
        return uncounted(data.queue.name());
    }
    // The queue's snapshot is from another time than the causes, so its count could contradict them.
    let (dead, causes) = (data.dlq_summary.total, data.dlq_summary.total_causes);
    match data.redrive.map(|redrive| redrive.phase) {
        Some(phase @ RedrivePhase::Finished(_)) if dead == 0 => {
            format!("Retry {phase}. No dead letters remain.")
        }
        Some(phase @ RedrivePhase::Finished(_)) => {
            format!("Retry {phase}. {} still dead-lettered.", super::are(dead))
        }
        Some(RedrivePhase::Running) => "Retrying dead letters…".to_owned(),
        _ if causes == 0 => format!("{} has no dead letters.", data.queue.name()),
        _ if causes >= MAX_COUNTED_CAUSES.into() => format!("{}.", pluralize(dead, "dead letter")),
        _ if causes > 1 => format!("{} with {} causes.", pluralize(dead, "dead letter"), number(causes)),
        _ => format!("{} with one cause.", pluralize(dead, "dead letter")),
    }
}
