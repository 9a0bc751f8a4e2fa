//! `vtq reschedule`: changes when a queued message is due.

use serde_json::json;
use vtq::schedule::{DueTime, RescheduleOutcome};

use crate::args::reschedule::RescheduleArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::output::Output;

pub(super) async fn run(global: &Global, output: Output, args: &RescheduleArgs) -> anyhow::Result<Exit> {
    let (queue, id) = name::message(&args.name)?;
    let due = args.at.map_or(DueTime::In(args.delay.unwrap_or_default()), DueTime::At);
    let outcome = global.connect().await?.queue(&queue)?.reschedule(id, due).await?;
    let is_changed = outcome == RescheduleOutcome::Rescheduled;
    let state = match outcome {
        RescheduleOutcome::Running => "running",
        RescheduleOutcome::Suspended => "suspended in a step",
        _ => "not queued",
    };
    output.done_or_remark(
        is_changed,
        &format!("{queue}/{id} rescheduled"),
        &format!("{queue}/{id} was not rescheduled, because it is {state}. See: vtq explain {queue}/{id}"),
        &json!({"queue": queue.as_str(), "msg_id": id, "outcome": outcome}),
    )?;
    Ok(if is_changed { Exit::Done } else { Exit::Nothing })
}
