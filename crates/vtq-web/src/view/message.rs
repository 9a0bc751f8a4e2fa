//! The page of one message: its state, history and payload.

use std::fmt::Write as _;

use chrono::{DateTime, Utc};
use maud::{Html, html};
use serde_json::Value;
use vtq::admin::{Attempt, KeyInUse, Scope, step_advice};
use vtq::results::{JobResult, ResultState};
use vtq::{MessageId, Reason};

use super::error_text::{self, class_prefix, with_class};
use super::family::Family;
use super::payload::{self, Contents};
use super::{View, Visitor, act_button, blocked, steps};
use crate::access::{Field, Reveal};
use crate::privileges::Action;
use crate::search::criteria::{DEAD, Search};
use crate::words::{capitalize, count, duration, number, worker_name};

/// How many of the most recent deliveries are shown.
pub(crate) const MAX_SHOWN_ATTEMPTS: usize = 50;

/// How many characters of an error fit into a sentence.
const MAX_SUMMARY: usize = 300;

/// The data of the message page.
#[derive(Debug)]
pub(crate) struct PageData<'a> {
    pub(crate) queue: &'a str,
    pub(crate) id: MessageId,
    /// The result of `vtq.explain`, without what the visitor may not see.
    pub(crate) facts: &'a Value,
    pub(crate) reveal: Reveal<'a>,
    /// The most recent attempts. `earlier` counts those that are left out.
    pub(crate) attempts: &'a [Attempt],
    pub(crate) earlier: usize,
    /// The outcome for a sender that has requested a result.
    pub(crate) result: Option<&'a JobResult>,
    /// The result, the payload and the headers, if the visitor has requested them.
    pub(crate) contents: Option<Contents>,
    pub(crate) family: Family<'a>,
    /// Whether it is in flight, and its worker is gone.
    pub(crate) is_worker_lost: bool,
    /// The group in which messages wait behind this dead letter.
    pub(crate) blocked_group: Option<KeyInUse>,
    /// Whether the visitor has requested all steps.
    pub(crate) is_whole: bool,
}

impl PageData<'_> {
    fn text(&self, key: &str) -> &str {
        self.facts.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    fn timestamp(&self, key: &str) -> Option<DateTime<Utc>> {
        self.text(key).parse().ok()
    }

    fn letter(&self, key: &str) -> Option<&Value> {
        self.facts.get("dead_letter")?.get(key)
    }

    /// Returns why the message was dead-lettered, or an empty string if it is not a dead letter.
    fn reason(&self) -> &str {
        self.letter("reason").and_then(Value::as_str).unwrap_or_default()
    }

    /// Names the contents that the visitor can request. A result may outlive its message.
    fn contents_noun(&self) -> Option<&'static str> {
        let is_stored = self.text("where") != "gone" || self.facts["operation"].is_object();
        match (is_stored, self.result.is_some_and(|result| result.result.is_some())) {
            (true, true) => Some("result and the payload"),
            (true, false) if self.has_steps() => Some("payload and the step values"),
            (true, false) => Some("payload"),
            (false, true) => Some("result"),
            (false, false) => None,
        }
    }

    /// Returns one of the texts of an error, if it has any content and the visitor may read it.
    fn error_text<'t>(&self, text: Option<&'t str>) -> Option<&'t str> {
        self.reveal.text(Field::Error, text.filter(|text| !text.trim().is_empty()))
    }

    /// Returns the state of the delivery in flight, as in `vtq.running`.
    fn delivery_state(&self) -> Option<&str> {
        self.facts["holder"]["state"].as_str()
    }

    fn has_steps(&self) -> bool {
        self.facts["steps"].is_array()
    }

    /// Returns the kind of the step on which the message is suspended.
    fn waits_for(&self) -> Option<&str> {
        self.facts["waits_for"]["kind"].as_str()
    }

    fn is_dead(&self) -> bool {
        self.text("where") == "dead_letter"
    }
}

