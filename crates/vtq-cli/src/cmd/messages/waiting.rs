//! `vtq messages --waiting`: how many messages wait for what.

use vtq::Queue;
use vtq::admin::WaitCount;

use crate::exit::Exit;
use crate::output::{Cell, Output, Table, wait_reason};
use crate::support::per_queue::WithQueue;

pub(super) async fn run(output: Output, queue: &Queue) -> anyhow::Result<Exit> {
    let counts = queue.wait_counts().await?;
    output.list(counts.iter().map(|item| WithQueue { queue: queue.name().as_str(), item }), || {
        table(&counts)
    })?;
    if counts.is_empty() {
        output.remark("no messages are waiting");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(counts: &[WaitCount]) -> Table {
    let mut table = Table::new(["wait reason", "kind", "messages", "since"]).spare(&["kind", "since"]);
    for count in counts {
        table.row([
            Cell::text(wait_reason(&count.wait_reason, count.step_kind.as_deref(), count.step.as_deref())),
            Cell::optional(count.kind.as_deref()),
            Cell::number(format!("{}{}", if count.is_estimated { "~" } else { "" }, count.messages)),
            Cell::time(count.since),
        ]);
    }
    table
}
