//! The page of one queue: its message counts, throughput, workers and settings.

use std::time::Duration;

use maud::{Html, html};
use serde_json::{Map, Value};
use vtq::Backoff;
use vtq::admin::ShardDifference;

use super::history::{self, Selection};
use super::operations::Operations;
use super::{View, Visitor, blocked, error_text, health, kinds, workers};
use crate::privileges::Action;
use crate::watch::counts::Counts;
use crate::watch::delayed::{due_share, not_due};
use crate::watch::history::History;
use crate::watch::{DlqSummary, QueueSnapshot, Snapshot};
use crate::words::{Count, capitalize, duration, number};

/// The options that determine the time to a dead letter. They are listed first.
const RETRY_OPTIONS: [&str; 2] = ["max_attempts", "backoff"];

/// The data that the queue page needs in addition to the snapshot. A field is empty if its query failed.
#[derive(Debug)]
pub(crate) struct PageData<'a> {
    pub(crate) options: Option<&'a Map<String, Value>>,
    /// The differences between shards, for all queues.
    pub(crate) differences: &'a [ShardDifference],
    pub(crate) dlq_summary: Option<&'a DlqSummary>,
    pub(crate) operations: Operations<'a>,
    pub(crate) jobs: &'a crate::watch::jobs::QueueJobs,
    pub(crate) history: Option<&'a History>,
    pub(crate) selection: &'a Selection,
}

pub(crate) fn view(
    queue: &QueueSnapshot,
    snapshot: &Snapshot,
    data: &PageData<'_>,
    visitor: &Visitor,
) -> View {
    let metrics = &queue.metrics;
    let name = queue.name();
    let dead = metrics.dead.unwrap_or(0);
    let (class, title) = (health::error_class(queue), title(queue, visitor));
    let body = html! {
        p.crumb { a href="/" { "Overview" } }
        h1 { (error_text::class_prefix(class)) (title) }
        p.lead { (health::explanation(queue, visitor)) @if queue.is_readable() { (lead(queue)) } }
        (data.operations.notice(visitor))
        div.act {
            @if let Some(failing) = queue.health.failing_kinds.first() { (kinds::actions(queue, &failing.kind)) }
            @else if dead > 0 { a.btn href=(format!("/q/{name}/dead")) { "View dead letters" } }
            @if metrics.is_paused || metrics.is_partially_paused { (super::act_button(&format!("/q/{name}/resume"), "Resume the queue", dead == 0, &format!("vtq resume {name}"), visitor.may(Action::Pause, name))) }
            @if !metrics.is_paused { (super::pause_button(name, false, visitor)) }
            a.btn.quiet href=(format!("/q/{name}/messages")) { "Search messages" }
            a.btn.quiet href=(format!("/q/{name}/keys")) { "View keys in use" }
        }
        (flow(queue, not_due(metrics, data.jobs.waiting.as_ref().and_then(|counts| due_share(counts)))))
        (blocked::lost_jobs(std::slice::from_ref(queue), visitor))
        (blocked::groups(queue, visitor))
        @if let Some(counts) = &data.jobs.waiting { (super::waiting::section(name, counts, visitor)) }
        (super::backlog::section(name, data.jobs.backlog.as_ref(), visitor))
        (super::running::of_queue(name, data.jobs.running.as_deref(), visitor))
        (data.operations.section(visitor))
        @if let Some(history) = data.history {
            (history::section(name, history, data.selection, &kinds::table(queue, history, data.selection, visitor), visitor))
        }
        @let serving = snapshot.serving(name).collect::<Vec<_>>();
        (workers::stuck_handlers(&serving, Some(name), visitor))
        section #workers {
            h2 { "Workers" }
            (workers::table(&serving, snapshot, false, visitor))
        }
        section #settings {
            h2 { "Settings" }
            (settings(queue, data))
        }
    };
    View {
        as_of: Some(snapshot.at),
        ..View::new(
            error_text::with_class(class, &title),
            body,
            format!("vtq status {name}; vtq queue show {name}"),
        )
    }
}

fn title(queue: &QueueSnapshot, visitor: &Visitor) -> String {
    let (before, after) = health::heading(queue, visitor);
    let state = format!("{before}{}{after}", queue.name());
    match queue.counts().dead {
        Some(dead) if dead.number > 0 && queue.health.failing_kinds.is_empty() => {
            format!("{state}. It has {}.", dead.of("dead letter"))
        }
        _ => format!("{state}."),
    }
}

fn lead(queue: &QueueSnapshot) -> String {
    let workers = match queue.workers {
        0 => "The queue has no workers.".to_owned(),
        1 => "The queue has one worker.".to_owned(),
        some => format!("The queue has {} workers.", number(some as u64)),
    };
    let why = queue.metrics.pause_reason.as_ref().map(|why| format!("Reason: {why}. ")).unwrap_or_default();
    let oldest = match queue.metrics.oldest_ready_age {
        Some(age) => format!(" The oldest ready message has waited {}.", duration(age)),
        None => " No messages are ready.".to_owned(),
    };
    format!("{why}{workers}{oldest}")
}

