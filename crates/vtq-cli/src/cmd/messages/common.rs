//! `vtq messages --common`: the most frequent values among the matches.

use vtq::Queue;
use vtq::admin::{Backlog, MessageFilter};

use crate::args::reveal::RevealArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, messages};
use crate::support::per_queue::WithQueue;

pub(super) async fn run(
    output: Output,
    queue: &Queue,
    filter: &MessageFilter,
    secrets: RevealArgs,
) -> anyhow::Result<Exit> {
    let backlog = queue.backlog(filter).await?;
    let rows = backlog.shares.iter().map(|item| WithQueue { queue: queue.name().as_str(), item });
    output.list(rows, || table(&backlog, secrets))?;
    let total = format!("{}{}", if backlog.is_estimated { "about " } else { "" }, messages(backlog.total));
    if backlog.shares.is_empty() {
        output.remark(&format!("no value is frequent among {total}"));
        return Ok(Exit::Nothing);
    }
    if backlog.sampled < backlog.total {
        output.advise(&format!("estimated from a sample of {} of {total}", backlog.sampled));
    }
    Ok(Exit::Done)
}

fn table(backlog: &Backlog, secrets: RevealArgs) -> Table {
    let mut table = Table::new(["part", "key", "value", "messages", "share"]).spare(&["share"]);
    for share in &backlog.shares {
        let is_masked = secrets.apply(share.filter.get()) != share.filter.get();
        table.row([
            Cell::text(&share.part),
            Cell::optional(share.key.as_deref()),
            Cell::text(if is_masked { "\"[masked]\"" } else { share.value.get() }).prose(),
            Cell::number(share.messages),
            Cell::number(format!("{}%", 100 * share.messages / backlog.total.max(1))),
        ]);
    }
    table
}
