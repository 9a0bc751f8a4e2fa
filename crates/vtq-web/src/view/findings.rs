//! The findings of `vtq doctor` on the overview, each with a link or a button that leads to its fix.

use std::cmp::Reverse;

use maud::{Html, html};
use vtq::admin::{Diagnosis, HealthState, Severity};

use super::error_text::cut;
use super::{Visitor, act_button, command, health, kinds};
use crate::access::Field;
use crate::privileges::Action;
use crate::search::criteria::{DEAD, Params, Search};
use crate::watch::{QueueSnapshot, Snapshot};
use crate::words::{duration, pluralize};

/// The findings that the headline covers, if it is about their queue.
const IN_HEADLINE: [&str; 5] =
    ["queue.dead_letters", "queue.no_worker", "queue.breaker_open", "queue.failing", "queue.falling_behind"];

/// More findings than this are folded, so that the queues stay on the screen.
const MAX_LINES: usize = 4;

/// A finding, and the queue that it is about.
pub(super) type Found<'a> = (&'a Diagnosis, Option<&'a QueueSnapshot>);

/// Returns the current findings, the most severe first, except those that the headline about `headline_queue` covers.
pub(super) fn select<'a>(
    all: &'a [Diagnosis],
    snapshot: &'a Snapshot,
    headline_queue: Option<&str>,
) -> Vec<Found<'a>> {
    let is_shown = |(finding, queue): &Found<'_>| {
        queue.is_none_or(|queue| {
            let is_covered =
                headline_queue == Some(queue.name()) && IN_HEADLINE.contains(&finding.code.as_str());
            !is_covered && !is_outdated(finding, queue)
        })
    };
    let mut found: Vec<_> =
        all.iter().map(|finding| (finding, snapshot.queue_of(finding))).filter(is_shown).collect();
    found.sort_by_key(|(finding, _)| Reverse((finding.severity, reported_state(finding))));
    found
}

pub(super) fn needs_attention(finding: &Diagnosis) -> bool {
    finding.severity > Severity::Note
}

pub(super) fn section(found: &[Found<'_>], visitor: &Visitor) -> Html {
    // The fold takes a line itself.
    let (first, rest) = found.split_at(if found.len() > MAX_LINES { MAX_LINES - 1 } else { found.len() });
    let list = |found: &[Found<'_>]| html! { ul.finds { @for (finding, queue) in found { (line(finding, *queue, visitor)) } } };
    let urgent = rest.iter().filter(|(finding, _)| needs_attention(finding)).count();
    let counts = [(urgent, "more issue"), (rest.len() - urgent, "more note")];
    let more: Vec<_> = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| pluralize(*count as u64, noun))
        .collect();
    html! {
        @if !found.is_empty() {
            section #findings {
                h2.sr { "Findings" }
                (list(first))
                @if !rest.is_empty() { details #more-findings { summary { (more.join(" and ")) } (list(rest)) } }
            }
        }
    }
}

/// Renders a finding as one line, which unfolds to its whole text and its fix.
fn line(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Html {
    let control = control(finding, queue, visitor);
    // The page of the schedules cannot fix all of their problems.
    let remedy = finding.remedy.as_ref().filter(|_| control.is_none() || is_about_schedule(finding));
    html! {
        li {
            i class=(finding.severity) { (finding.severity) }
            details {
                summary {
                    (finding.object) ": "
                    span { (description(finding, queue, visitor)) (key(finding, queue, visitor)) (handler_error(finding, queue, visitor)) }
                }
                @if let Some(error) = queue.filter(|_| reported_state(finding).is_some()).and_then(|queue| health::last_error(&queue.health, visitor)) {
                    p.fix { "Last error: " bdi { (error) } }
                }
                p.fix {
                    @match (remedy, queue) {
                        (Some(remedy), _) => { "How to fix it: " (command(remedy)) }
                        (None, Some(queue)) => { "For details, run: " (command(&format!("vtq doctor {}", queue.name()))) }
                        (None, None) => { "For details, run: " (command("vtq doctor")) }
                    }
                }
            }
            @if let Some(control) = control { (control) }
        }
    }
}

fn is_about_schedule(finding: &Diagnosis) -> bool {
    finding.code.starts_with("schedule.")
}

/// Renders a notice in place of findings that are unknown.
pub(super) fn unknown() -> Html {
    html! {
        p.why #findings { "Other issues are unknown, because the checks failed or are still running. For details, run: " (command("vtq doctor")) }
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
    let dead_letters = queue.and_then(|queue| queue.counts().dead.zip(queue.metrics.oldest_dead_age));
    match (queue, dead_letters) {
        (_, Some((dead, age))) if finding.code == "queue.dead_letters" => {
            format!("{}, the oldest from {} ago", dead.of("dead letter"), duration(age))
        }
        (Some(queue), _) if reported_state(finding).is_some() => health::summary(queue, visitor),
        _ => finding.says.clone(),
    }
}

/// Names the key that a finding is about, if the visitor may read it.
fn key(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Html {
    let key = queue
        .and_then(|queue| visitor.access.reveal(queue.name(), &[]).text(Field::Key, finding.key.as_deref()));
    html! { @if let Some(key) = key { ". Key: " bdi.m { (cut(key, 100)) } } }
}

/// Quotes the error of an unavailable handler, if the visitor may read it. Its queue may be healthy, and then shows none.
fn handler_error(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Html {
    let error = finding.error_message.as_deref().filter(|_| finding.code == "queue.handler_unavailable");
    let error = queue.and_then(|queue| visitor.access.reveal(queue.name(), &[]).text(Field::Error, error));
    html! { @if let Some(error) = error { ". Last error: " bdi { (cut(&vtq::error_summary(error), 200)) } } }
}

/// Returns the link or button that leads to the fix.
fn control(finding: &Diagnosis, queue: Option<&QueueSnapshot>, visitor: &Visitor) -> Option<Html> {
    let link = |url: &str, text: &str| Some(html! { a.btn.quiet href=(url) { (text) } });
    let name = queue.map(QueueSnapshot::name);
    let is_paused = queue.is_some_and(|queue| queue.metrics.is_paused || queue.metrics.is_partially_paused);
    let message = finding.object.strip_prefix("message ").and_then(|rest| rest.split(' ').next());
    match (finding.code.as_str(), name, message) {
        ("queue.paused" | "queue.expiring", Some(name), _) if is_paused => Some(act_button(
            &format!("/q/{name}/resume"),
            "Resume",
            false,
            &format!("vtq resume {name}"),
            visitor.may(Action::Pause, name),
        )),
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
        _ if is_about_schedule(finding) => {
            let name = finding.object.strip_prefix("schedule ").unwrap_or_default();
            link(&Params::default().with("filter", name).url("/schedules"), "View schedules")
        }
        // The other fixes need a shell or a database administrator.
        _ => None,
    }
}
