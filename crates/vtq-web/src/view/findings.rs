//! The findings of `vtq doctor` on the overview, each with a link or a button that leads to its fix.

use maud::{Markup, html};
use vtq::admin::{Diagnosis, HealthState};

use super::error_text::cut;
use super::{Visitor, act_button, command, health, kinds};
use crate::access::Field;
use crate::search::criteria::{DEAD, Search};
use crate::watch::{QueueSnapshot, Snapshot};
use crate::words::{duration, pluralize};

/// The findings that the headline covers, if it is about their queue.
const IN_HEADLINE: [&str; 5] =
    ["queue.dead_letters", "queue.no_worker", "queue.breaker_open", "queue.failing", "queue.falling_behind"];

/// Renders the findings, except those that the headline about `headline_queue` covers.
pub(super) fn section(
    all: &[Diagnosis],
    snapshot: &Snapshot,
    headline_queue: Option<&str>,
    visitor: &Visitor,
) -> Markup {
    let is_shown = |(finding, queue): &(&Diagnosis, Option<&QueueSnapshot>)| {
        queue.is_none_or(|queue| {
            let is_covered =
                headline_queue == Some(queue.name()) && IN_HEADLINE.contains(&finding.code.as_str());
            !is_covered && !is_outdated(finding, queue)
        })
    };
    let found: Vec<_> =
        all.iter().map(|finding| (finding, snapshot.queue_of(finding))).filter(is_shown).collect();
    let noun = if headline_queue.is_some() { "other issue" } else { "issue" };
    html! {
        @if !found.is_empty() {
            section #findings {
                h2 { (pluralize(found.len() as u64, noun)) }
                ul.finds {
                    @for (finding, queue) in found {
                        li {
                            i class=(finding.severity) { (finding.severity) }
                            p { (finding.object) ": " span { (description(finding, queue, visitor)) (key(finding, queue, visitor)) (handler_error(finding, queue, visitor)) } }
                            (remedy(finding, queue, visitor))
                        }
                    }
                }
            }
        }
    }
}

/// Renders a notice in place of findings that are unknown.
pub(super) fn unknown() -> Markup {
    html! {
        section #findings {
            h2 { "Other issues are unknown" }
            p { "The checks failed or are still running. For details, run: " (command("vtq doctor")) }
        }
    }
}

/// Returns the health state that a finding reports. A single shard's state may differ from the queue's.
fn reported_state(finding: &Diagnosis) -> Option<HealthState> {
    let name = finding.code.strip_prefix("queue.").filter(|_| finding.shard.is_none())?;
    HealthState::ALL.iter().copied().find(|state| state.as_str() == name && *state != HealthState::Unreadable)
}

/// Returns whether the snapshot contradicts a finding. Findings are cached for longer than snapshots.
fn is_outdated(finding: &Diagnosis, queue: &QueueSnapshot) -> bool {
    reported_state(finding).is_some_and(|state| state != queue.health.state)
        || (finding.code == "queue.dead_letters" && queue.metrics.dead == Some(0))
}

/// Describes a finding. States and counts come from the snapshot, so that they agree with the list of queues.
fn description(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> String {
    let dead_letters = queue.and_then(|queue| queue.metrics.dead.zip(queue.metrics.oldest_dead_age));
    match (queue, dead_letters) {
        (_, Some((dead, age))) if finding.code == "queue.dead_letters" => {
            format!("{}, the oldest from {} ago", pluralize(dead, "dead letter"), duration(age))
        }
        (Some(queue), _) if reported_state(finding).is_some() => health::summary(queue, visitor),
        _ => finding.says.clone(),
    }
}

/// Names the key that a finding is about, if the visitor may read it.
fn key(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Markup {
    let key = queue
        .and_then(|queue| visitor.access.reveal(queue.name(), &[]).text(Field::Key, finding.key.as_deref()));
    html! { @if let Some(key) = key { ". Key: " bdi.m { (cut(key, 100)) } } }
}

/// Quotes the error of an unavailable handler, if the visitor may read it. Its queue may be healthy, and then shows none.
fn handler_error(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Markup {
    let error = finding.error_message.as_deref().filter(|_| finding.code == "queue.handler_unavailable");
    let error = queue.and_then(|queue| visitor.access.reveal(queue.name(), &[]).text(Field::Error, error));
    html! { @if let Some(error) = error { ". Last error: " bdi { (cut(error, 200)) } } }
}

fn remedy(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Markup {
    let link = |url: &str, text: &str| html! { a.btn.quiet href=(url) { (text) } };
    let name = queue.map(QueueSnapshot::name);
    let is_paused = queue.is_some_and(|queue| queue.metrics.is_paused || queue.metrics.is_partially_paused);
    let message = finding.object.strip_prefix("message ").and_then(|rest| rest.split(' ').next());
    match (finding.code.as_str(), name, message) {
        ("queue.paused" | "queue.expiring", Some(name), _) if is_paused => {
            act_button(&format!("/q/{name}/resume"), "Resume", false, &format!("vtq resume {name}"), visitor)
        }
        ("queue.dead_letters", Some(name), _) => link(&format!("/q/{name}/dead"), "Review and retry"),
        ("queue.failing" | "queue.breaker_open", Some(_), _) => {
            if let Some((queue, failing)) =
                queue.and_then(|queue| Some((queue, queue.health.failing_kinds.first()?)))
            {
                return link(&kinds::failed_jobs_url(queue, &failing.kind), "View jobs of this kind");
            }
            let are_all_dead =
                queue.is_some_and(|queue| queue.metrics.retrying == Some(0) && queue.metrics.dead > Some(0));
            link(
                &Search::new(name, are_all_dead.then_some(DEAD)).with("min_attempts", 1).url(),
                "View failed messages",
            )
        }
        ("queue.key_starved" | "queue.unknown_kind", Some(name), _) => {
            link(&format!("/q/{name}#waiting"), "View waiting jobs")
        }
        ("batch.stalled", ..) => link(
            &format!("/batches/{}", finding.object.split(' ').nth(1).unwrap_or_default()),
            "View the batch",
        ),
        ("message.deferred", _, Some(message)) => link(&format!("/q/{message}"), "View the message"),
        // The other fixes need a shell or a database administrator.
        _ => html! {
            @if let Some(remedy) = &finding.remedy { details.fix { summary { "How to fix it" } (command(remedy)) } }
        },
    }
}
