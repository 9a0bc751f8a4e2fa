//! The steps of a message as a timeline, and the forms that act on one of them.

use chrono::{DateTime, Utc};
use maud::{Html, html};
use serde_json::Value;

use super::{Visitor, command, error_text};
use crate::words::{count, duration};

/// How many steps are shown, unless all are requested.
const MAX_SHOWN: usize = 50;

/// Renders the key `steps` of `vtq.explain` for the message `name`. It has no text that the visitor may not see.
pub(super) fn section(name: &str, steps: &[Value], is_whole: bool, visitor: &Visitor) -> Html {
    // Unfinished steps are shown in preference to recent ones.
    let mut shown: Vec<usize> = (0..steps.len()).rev().collect();
    shown.sort_by_key(|&place| steps[place]["state"] == "done");
    shown.truncate(if is_whole { steps.len() } else { MAX_SHOWN });
    shown.sort_unstable();
    html! {
        section #steps {
            h2 { "Steps" }
            ol.log {
                @if shown.len() < steps.len() {
                    li {
                        time {}
                        p.why { (shown.len()) " of " (count(steps.len() as u64)) " steps are shown. " a href=(format!("/q/{name}?size=all#steps")) { "Show all" } }
                    }
                }
                @for place in shown { (line(&steps[place], place + 1, visitor)) }
            }
        }
    }
}

/// Renders a form for each signal that the message `name` waits for. Without read access, the visitor types its name.
pub(super) fn signal_forms(name: &str, steps: &[Value], is_offered: bool) -> Html {
    let awaited = steps.iter().filter(|step| step["kind"] == "signal" && step["state"] == "open");
    let mut signals: Vec<Option<&str>> = awaited.map(|step| step["name"].as_str()).take(MAX_SHOWN).collect();
    signals.dedup();
    html! {
        @for signal in signals {
            @if is_offered {
                form.inline.release method="post" action=(format!("/q/{name}/signal")) {
                    @match signal {
                        Some(signal) => { input type="hidden" name="name" value=(signal); }
                        None => { input name="name" aria-label="Name of the signal" placeholder="Name of the signal" required; }
                    }
                    input name="value" aria-label="Value of the signal, as JSON" placeholder="Value as JSON, such as true" autocomplete="off" spellcheck="false";
                    button.btn { span { "Send the signal" @if let Some(signal) = signal { " “" bdi { (error_text::cut(signal, usize::MAX)) } "”" } } }
                }
            } @else {
                div.act { (command(&format!("vtq signal {name} {} VALUE", vtq::shell_word(signal.unwrap_or("NAME"))))) }
            }
        }
    }
}

/// Renders the form that leads to a retry of the dead letter `name` from a saved step. The names need read access.
pub(super) fn retry_form(name: &str, steps: &[Value]) -> Html {
    let saved = steps.iter().filter(|step| step["is_unsaved"] != true);
    let names: Vec<&str> = saved.rev().filter_map(|step| step["name"].as_str()).collect();
    html! {
        @if !names.is_empty() {
            form.inline.release action=(format!("/q/{name}/restart")) {
                select name="step" aria-label="The first step to repeat" required {
                    // A preselected step would suggest repeating a charge.
                    option value="" { "Choose a step" }
                    @for step in names { option value=(step) { (error_text::cut(step, usize::MAX)) } }
                }
                button.btn.quiet { "Retry from this step…" }
            }
        }
    }
}

fn line(step: &Value, number: usize, visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let time = |key: &str| step[key].as_str()?.parse::<DateTime<Utc>>().ok();
    let (kind, state) =
        (step["kind"].as_str().unwrap_or_default(), step["state"].as_str().unwrap_or_default());
    let has_failed = matches!(state, "timed_out" | "failed");
    let status = match (state, kind, step["is_waiting"] == true) {
        ("open", "sleep", true) => "sleeping",
        ("open", "failure", _) => "waiting for its next try",
        ("open", _, true) => "waiting",
        ("timed_out", ..) => "timed out",
        _ => state,
    };
    // Checkpoints and early signals end when they are added.
    let took = time("created_at").zip(time("ended_at")).and_then(|(start, end)| (end - start).to_std().ok());
    html! {
        li.end[has_failed] {
            @if let Some(at) = time("created_at") { time datetime=(at.to_rfc3339()) title=(at.to_rfc3339()) { (clock.to_the_second(at)) } }
            p {
                b { @if let Some(name) = step["name"].as_str() { bdi { (error_text::cut(name, 200)) } } @else { "Step " (number) } }
                " " span { (status) }
                @if let Some(took) = took.filter(|took| took.as_secs() > 0) { span { " after " (duration(took)) } }
                @if let Some(at) = time("due_at").filter(|_| state == "open") { span { " until " (clock.when(at)) } }
                @if let Some(error) = step["error"].as_str().filter(|_| state == "failed" || kind == "failure") { ": " (error_text::cut(&vtq::error_summary(error), 300)) }
                @else if let Some(tries @ 1..) = step["failed_tries"].as_u64() { ": try " (tries) " of " (step["attempts"]) " failed" }
                @if step["is_unsaved"] == true { " · " span { "a retry continues here" } }
                @if step["stays_after_retry"] == true { " · " span { "a retry keeps this failure" } }
                @if let Some(id) = step["batch_id"].as_i64() { " · " (super::batch_link(id, visitor)) }
            }
            span.w { (kind) }
        }
    }
}
