//! `vtq cancel`, `vtq retry` and `vtq move`: an operator's commands for queued messages.

use anyhow::bail;
use vtq::admin::{MessageFilter, Undo};
use vtq::{MessageId, Queue};

use crate::args::Global;
use crate::args::message::{CancelArgs, ManyArgs, MoveArgs, NameArgs, RetryArgs};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::support::bulk::is_undo_unavailable;
use crate::support::by_filter::{self, Operation, Request};
use crate::support::by_id::{Wording, each};
use crate::support::locate;

pub(super) async fn cancel(
    global: &Global,
    output: Output,
    args: &CancelArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    if args.many.is_given() {
        let request = Request { operation: Operation::Cancel, is_confirmed: args.yes, no_undo: args.no_undo };
        return by_filter::run(global, output, &args.names.words, &args.many, request, interrupt).await;
    }
    check_single(global, &args.names, &args.many).await?;
    let words = Wording {
        done: "cancelled",
        key: "cancelled",
        not: "not found, so not cancelled",
        location: locate::DEAD,
        instead: "remove a dead letter with `vtq dlq purge {}`",
    };
    each(global, output, &args.names.words, words, async |queue, id| {
        if args.no_undo { queue.cancel(id).await } else { cancel_one(queue, id).await }
    })
    .await
}

/// Cancels a message, and keeps a copy for `vtq undo` if that is possible.
async fn cancel_one(queue: &Queue, id: MessageId) -> vtq::Result<bool> {
    match queue.cancel_with_undo(id, Undo::Alone).await {
        Err(error) if is_undo_unavailable(&error) => queue.cancel(id).await,
        result => result,
    }
}

pub(super) async fn retry(
    global: &Global,
    output: Output,
    args: &RetryArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    if args.restore {
        return restore_each(global, output, args).await;
    }
    if args.interrupt {
        return interrupt_each(global, output, args).await;
    }
    if args.many.is_given() {
        let request = Request { operation: Operation::RunNow, is_confirmed: true, no_undo: true };
        return by_filter::run(global, output, &args.names.words, &args.many, request, interrupt).await;
    }
    check_single(global, &args.names, &args.many).await?;
    let words = Wording {
        done: "due now",
        key: "due_now",
        not: "neither delayed nor retrying, so not changed",
        location: locate::DEAD,
        instead: "retry a dead letter with `vtq dlq retry {}`",
    };
    each(global, output, &args.names.words, words, async |queue, id| queue.run_now(id).await).await
}

async fn interrupt_each(global: &Global, output: Output, args: &RetryArgs) -> anyhow::Result<Exit> {
    if args.many.is_given() {
        bail!("--interrupt takes no filter: name each message as QUEUE/ID");
    }
    check_single(global, &args.names, &args.many).await?;
    let words = Wording {
        done: "interrupted",
        key: "interrupted",
        not: "not in flight, so not interrupted",
        location: locate::DEAD,
        instead: "retry a dead letter with `vtq dlq retry {}`",
    };
    each(global, output, &args.names.words, words, async |queue, id| queue.interrupt(id, None).await).await
}

async fn restore_each(global: &Global, output: Output, args: &RetryArgs) -> anyhow::Result<Exit> {
    if args.many.is_given() {
        bail!(
            "--restore takes no filter: name each message as QUEUE/ID, or restore a whole operation with `vtq undo`"
        );
    }
    check_single(global, &args.names, &args.many).await?;
    let words = Wording {
        done: "restored",
        key: "restored",
        not: "not restored",
        location: locate::DEAD,
        instead: "retry a dead letter with `vtq dlq retry {}`",
    };
    each(global, output, &args.names.words, words, async |queue, id| {
        let report = queue.restore(id).await?;
        if report.moved == 0 {
            let why = match report.taken {
                0 => "it was not cancelled with a copy in the last 24 hours",
                _ => "another message has its unique key or its ID, or a newer one has replaced it",
            };
            output.remark(&format!("{}/{id}: {why}", queue.name()));
        }
        Ok(report.moved > 0)
    })
    .await
}

pub(super) async fn move_to(
    global: &Global,
    output: Output,
    args: &MoveArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    if args.many.is_given() {
        let request =
            Request { operation: Operation::Move(&args.to), is_confirmed: true, no_undo: args.no_undo };
        return by_filter::run(global, output, &args.names.words, &args.many, request, interrupt).await;
    }
    check_single(global, &args.names, &args.many).await?;
    let words = Wording {
        done: "moved",
        key: "moved",
        not: "not moved (not found, in flight, or unique key taken)",
        location: locate::DEAD,
        instead: "move a dead letter with `vtq dlq retry {} --to QUEUE`",
    };
    let undo = if args.no_undo { Undo::Never } else { Undo::Alone };
    each(global, output, &args.names.words, words, async |queue, id| {
        Ok(queue.move_all(&args.to, &MessageFilter::new().ids(&[id]), 1, None, undo).await?.done > 0)
    })
    .await
}

/// Rejects an id without its queue, flags that need a filter, and a queue name without ids.
async fn check_single(global: &Global, names: &NameArgs, many: &ManyArgs) -> anyhow::Result<()> {
    locate::reject_bare_id(global, &names.words, locate::LIVE).await?;
    if many.dry_run || many.limit.is_some() {
        bail!("--dry-run and --limit require --all or a filter such as --state");
    }
    match names.words.as_slice() {
        [word] if !word.contains('/') => {
            bail!("{word:?} names no message: use QUEUE/ID, --all or a filter such as --state")
        }
        _ => Ok(()),
    }
}
