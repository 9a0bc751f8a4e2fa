//! `vtq batch show` and `vtq batch list`.

use std::time::{Duration, Instant};

use vtq::batch::{BatchFilter, BatchId, BatchState, BatchStatus};
use vtq::{MessageId, Vtq};

use crate::args::Global;
use crate::args::batch::{ListArgs, ShowArgs};
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, Tone, timestamp, truncate};

/// The minimum time between two refreshes.
const REFRESH: Duration = Duration::from_millis(500);
/// The width of the progress bar, in characters.
const BAR_WIDTH: i64 = 30;

pub(super) async fn show(global: &Global, output: Output, args: &ShowArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    if args.watch {
        return watch(&vtq, output, args.batch.id).await;
    }
    let status = vtq.batch_status(args.batch.id).await?;
    match output.is_json() {
        true => output.json(&status)?,
        false => output.table(details(&status))?,
    }
    advise(output, &status);
    Ok(Exit::Done)
}

async fn watch(vtq: &Vtq, output: Output, id: BatchId) -> anyhow::Result<Exit> {
    let live = output.live_table();
    let mut shown: Option<BatchStatus> = None;
    let last = loop {
        let began = Instant::now();
        match vtq.batch_status(id).await {
            Ok(status) if shown.as_ref() == Some(&status) => {}
            Ok(status) => {
                match output.is_json() {
                    true => output.json_line(&status)?,
                    false => live.show(details(&status), "")?,
                }
                if has_ended(&status) {
                    break status;
                }
                shown = Some(status);
            }
            Err(error) if error.is_retryable() && shown.is_some() => {
                output.remark(&format!("{error}; retrying"))
            }
            Err(error) => return Err(error.into()),
        }
        // Counting a large batch is expensive, so it is refreshed less often.
        tokio::time::sleep((began.elapsed() * 4).clamp(REFRESH, REFRESH * 10)).await;
    };
    drop(live);
    advise(output, &last);
    Ok(if last.state == BatchState::Succeeded { Exit::Done } else { Exit::Nothing })
}

/// Whether the batch stays as it is until an operator acts. An ended batch whose dead members were retried does not.
fn has_ended(status: &BatchStatus) -> bool {
    let cannot_succeed = status.dead + status.dropped > 0 || status.cancelled_at.is_some();
    status.state == BatchState::Succeeded
        || status.state == BatchState::Ended && status.queued == 0 && cannot_succeed
}

/// Suggests the command that lists the batch's dead letters.
fn advise(output: Output, status: &BatchStatus) {
    for queue in status.queues.iter().filter(|_| status.dead > 0) {
        output.advise(&format!(
            "list its dead letters with: vtq dlq list {queue} --batch-id {}",
            status.batch_id
        ));
    }
}

fn details(status: &BatchStatus) -> Table {
    let follow_up = |queue: &Option<String>, id: Option<MessageId>| {
        queue
            .as_ref()
            .map(|queue| id.map_or_else(|| format!("{queue}, not sent"), |id| format!("{queue}/{id}")))
    };
    let mut table = Table::new([]);
    for (label, value) in [
        ("batch", Some(status.batch_id.to_string())),
        ("name", status.name.clone()),
        ("state", Some(format!("{}: {}", status.state, status.why))),
        ("progress", Some(bar(status.total - status.queued, status.total))),
        ("queued", Some(status.queued.to_string())),
        ("succeeded", Some(status.succeeded.to_string())),
        ("dead", Some(status.dead.to_string())),
        ("dropped", Some(status.dropped.to_string())),
        ("queues", Some(status.queues.join(", ")).filter(|queues| !queues.is_empty())),
        ("created", Some(timestamp(status.created_at))),
        ("cancelled", status.cancelled_at.map(timestamp)),
        ("ended", status.ended_at.map(timestamp)),
        ("on_end", follow_up(&status.on_end_queue, status.on_end_msg_id)),
        ("on_success", follow_up(&status.on_success_queue, status.on_success_msg_id)),
    ] {
        if let Some(value) = value {
            table.row([Cell::text(label), Cell::text(value)]);
        }
    }
    table
}

/// Draws a progress bar, which is full only when all members are done.
fn bar(done: i64, total: i64) -> String {
    let share = |of: i64| (done * of).checked_div(total).unwrap_or(0).clamp(0, of);
    let cells: String = (0..BAR_WIDTH).map(|cell| if cell < share(BAR_WIDTH) { '█' } else { '░' }).collect();
    format!("{cells} {done}/{total} ({}%)", share(100))
}

pub(super) async fn list(global: &Global, output: Output, args: &ListArgs) -> anyhow::Result<Exit> {
    let filter = args.state.into_iter().fold(BatchFilter::new().limit(args.limit), BatchFilter::state);
    let filter = args.queue.iter().fold(filter, BatchFilter::queue);
    let filter = if args.no_children { filter.without_children() } else { filter };
    let vtq = global.connect().await?;
    let batches = vtq.batches(&filter).await?;
    output.with_ages(&vtq).await.list(&batches, || overview(&batches))?;
    if batches.is_empty() {
        output.advise("no batch was found");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn overview(batches: &[BatchStatus]) -> Table {
    let mut table =
        Table::new(["batch", "name", "state", "total", "queued", "succeeded", "dead", "dropped", "created"])
            .spare(&["name", "total", "queued", "dead", "succeeded", "created", "dropped"]);
    for batch in batches {
        let tone = match batch.state {
            _ if batch.error.is_some() => Tone::Bad,
            BatchState::Ended => Tone::Notable,
            _ => Tone::Plain,
        };
        table.row([
            Cell::number(batch.batch_id),
            Cell::optional(batch.name.as_deref()).piped(batch.name.as_deref().map(truncate)),
            Cell::text(batch.state).tone(tone),
            Cell::number(batch.total),
            Cell::number(batch.queued),
            Cell::number(batch.succeeded),
            Cell::number(batch.dead),
            Cell::number(batch.dropped),
            Cell::time(batch.created_at),
        ]);
    }
    table
}
