//! `vtq archive purge`: erasing completed messages.

use anyhow::{Context, bail};
use serde_json::json;
use vtq::Queue;
use vtq::admin::MessageFilter;

use crate::args::Global;
use crate::args::archive::PurgeArgs;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, ask, messages};
use crate::support::bulk::{BATCH, print_summary, stopped};

const ARCHIVED: [&str; 2] = ["done", "superseded"];

pub(super) async fn purge(
    global: &Global,
    output: Output,
    args: &PurgeArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    if !args.all && !args.select.is_given() {
        bail!("select the messages with a filter such as --message, or with --all");
    }
    if let Some(state) = args.select.state.iter().find(|state| !ARCHIVED.contains(&state.as_str())) {
        bail!("--state {state} selects queued messages: use done or superseded, or run `vtq cancel`");
    }
    let vtq = global.connect().await?;
    let queue = vtq.queue(&args.queue)?;
    let mut filter = args.select.until(vtq.now().await?)?;
    if args.select.state.is_empty() {
        filter = ARCHIVED.into_iter().fold(filter, MessageFilter::state);
    }
    if args.all && !args.yes && !args.dry_run && !confirm(&queue, &filter).await? {
        output.remark("nothing was purged");
        return Ok(Exit::Nothing);
    }
    let (number, key, done) = if args.dry_run {
        (queue.count(&filter).await?, "would_purge", "would be purged")
    } else {
        (purge_in_batches(output, &queue, &filter, interrupt).await?, "purged", "purged")
    };
    let text = format!("{} {done}", messages(number));
    let document = json!({"queue": args.queue.as_str(), key: number});
    print_summary(output, interrupt, number, args.dry_run, &text, &document)
}

async fn confirm(queue: &Queue, filter: &MessageFilter) -> anyhow::Result<bool> {
    let all = format!("all archived messages of queue `{}`, {},", queue.name(), queue.count(filter).await?);
    ask(&format!("purge {all} permanently?"))?
        .with_context(|| format!("{all} would be purged permanently: add --yes to confirm"))
}

async fn purge_in_batches(
    output: Output,
    queue: &Queue,
    filter: &MessageFilter,
    interrupt: &Interrupt,
) -> anyhow::Result<u64> {
    let bar = output.progress("purged", None);
    let (mut number, mut after) = (0, None);
    while !interrupt.is_requested() {
        let Some(batch) = interrupt.with_grace(queue.archive_purge(filter, BATCH, after)).await else {
            break;
        };
        let batch = batch.map_err(|error| stopped(error, number, &messages(number), "purged"))?;
        number += batch.done;
        bar.add(batch.done);
        after = batch.last;
        if after.is_none() {
            break;
        }
    }
    bar.finish();
    Ok(number)
}
