//! Jobs that a lost worker holds, and groups that a dead letter blocks.

use maud::{Html, html};
use vtq::admin::{HealthState, KeyInUse};

use super::Visitor;
use super::error_text::cut;
use crate::access::Field;
use crate::search::criteria::Search;
use crate::watch::QueueSnapshot;
use crate::words::{count, pluralize, worker_name};

/// The most rows of a section.
const MAX_ROWS: usize = 10;

/// Describes what cannot run in a queue that has no other problem: `2 jobs held by a lost worker`.
pub(super) fn summary(queue: &QueueSnapshot) -> Option<String> {
    let parts = [
        (queue.blocked.lost_jobs.len(), "job", "held by a lost worker"),
        (queue.blocked.groups.len(), "group", "blocked by a dead letter"),
    ];
    let parts: Vec<String> = parts
        .into_iter()
        .filter(|(number, ..)| *number > 0)
        .map(|(number, noun, state)| format!("{} {state}", pluralize(number as u64, noun)))
        .collect();
    (queue.health.state == HealthState::Healthy && !parts.is_empty()).then(|| parts.join(" and "))
}

/// Renders the jobs of lost workers in these queues, if there are any.
pub(super) fn lost_jobs(queues: &[QueueSnapshot], visitor: &Visitor) -> Html {
    let jobs: Vec<_> = queues
        .iter()
        .flat_map(|queue| queue.blocked.lost_jobs.iter().map(|job| (queue.name(), job)))
        .collect();
    html! {
        @if !jobs.is_empty() {
            section #lost {
                div.heading { h2 { "Held by a lost worker" } (omitted(jobs.len())) }
                p.why { "The worker has stopped sending heartbeats. No other worker can take these jobs until their leases expire." }
                table {
                    thead { tr { th { "Message" } th { "Worker" } th { "Held" } } }
                    tbody {
                        @for (queue, job) in jobs.iter().take(MAX_ROWS) {
                            tr {
                                td { a.m href=(format!("/q/{queue}/{}", job.id)) { (queue) "/" (job.id) } }
                                td { span.m { (worker_name(&job.worker_id)) } }
                                td { "until " (visitor.clock.to_the_second(job.until)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the blocked groups of a queue, if there are any.
pub(super) fn groups(queue: &QueueSnapshot, visitor: &Visitor) -> Html {
    let (name, groups) = (queue.name(), &queue.blocked.groups);
    html! {
        @if !groups.is_empty() {
            section #blocked {
                div.heading { h2 { "Blocked groups" } (omitted(groups.len())) }
                ul {
                    @for group in groups.iter().take(MAX_ROWS) {
                        li.ask {
                            "Dead letter "
                            @if let Some(id) = group.id { a.m href=(format!("/q/{name}/{id}")) { (name) "/" (id) } " " }
                            (blocks(name, group, visitor))
                        }
                    }
                }
            }
        }
    }
}

/// Renders the end of a sentence about a dead letter, which links to the group that it blocks.
pub(super) fn blocks(queue: &str, group: &KeyInUse, visitor: &Visitor) -> Html {
    html! {
        "blocks "
        @match visitor.access.reveal(queue, &[]).text(Field::Key, Some(&group.key)) {
            Some(key) => {
                a href=(Search::new(Some(queue), None).with("group_key", key).url()) { "the group " bdi { (cut(key, 60)) } }
            }
            None => { a href=(format!("/q/{queue}/keys")) { "a group" } }
        }
        ", in which " (super::are(group.waiting)) " waiting. Retry or purge it to let them run."
    }
}

fn omitted(rows: usize) -> Html {
    html! { @if rows > MAX_ROWS { span.why { "The first " (MAX_ROWS) " of " (count(rows as u64)) } } }
}