pub(crate) fn view(data: &PageData<'_>, visitor: &Visitor) -> View {
    let name = format!("{}/{}", data.queue, data.id);
    let title = title(data, &name, visitor);
    let is_failed = data.is_dead() || data.text("state") == "retrying" && data.waits_for().is_none();
    let class = data.attempts.last().filter(|_| is_failed).and_then(|last| last.error_class.as_deref());
    let body = html! {
        p.crumb {
            (super::crumbs(data.queue))
            @if data.is_dead() { " / " a href=(format!("/q/{}/dead", data.queue)) { "dead letters" } }
        }
        h1 { (class_prefix(class)) (title) }
        p.lead {
            (lead(data, visitor))
            // The button for the family replaces the advice to retry the children first.
            @let advice = data.letter("error_class").and_then(Value::as_str).and_then(step_advice);
            @if let Some(advice) = advice.filter(|_| data.family.retry_button(visitor).is_none()) { " " (advice) }
            (data.family.summary(visitor))
            @if let Some(group) = &data.blocked_group { " It " (blocked::blocks(data.queue, group, visitor)) }
            @if !data.text("kind").is_empty() {
                @let list = Search::new(Some(data.queue), data.is_dead().then_some(DEAD));
                " Its kind is " (super::search::kind_link(&list, data.text("kind"))) "."
            }
            @if let Some(id) = data.facts.get("batch_id").and_then(Value::as_i64) {
                " It belongs to " (super::batch_link(id, visitor)) "."
            }
            @if data.result.is_some_and(|result| result.state == ResultState::InvalidResult) { " Its result could not be stored." }
        }
        @if let Some(reported) = data.facts.get("progress").filter(|progress| progress.is_object()) { (progress(reported, visitor)) }
        (actions(data, &name, visitor))
        @if let Some(all) = data.facts["steps"].as_array() {
            (steps::signal_forms(&name, all, visitor.may(Action::Signal, data.queue)))
            @if data.is_dead() && visitor.may(Action::Retry, data.queue) { (steps::retry_form(&name, all)) }
        }
        (data.family.section(visitor))
        @if let Some(all) = data.facts["steps"].as_array() { (steps::section(&name, all, data.is_whole, visitor)) }
        @else if data.attempts.len() > 1 { (timeline(data.attempts, data.is_dead(), visitor)) }
        section #history {
            h2 { "History" }
            (history(data, visitor))
        }
        section #details {
            (details(data, visitor))
            @if let Some(noun) = data.contents_noun() { (payload::section(&name, noun, data.contents.as_ref(), visitor)) }
        }
    };
    View {
        is_live: data.contents.is_none(),
        ..View::new(with_class(class, &title), body, format!("vtq explain {name}"))
    }
}

