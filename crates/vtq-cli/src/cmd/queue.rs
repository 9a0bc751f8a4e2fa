//! `vtq queue`: creating, changing, dropping, listing queues.

mod options;
mod purge;
mod stats;

use anyhow::{Context, bail};
use serde_json::{Map, Value, json};
use vtq::admin::{DifferenceKind, Exact, Metrics, ShardDifference, WorkerInfo, WorkerState};
use vtq::{Created, ErrorKind, Queue, QueueOptions};

use crate::args::Global;
use crate::args::queue::{ChangeArgs, DropArgs, QueueCommand, RenameArgs, SetArgs, ShowArgs};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Cell, Output, Table, Tone, ask, timestamp};
use crate::support::bulk::is_undo_unavailable;
use crate::support::differences;
use crate::support::metrics::{health_cell, live_count, state_cell};
use crate::support::per_queue::NO_QUEUES;

pub(super) async fn run(
    global: &Global,
    output: Output,
    command: QueueCommand,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    match command {
        QueueCommand::Create(args) => create(global, output, args).await,
        QueueCommand::Set(args) => set(global, output, args).await,
        QueueCommand::Rename(args) => rename(global, output, &args).await,
        QueueCommand::Purge(args) => purge::run(global, output, &args, interrupt).await,
        QueueCommand::Drop(args) => drop_queue(global, output, args).await,
        QueueCommand::List => list(global, output).await,
        QueueCommand::Show(args) => show(global, output, args).await,
    }
}

async fn create(global: &Global, output: Output, args: SetArgs) -> anyhow::Result<Exit> {
    let options = QueueOptions::from_json(options::given(&args.options)?);
    let vtq = global.connect().await?;
    let queue = vtq.queue(&args.name)?;
    let is_new = queue.create(&options).await? == Created::New;
    let text = match is_new {
        true => format!("queue `{}` created", args.name),
        false => format!("queue `{}` already exists and is unchanged", args.name),
    };
    let document = json!({"queue": args.name.as_str(), "created": is_new, "options": queue.options().await?});
    output.done(&text, &document)?;
    differences::report(output, &vtq, &[args.name.as_str()]).await;
    Ok(Exit::Done)
}

async fn set(global: &Global, output: Output, args: ChangeArgs) -> anyhow::Result<Exit> {
    let mut given = options::given(&args.options)?;
    options::unset(&mut given, &args.unset)?;
    if given.is_empty() {
        bail!("no option is given: specify one, such as --max-attempts 8");
    }
    let vtq = global.connect().await?;
    let Some(name) = args.name else {
        if args.options.backoff.backoff.is_none() {
            let present =
                vtq.defaults().await?.into_iter().map(|known| (known.option, known.value)).collect();
            options::complete_backoff(&mut given, &present);
        }
        let effective = vtq.set_defaults(&QueueOptions::from_json(given)).await?;
        let text = "defaults changed for all queues";
        output.done(text, &json!({"options": effective}))?;
        differences::report(output, &vtq, &[]).await;
        return Ok(Exit::Done);
    };
    let queue = vtq.queue(&name)?;
    let present = queue.options().await?;
    if args.options.backoff.backoff.is_none() {
        options::complete_backoff(&mut given, &present);
    }
    options::keep_chat(&mut given, &present, &args.options);
    let effective = queue.set(&QueueOptions::from_json(given)).await?;
    output
        .done(&format!("queue `{name}` changed"), &json!({"queue": name.as_str(), "options": effective}))?;
    differences::report(output, &vtq, &[name.as_str()]).await;
    Ok(Exit::Done)
}

async fn rename(global: &Global, output: Output, args: &RenameArgs) -> anyhow::Result<Exit> {
    let RenameArgs { old, new } = args;
    let vtq = global.connect_for_slow_statements().await?;
    let serves = |worker: &WorkerInfo| worker.state() == WorkerState::Running && worker.serves(old.as_str());
    let workers: Vec<String> =
        vtq.workers().await?.into_iter().filter(serves).map(|worker| worker.id).collect();
    vtq.queue(old)?.rename(new).await?;
    output.done(
        &format!("queue `{old}` renamed to `{new}`"),
        &json!({"queue": new.as_str(), "was": old.as_str(), "workers": workers}),
    )?;
    if !workers.is_empty() {
        output.advise(&format!(
            "{} the old name and must be restarted with the new one: {}",
            if workers.len() == 1 { "a worker still uses" } else { "workers still use" },
            workers.join(", ")
        ));
    }
    Ok(Exit::Done)
}

