//! `vtq dlq status`, `vtq dlq stop` and `vtq dlq continue`, and the loop that advances a paced redrive.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use serde_json::json;
use vtq::Queue;
use vtq::admin::{Became, RedriveState, RedriveStatus, RedriveStopReason};

use crate::args::Global;
use crate::args::redrive::{ContinueArgs, StatusArgs, StopArgs};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{
    Cell, Output, Progress, Table, brief, clean, error_line, letters, print_error, short_error,
};
use crate::support::bulk::{BATCH, print_summary};

/// The pause between steps, so that a high rate is not one transaction for each message.
const STEP: Duration = Duration::from_millis(100);
/// After this long without progress, the command says which failure it waits for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

pub(super) async fn status(global: &Global, output: Output, args: &StatusArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let redrives = match &args.queue {
        Some(name) => Vec::from_iter(vtq.queue(name)?.redrive_status().await?),
        None => vtq.redrives().await?,
    };
    let now = vtq.now().await?;
    output.with_ages(&vtq).await.list(redrives.iter(), || table(&redrives, now))?;
    if redrives.is_empty() {
        output.remark("no trial or rate-limited retry has been started");
        return Ok(Exit::Nothing);
    }
    for idle in redrives.iter().filter(|redrive| redrive.is_in_progress() && !redrive.is_advancing) {
        let command = if idle.state == RedriveState::Trial { "stop" } else { "continue" };
        output
            .remark(&format!("no process is advancing the retry of {0}: vtq dlq {command} {0}", idle.queue));
    }
    Ok(Exit::Done)
}

fn table(redrives: &[RedriveStatus], now: DateTime<Utc>) -> Table {
    let mut table = Table::new([
        "queue", "state", "cause", "retried", "total", "done", "failed", "rate", "started", "by",
    ])
    .spare(&["retried", "total", "failed", "done", "started", "rate", "cause", "by"]);
    for redrive in redrives {
        let per = brief(Duration::from_secs_f64(redrive.per_ms / 1000.0));
        let outcomes = |number: u64| redrive.trial.or(redrive.max_failures).map(|_| number);
        table.row([
            Cell::text(&redrive.queue),
            Cell::text(describe(redrive, now)).prose(),
            Cell::optional(redrive.cause.as_ref().map(|cause| &cause.cause)),
            Cell::number(redrive.sent),
            Cell::number(redrive.total),
            Cell::optional(outcomes(redrive.done)),
            Cell::optional(outcomes(redrive.failed)),
            Cell::optional(redrive.rate.map(|rate| format!("{rate} per {per}"))),
            Cell::time(redrive.started_at),
            Cell::text(&redrive.started_by),
        ]);
    }
    table
}

fn describe(redrive: &RedriveStatus, now: DateTime<Utc>) -> String {
    match &redrive.error {
        Some(error) => format!("{}: {}", redrive.phase(now), clean(error)),
        None => redrive.phase(now).to_string(),
    }
}

pub(super) async fn stop(global: &Global, output: Output, args: &StopArgs) -> anyhow::Result<Exit> {
    let name = &args.queue;
    let is_stopped = global.connect().await?.queue(name)?.redrive_stop().await?;
    let text = match is_stopped {
        true => format!("stopped retrying the dead letters of {name}"),
        false => format!("no retry of dead letters is in progress in {name}"),
    };
    output.done(&text, &json!({"queue": name.as_str(), "stopped": is_stopped}))?;
    Ok(if is_stopped { Exit::Done } else { Exit::Nothing })
}

pub(super) async fn resume(
    global: &Global,
    output: Output,
    args: &ContinueArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let queue = global.connect().await?.queue(&args.queue)?;
    let before = queue.redrive_status().await?.map_or(0, |redrive| redrive.sent);
    queue.redrive_continue(args.pace.pace(), args.start_in.unwrap_or_default()).await?;
    let (bar, mut sent) = (output.progress("retried", None), before);
    let last = follow_with_progress(output, &queue, &bar, &mut sent, interrupt).await?;
    bar.finish();
    let number = last.sent.saturating_sub(before);
    let document = json!({"queue": args.queue.as_str(), "sent_back": number, "key_taken": last.taken});
    let text = format!("{} retried{}", letters(number), skipped(last.taken));
    let exit = print_summary(output, interrupt, number, false, &text, &document)?;
    Ok(report_stop(output, &last, interrupt).unwrap_or(exit))
}

