//! `vtq status`: the workers, their stuck handlers, and the queues that need attention.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use vtq::admin::{HealthState, QueueHealth, StuckHandler, WorkerInfo, WorkerState};
use vtq::{QueueName, Vtq};

use crate::args::{Global, StatusArgs};
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, Tone, age, brief, millis, timestamp};
use crate::support::metrics::{health_cell, longest_waits, state_cell};
use crate::support::problems::{self, Problem};

/// Ages above this are highlighted. A healthy worker reports and polls more often.
const SUSPICIOUS: Duration = Duration::from_secs(90);

/// A worker, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    worker_id: &'a str,
    state: String,
    host: &'a str,
    pid: i32,
    version: &'a str,
    queues: &'a [String],
    started_at: DateTime<Utc>,
    heartbeat_at: DateTime<Utc>,
    heartbeat_age_ms: u64,
    last_claim_at: Option<DateTime<Utc>>,
    last_claim_age_ms: Option<u64>,
    in_flight: i32,
    wake_up: Option<&'a str>,
    stuck_handlers: &'a [StuckHandler],
    /// The health of each of its queues.
    health: Vec<&'a QueueHealth>,
}

pub(super) async fn run(global: &Global, output: Output, args: &StatusArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let health = fetch_health(&vtq, &args.queues).await?;
    let mut workers = vtq.workers().await?;
    workers.retain(|worker| {
        args.queues.is_empty() || args.queues.iter().any(|name| worker.serves(name.as_str()))
    });
    let output = output.with_ages(&vtq).await;
    output.list(workers.iter().map(|worker| document(worker, &health)), || table(&workers))?;
    if !output.is_json() {
        show_stuck_handlers(output, &workers)?;
        show_problems(&vtq, output, args, &workers, &health).await?;
    }
    if workers.is_empty() {
        output.advise("no worker is running. Start one with: vtq start --queues QUEUE --exec COMMAND");
        return Ok(Exit::Nothing);
    }
    if !args.check {
        return Ok(Exit::Done);
    }
    let mut problems = Vec::from_iter(check(args, &workers));
    if problems.is_empty() {
        problems = check_shards(&vtq, args).await?;
    }
    problems.iter().for_each(|problem| output.remark(problem));
    Ok(if problems.is_empty() { Exit::Done } else { Exit::Nothing })
}

/// Applies `--check` to each shard, because a worker with an outdated list of shards does not process all of them.
async fn check_shards(vtq: &Vtq, args: &StatusArgs) -> vtq::Result<Vec<String>> {
    let mut problems = Vec::new();
    for (number, is_available) in vtq.shard_availability().await.into_iter().enumerate() {
        let problem = match is_available {
            true => check(args, &vtq.shards()[number].workers().await?),
            false => Some("the database is unavailable".into()),
        };
        problems.extend(problem.map(|problem| format!("shard {number}: {problem}")));
    }
    Ok(problems)
}

/// Fetches the health of the named queues, or of all. An unknown queue is an error, not a queue without workers.
async fn fetch_health(vtq: &Vtq, names: &[QueueName]) -> vtq::Result<Vec<QueueHealth>> {
    if names.is_empty() {
        return vtq.health_all().await;
    }
    let mut health = Vec::new();
    for name in names {
        health.push(vtq.queue(name)?.health().await?);
    }
    Ok(health)
}

/// Prints the stuck handlers below the workers.
fn show_stuck_handlers(output: Output, workers: &[WorkerInfo]) -> anyhow::Result<()> {
    if workers.iter().all(|worker| worker.stuck_handlers.is_empty()) {
        return Ok(());
    }
    let mut table = Table::new(["stuck handler", "kind", "attempt", "started", "worker"])
        .spare(&["kind", "worker", "attempt"]);
    for worker in workers {
        for StuckHandler { queue, id, kind, attempt, started_at, .. } in &worker.stuck_handlers {
            table.row([
                Cell::text(format!("{queue}/{id}")).tone(Tone::Bad),
                Cell::text(kind.as_deref().unwrap_or("-")),
                Cell::number(*attempt),
                Cell::time(*started_at),
                Cell::text(&worker.id),
            ]);
        }
    }
    output.line("")?;
    output.table(table)
}

