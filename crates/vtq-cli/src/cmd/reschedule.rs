//! `vtq reschedule`: changes when a queued message is due.

use serde_json::json;
use vtq::schedule::{DueTime, RescheduleOutcome};

use crate::args::reschedule::RescheduleArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::output::Output;

pub(super) async fn run(global: &Global, output: Output, args: &RescheduleArgs) -> anyhow::Result<Exit> {
    let due = args.at.map_or(DueTime::In(args.delay.unwrap_or_default()), DueTime::At);
    let (queue, (outcome, id)) = if let Some(key) = &args.unique_key {
        let queue = name::queue_of_key(&args.name)?;
        let result = global.connect().await?.queue(&queue)?.reschedule_by_key(key, due).await?;
        (queue, result)
    } else {
        let (queue, id) = name::message(&args.name)?;
        let outcome = global.connect().await?.queue(&queue)?.reschedule(id, due).await?;
        (queue, (outcome, Some(id)))
    };
    let is_changed = outcome == RescheduleOutcome::Rescheduled;
    let state = match outcome {
        RescheduleOutcome::Running => "running",
        RescheduleOutcome::Suspended => "suspended in a step",
        _ => "not queued",
    };
    let text = match id {
        Some(id) if is_changed => format!("{queue}/{id} rescheduled"),
        Some(id) => {
            format!("{queue}/{id} was not rescheduled, because it is {state}. See: vtq explain {queue}/{id}")
        }
        None => format!("{queue}: nothing was rescheduled, because no queued message has this unique key"),
    };
    let document = json!({"queue": queue.as_str(), "msg_id": id, "outcome": outcome});
    output.done_or_remark(is_changed, &text, &text, &document)?;
    Ok(if is_changed { Exit::Done } else { Exit::Nothing })
}