async fn drop_queue(global: &Global, output: Output, args: DropArgs) -> anyhow::Result<Exit> {
    let name = &args.name;
    let queue = global.connect_for_slow_statements().await?.queue(name)?;
    if !args.yes
        && let Some(held) = held(&queue).await?
    {
        let question = format!("queue `{name}` contains {held}");
        let answer = ask(&format!("{question}: drop it anyway?"))?;
        if !answer.with_context(|| format!("{question}: add --yes to drop it anyway"))? {
            output.remark(&format!("queue `{name}` was not dropped"));
            return Ok(Exit::Nothing);
        }
    }
    let is_dropped = queue.drop_queue().await?;
    output.done_or_remark(
        is_dropped,
        &format!("queue `{name}` dropped"),
        &format!("queue `{name}` does not exist"),
        &json!({"queue": name.as_str(), "dropped": is_dropped}),
    )?;
    Ok(if is_dropped { Exit::Done } else { Exit::Nothing })
}

/// Describes the messages that dropping the queue would lose. Returns `None` if the queue is empty or does not exist.
async fn held(queue: &Queue) -> anyhow::Result<Option<String>> {
    let metrics = match queue.metrics(Exact::No).await {
        Ok(metrics) => metrics,
        Err(error) if error.kind() == ErrorKind::QueueNotFound => return Ok(None),
        Err(error) if matches!(error.kind(), ErrorKind::TableMissing | ErrorKind::Database) => {
            return Ok(Some("an unknown number of messages (one of its tables is damaged)".into()));
        }
        Err(error) => return Err(error.into()),
    };
    // Only a sharded queue has an error here, for example after an interrupted drop.
    if let Some(error) = &metrics.error {
        return Ok(Some(format!("an unknown number of messages ({error})")));
    }
    let live = live_count(&metrics);
    let dead = metrics.dead.unwrap_or(0);
    let about = if metrics.is_estimated { "about " } else { "" };
    let acts = match queue.acts().await {
        Err(error) if is_undo_unavailable(&error) => Vec::new(),
        acts => acts?,
    };
    let removed: u64 = acts.iter().map(|act| act.messages).sum();
    let undo = match removed {
        0 => String::new(),
        _ => format!(", and {removed} removed messages that vtq undo could restore"),
    };
    let holds = || format!("{about}{live} queued messages and {dead} dead letters{undo}");
    Ok((live + dead + removed > 0).then(holds))
}