/// Prints the queues that need attention below the workers.
async fn show_problems(
    vtq: &Vtq,
    output: Output,
    args: &StatusArgs,
    workers: &[WorkerInfo],
    health: &[QueueHealth],
) -> anyhow::Result<()> {
    // A role may be limited to some queues, so an unreadable one is listed only if it was named or has a worker.
    let is_relevant = |queue: &QueueHealth| {
        queue.state != HealthState::Unreadable
            || !args.queues.is_empty()
            || workers.iter().any(|worker| worker.serves(&queue.queue))
    };
    let problems: Vec<_> =
        health.iter().filter(|queue| queue.needs_attention() && is_relevant(queue)).collect();
    if problems.is_empty() {
        return Ok(());
    }
    if !workers.is_empty() {
        output.line("")?;
    }
    if output.is_fitted() {
        let waits = longest_waits(vtq).await;
        let problem = |health: &QueueHealth| problem(health, waits.get(&health.queue).copied());
        return problems::print(output, &problems.into_iter().map(problem).collect::<Vec<_>>());
    }
    let mut table = Table::new(["queue", "state"]);
    for queue in problems {
        table.row([Cell::text(&queue.queue), health_cell(queue, None)]);
    }
    output.table(table)
}

fn problem(health: &QueueHealth, wait: Option<Duration>) -> Problem {
    let parts = [
        health.detail.clone().or_else(|| Some(health.label())),
        health.since.map(|since| format!("since {}", timestamp(since))),
        health.last_error.as_ref().map(|error| format!("last error: {}", vtq::error_summary(error))),
    ];
    Problem {
        label: state_cell(health),
        kind: health.label(),
        object: format!("queue {}", health.queue),
        sentence: parts.into_iter().flatten().collect::<Vec<_>>().join("; "),
        remedy: Some(format!("For a fix, run `vtq doctor {}`", health.queue)),
        wait: wait.filter(|_| health.state == HealthState::NoWorker),
    }
}

/// Implements `--check`: each named queue must have a running worker, or any worker must run if no queue is named.
/// Returns the reason if the check fails.
fn check(args: &StatusArgs, workers: &[WorkerInfo]) -> Option<String> {
    let running: Vec<_> = workers.iter().filter(|worker| worker.state() == WorkerState::Running).collect();
    let without =
        args.queues.iter().filter(|name| !running.iter().any(|worker| worker.serves(name.as_str())));
    let without: Vec<&str> = without.map(QueueName::as_str).collect();
    if !running.is_empty() && without.is_empty() {
        return None;
    }
    Some(match without.is_empty() {
        true if workers.is_empty() => "no worker is running".into(),
        true => "no worker is running: the listed workers are stalled or gone".into(),
        false => format!("no worker is running for {}", without.join(", ")),
    })
}

fn table(workers: &[WorkerInfo]) -> Table {
    let heads = [
        "worker",
        "state",
        "host",
        "pid",
        "version",
        "queues",
        "in flight",
        "heartbeat",
        "last claim",
        "wake-up",
        "started",
    ];
    let mut table = Table::new(heads).spare(&[
        "queues",
        "in flight",
        "heartbeat",
        "last claim",
        "wake-up",
        "started",
        "version",
        "host",
        "pid",
    ]);
    for worker in workers {
        table.row([
            Cell::text(&worker.id),
            state(worker.state()),
            Cell::text(&worker.host),
            Cell::number(worker.pid),
            Cell::text(&worker.version),
            Cell::names(&worker.queues),
            Cell::number(worker.in_flight),
            ago(Some(worker.heartbeat_age)),
            ago(worker.last_claim_age),
            wake_up(worker.wake_up.as_deref()),
            Cell::time(worker.started_at),
        ]);
    }
    table
}

fn state(state: WorkerState) -> Cell {
    Cell::text(state).tone(if state == WorkerState::Running { Tone::Plain } else { Tone::Bad })
}

fn ago(elapsed: Option<Duration>) -> Cell {
    let Some(elapsed) = elapsed else { return Cell::text("never") };
    let tone = if elapsed > SUSPICIOUS { Tone::Bad } else { Tone::Plain };
    Cell::text(format!("{} ago", brief(elapsed))).short(format!("{} ago", age(elapsed))).tone(tone)
}

/// Highlights a worker that gets no notifications. It still works, but finds new messages only when it polls.
fn wake_up(wake_up: Option<&str>) -> Cell {
    let tone = if wake_up == Some("deaf") { Tone::Bad } else { Tone::Plain };
    Cell::text(wake_up.unwrap_or("-")).tone(tone)
}

fn document<'a>(worker: &'a WorkerInfo, health: &'a [QueueHealth]) -> Document<'a> {
    Document {
        worker_id: &worker.id,
        state: worker.state().to_string(),
        host: &worker.host,
        pid: worker.pid,
        version: &worker.version,
        queues: &worker.queues,
        started_at: worker.started_at,
        heartbeat_at: worker.heartbeat_at,
        heartbeat_age_ms: millis(worker.heartbeat_age),
        last_claim_at: worker.last_claim_at,
        last_claim_age_ms: worker.last_claim_age.map(millis),
        in_flight: worker.in_flight,
        wake_up: worker.wake_up.as_deref(),
        stuck_handlers: &worker.stuck_handlers,
        health: health.iter().filter(|queue| worker.serves(&queue.queue)).collect(),
    }
}
