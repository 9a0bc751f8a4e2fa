//! `vtq search`: finds a value in all queues and states.

use vtq::admin::SearchMatch;

use crate::args::Global;
use crate::args::search::SearchArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, clean, wait_reason};

pub(super) async fn run(global: &Global, output: Output, args: &SearchArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect_for_slow_statements().await?;
    let found = vtq.search(&args.value, &args.queue, args.limit, args.time_limit).await?;
    if output.is_json() {
        output.json(&found)?;
    } else if !found.matches.is_empty() {
        output.with_ages(&vtq).await.table(table(&found.matches))?;
    }
    for part in &found.unsearched {
        output.remark(&format!("not searched: {}", clean(&part.to_string())));
    }
    if found.unsearched.iter().any(|part| part.why == "qty") {
        let flag = format!("--search={}", clean(&vtq::shell_word(&args.value)));
        output
            .advise(&format!("list all matches with `vtq messages QUEUE {flag}` and `vtq dlq list {flag}`"));
    }
    if found.matches.is_empty() {
        output.remark("no searched message has this value");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(matches: &[SearchMatch]) -> Table {
    let mut table = Table::new(["message", "kind", "where", "sent", "wait reason"]).spare(&[
        "sent",
        "kind",
        "wait reason",
    ]);
    for one in matches {
        let reason = one.wait_reason.as_deref();
        table.row([
            Cell::text(format!("{}/{}", one.queue, one.id)),
            Cell::optional(one.kind.as_deref()),
            Cell::text(&one.location),
            Cell::time(one.enqueued_at),
            Cell::optional(
                reason.map(|reason| wait_reason(reason, one.step_kind.as_deref(), one.step.as_deref())),
            ),
        ]);
    }
    table
}