fn actions(data: &PageData<'_>, name: &str, visitor: &Visitor) -> Html {
    let for_family = data.family.retry_button(visitor);
    let button = |action: Action, path: &str, text: &str, is_main: bool, command: &str| {
        let is_main = is_main && for_family.is_none();
        act_button(
            &format!("/q/{name}/{path}"),
            text,
            is_main,
            &format!("vtq {command} {name}"),
            visitor.may(action, data.queue),
        )
    };
    let cancel = || button(Action::Undoable, "cancel", "Cancel message", false, "cancel");
    let operation = &data.facts["operation"];
    let is_moved_out_of_reach = operation["sent_to"]["queue"]
        .as_str()
        .is_some_and(|queue| !visitor.access.allows(Scope::View, queue));
    let (buttons, hint) = match (data.text("where"), data.text("state")) {
        ("dead_letter", _) if data.has_steps() => {
            let restart = html! {
                @if visitor.may(Action::Retry, data.queue) { a.btn.quiet href=(format!("/q/{name}/restart")) { "Retry from the start…" } }
                @else { (super::command(&format!("vtq dlq retry --from-start --dry-run {name}"))) }
            };
            (
                html! { (button(Action::Retry, "redrive", "Retry", !Reason::may_die_again(data.reason()), "dlq retry")) (restart) },
                "A retry keeps the finished steps. A retry from the start repeats them, and forgets signals.",
            )
        }
        ("live", _) if data.waits_for().is_some() => {
            // Running it now would only suspend it again, unless that ends a sleep or a backoff.
            let label = match data.waits_for() {
                Some("sleep") => Some("End the sleep"),
                Some("failure") => Some("Retry the step now"),
                _ => None,
            };
            (
                html! { @if let Some(label) = label { (button(Action::RunNow, &format!("run?read_ct={}", data.facts["read_ct"]), label, true, "retry")) } (cancel()) },
                "A cancellation includes its unfinished child jobs. You can undo it for 24 hours.",
            )
        }
        ("dead_letter", _) if Reason::may_die_again(data.reason()) => (
            button(Action::Retry, "redrive", "Retry", false, "dlq retry"),
            "Fix the cause first, or the message may be dead-lettered again.",
        ),
        ("dead_letter", _) => (
            button(Action::Retry, "redrive", "Retry", true, "dlq retry"),
            "A retry keeps the ID and gives a new set of attempts. You can undo a purge for 24 hours.",
        ),
        ("live", _) if data.delivery_state().is_some_and(|state| state != "stopping") => {
            let path = format!("interrupt?read_ct={}", data.facts["read_ct"]);
            let buttons = html! { (button(Action::Interrupt, &path, "Interrupt and run again", true, "retry --interrupt")) (cancel()) };
            (buttons, "An interruption uses no attempt. You can undo a cancellation for 24 hours.")
        }
        ("live", state) => {
            let buttons = html! { @if matches!(state, "delayed" | "retrying") { (button(Action::RunNow, "run", "Run now", true, "retry")) } (cancel()) };
            (buttons, "You can undo a cancellation for 24 hours.")
        }
        ("archive", _) => (
            button(Action::SendWithKey, "resend", "Send again", false, "resend"),
            "The new message has the same payload, headers, priority, keys and retry settings. It has no deadlines or batch.",
        ),
        _ if operation.is_object() && !is_moved_out_of_reach => {
            let (queue, act) = (data.queue, &operation["act"]);
            let undo = act_button(
                &format!("/q/{queue}/undo?act={act}"),
                "Undo",
                false,
                &format!("vtq undo {queue}/{act}"),
                visitor.may(Action::Undoable, queue)
                    && operation["sent_to"]["queue"]
                        .as_str()
                        .is_none_or(|target| visitor.may(Action::Undoable, target)),
            );
            let is_alone = operation["is_alone"] == true;
            (
                undo,
                if is_alone {
                    "The message keeps its ID."
                } else {
                    "This also restores the other messages of that operation."
                },
            )
        }
        _ => return html! {},
    };
    html! {
        div.act {
            @if let Some(button) = &for_family { (button) }
            (buttons)
            @if data.is_dead() { (button(Action::Undoable, "purge", "Purge", false, "dlq purge")) }
            @if visitor.rights.may_act { span.why { (hint) } }
        }
    }
}

/// Renders the stored fields that the sentences above them do not state.
fn details(data: &PageData<'_>, visitor: &Visitor) -> Html {
    let keys = [("Unique key", "unique_key"), ("Group", "group_key"), ("Exclusive key", "exclusive_key")];
    let times = [("Expires", "expires_at"), ("Retried until", "retry_until")];
    let max_attempts = data.facts["policy"]["max_attempts"]["value"].as_u64();
    html! {
        @if let Some(priority) = data.facts["priority"].as_i64() {
            h2 { "Details" }
            dl.facts {
                @for (label, key) in times { @if let Some(at) = data.timestamp(key) { dt { (label) } dd { (visitor.clock.to_the_second(at)) } } }
                dt { "Attempts" } dd { (data.facts["attempt"]) @if let Some(most) = max_attempts { " of " (most) } }
                dt { "Priority" } dd { (priority) }
                @for (label, key) in keys {
                    @match data.facts.get(key) {
                        Some(Value::String(key)) => { dt { (label) } dd { bdi.m { (error_text::lines(key)) } } }
                        Some(_) => { dt { (label) } dd.why { "Requires read access" } }
                        None => {}
                    }
                }
            }
        }
    }
}

