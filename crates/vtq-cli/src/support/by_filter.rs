//! Cancels, retries or moves the messages that match a filter, in batches.

use anyhow::{Context, bail};
use chrono::{DateTime, Utc};
use serde_json::json;
use vtq::admin::{BatchReport, MessageFilter, Undo};
use vtq::{MessageId, Queue, QueueName};

use super::bulk::{BATCH, at_most, print_summary, stopped, undo_hint};
use super::dead_letters::{self, Next};
use crate::args::Global;
use crate::args::filter::MessageFilterArgs;
use crate::args::message::ManyArgs;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, ask, messages};

/// The operation to apply to messages.
#[derive(Clone, Copy)]
pub(crate) enum Operation<'a> {
    Cancel,
    RunNow,
    /// Into this queue.
    Move(&'a QueueName),
}

impl<'a> Operation<'a> {
    /// Returns what to suggest for the dead letters if no queued message was selected.
    fn for_dead_letters(self, args: &ManyArgs) -> Next<'a> {
        match self {
            // A command for all dead letters would ignore the filter or the limit.
            _ if !args.all || args.limit.is_some() => Next::Inspect,
            Self::Cancel => Next::Purge,
            Self::RunNow => Next::Retry,
            Self::Move(to) => Next::Move(to),
        }
    }

    /// The word for the result, as in "3 messages cancelled".
    fn done(self) -> &'static str {
        match self {
            Self::Cancel => "cancelled",
            Self::RunNow => "due now",
            Self::Move(_) => "moved",
        }
    }

    /// Counts the selected messages that the operation would change, excluding those that it skips.
    async fn count(
        self,
        queue: &Queue,
        select: &MessageFilterArgs,
        now: DateTime<Utc>,
    ) -> anyhow::Result<u64> {
        let filter = select.until(now)?;
        let in_flight = "in_flight".to_owned();
        Ok(match self {
            Self::RunNow => queue.count(&filter.not_due()).await?,
            Self::Move(_) if select.state.is_empty() || select.state.contains(&in_flight) => {
                let staying = MessageFilterArgs { state: vec![in_flight], ..select.clone() }.until(now)?;
                queue.count(&filter).await?.saturating_sub(queue.count(&staying).await?)
            }
            _ => queue.count(&filter).await?,
        })
    }

    /// Applies the operation to the next batch.
    async fn batch(
        self,
        queue: &Queue,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
        undo: Undo,
    ) -> vtq::Result<BatchReport> {
        match self {
            Self::Cancel => queue.cancel_all(filter, qty, after, undo).await,
            Self::RunNow => queue.run_now_all(filter, qty, after).await,
            Self::Move(to) => queue.move_all(to, filter, qty, after, undo).await,
        }
    }
}

/// A bulk operation and its flags.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) operation: Operation<'a>,
    /// Whether `--all` may proceed without a prompt.
    pub(crate) is_confirmed: bool,
    /// Whether to keep no copy for `vtq undo`.
    pub(crate) no_undo: bool,
}

/// The totals over all batches.
#[derive(Default)]
struct Sum {
    done: u64,
    locked: u64,
    in_flight: u64,
    taken: u64,
}

pub(crate) async fn run(
    global: &Global,
    output: Output,
    words: &[String],
    args: &ManyArgs,
    request: Request<'_>,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let [word] = words else {
        bail!("--all and filters require exactly the name of one queue");
    };
    let name = QueueName::new(word)?;
    let vtq = global.connect().await?;
    let queue = vtq.queue(&name)?;
    let operation = request.operation;
    // Check the target queue first, so that a dry run also fails if it is missing.
    if let Operation::Move(to) = operation {
        if *to == name {
            bail!("--to {to} is the source queue: choose a different queue");
        }
        vtq.queue(to)?.options().await?;
    }
    // Exclude messages that are sent from now on, so that the command terminates.
    let now = vtq.now().await?;
    let filter = args.select.until(now)?;
    let limit = args.limit.unwrap_or(u64::MAX);
    let key = operation.done().replace(' ', "_");
    if args.dry_run {
        let number = operation.count(&queue, &args.select, now).await?.min(limit);
        let text = format!("{} would be {}", messages(number), operation.done());
        let document = json!({"queue": name.as_str(), format!("would_be_{key}"): number});
        let exit = print_summary(output, interrupt, number, true, &text, &document)?;
        if number == 0 {
            dead_letters::mention(output, &queue, operation.for_dead_letters(args)).await;
        }
        return Ok(exit);
    }
    let undo = if request.no_undo { Undo::Never } else { Undo::Together(now) };
    if args.all && !request.is_confirmed && !confirm(&queue, &filter).await? {
        output.remark(&format!("nothing was {}", operation.done()));
        return Ok(Exit::Nothing);
    }
    let sum = work(operation, output, &queue, &filter, limit, undo, interrupt).await?;
    let mut text = format!("{} {}", messages(sum.done), operation.done());
    let mut document = json!({"queue": name.as_str(), key: sum.done});
    for (number, key, why) in [
        (sum.in_flight, "in_flight", "in flight"),
        (sum.taken, "key_taken", "the unique key is taken in the destination"),
        (sum.locked, "locked", "locked by another transaction"),
    ] {
        if number > 0 {
            text = format!("{text}; {number} skipped: {why}");
            document[key] = json!(number);
        }
    }
    let exit = print_summary(output, interrupt, sum.done, false, &text, &document)?;
    undo_hint(output, &name, undo, sum.done);
    if sum.done == 0 && !interrupt.is_requested() {
        dead_letters::mention(output, &queue, operation.for_dead_letters(args)).await;
    }
    Ok(exit)
}

async fn confirm(queue: &Queue, filter: &MessageFilter) -> anyhow::Result<bool> {
    let number = queue.count(filter).await?;
    let all = format!("all queued messages of queue `{}`, {number},", queue.name());
    ask(&format!("cancel {all} including those in flight?"))?
        .with_context(|| format!("{all} would be cancelled: add --yes to confirm"))
}

/// Runs batches until done, at the limit, or interrupted.
async fn work(
    operation: Operation<'_>,
    output: Output,
    queue: &Queue,
    filter: &MessageFilter,
    limit: u64,
    undo: Undo,
    interrupt: &Interrupt,
) -> anyhow::Result<Sum> {
    let bar = output.progress(operation.done(), None);
    let mut sum = Sum::default();
    let mut after = None;
    while !interrupt.is_requested() && sum.done < limit {
        let qty = at_most(BATCH, limit - sum.done);
        let Some(batch) = interrupt.with_grace(operation.batch(queue, filter, qty, after, undo)).await else {
            break;
        };
        let batch = batch.map_err(|error| stopped(error, sum.done, &messages(sum.done), operation.done()))?;
        sum.done += batch.done;
        sum.locked += batch.locked;
        sum.in_flight += batch.in_flight;
        sum.taken += batch.taken;
        bar.add(batch.done);
        if batch.last.is_none() {
            break;
        }
        after = batch.last;
    }
    bar.finish();
    Ok(sum)
}
