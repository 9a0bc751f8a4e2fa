//! `vtq pause` and `vtq resume`.

use anyhow::Context;
use chrono::{DateTime, TimeDelta, Utc};
use serde_json::{Value, json};
use vtq::{Metrics, Vtq};

use crate::args::Global;
use crate::args::queue::{PauseArgs, PauseOptions, ResumeArgs};
use crate::cmd::per_queue::queues_where;
use crate::exit::Exit;
use crate::output::{Output, brief, until};

pub(super) async fn pause(global: &Global, output: Output, args: PauseArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let end = pause_end(&vtq, &args.pause).await?;
    let mut results = Vec::new();
    for queue in queues_where(&vtq, args.name.as_slice(), |metrics| !metrics.is_paused).await? {
        let was_running = queue.pause(args.pause.reason.as_deref(), end).await?;
        results.push(describe_pause("queue", queue.name().as_str(), &args.pause, end, was_running));
    }
    print(output, args.all, &results, "no queue is running")
}

pub(super) async fn resume(global: &Global, output: Output, args: ResumeArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let is_meant = |metrics: &Metrics| {
        metrics.is_paused && (args.reason.is_none() || metrics.pause_reason == args.reason)
    };
    let mut results = Vec::new();
    for queue in queues_where(&vtq, args.name.as_slice(), is_meant).await? {
        let was_paused = queue.resume().await?;
        let name = queue.name();
        let document = json!({"queue": name.as_str(), "paused": false, "was_paused": was_paused});
        if !was_paused && !args.all {
            // Resuming a running queue is not an error.
            output.done_or_remark(false, "", &format!("queue `{name}` was not paused"), &document)?;
            return Ok(Exit::Done);
        }
        results.push((format!("queue `{name}` is running again"), document));
    }
    print(output, args.all, &results, "no such queue is paused")
}

/// Says what was done to each queue: in JSON an object, or an array of them where `--all` was asked for.
fn print(output: Output, is_all: bool, results: &[(String, Value)], nothing: &str) -> anyhow::Result<Exit> {
    let (texts, mut documents): (Vec<&str>, Vec<&Value>) =
        results.iter().map(|(text, document)| (text.as_str(), document)).unzip();
    match documents.pop_if(|_| !is_all) {
        Some(document) => output.done(&texts.join("\n"), document)?,
        None => output.done_or_remark(!results.is_empty(), &texts.join("\n"), nothing, &documents)?,
    }
    Ok(Exit::Done)
}

/// Returns when a pause ends, according to `--for` or `--until`.
pub(super) async fn pause_end(vtq: &Vtq, pause: &PauseOptions) -> anyhow::Result<Option<DateTime<Utc>>> {
    match pause.length {
        Some(length) => from_now(vtq, "--for", length).await.map(Some),
        None => Ok(pause.until),
    }
}

/// Describes a new pause as text and as JSON. `noun` is `queue` or `schedule`.
pub(super) fn describe_pause(
    noun: &str,
    name: &str,
    pause: &PauseOptions,
    end: Option<DateTime<Utc>>,
    was_running: bool,
) -> (String, Value) {
    let document = json!({
        noun: name,
        "paused": true,
        "was_paused": !was_running,
        "paused_until": end,
        "pause_reason": pause.reason,
    });
    let before = if was_running { "" } else { "; it was paused before" };
    (format!("{noun} `{name}` is paused{}{before}", until(end)), document)
}

/// The instant that lies this far ahead on the database's clock.
pub(super) async fn from_now(
    vtq: &Vtq,
    option: &str,
    length: std::time::Duration,
) -> anyhow::Result<DateTime<Utc>> {
    let refusal = || format!("{option} {} is not allowed: it ends past the year 9999", brief(length));
    let length = TimeDelta::from_std(length).ok().with_context(refusal)?;
    let at = vtq.now().await?.checked_add_signed(length).with_context(refusal)?;
    anyhow::ensure!(at.format("%Y").to_string().len() == 4, refusal());
    Ok(at)
}