fn title(data: &PageData<'_>, name: &str, visitor: &Visitor) -> String {
    let runs = data
        .attempts
        .iter()
        .filter(|attempt| attempt.visible_at.is_some() || attempt.error_class.is_some())
        .count();
    match data.text("where") {
        "dead_letter" => {
            let attempts = data.letter("attempts").and_then(Value::as_u64).unwrap_or(runs as u64);
            let died = data
                .attempts
                .last()
                .map(|last| format!(" at {}", visitor.clock.when(last.ended_at)))
                .unwrap_or_default();
            let times = if attempts == 1 {
                "one attempt".to_owned()
            } else {
                format!("{} attempts", number(attempts))
            };
            // A framework that counts its own retries defers the job with an error, which uses no attempt.
            let since_redrive = data.attempts.iter().rev().skip(1).take_while(|one| one.visible_at.is_some());
            let deferred = since_redrive.filter(|one| one.outcome == "deferred" && one.error_class.is_some());
            let times = match deferred.count() as u64 {
                0 => times,
                retries => format!("{} runs, which used {times}", number(attempts + retries)),
            };
            format!("{name} was dead-lettered{died}, after {times}.")
        }
        "archive" if data.facts.get("superseded_by").is_some() => {
            format!("{name} was replaced by a newer message.")
        }
        "archive" => format!("{name} has completed."),
        "gone" if data.facts["operation"].is_object() => match data.facts["operation"]["verb"].as_str() {
            Some("cancel") => format!("{name} was cancelled."),
            Some("purge") => format!("{name} was purged."),
            _ => format!("{name} was moved to another queue."),
        },
        "gone" if data.result.is_some_and(|result| result.state == ResultState::Done) => {
            format!("{name} has completed.")
        }
        "gone" if data.attempts.iter().any(|attempt| attempt.outcome == "cancelled") => {
            format!("{name} was cancelled.")
        }
        "gone" => format!("{name} was not found."),
        _ => match data.waits_for().unwrap_or(data.text("state")) {
            "sleep" => format!("{name} is sleeping."),
            "failure" => format!("{name} is waiting to try a step again."),
            "signal" => format!("{name} is waiting for a signal."),
            "children" => format!("{name} is waiting for its child jobs."),
            "any" => format!("{name} is waiting for one of several steps."),
            "in_flight" if data.is_worker_lost => {
                let until = instant(&data.facts["holder"]["until"]);
                let until = until.map(|at| format!(" until {}", visitor.clock.to_the_second(at)));
                format!("{name} is held by a lost worker{}.", until.unwrap_or_default())
            }
            "in_flight" => match (data.delivery_state(), instant(&data.facts["holder"]["since"])) {
                (Some("stopping"), _) => format!("{name} was interrupted, and is stopping."),
                (Some("running"), Some(since)) => {
                    format!("{name} has been running for {}.", duration(visitor.clock.since(since)))
                }
                _ => format!("{name} is in flight."),
            },
            "delayed" => format!("{name} is delayed."),
            "retrying" => format!("{name} is waiting for its next attempt."),
            "waiting" => format!("{name} is waiting for another message with the same key."),
            "ready" => format!("{name} is ready."),
            _ => format!("{name} is about to be dead-lettered."),
        },
    }
}

fn instant(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}

/// Returns the timestamps that the explanation of a message can mention.
fn explained_times(data: &PageData<'_>) -> Vec<DateTime<Utc>> {
    let keys = ["next_at", "ready_at", "vt", "expires_at", "retry_until", "archived_at"];
    let mut times: Vec<_> = keys.into_iter().filter_map(|key| data.timestamp(key)).collect();
    times.extend(instant(&data.facts["circuit_breaker"]["opened_at"]));
    times.extend(data.attempts.iter().map(|attempt| attempt.ended_at));
    times
}

