//! `vtq import pgmq`.

use serde_json::json;
use vtq::admin::ImportedQueue;

use crate::args::Global;
use crate::args::import::PgmqArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};

const KEPT: &str = "PGMQ is kept in schema pgmq_before_vtq. `vtq import pgmq --undo` restores it, and DROP SCHEMA \
                    pgmq_before_vtq CASCADE removes it";
const BACKUP: &str =
    "The queued messages are now in schema vtq, so `pg_dump --schema pgmq` needs `--schema vtq` too";

pub(super) async fn pgmq(global: &Global, output: Output, args: &PgmqArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect_for_slow_statements().await?;
    if !args.undo {
        let remarks = vtq.review_pgmq_import().await?;
        if args.dry_run {
            return print(output, "would_be_imported", &vtq.importable_from_pgmq().await?, &remarks);
        }
        vtq.migrate().await?;
    }
    let bar = output.progress("copied", None);
    let on_progress = |number| bar.add(number);
    let report = match args.undo {
        true => vtq.undo_import_pgmq(args.patience, on_progress).await?,
        false => vtq.import_pgmq(args.patience, on_progress).await?,
    };
    bar.finish();
    let exit =
        print(output, if args.undo { "given_back" } else { "imported" }, &report.queues, &report.remarks)?;
    if exit == Exit::Done && !args.undo {
        output.remark(KEPT);
        output.remark(BACKUP);
    }
    Ok(exit)
}

/// Prints the queues. In JSON their list has the key `became`.
fn print(output: Output, became: &str, queues: &[ImportedQueue], remarks: &[String]) -> anyhow::Result<Exit> {
    if output.is_json() {
        let documents: Vec<_> =
            queues.iter().map(|queue| json!({"queue": queue.name, "messages": queue.messages})).collect();
        output.json(&json!({became: documents, "remarks": remarks}))?;
    } else if !queues.is_empty() {
        let mut table = Table::new(["queue", "messages"]);
        for queue in queues {
            table.row([Cell::text(&queue.name), Cell::number(queue.messages)]);
        }
        output.table(table)?;
        remarks.iter().try_for_each(|remark| output.line(remark))?;
    }
    if queues.is_empty() {
        output.remark("there is nothing to do");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}