/// Draws the state diagram with a count for each state. The counts link to the messages.
fn flow(queue: &QueueSnapshot, not_due: u64) -> Html {
    let counts = Counts::new(&queue.metrics, not_due);
    let done = queue.throughput.as_ref().and_then(|throughput| {
        Some(Count { number: throughput.done?, is_estimated: throughput.is_estimated })
    });
    let queue_name = queue.name();
    let [waiting, delayed] = super::waiting::filters(not_due);
    let node = |class: &str, count: Option<Count>, name: &str, state: &str| {
        let path = match state {
            "dead" => format!("/q/{queue_name}/dead"),
            "waiting" => format!("/q/{queue_name}/messages?{waiting}"),
            "delayed" => format!("/q/{queue_name}/messages?{delayed}"),
            _ => format!("/q/{queue_name}/messages?state={state}"),
        };
        html! {
            div class=(format!("node {class}")) {
                dt { (name) }
                @match count {
                    None => dd.z { "–" },
                    Some(Count { number: 0, .. }) => dd.z { "0" },
                    Some(count) => dd { a href=(path) { (count) } },
                }
            }
        }
    };
    html! {
        div.flow #flow {
            dl {
                (node("later", counts.delayed, "delayed", "delayed"))
                @if queue.metrics.waiting > Some(not_due) { (node("keyed", counts.waiting, "waiting for a key", "waiting")) }
                (node("ready", counts.ready, "ready", "ready"))
                (node("flight", counts.in_flight, "in flight", "in_flight"))
                (node("done", done, "done, last minute", "done"))
                (node("retry", counts.retrying, "retrying", "retrying"))
                (node("dead", counts.dead, "dead", "dead"))
            }
            // These are the arrows between the states. They are hidden on narrow screens.
            div.to-ready aria-hidden="true" {} div.to-flight aria-hidden="true" {} div.to-done aria-hidden="true" {}
            div.failed aria-hidden="true" { "failed" } div.again aria-hidden="true" {}
            div.lost aria-hidden="true" { "no attempts left" }
        }
    }
}

fn settings(queue: &QueueSnapshot, data: &PageData<'_>) -> Html {
    let Some(options) = data.options else { return html! { p.why { "The settings could not be loaded." } } };
    let row = |(name, value): (&String, &Value)| html! { dt.m { (name) } dd { (setting(name, value)) } };
    let mut others: Vec<_> =
        options.iter().filter(|(name, _)| !RETRY_OPTIONS.contains(&name.as_str())).collect();
    others.sort_by_key(|(name, _)| *name);
    html! {
        @for difference in data.differences.iter().filter(|difference| difference.affects(queue.name())) {
            p.why {
                (capitalize(&difference.description)) "."
                @if let Some(remedy) = &difference.remedy { " To repair it, run " code { (remedy) } }
            }
        }
        dl.facts {
            @for option in RETRY_OPTIONS.iter().filter_map(|name| options.get_key_value(*name)) { (row(option)) }
            @if let Some(dead_after) = data.dlq_summary.and_then(|dlq_summary| dlq_summary.dead_after) {
                dt { "Time to dead letter" }
                dd {
                    @if dead_after.waits_expected.is_zero() { "immediate" } @else { (duration(dead_after.waits_expected)) }
                }
            }
            @for option in others { (row(option)) }
        }
    }
}

/// Describes the value of any option, or of a key inside one.
fn setting(name: &str, value: &Value) -> String {
    let is_duration =
        ["timeout", "retention", "aging", "interval", "every"].iter().any(|end| name.ends_with(end));
    let listed =
        |items: &[Value]| items.iter().map(|item| setting(name, item)).collect::<Vec<_>>().join(", ");
    match value {
        _ if name == "backoff" => match value.get("jitter") {
            Some(jitter) => format!("{}, jitter {}", backoff(Some(value)), setting("jitter", jitter)),
            None => backoff(Some(value)),
        },
        Value::Null if name.ends_with("retention") => "unlimited".to_owned(),
        Value::Null => "none".to_owned(),
        Value::String(text) => text.clone(),
        Value::Number(seconds) if is_duration => format!("{seconds} s"),
        Value::Array(levels) if name == "priorities" => {
            vtq::QueueOptions::priority_range(levels).unwrap_or_else(|| listed(levels))
        }
        Value::Array(items) => listed(items),
        Value::Object(_) if name.ends_with("rate") => {
            format!("{} per {}", value["limit"], setting("interval", &value["interval"]))
        }
        Value::Object(keys) => {
            let parts: Vec<_> =
                keys.iter().map(|(key, value)| format!("{key}: {}", setting(key, value))).collect();
            parts.join(", ")
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Describes a backoff policy in words.
fn backoff(policy: Option<&Value>) -> String {
    let Some(policy) = policy else { return "none".to_owned() };
    let seconds = |key: &str| {
        policy.get(key).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0 && *seconds < 1e10)
    };
    let wait =
        |key: &str| seconds(key).map_or_else(String::new, |wait| duration(Duration::from_secs_f64(wait)));
    let kind = policy.get("kind").and_then(Value::as_str);
    let Some((_, words)) = Backoff::KINDS.iter().find(|(name, _)| Some(*name) == kind) else {
        return policy.to_string();
    };
    let delays = policy.get("delays").map(Value::to_string).unwrap_or_default();
    words.replace("{base}", &wait("base")).replace("{max}", &wait("max")).replace("{delays}", &delays)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn backoff_is_described_in_words() {
        let described = |policy: Value| backoff(Some(&policy));

        assert_eq!(
            described(json!({"kind": "exponential", "base": 5, "max": 300})),
            "5 s, doubled each time, up to 5 min"
        );
        assert_eq!(described(json!({"kind": "fixed", "base": 10, "max": 300})), "10 s each time");
        assert_eq!(
            described(json!({"kind": "list", "delays": [1, 60]})),
            "[1,60] seconds, one after the other"
        );
    }
}