fn lead(data: &PageData<'_>, visitor: &Visitor) -> Html {
    let (clock, facts) = (&visitor.clock, data.facts);
    let (holder, operation) = (&facts["holder"], &facts["operation"]);
    let worker =
        |id: &Value| html! { @if let Some(id) = id.as_str() { " on worker " b { (worker_name(id)) } } };
    html! {
        @if data.is_dead() { (cause_of_death(data)) }
        @else if let Some(since) = instant(&holder["since"]) {
            "Delivery " (facts["read_ct"]) " began at " (clock.to_the_second(since)) (worker(&holder["worker_id"])) ". "
            @match (data.delivery_state(), instant(&holder["until"])) {
                _ if data.is_worker_lost => "That worker has stopped sending heartbeats. No other can take the message until its lease expires.",
                (Some("stopping"), _) => "The message runs again when its handler has stopped, or when its lease expires.",
                (Some("prefetched"), _) => "Its worker has not reported the start of the handler yet.",
                (_, Some(until)) => { "Unless it is renewed, the lease expires in " (duration(clock.until(until))) "." }
                _ => {}
            }
        } @else if let Some((start, end)) = data.timestamp("started_at").zip(data.timestamp("archived_at")) {
            "It was delivered at " (clock.to_the_second(start)) ", and completed after "
            b { (duration((end - start).to_std().unwrap_or_default())) } (worker(&facts["worker"])) "."
        } @else if let Some((at, until)) = instant(&operation["began_at"]).zip(instant(&operation["kept_until"])) {
            "It was removed at " (clock.to_the_second(at)) " by " bdi { (operation["role"].as_str().unwrap_or_default()) }
            @if let Some(queue) = operation["sent_to"]["queue"].as_str() {
                @let name = format!("{queue}/{}", operation["sent_to"]["msg_id"]);
                ", and became "
                @if visitor.access.allows(Scope::View, queue) { a href=(format!("/q/{name}")) { (name) } } @else { "a job in another queue" }
            }
            ". The operation can be undone until " (clock.when(until)) "."
        }
        @else if let Some(why) = facts["why"].as_str() { (capitalize(&error_text::cut(&clock.localized(why, explained_times(data)), usize::MAX))) "." }
        @else if let Some(at) = data.waits_for().and(data.timestamp("next_at")) {
            "The wait ends by " (clock.when(at)) ". The names of steps require read access."
        }
        @else { "The explanation may name a key or an error, so it requires read access." }
    }
}

fn cause_of_death(data: &PageData<'_>) -> Html {
    let errors: Vec<String> = data.attempts.iter().filter_map(|attempt| error(data, attempt)).collect();
    let span = data
        .attempts
        .first()
        .zip(data.attempts.last())
        .and_then(|(first, last)| (last.ended_at - begins(first)).to_std().ok());
    html! {
        @if let Some(last) = errors.last() {
            @match errors.len() {
                1 => { "The error was " }
                _ if errors.iter().all(|error| error == last) => { "Every error was " }
                _ => { "The last error was " }
            }
            b { "“" bdi { (last) } "”" } "."
            @if let Some(span) = span.filter(|span| span.as_secs() > 0) { " The attempts spanned " (duration(span)) "." }
        } @else {
            (capitalize(Reason::in_words(data.reason()))) "."
        }
    }
}

/// Renders the progress that the running handler has reported.
fn progress(reported: &Value, visitor: &Visitor) -> Html {
    let percent = reported["percent"].as_f64();
    let note = reported["note"].as_str();
    let at = reported["reported_at"].as_str().and_then(|at| at.parse().ok());
    html! {
        div.progress #progress {
            @if let Some(percent) = percent { progress max="100" value=(percent) aria-label="Progress" {} }
            p {
                @if let Some(percent) = percent { b { (percent.floor()) "%" } " " }
                @if let Some(note) = note { bdi { (error_text::cut(note, 300)) } " " }
                @if let Some(at) = at { span.why { "(progress reported " (duration(visitor.clock.since(at))) " ago)" } }
            }
        }
    }
}

