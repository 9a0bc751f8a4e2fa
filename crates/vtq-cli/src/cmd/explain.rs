//! `vtq explain`: a message's state and history.

use anyhow::Context;
use serde_json::{Map, Value, json};
use vtq::{MessageId, Queue};

use crate::args::message::ExplainArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, clean, error_line};
use crate::support::{attempts, locate, steps};

/// The top-level fields, in display order.
const FACTS: [&str; 21] = [
    "kind",
    "where",
    "state",
    "why",
    "next_at",
    "ahead",
    "attempt",
    "read_ct",
    "priority",
    "unique_key",
    "group_key",
    "exclusive_key",
    "enqueued_at",
    "ready_at",
    "started_at",
    "archived_at",
    "worker",
    "expires_at",
    "retry_until",
    "batch_id",
    "batch",
];
/// The fields that describe the lease holder.
const HOLDER: [&str; 8] = ["kind", "worker_id", "host", "pid", "heartbeat_age_s", "since", "until", "state"];
/// The fields that describe an open circuit breaker.
const BREAKER: [&str; 3] = ["opened_at", "workers", "last_error"];

pub(super) async fn run(global: &Global, output: Output, args: &ExplainArgs) -> anyhow::Result<Exit> {
    let Some(key) = &args.unique_key else {
        let (name, id) = locate::resolve(global, &args.words, locate::ANYWHERE).await?;
        return explain(&global.connect().await?.queue(&name)?, output, id).await;
    };
    let name = name::queue_of_key(&args.words)?;
    let queue = global.connect().await?.queue(&name)?;
    if let Some(id) = queue.lookup_by_key(key).await? {
        return explain(&queue, output, id).await;
    }
    let remark = format!("{name}: no queued, dead or archived message has the unique key \"{}\"", clean(key));
    let document = json!({"queue": name.as_str(), "msg_id": null, "where": "gone"});
    output.done_or_remark(false, &remark, &remark, &document)?;
    Ok(Exit::Nothing)
}

async fn explain(queue: &Queue, output: Output, id: MessageId) -> anyhow::Result<Exit> {
    let name = queue.name();
    let explanation = queue.explain(id).await?;
    let facts: Map<String, Value> =
        serde_json::from_str(explanation.get()).context("vtq.explain did not return a JSON object")?;
    let attempts = queue.attempts(id).await?;
    let is_gone = facts.get("where").is_some_and(|location| location == "gone") && attempts.is_empty();
    if output.is_json() {
        output.json(&explanation)?;
    } else if is_gone && !facts.contains_key("operation") {
        output.remark(&format!("{name}/{id}: {}", facts.get("why").map(shown).unwrap_or_default()));
    } else {
        let mut table = table(&format!("{name}/{id}"), &facts);
        // A terminal cuts the errors in the list of attempts.
        let error = attempts.iter().rev().find_map(|one| error_line(&[&one.error_class, &one.error_message]));
        if let Some(error) = error.filter(|_| output.is_fitted() && !facts.contains_key("dead_letter")) {
            table.row([Cell::text("last_error"), Cell::text(error)]);
        }
        output.table(table)?;
        steps::print(output, queue.with_unsaved_failures(id, facts.get("steps")).await.as_ref())?;
        if !attempts.is_empty() {
            output.line("")?;
            output.table(attempts::table(&attempts))?;
        }
        if let Some((read_ct, detail)) =
            attempts.iter().rev().find_map(|one| Some((one.read_ct, one.error_detail.as_ref()?)))
        {
            let lines: Vec<String> = detail.lines().map(|line| format!("  {}", clean(line))).collect();
            output.line(&format!("\nerror detail of delivery {read_ct}\n{}", lines.join("\n")))?;
        }
    }
    Ok(if is_gone { Exit::Nothing } else { Exit::Done })
}

fn table(name: &str, facts: &Map<String, Value>) -> Table {
    let mut table = Table::new([]);
    table.row([Cell::text("message"), Cell::text(name)]);
    for fact in FACTS {
        if let Some(value) = facts.get(fact) {
            table.row([Cell::text(fact), Cell::text(shown(value))]);
        }
    }
    let part = |of: &str| facts.get(of).and_then(Value::as_object).cloned().unwrap_or_default();
    for (name, keys) in [("holder", &HOLDER[..]), ("circuit_breaker", &BREAKER[..])] {
        let fields = part(name);
        let known: Vec<String> = keys
            .iter()
            .filter_map(|key| fields.get(*key).map(|value| format!("{key} {}", shown(value))))
            .collect();
        if !known.is_empty() {
            table.row([Cell::text(name), Cell::text(known.join(", "))]);
        }
    }
    let progress = part("progress");
    if let Some(at) = progress.get("reported_at") {
        let percent =
            progress.get("percent").and_then(Value::as_f64).map(|percent| format!("{}%", percent.floor()));
        let parts: Vec<String> = percent.into_iter().chain(progress.get("note").map(shown)).collect();
        table.row([Cell::text("progress"), Cell::text(format!("{} (at {})", parts.join(", "), shown(at)))]);
    }
    let letter = part("dead_letter");
    for (key, value) in letter.iter().filter(|(key, _)| key.starts_with("error_") || *key == "reason") {
        table.row([Cell::text(key), Cell::text(shown(value))]);
    }
    let policy = part("policy");
    for (key, layer) in &policy {
        match layer.get("from") {
            Some(_) => table.row([Cell::text(key), Cell::text(layered(layer))]),
            None => {
                for (inner, layer) in layer.as_object().into_iter().flatten() {
                    table.row([Cell::text(format!("{key} {inner}")), Cell::text(layered(layer))]);
                }
            }
        }
    }
    table
}

/// Formats a setting with its source: `5 (queue)`.
fn layered(layer: &Value) -> String {
    let value = layer.get("value").map(shown).unwrap_or_default();
    let from = layer.get("from").map(shown).unwrap_or_default();
    format!("{value} ({from})")
}

fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => clean(text),
        Value::Null => "none".into(),
        other => other.to_string(),
    }
}
