//! `vtq undo`: lists and reverses operations.

use std::cmp::Reverse;

use anyhow::bail;
use chrono::DateTime;
use serde_json::{Value, json};
use vtq::admin::Act;
use vtq::{Queue, QueueName, Vtq};

use crate::args::reveal::RevealArgs;
use crate::args::undo::UndoArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Cell, Output, Table, messages};
use crate::support::bulk::{BATCH, print_summary, stopped};
use crate::support::per_queue::{WithQueue, from_each, queues};
use crate::support::reveal::{self, Shown};

pub(super) async fn run(
    global: &Global,
    output: Output,
    args: &UndoArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    match args.word.as_deref() {
        Some(word) if word.contains('/') => {
            let (queue, act) = name::message(&[word.to_owned()])?;
            let vtq = global.connect().await?;
            let queue = vtq.queue(&queue)?;
            if args.show {
                return show(&vtq, output, &queue, act, args.secrets).await;
            }
            restore(output, &queue, act, interrupt).await
        }
        _ if args.show => bail!("--show requires one operation from the list, as QUEUE/OPERATION"),
        word => list(global, output, word.map(QueueName::new).transpose()?.as_slice(), args.secrets).await,
    }
}

/// Prints the messages of an operation, one per line.
async fn show(
    vtq: &Vtq,
    output: Output,
    queue: &Queue,
    act: i64,
    secrets: RevealArgs,
) -> anyhow::Result<Exit> {
    let mut last = None;
    let mut documents = Vec::new();
    loop {
        let page = queue.kept(act, BATCH, last).await?;
        let ids: Vec<_> = page.iter().map(|kept| kept.id).collect();
        let shown = Shown { command: "undo --show", queue: Some(queue.name()), ids: &ids };
        reveal::record(vtq, output, secrets, shown).await;
        for kept in &page {
            last = Some(kept.id);
            let document = json!({
                "queue": queue.name().as_str(), "msg_id": kept.id, "headers": kept.headers, "message": kept.body,
            });
            match output.is_json() {
                true => documents.push(document),
                false => output.line(&secrets.apply(&document.to_string()))?,
            }
        }
        if page.len() < usize::from(BATCH) {
            break;
        }
    }
    if output.is_json() {
        output.json(&documents)?;
    }
    if last.is_none() {
        output.remark("that operation has no messages to restore");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

async fn restore(output: Output, queue: &Queue, act: i64, interrupt: &Interrupt) -> anyhow::Result<Exit> {
    let bar = output.progress("restored", None);
    let (mut number, mut taken) = (0, 0);
    while !interrupt.is_requested() {
        let Some(batch) = interrupt.with_grace(queue.undo(act, BATCH)).await else { break };
        let batch = batch.map_err(|error| stopped(error, number, &messages(number), "restored"))?;
        taken = batch.taken;
        if batch.moved == 0 {
            break;
        }
        number += batch.moved;
        bar.add(batch.moved);
    }
    bar.finish();
    let mut text = format!("{} restored", messages(number));
    let mut document = json!({"queue": queue.name().as_str(), "taken_back": number});
    if taken > 0 {
        let verb = queue.acts().await?.into_iter().find(|known| known.id == act).map(|known| known.verb);
        let why = match verb.as_deref() {
            Some("patch" | "redrive") => "in flight or completed",
            Some("move") => "in flight or completed, or another message has the unique key",
            _ => "another message has the unique key or the id",
        };
        text = format!("{text}; {taken} skipped: {why}");
        document["key_taken"] = json!(taken);
    }
    print_summary(output, interrupt, number, false, &text, &document)
}

async fn list(
    global: &Global,
    output: Output,
    names: &[QueueName],
    secrets: RevealArgs,
) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let (mut acts, errors) = from_each(&queues(&vtq, names).await?, Queue::acts).await?;
    let shown = Shown { command: "undo", queue: names.first(), ids: &[] };
    reveal::record(&vtq, output, secrets, shown).await;
    acts.sort_by_key(|(_, act)| Reverse(act.id));
    output
        .with_ages(&vtq)
        .await
        .list(acts.iter().map(|(queue, item)| WithQueue { queue: queue.as_str(), item }), || {
            table(&acts, secrets)
        })?;
    if let Some((queue, act)) = acts.first() {
        output.advise(&format!("undo one with: vtq undo {queue}/{}", act.id));
    }
    if let Some(exit) = errors.report(global).await {
        return Ok(exit);
    }
    if acts.is_empty() {
        output.remark("there is nothing to undo");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(acts: &[(QueueName, Act)], secrets: RevealArgs) -> Table {
    let mut table = Table::new(["operation", "type", "messages", "role", "time", "kept until", "filter"])
        .spare(&["messages", "time", "kept until", "filter", "role"]);
    for (queue, act) in acts {
        table.row([
            Cell::text(format!("{queue}/{}", act.id)),
            Cell::text(&act.verb),
            Cell::number(act.messages),
            Cell::text(&act.role),
            Cell::time(act.began_at),
            Cell::time(act.kept_until),
            Cell::text(secrets.apply(&chosen_by(act))).prose(),
        ]);
    }
    table
}

/// Formats the filter as the user gave it, without the start-time bound that the commands add.
fn chosen_by(act: &Act) -> String {
    let mut filter = act.filter.as_object().cloned().unwrap_or_default();
    filter.retain(|key, value| {
        let at = value.as_str().and_then(|text| DateTime::parse_from_rfc3339(text).ok());
        !(["sent_before", "dead_before"].contains(&key.as_str()) && at.is_some_and(|at| at == act.began_at))
    });
    if filter.is_empty() { "all".into() } else { Value::Object(filter).to_string() }
}