/// Returns the error text of an attempt if the visitor may read it, and otherwise its class and code.
fn error(data: &PageData<'_>, attempt: &Attempt) -> Option<String> {
    let line = data.error_text(attempt.error_message.as_deref()).map(vtq::error_summary);
    line.filter(|line| !line.is_empty())
        .map(|line| error_text::cut(&line, MAX_SUMMARY))
        .or_else(|| error_text::kind(attempt.error_class.as_deref(), attempt.error_code.as_deref()))
}

/// Renders all that is stored of an error, if that is more than its summary.
fn whole_error(data: &PageData<'_>, message: Option<&str>, detail: Option<&str>, is_open: bool) -> Html {
    let is_long = |text: &&str| vtq::error_summary(text) != text.trim() || text.chars().count() > MAX_SUMMARY;
    let texts: Vec<&str> =
        data.error_text(message).filter(is_long).into_iter().chain(data.error_text(detail)).collect();
    html! {
        @if !texts.is_empty() {
            details.trace open[is_open] { summary { "Error details" } @for text in texts { pre { (error_text::lines(text)) } } }
        }
    }
}

/// Returns when a delivery began, or when it ended if its beginning is not recorded.
fn begins(attempt: &Attempt) -> DateTime<Utc> {
    attempt.started_at.unwrap_or(attempt.ended_at)
}

/// Draws the deliveries on a time axis, which makes the backoff visible.
fn timeline(attempts: &[Attempt], is_dead: bool, visitor: &Visitor) -> Html {
    let (Some(first), Some(last)) = (attempts.first(), attempts.last()) else { return html! {} };
    let whole = (begins(last) - begins(first)).num_milliseconds().max(1) as f64;
    let position =
        |attempt: &Attempt| 90.0 * (begins(attempt) - begins(first)).num_milliseconds().max(0) as f64 / whole;
    let wait =
        |pair: &[Attempt]| duration((begins(&pair[1]) - pair[0].ended_at).to_std().unwrap_or_default());
    let mut aria_label = String::from("Delays between deliveries:");
    for pair in attempts.windows(2) {
        let _ = write!(aria_label, " {},", wait(pair));
    }
    html! {
        svg.life width="100%" height="118" role="img" aria-label=(aria_label.trim_end_matches(',')) {
            line x1="0" x2="90%" y1="74" y2="74" class="foot" {}
            @for (number, attempt) in attempts.iter().enumerate() {
                @let is_end = is_dead && number + 1 == attempts.len();
                @let x = format!("{:.2}%", position(attempt));
                line.tick.end[is_end] x1=(x) x2=(x) y1="48" y2="82" {}
                @let gap = if number == 0 { 100.0 } else { position(attempt) - position(&attempts[number - 1]) };
                @if gap > 1.5 {
                    text.t.wide[gap < 6.0] x=(x) y="38" text-anchor=(if number == 0 { "start" } else { "middle" }) { (attempt.attempt) }
                }
            }
            @for pair in attempts.windows(2) {
                @let (from, to) = (position(&pair[0]), position(&pair[1]));
                @if to - from > 7.0 {
                    text.wide[to - from <= 16.0] x=(format!("{:.2}%", (from + to) / 2.0)) y="66" text-anchor="middle" {
                        @if to - from > 16.0 { tspan.wide { "waited " } }
                        (wait(pair))
                    }
                }
            }
            text x="0" y="108" { (visitor.clock.to_the_second(begins(first))) }
            text x="90%" y="108" text-anchor="end" { (visitor.clock.to_the_second(begins(last))) }
            @if is_dead { text.end x="91.5%" y="79" { "dead" } }
        }
    }
}

