//! `vtq backoff`: simulates the retries of many messages that fail together.

use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use serde_json::{Map, Value};
use vtq::Vtq;
use vtq::admin::{SimulatedFailure, Simulation};

use crate::args::Global;
use crate::args::lint::BackoffArgs;
use crate::args::list;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, millis};

/// The number of failures to simulate when no queue's `max_attempts` is known.
const FAILURES: u16 = 6;
/// The most failures that are simulated by default. By then the backoff has long reached its cap.
const MAX_FAILURES: u16 = 20;

#[derive(Serialize)]
struct Document<'a> {
    policy: &'a Map<String, Value>,
    runs: u32,
    messages: u32,
    failures: Vec<DocumentFailure>,
}

/// The results for one failure, in JSON.
#[derive(Serialize)]
struct DocumentFailure {
    failure: u16,
    wait_least_ms: u64,
    wait_p1_ms: u64,
    wait_p50_ms: u64,
    wait_p99_ms: u64,
    wait_most_ms: u64,
    since_p1_ms: u64,
    since_p50_ms: u64,
    since_p99_ms: u64,
    peak_1s: u64,
    peak_100ms: u64,
}

pub(super) async fn run(global: &Global, output: Output, args: &BackoffArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect_for_slow_statements().await?;
    let (policy, retried) = policy(&vtq, args).await?;
    let messages = args.messages.unwrap_or(args.runs);
    let number = args.failures.unwrap_or(retried);
    if number == 0 {
        if output.is_json() {
            output.json(&Document { policy: &policy, runs: args.runs, messages, failures: Vec::new() })?;
        }
        output.remark("max_attempts of the queue is 1: failed messages are not retried");
        return Ok(Exit::Nothing);
    }
    let simulation = Simulation::new().failures(number).runs(args.runs).messages(messages);
    let failures = vtq.simulate_backoff(&policy, simulation).await?;
    if output.is_json() {
        let failures = failures.iter().map(document).collect();
        output.json(&Document { policy: &policy, runs: args.runs, messages, failures })?;
    } else {
        output.table(table(&failures))?;
        if let Some(most) = failures.iter().max_by_key(|failure| failure.peak_1s) {
            output.paragraph(&format!(
                "\nIf {messages} messages fail together, retries peak at {} per second, after failure {}.",
                most.peak_1s, most.failure
            ))?;
        }
    }
    Ok(Exit::Done)
}

/// Returns the given policy or the queue's, and the number of failures that are followed by a retry.
async fn policy(vtq: &Vtq, args: &BackoffArgs) -> anyhow::Result<(Map<String, Value>, u16)> {
    if let Some(text) = &args.policy {
        let policy = list::backoff(text).map_err(|why| anyhow::anyhow!("--policy {why}"))?;
        return Ok((serde_json::from_value(policy)?, FAILURES));
    }
    let name = args.name.as_ref().context("name a queue, or specify a backoff with --policy")?;
    let mut options = vtq.queue(name)?.options().await?;
    let runs = options.get("max_attempts").and_then(Value::as_u64).and_then(|runs| u16::try_from(runs).ok());
    let policy = match options.remove("backoff") {
        Some(Value::Object(policy)) => policy,
        _ => Map::new(),
    };
    // The last failure is not retried.
    Ok((policy, runs.map_or(FAILURES, |runs| runs.saturating_sub(1).min(MAX_FAILURES))))
}

fn table(failures: &[SimulatedFailure]) -> Table {
    let mut table = Table::new([
        "failure",
        "wait min",
        "p1",
        "p50",
        "p99",
        "max",
        "since p1",
        "p50",
        "p99",
        "peak 1 s",
        "peak 100 ms",
    ])
    .label("p1", "wait p1")
    .label("p50", "wait p50")
    .label("p99", "wait p99")
    .label("max", "wait max")
    .label("p50", "since p50")
    .label("p99", "since p99")
    .spare(&["since p50", "peak 1 s", "since p99", "since p1", "wait p99", "wait p1", "peak 100 ms"]);
    for failure in failures {
        let mut row = vec![Cell::number(failure.failure)];
        row.extend(
            failure.wait.iter().chain(&failure.since).map(|duration| Cell::number(seconds(*duration))),
        );
        row.extend([Cell::number(failure.peak_1s), Cell::number(failure.peak_100ms)]);
        table.row(row);
    }
    table
}

/// Formats seconds with two decimals, because the usual format is too coarse to compare percentiles.
fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

fn document(failure: &SimulatedFailure) -> DocumentFailure {
    let [wait_least_ms, wait_p1_ms, wait_p50_ms, wait_p99_ms, wait_most_ms] = failure.wait.map(millis);
    let [since_p1_ms, since_p50_ms, since_p99_ms] = failure.since.map(millis);
    DocumentFailure {
        failure: failure.failure,
        wait_least_ms,
        wait_p1_ms,
        wait_p50_ms,
        wait_p99_ms,
        wait_most_ms,
        since_p1_ms,
        since_p50_ms,
        since_p99_ms,
        peak_1s: failure.peak_1s,
        peak_100ms: failure.peak_100ms,
    }
}