async fn list(global: &Global, output: Output) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let mut documents = Vec::new();
    let mut table = Table::new(["queue", "max attempts", "vt", "timeout", "on ack", "priorities", "state"])
        .spare(&["max attempts", "vt", "timeout", "on ack", "priorities"]);
    let all = vtq.metrics_all(Exact::No).await?;
    let health = vtq.health_all().await?;
    let names: Vec<_> = all.iter().map(|metrics| metrics.queue.as_str()).collect();
    let found = differences::report(output, &vtq, &names).await;
    for metrics in &all {
        // The queue may have been dropped between the two queries.
        let Some(health) = health.iter().find(|health| health.queue == metrics.queue) else { continue };
        let options = vtq.queue(&metrics.queue)?.options().await?;
        let kind = found.iter().find(|one| one.affects(&metrics.queue)).map(|one| one.kind);
        let state = match kind {
            _ if metrics.is_partially_paused => Cell::text("partially paused").tone(Tone::Bad),
            Some(DifferenceKind::Unavailable) => Cell::text("shard unavailable").tone(Tone::Bad),
            Some(_) => Cell::text("shards differ").tone(Tone::Bad),
            None => state_cell(health),
        };
        table.row([
            Cell::text(&metrics.queue),
            Cell::number(options::shown(&options, "max_attempts")),
            Cell::text(options::shown(&options, "visibility_timeout")),
            Cell::text(options::shown(&options, "timeout")),
            Cell::text(options::shown(&options, "on_ack")),
            Cell::text(options::shown(&options, "priorities")),
            state,
        ]);
        documents.push(document(&metrics.queue, &options, Some(metrics), &found));
    }
    output.list(&documents, || table)?;
    if documents.is_empty() {
        output.advise(NO_QUEUES);
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

async fn show(global: &Global, output: Output, args: ShowArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let settings = match &args.name {
        Some(name) => vtq.queue(name)?.settings().await?,
        None => vtq.defaults().await?,
    };
    let sources: Map<String, Value> =
        settings.iter().map(|known| (known.option.clone(), json!(known.source))).collect();
    let options: Map<String, Value> = settings.into_iter().map(|known| (known.option, known.value)).collect();
    let found =
        differences::report(output, &vtq, args.name.as_ref().map(|name| name.as_str()).as_slice()).await;
    let Some(name) = args.name else {
        match output.is_json() {
            true => output
                .json(&with_differences(json!({"options": options, "sources": sources}), found.iter()))?,
            false => output.table(with_sources(Table::new([]), &options, &sources))?,
        }
        return Ok(Exit::Done);
    };
    let queue = vtq.queue(&name)?;
    let (stats, kinds) = (stats::fetch(&queue).await, stats::fetch_kinds(&queue).await);
    let metrics =
        vtq.metrics_all(Exact::No).await?.into_iter().find(|metrics| metrics.queue == name.as_str());
    if output.is_json() {
        let mut document = document(name.as_str(), &options, metrics.as_ref(), &found);
        document["figures"] = stats::document(&stats);
        document["kinds"] = stats::kind_document(&kinds);
        document["sources"] = Value::Object(sources);
        output.json(&document)?;
        return Ok(Exit::Done);
    }
    let mut table = Table::new([]);
    table.row([Cell::text("queue"), Cell::text(&name), Cell::text("")]);
    // The options can be shown without the state, so an error is ignored.
    if !output.is_piped()
        && let Ok(health) = queue.health().await
    {
        table.row([Cell::text("state"), health_cell(&health, None), Cell::text("")]);
    }
    table = with_sources(table, &options, &sources);
    if found.iter().any(|one| one.kind != DifferenceKind::Unavailable) {
        table.row([Cell::text("shards"), Cell::text("differ").tone(Tone::Bad), Cell::text("see vtq doctor")]);
    }
    if metrics.as_ref().is_some_and(|metrics| metrics.is_partially_paused) {
        table.row([Cell::text("paused"), Cell::text("on some shards"), Cell::text("")]);
    }
    if let Some(metrics) = metrics.filter(|metrics| metrics.is_paused) {
        let until = metrics.paused_until.map(|at| format!("until {}", timestamp(at)));
        let reason = metrics.pause_reason.unwrap_or_default();
        let paused = format!("{} {reason}", until.unwrap_or("yes".into()));
        table.row([Cell::text("paused"), Cell::text(paused), Cell::text("")]);
    }
    output.table(table)?;
    for table in [stats::table(&stats), stats::kind_table(&kinds)].into_iter().flatten() {
        output.line("")?;
        output.table(table)?;
    }
    Ok(Exit::Done)
}

/// Adds a line for each option: its value, and where that comes from.
fn with_sources(mut table: Table, options: &Map<String, Value>, sources: &Map<String, Value>) -> Table {
    for option in options.keys() {
        let source = sources.get(option).and_then(Value::as_str).unwrap_or_default();
        table.row([Cell::text(option), Cell::text(options::shown(options, option)), Cell::text(source)]);
    }
    table
}

fn document(
    name: &str,
    options: &Map<String, Value>,
    metrics: Option<&Metrics>,
    found: &[ShardDifference],
) -> Value {
    let is_paused = metrics.is_some_and(|metrics| metrics.is_paused);
    let document = json!({"queue": name, "paused": is_paused, "options": options});
    with_differences(document, found.iter().filter(|one| one.affects(name)))
}

/// Adds the key `shard_differences` if there are any.
fn with_differences<'a>(mut document: Value, found: impl Iterator<Item = &'a ShardDifference>) -> Value {
    let found: Vec<_> = found.collect();
    if !found.is_empty() {
        document["shard_differences"] = json!(found);
    }
    document
}
