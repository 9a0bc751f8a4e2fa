//! `vtq dlq retry-all --trial`: retries a few dead letters and reports their outcomes.

use std::time::{Duration, Instant};

use anyhow::bail;
use serde::Serialize;
use serde_json::{Value, json};
use vtq::admin::{
    Became, Exact, MessageOutcome, RedriveFilter, RedriveOptions, RedrivePlan, RedriveStatus, WorkerInfo,
    WorkerState,
};
use vtq::{MessageId, Queue, Vtq};

use super::paced;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, clean, error_line, letters, short_error, truncate};

/// After this long, the command lists the messages that have not run yet.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The outcome of a retried message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Outcome {
    /// It was completed, or is suspended on a step.
    Done,
    /// Its attempt failed with this error. It was dead-lettered again or is waiting for a retry.
    Failed { error: Option<String>, is_dead: bool },
    /// An operator removed it, or a newer message superseded it.
    Removed { why: String },
    /// It had no outcome when the command was interrupted.
    Open,
}

#[derive(Serialize)]
struct Tried {
    msg_id: MessageId,
    #[serde(flatten)]
    outcome: Outcome,
}

/// Retries up to `qty` matching dead letters one at a time, until one fails. Also returns how many were retried.
pub(super) async fn run(
    output: Output,
    vtq: &Vtq,
    queue: &Queue,
    filter: &RedriveFilter,
    qty: u16,
    options: &RedriveOptions,
    interrupt: &Interrupt,
) -> anyhow::Result<(Exit, u64)> {
    let name = queue.name();
    let metrics = queue.metrics(Exact::No).await?;
    if metrics.is_paused {
        let why = metrics.pause_reason.map(|why| format!(", {why}")).unwrap_or_default();
        bail!("queue `{name}` is paused{why}, so the trial cannot run. Resume it first: vtq resume {name}");
    }
    if metrics.is_partially_paused {
        bail!(
            "queue `{name}` is paused on some shards, so a trial may never finish. Resume it first: vtq resume {name}"
        );
    }
    let serves = |worker: &WorkerInfo| worker.state() == WorkerState::Running && worker.serves(name.as_str());
    // Readers in plain SQL are not registered as workers, so this is only a remark and not an error.
    let has_worker = vtq.workers().await?.iter().any(serves);
    let matches =
        queue.redrive_start(filter, &RedrivePlan::new().options(options.clone()).trial(qty)).await?;
    if matches > 0 && !has_worker {
        output.remark(&format!(
            "no worker is registered for {name}: the retried messages wait until one starts"
        ));
    }
    let (mut tried, mut warn_at) = (Vec::new(), Some(Instant::now() + WARN_AFTER));
    let last = paced::follow(queue, interrupt, async |redrive| {
        print_outcomes(output, queue, redrive, &mut tried).await?;
        if let (Some(id), Some(at)) = (open(&tried).first(), warn_at)
            && Instant::now() > at
        {
            warn_at = None;
            output.remark(&format!(
                "not run yet: {name}/{id}; use vtq explain to see why, or press Ctrl-C to leave it queued"
            ));
        }
        Ok(())
    })
    .await?;
    if let Some(error) = &last.error {
        bail!("the trial stopped: {}", clean(error));
    }
    if tried.is_empty() {
        output.remark(&format!("there are no dead letters that match{}", paced::skipped(last.taken)));
        return Ok((if interrupt.is_requested() { Exit::Interrupted } else { Exit::Nothing }, 0));
    }
    let is_complete = last.stop_reason.is_none();
    Ok((print_summary(output, queue, filter, &tried, is_complete, interrupt).await?, tried.len() as u64))
}

/// Adds the new messages of the trial to `tried`, and prints each outcome once.
async fn print_outcomes(
    output: Output,
    queue: &Queue,
    redrive: &RedriveStatus,
    tried: &mut Vec<Tried>,
) -> anyhow::Result<()> {
    let new = redrive.trial_ids.iter().skip(tried.len());
    tried.extend(new.map(|&msg_id| Tried { msg_id, outcome: Outcome::Open }));
    for found in queue.retry_outcomes(&open(tried)).await? {
        let Some(one) = tried.iter_mut().find(|one| one.msg_id == found.id) else { continue };
        one.outcome = outcome(queue, found).await?;
        print(output, queue, one.msg_id, &one.outcome)?;
    }
    Ok(())
}

/// Returns the ids of the messages that have no outcome yet.
fn open(tried: &[Tried]) -> Vec<MessageId> {
    tried.iter().filter(|one| one.outcome == Outcome::Open).map(|one| one.msg_id).collect()
}

async fn outcome(queue: &Queue, found: MessageOutcome) -> anyhow::Result<Outcome> {
    Ok(match found.became {
        Became::Done => Outcome::Done,
        Became::Removed | Became::Unknown => {
            let explanation: Value = serde_json::from_str(queue.explain(found.id).await?.get())?;
            Outcome::Removed { why: explanation["why"].as_str().unwrap_or("it was removed").to_owned() }
        }
        is @ (Became::Failed | Became::Dead) => {
            let error = error_line(&[&found.error_class, &found.error_message]);
            Outcome::Failed { error, is_dead: is == Became::Dead }
        }
        _ => Outcome::Open,
    })
}

fn print(output: Output, queue: &Queue, id: MessageId, outcome: &Outcome) -> anyhow::Result<()> {
    let text = match outcome {
        Outcome::Open => return Ok(()),
        Outcome::Done => "done".to_owned(),
        Outcome::Failed { error, is_dead } => {
            let what = if *is_dead { "dead-lettered again" } else { "failed again, and has attempts left" };
            let shorten = if output.is_fitted() { short_error } else { truncate };
            error
                .as_ref()
                .map_or_else(|| what.to_owned(), |error| format!("{what}: {}", clean(&shorten(error))))
        }
        Outcome::Removed { why } => why.clone(),
    };
    if output.is_json() { Ok(()) } else { output.line(&format!("{}/{id} {text}", queue.name())) }
}

async fn print_summary(
    output: Output,
    queue: &Queue,
    filter: &RedriveFilter,
    tried: &[Tried],
    is_complete: bool,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let count = |fits: fn(&Outcome) -> bool| tried.iter().filter(|one| fits(&one.outcome)).count() as u64;
    let done = count(|outcome| *outcome == Outcome::Done);
    let failed = count(|outcome| matches!(outcome, Outcome::Failed { .. }));
    let has_succeeded = is_complete && done == tried.len() as u64;
    let left = queue.dlq_count(filter).await?;
    if output.is_json() {
        let name = queue.name().as_str();
        output.json(&json!({"queue": name, "tried": tried, "done": done, "failed": failed, "left": left}))?;
    } else {
        let total = letters(tried.len() as u64);
        let open = match count(|outcome| *outcome == Outcome::Open) {
            0 => String::new(),
            open => format!(", {open} not run yet and still queued"),
        };
        output.remark(&format!("{total} tried: {done} done, {failed} failed again{open}"));
        let next = match has_succeeded {
            true => format!("retry them with vtq dlq continue {}", queue.name()),
            false => "they remain in the dead-letter queue".to_owned(),
        };
        if left > 0 {
            output.remark(&format!("{} left: {next}", letters(left)));
        }
    }
    Ok(match interrupt.is_requested() {
        true => Exit::Interrupted,
        false if has_succeeded => Exit::Done,
        false => Exit::Nothing,
    })
}
