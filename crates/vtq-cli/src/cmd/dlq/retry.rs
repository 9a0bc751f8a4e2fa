//! `vtq dlq retry` and `vtq dlq retry-all`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::bail;
use serde_json::json;
use vtq::admin::{RedriveFilter, RedriveOptions, RedrivePlan, RedriveState, Undo};
use vtq::{Queue, QueueName};

use super::{dry_run, family, paced, trial};
use crate::args::dlq::{PatchArgs, RetryAllArgs, RetryArgs};
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::input::file;
use crate::interrupt::Interrupt;
use crate::output::{Output, letters};
use crate::support::bulk::{BATCH, at_most, print_summary, stopped, undo_hint};
use crate::support::by_id::{Wording, each_of};
use crate::support::locate;
use crate::support::per_queue::{QueueErrors, queues};

pub(super) async fn some(global: &Global, output: Output, args: &RetryArgs) -> anyhow::Result<Exit> {
    locate::reject_bare_id(global, &args.names.words, locate::DEAD).await?;
    if let [word] = args.names.words.as_slice()
        && let Ok(queue) = QueueName::new(word)
    {
        bail!("no message is named: use QUEUE/ID, such as {queue}/42, or `vtq dlq retry-all {queue}`");
    }
    let words = Wording {
        done: "retried",
        key: "sent_back",
        not: "not in the dead-letter queue",
        location: locate::LIVE,
        instead: "make a queued message due now with `vtq retry {}`, and inspect it with `vtq explain`",
    };
    let names = name::messages(&args.names.words)?;
    let body = args.body.as_deref().map(file::value).transpose()?;
    let vtq = global.connect().await?;
    let is_changed = args.patch.patch.is_some()
        || body.is_some()
        || args.from_start
        || args.from_step.is_some()
        || args.reopen.is_some();
    if args.family {
        return family::run(&vtq, output, names, args.dry_run).await;
    }
    if args.with_ancestors {
        let with_ancestors = async |queue: &Queue, id| {
            let retried = queue.redrive_with_ancestors(id).await?;
            for (name, ancestor) in retried.iter().skip(1) {
                output.remark(&format!("{name}/{ancestor} retried, as an ancestor of {}/{id}", queue.name()));
            }
            if retried.len() == 1 {
                output.remark(&format!(
                    "no ancestor of {}/{id} was retried: no dead letter that this role may read waits for it",
                    queue.name()
                ));
            }
            Ok(!retried.is_empty())
        };
        return each_of(&vtq, output, names, words, with_ancestors).await;
    }
    if args.to.is_none() && !is_changed && !args.dry_run {
        let plain = async |queue: &Queue, id| queue.redrive(id, args.delay).await;
        return each_of(&vtq, output, names, words, plain).await;
    }
    let now = vtq.now().await?;
    let mut options =
        changed(&args.patch, args.to.as_ref(), args.from_start, args.from_step.as_deref()).together(now);
    options = reopening(output, options, args.reopen.as_deref());
    if args.dry_run {
        if let Some(target) = &args.to {
            // This fails if the queue does not exist.
            vtq.queue(target)?.settings().await?;
        }
        return dry_run::by_id(&vtq, output, names, &options).await;
    }
    if let Some(body) = body {
        options = options.message(body);
    }
    if let Some(delay) = args.delay {
        options = options.delay(delay);
    }
    let gone = RefCell::new(BTreeMap::new());
    let exit = each_of(&vtq, output, names, words, async |queue, id| {
        let is_gone =
            !queue.redrive_with(1, &RedriveFilter::new().ids(&[id]), &options).await?.ids.is_empty();
        *gone.borrow_mut().entry(queue.name().clone()).or_insert(0) += u64::from(is_gone);
        Ok(is_gone)
    })
    .await?;
    let undo = if is_changed { Undo::Together(now) } else { Undo::Never };
    for (name, number) in gone.into_inner() {
        undo_hint(output, &name, undo, number);
    }
    Ok(exit)
}

/// Builds the redrive options from `--patch`, `--to`, `--from-start` and `--from-step`.
fn changed(
    patch: &PatchArgs,
    to: Option<&QueueName>,
    is_from_start: bool,
    step: Option<&str>,
) -> RedriveOptions {
    let mut options = RedriveOptions::new();
    if let Some(patch) = &patch.patch {
        options = options.patch(patch.clone());
    }
    if let Some(to) = to {
        options = options.to(to.clone());
    }
    if let Some(step) = step {
        options = options.from_step(step);
    }
    if is_from_start { options.from_start() } else { options }
}

/// Applies `--reopen`, and warns of its risk.
fn reopening(output: Output, options: RedriveOptions, pattern: Option<&str>) -> RedriveOptions {
    let Some(pattern) = pattern else { return options };
    output.remark("warning: reopened steps run again, but compensations for their failures, such as refunds, are not undone");
    options.reopen(pattern)
}