fn history(data: &PageData<'_>, visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let sent = data
        .timestamp("enqueued_at")
        .or_else(|| data.letter("enqueued_at").and_then(Value::as_str).and_then(|text| text.parse().ok()));
    let line = |at: DateTime<Utc>, text: Html, who: &str, more: Html| {
        html! { li { time datetime=(at.to_rfc3339()) title=(at.to_rfc3339()) { (clock.to_the_millisecond(at)) } p { (text) } span.w { (worker_name(who)) } (more) } }
    };
    let is_same_error = |pair: &[Attempt]| {
        let error = |one: &Attempt| {
            (
                one.error_class.clone(),
                one.error_code.clone(),
                one.error_message.clone(),
                one.error_detail.clone(),
            )
        };
        pair[1].error_class.is_some() && error(&pair[0]) == error(&pair[1])
    };
    let repeats: Vec<bool> =
        std::iter::once(false).chain(data.attempts.windows(2).map(is_same_error)).collect();
    let has_error = |one: &Attempt| one.error_message.is_some() || one.error_detail.is_some();
    let newest = data.attempts.iter().zip(&repeats).rposition(|(one, is_same)| has_error(one) && !is_same);
    let mut lines = Vec::new();
    for (place, (attempt, &is_same)) in data.attempts.iter().zip(&repeats).enumerate() {
        let took = attempt.started_at.and_then(|start| (attempt.ended_at - start).to_std().ok());
        let (summary, kind) = (
            error(data, attempt),
            error_text::kind(attempt.error_class.as_deref(), attempt.error_code.as_deref()),
        );
        let text = html! {
            "Delivery " (attempt.read_ct) " " (outcome(&attempt.outcome))
            @if let Some(took) = took { " after " (duration(took)) }
            @if let Some(why) = data.error_text(attempt.reason.as_deref()).filter(|_| attempt.outcome == "deferred" && summary.is_some()) { ", because " (why) }
            @if is_same { ": " span { "the same error" } }
            @else if let Some(error) = &summary { ": " (error) @if let Some(kind) = kind.filter(|kind| kind != error) { " " span { "(" (kind) ")" } } }
            @else if let Some(why) = data.error_text(attempt.reason.as_deref()) { ": " (why) }
        };
        let (message, detail) = (attempt.error_message.as_deref(), attempt.error_detail.as_deref());
        let more = html! { @if !is_same { (whole_error(data, message, detail, newest == Some(place))) } };
        lines.push(line(begins(attempt), text, attempt.worker.as_deref().unwrap_or_default(), more));
    }
    html! {
        ol.log {
            @if let Some(at) = sent { (line(at, html! { "Sent" }, "", html! {})) }
            @if data.earlier > 0 { li { time {} p.why { (count(data.earlier as u64)) " earlier deliveries" } span.w {} } }
            @for line in &lines { (line) }
            @if let Some(last) = data.attempts.last().filter(|_| data.is_dead()) {
                li.end {
                    time { (clock.to_the_millisecond(last.ended_at)) }
                    p { "Dead-lettered: " (Reason::in_words(data.reason())) }
                    span.w {}
                }
            }
        }
        @if let Some(at) = data.timestamp("archived_at") { ol.log { (line(at, html! { @if data.facts.get("superseded_by").is_some() { "Replaced" } @else { "Completed" } }, data.text("worker"), html! {})) } }
        @if lines.is_empty() && sent.is_none() { p.why { "No history was recorded." } }
    }
}

fn outcome(outcome: &str) -> &str {
    match outcome {
        "timed_out" => "timed out",
        "abandoned" => "was abandoned (worker crashed)",
        "never_started" => "no start recorded (worker crashed)",
        "permanent" => "failed permanently",
        "undecodable" => "could not be decoded",
        "by_operator" => "was dead-lettered by an operator",
        "late_success" => "succeeded (lease already lost)",
        "late_failure" => "failed (lease already lost)",
        "deferred" => "was deferred",
        "released" => "was released",
        other => other,
    }
}
