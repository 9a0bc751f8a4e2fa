//! `vtq messages --running`: the messages in flight, longest first.

use std::time::Duration;

use vtq::Queue;
use vtq::admin::RunningMessage;

use crate::exit::Exit;
use crate::output::{Cell, Output, Table, truncate};
use crate::support::per_queue::WithQueue;

pub(super) async fn run(output: Output, queue: &Queue, limit: u16) -> anyhow::Result<Exit> {
    let (name, found) = (queue.name().as_str(), queue.running(limit).await?);
    output.list(found.iter().map(|item| WithQueue { queue: name, item }), || table(name, &found))?;
    if found.is_empty() {
        output.remark("no messages are in flight");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(queue: &str, found: &[RunningMessage]) -> Table {
    let mut table = Table::new(["message", "kind", "state", "run time", "attempt", "worker", "progress"])
        .spare(&["kind", "progress", "state", "attempt", "worker"]);
    for message in found {
        let percent = message.percent.map(|percent| format!("{}%", percent.floor()));
        let progress = |note: Option<String>| {
            let parts: Vec<String> = percent.clone().into_iter().chain(note).collect();
            (!parts.is_empty()).then(|| parts.join(" "))
        };
        let piped = progress(message.note.as_deref().map(truncate));
        table.row([
            Cell::text(format!("{queue}/{}", message.id)),
            Cell::optional(message.kind.as_deref()),
            Cell::text(&message.state),
            Cell::text(vtq::brief(Duration::try_from_secs_f64(message.run_time_s).unwrap_or_default())),
            Cell::number(message.attempt),
            Cell::optional(message.worker_id.as_deref()),
            Cell::optional(progress(message.note.clone())).prose().piped(piped),
        ]);
    }
    table
}