/// Returns the end of a summary that names the skipped dead letters, if there are any.
pub(super) fn skipped(taken: u64) -> String {
    match taken {
        0 => String::new(),
        _ => format!("; {taken} skipped: expired, replaced by a newer success, or the unique key is in use"),
    }
}

/// If the redrive ended early without an interrupt, prints why and returns the exit code.
pub(super) fn report_stop(output: Output, redrive: &RedriveStatus, interrupt: &Interrupt) -> Option<Exit> {
    if redrive.state == RedriveState::Finished || interrupt.is_requested() {
        return None;
    }
    let why = if redrive.stop_reason.is_some() {
        describe(redrive, redrive.changed_at)
    } else {
        "stopped".to_owned()
    };
    let text = format!("the retry was {why}. To continue it: vtq dlq continue {}", redrive.queue);
    if redrive.stop_reason == Some(RedriveStopReason::Error) {
        print_error(&text);
        return Some(Exit::Failed);
    }
    output.remark(&text);
    Some(Exit::Nothing)
}

/// Like [`follow`], and shows the progress and the new failures. `sent` follows the number of retried messages.
pub(super) async fn follow_with_progress(
    output: Output,
    queue: &Queue,
    bar: &Progress,
    sent: &mut u64,
    interrupt: &Interrupt,
) -> anyhow::Result<RedriveStatus> {
    let (mut changed_at, mut explain_at) = (None, None);
    follow(queue, interrupt, async |redrive| {
        bar.add(redrive.sent.saturating_sub(*sent));
        *sent = redrive.sent;
        if changed_at.replace(redrive.changed_at) != Some(redrive.changed_at) {
            explain_at = Some(Instant::now() + EXPLAIN_AFTER);
        }
        let is_waiting = explain_at.take_if(|at| Instant::now() > *at).is_some();
        if (is_waiting || !redrive.is_in_progress())
            && let Some(text) = describe_failure(queue, redrive).await
        {
            bar.suspend(|| output.remark(&text));
        }
        Ok(())
    })
    .await
}

/// Describes a message that has failed since it was retried, and what the redrive waits for.
async fn describe_failure(queue: &Queue, redrive: &RedriveStatus) -> Option<String> {
    // The redrive does not depend on this remark, so an error must not end the command.
    let failure = queue.redrive_failure().await.ok()??;
    let what = match failure.became {
        Became::Dead => "was dead-lettered again",
        _ => "failed again, and has attempts left",
    };
    let mut text = format!("{}/{} {what}", queue.name(), failure.id);
    if let Some(error) = error_line(&[&failure.error_class, &failure.error_message]) {
        text = format!("{text}: {}", clean(&short_error(&error)));
    }
    if redrive.is_in_progress() && redrive.pending > 0 {
        text = format!("waiting for the outcomes of {}; {text}", letters(redrive.pending));
    }
    Some(text)
}

/// Advances the queue's redrive until it ends, and returns its last status. An interrupt or an error stops it.
pub(super) async fn follow(
    queue: &Queue,
    interrupt: &Interrupt,
    mut progress: impl AsyncFnMut(&RedriveStatus) -> anyhow::Result<()>,
) -> anyhow::Result<RedriveStatus> {
    let mut last: Option<RedriveStatus> = None;
    loop {
        if interrupt.is_requested() {
            queue.redrive_stop().await?;
        }
        let found = match queue.redrive_step().await {
            Ok(found) => found,
            Err(error) => {
                // If the database is unavailable, the redrive stays in progress for another process.
                let _ = queue.redrive_stop().await;
                return Err(error.into());
            }
        };
        let Some(redrive) = found.filter(|found| last.as_ref().is_none_or(|last| last.act == found.act))
        else {
            anyhow::bail!("another retry of the dead letters of `{}` has replaced this one", queue.name());
        };
        progress(&redrive).await?;
        if !redrive.is_in_progress() {
            return Ok(redrive);
        }
        let is_full_batch = redrive.sent >= last.map_or(0, |last| last.sent) + u64::from(BATCH);
        last = Some(redrive);
        if !is_full_batch {
            tokio::select! {
                () = tokio::time::sleep(STEP) => {}
                () = interrupt.requested(1) => {}
            }
        }
    }
}