pub(super) async fn all(
    global: &Global,
    output: Output,
    args: RetryAllArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    // A message that is dead-lettered again while this command runs must not be retried twice.
    let start = vtq.now().await?;
    let filter = args.filter.until(start)?;
    let options = changed(&args.patch, args.to.as_ref(), args.from_start, args.from_step.as_deref());
    let options = reopening(output, options, args.reopen.as_deref());
    let options = if args.no_undo { options.no_undo() } else { options.together(start) };
    let discards_steps = args.from_start || args.from_step.is_some() || args.reopen.is_some();
    // Mention `vtq undo` only when bodies or steps are changed, so that a plain redrive from cron stays silent.
    let is_changed = args.patch.patch.is_some() || discards_steps && !args.no_undo;
    let undo = if is_changed && !args.dry_run { Undo::Together(start) } else { Undo::Never };
    if let (Some(qty), Some(name)) = (args.trial, &args.queue) {
        let (exit, number) =
            trial::run(output, &vtq, &vtq.queue(name)?, &filter, qty, &options, interrupt).await?;
        undo_hint(output, name, undo, number);
        return Ok(exit);
    }
    let (done, key, dry_key) = match &args.to {
        Some(to) => (format!("moved to queue `{to}`"), "moved", "would_move"),
        None => ("retried".to_owned(), "sent_back", "would_send_back"),
    };
    let mut total = 0;
    let mut taken = 0;
    let (mut documents, mut changed_in) = (Vec::new(), Vec::new());
    let queues = queues(&vtq, args.queue.as_slice()).await?;
    let mut errors = QueueErrors::new(queues.len());
    let bar = output.progress("retried", None);
    let mut unfinished = None;
    for queue in queues {
        let (mut number, mut stayed) = (0, 0);
        let left = args.limit.unwrap_or(u64::MAX) - total;
        let mut repeated = Vec::new();
        if args.dry_run && discards_steps {
            match queue.redrive_preview(left, &filter, &options).await {
                Ok(preview) => (number, repeated) = (preview.dead_letters, preview.steps),
                Err(error) => errors.keep(error)?,
            }
        } else if args.dry_run {
            match queue.dlq_count(&filter).await {
                Ok(found) => number = found.min(left),
                Err(error) => errors.keep(error)?,
            }
        } else if args.pace.is_given() {
            if unfinished.is_none() && left > 0 && !interrupt.is_requested() {
                let plan =
                    RedrivePlan::new().options(options.clone()).pace(args.pace.pace()).max_messages(left);
                match queue.redrive_start(&filter, &plan).await {
                    Ok(matches) => {
                        // Each queue's first message is sent immediately, so the rate needs a pause between queues.
                        if let Some(rate) = args.pace.rate.filter(|_| total > 0 && matches > 0) {
                            let _ =
                                tokio::time::timeout(rate.per / rate.number, interrupt.requested(1)).await;
                        }
                        let last =
                            paced::follow_with_progress(output, &queue, &bar, &mut number, interrupt).await;
                        let last = last.map_err(|error| {
                            stopped(error, total + number, &letters(total + number), &done)
                        })?;
                        stayed = last.taken;
                        unfinished = (last.state != RedriveState::Finished).then_some(last);
                    }
                    Err(error) => {
                        errors.keep(error).map_err(|error| stopped(error, total, &letters(total), &done))?
                    }
                }
            }
        } else {
            let moved = |moved| {
                number += moved;
                bar.add(moved);
            };
            match redrive(&queue, left, &filter, &options, interrupt, moved).await {
                Ok(taken) => stayed = taken,
                Err(error) => errors
                    .keep(error)
                    .map_err(|error| stopped(error, total + number, &letters(total + number), &done))?,
            }
        }
        changed_in.push((queue.name().clone(), number));
        total += number;
        taken += stayed;
        let mut document = json!({"queue": queue.name().as_str(), key: number});
        if stayed > 0 {
            document["key_taken"] = json!(stayed);
        }
        if !repeated.is_empty() {
            dry_run::list_steps(output, queue.name(), &repeated);
            document["would_repeat"] = json!(repeated);
        }
        documents.push(document);
    }
    bar.finish();
    let failed_exit = errors.report(global).await;
    if let Some(exit) = failed_exit
        && total == 0
        && !output.is_json()
    {
        // Do not print a count of zero, because the failed queues may have dead letters.
        return Ok(exit);
    }
    let key = if args.dry_run { dry_key } else { key };
    let document = json!({key: total, "queues": documents});
    let text = match args.dry_run {
        true => format!("{} would be {done}", letters(total)),
        false => format!("{} {done}{}", letters(total), paced::skipped(taken)),
    };
    let exit = print_summary(output, interrupt, total, args.dry_run, &text, &document)?;
    for (queue, number) in &changed_in {
        undo_hint(output, queue, undo, *number);
    }
    let stop_exit = unfinished.and_then(|redrive| paced::report_stop(output, &redrive, interrupt));
    Ok(failed_exit.or(stop_exit).unwrap_or(exit))
}

/// Redrives up to `left` matching dead letters in batches, and calls `moved` with the size of each batch. Returns how
/// many stay dead because other messages have their unique keys or ids.
async fn redrive(
    queue: &Queue,
    mut left: u64,
    filter: &RedriveFilter,
    options: &RedriveOptions,
    interrupt: &Interrupt,
    mut moved: impl FnMut(u64),
) -> vtq::Result<u64> {
    let mut taken = 0;
    while left > 0 {
        if interrupt.is_requested() {
            break;
        }
        let step = queue.redrive_with(at_most(BATCH, left), filter, options);
        let Some(batch) = interrupt.with_grace(step).await.transpose()? else { break };
        taken = batch.taken;
        let number = batch.ids.len() as u64;
        if number == 0 {
            break;
        }
        left -= number;
        moved(number);
    }
    Ok(taken)
}
