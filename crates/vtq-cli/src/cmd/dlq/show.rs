//! `vtq dlq show`: one dead letter with its error, steps and attempts.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use vtq::admin::{Attempt, DeadLetterDetail, step_advice};
use vtq::{MessageId, QueueName};

use crate::args::Global;
use crate::args::dlq::ShowArgs;
use crate::args::reveal::RevealArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, clean, timestamp, unquoted};
use crate::support::locate::is_at;
use crate::support::reveal::{self, Shown};
use crate::support::{attempts, locate, steps};

/// The fields of the dead-letter block, in display order.
const PARTS: [&str; 16] = [
    "reason",
    "cause",
    "source",
    "source_queue",
    "attempts",
    "max_attempts",
    "read_ct",
    "redrives",
    "first_enqueued_at",
    "dead_lettered_at",
    "error_class",
    "error_code",
    "error_message",
    "error_attempt",
    "error_recorded_at",
    "worker",
];

/// A dead letter, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    queue: &'a str,
    msg_id: MessageId,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    dead_lettered_at: DateTime<Utc>,
    enqueued_at: DateTime<Utc>,
    read_ct: i32,
    dead_letter: Map<String, Value>,
    attempts: Vec<attempts::Document<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a RawValue>,
    #[serde(flatten)]
    steps: &'a Steps,
}

/// The steps of a dead letter, as in `vtq.explain`, and their values if the payload is shown.
#[derive(Serialize)]
struct Steps {
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    step_values: Option<Box<RawValue>>,
}

pub(super) async fn run(global: &Global, output: Output, args: &ShowArgs) -> anyhow::Result<Exit> {
    let (name, id) = locate::resolve(global, &args.words, locate::DEAD).await?;
    let vtq = global.connect().await?;
    let queue = vtq.queue(&name)?;
    let Some(letter) = queue.dlq_show(id).await? else {
        let instead = match is_at(&queue, id, locate::LIVE).await {
            true => format!("; it is queued: `vtq explain {name}/{id}` shows its state"),
            false => String::new(),
        };
        output.remark(&format!("{name}/{id} is not in the dead-letter queue{instead}"));
        return Ok(Exit::Nothing);
    };
    let shown = Shown { command: "dlq show", queue: Some(&name), ids: &[id] };
    reveal::record(&vtq, output, args.secrets, shown).await;
    let attempts = queue.attempts(id).await?;
    let is_whole = args.payload || args.secrets.reveal;
    let mut facts: Map<String, Value> = serde_json::from_str(queue.explain(id).await?.get())?;
    let step_values = if is_whole { queue.step_values(id).await? } else { None };
    let steps = Steps { steps: facts.remove("steps"), step_values };
    if output.is_json() {
        output.json(&document(&name, &letter, &attempts, &steps, is_whole))?;
    } else {
        let steps = Steps { steps: queue.with_unsaved_failures(id, steps.steps.as_ref()).await, ..steps };
        text(output, &name, &letter, &attempts, &steps, is_whole, args.secrets)?;
    }
    Ok(Exit::Done)
}

fn document<'a>(
    name: &'a QueueName,
    letter: &'a DeadLetterDetail,
    attempts: &'a [Attempt],
    steps: &'a Steps,
    is_whole: bool,
) -> Document<'a> {
    Document {
        queue: name.as_str(),
        msg_id: letter.id,
        kind: letter.kind(),
        dead_lettered_at: letter.dead_lettered_at,
        enqueued_at: letter.enqueued_at,
        read_ct: letter.read_ct,
        dead_letter: block(letter),
        attempts: attempts::documents(attempts),
        headers: is_whole.then_some(&*letter.headers),
        message: is_whole.then_some(&*letter.body),
        steps,
    }
}

fn text(
    output: Output,
    name: &QueueName,
    letter: &DeadLetterDetail,
    attempts: &[Attempt],
    steps: &Steps,
    is_whole: bool,
    secrets: RevealArgs,
) -> anyhow::Result<()> {
    let block = block(letter);
    let mut table = Table::new([]);
    table.row([Cell::text("message"), Cell::text(format!("{name}/{}", letter.id))]);
    if let Some(kind) = letter.kind() {
        table.row([Cell::text("kind"), Cell::text(kind)]);
    }
    for part in PARTS {
        if let Some(value) = block.get(part) {
            table.row([Cell::text(part), Cell::text(unquoted(value))]);
        }
    }
    if let Some(advice) = block.get("error_class").and_then(Value::as_str).and_then(step_advice) {
        table.row([Cell::text("advice"), Cell::text(advice)]);
    }
    if block.is_empty() {
        // A row that was inserted by hand has no block.
        table.row([Cell::text("dead_lettered_at"), Cell::text(timestamp(letter.dead_lettered_at))]);
    }
    output.table(table)?;
    if let Some(Value::String(backtrace)) = block.get("backtrace") {
        let lines: Vec<String> = backtrace.lines().map(|line| format!("  {}", clean(line))).collect();
        output.line(&format!("\nbacktrace\n{}", lines.join("\n")))?;
    }
    if is_whole {
        let (headers, payload) = (secrets.apply(letter.headers.get()), secrets.apply(letter.body.get()));
        output.line(&format!("\nheaders\n{headers}\n\nmessage\n{payload}"))?;
    }
    if let Some(values) = &steps.step_values {
        output.line(&format!("\nstep values\n{}", secrets.apply(values.get())))?;
    }
    steps::print(output, steps.steps.as_ref())?;
    if !attempts.is_empty() {
        output.line("")?;
        output.table(attempts::table(attempts))?;
    }
    Ok(())
}

fn block(letter: &DeadLetterDetail) -> Map<String, Value> {
    let headers: Map<String, Value> = serde_json::from_str(letter.headers.get()).unwrap_or_default();
    match headers.get("vtq_dead_letter") {
        Some(Value::Object(block)) => block.clone(),
        _ => Map::new(),
    }
}
