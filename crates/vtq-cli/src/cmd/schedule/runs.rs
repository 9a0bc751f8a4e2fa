//! `vtq schedule runs`: the recent runs of a schedule.

use vtq::schedule::Run;

use crate::args::Global;
use crate::args::schedule::RunsArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, Tone, timestamp};

pub(super) async fn run(global: &Global, output: Output, args: &RunsArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let runs = vtq.schedule_runs(&args.name, args.limit).await?;
    output.with_ages(&vtq).await.list(runs.iter(), || table(&runs))?;
    if runs.is_empty() {
        output.advise(&format!("schedule `{}` has no recorded runs", args.name));
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(runs: &[Run]) -> Table {
    let mut table = Table::new(["due", "outcome", "runs", "trigger", "message", "ended", "error"])
        .spare(&["error", "message", "runs", "ended", "trigger"]);
    for run in runs {
        table.row([
            Cell::text(timestamp(run.due_at)),
            Cell::text(run.outcome).tone(if run.outcome.is_failure() { Tone::Bad } else { Tone::Plain }),
            Cell::number(run.count),
            Cell::text(if run.is_manual { "manual" } else { "schedule" }),
            Cell::optional(run.id.map(|id| format!("{}/{id}", run.queue))),
            Cell::time(run.ended_at),
            Cell::error(Some(run.error.as_deref().unwrap_or_default())),
        ]);
    }
    table
}
