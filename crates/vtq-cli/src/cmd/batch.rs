//! `vtq batch`: sets of messages whose completion is tracked.

mod send;
mod status;

use anyhow::Context;
use serde_json::json;
use vtq::batch::{Batch, BatchId, BatchState, FollowUp};

use crate::args::Global;
use crate::args::batch::{BatchCommand, DefinitionArgs};
use crate::args::header::headers;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, messages};
use crate::support::payload;

pub(super) async fn run(
    global: &Global,
    output: Output,
    command: BatchCommand,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    match command {
        BatchCommand::Send(args) => {
            send::run(global, output, &args, definition(&args.definition)?, interrupt).await
        }
        BatchCommand::Create(args) => create(global, output, &args).await,
        BatchCommand::Seal(args) => seal(global, output, args.id).await,
        BatchCommand::Show(args) => status::show(global, output, &args).await,
        BatchCommand::List(args) => status::list(global, output, &args).await,
        BatchCommand::Cancel(args) => cancel(global, output, args.id).await,
    }
}

async fn create(global: &Global, output: Output, args: &DefinitionArgs) -> anyhow::Result<Exit> {
    let batch = definition(args)?;
    let id = global.connect().await?.create_batch(&batch).await?;
    output.result(&id.to_string(), &json!({"batch_id": id}))?;
    Ok(Exit::Done)
}

async fn seal(global: &Global, output: Output, id: BatchId) -> anyhow::Result<Exit> {
    let was_open = global.connect().await?.seal_batch(id).await?;
    let (text, remark) = (format!("batch {id} sealed"), format!("batch {id} was already sealed"));
    output.done_or_remark(was_open, &text, &remark, &json!({"batch_id": id, "sealed": was_open}))?;
    Ok(Exit::Done)
}

async fn cancel(global: &Global, output: Output, id: BatchId) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let removed = vtq.cancel_batch(id).await?;
    let status = vtq.batch_status(id).await?;
    let is_cancelled = status.state != BatchState::Succeeded;
    output.done_or_remark(
        is_cancelled,
        &format!("batch {id} cancelled: {} removed", messages(removed)),
        &format!("batch {id} has already succeeded"),
        &json!({"batch_id": id, "cancelled": is_cancelled, "removed": removed, "locked": status.queued}),
    )?;
    if status.queued > 0 {
        let locked = messages(status.queued.unsigned_abs());
        output.remark(&format!(
            "{locked} skipped, because another transaction has a lock: run the command again"
        ));
    }
    Ok(if is_cancelled && status.queued == 0 { Exit::Done } else { Exit::Nothing })
}

fn definition(args: &DefinitionArgs) -> anyhow::Result<Batch> {
    let mut batch = Batch::new();
    if let Some(name) = &args.name {
        batch = batch.name(name);
    }
    if let [queue, message] = args.on_end.as_slice() {
        batch =
            batch.on_end(follow_up(queue, message, args.on_end_kind.as_deref()).context("invalid --on-end")?);
    }
    if let [queue, message] = args.on_success.as_slice() {
        let follow_up = follow_up(queue, message, args.on_success_kind.as_deref());
        batch = batch.on_success(follow_up.context("invalid --on-success")?);
    }
    Ok(batch)
}

fn follow_up(queue: &str, message: &str, kind: Option<&str>) -> anyhow::Result<FollowUp> {
    Ok(FollowUp::new(queue, payload::parse(message)?.headers(&headers(&[], kind)?)?)?)
}
