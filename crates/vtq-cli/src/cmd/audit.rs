//! `vtq audit`: searches the audit log.

use vtq::admin::{AuditEntry, AuditFilter};

use crate::args::Global;
use crate::args::token::AuditArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};

pub(super) async fn run(global: &Global, output: Output, args: AuditArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let mut filter = AuditFilter::default();
    filter.actor = args.actor;
    filter.action = args.action;
    filter.queue = args.queue.map(|queue| queue.to_string());
    filter.msg_id = args.id;
    if let Some(age) = args.since {
        filter.since = Some(vtq.now().await? - age);
    }
    let entries = vtq.audit_log(&filter, args.limit, args.before).await?;
    output.with_ages(&vtq).await.list(&entries, || table(&entries))?;
    if entries.is_empty() {
        output.remark("no audit entry matches");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(entries: &[AuditEntry]) -> Table {
    let mut table = Table::new(["entry", "time", "actor", "type", "action", "queue", "messages", "details"])
        .spare(&["actor", "queue", "messages", "details", "type"]);
    for entry in entries {
        let messages = match entry.msg_ids.as_slice() {
            [] => None,
            [id] => Some(id.to_string()),
            [id, others @ ..] => Some(format!("{id} and {} more", others.len())),
        };
        let has_details = entry.details.as_object().is_some_and(|details| !details.is_empty());
        table.row([
            Cell::number(entry.id),
            Cell::time(entry.recorded_at),
            Cell::text(&entry.actor),
            Cell::text(&entry.actor_type),
            Cell::text(&entry.action),
            Cell::optional(entry.queue.as_deref()),
            Cell::optional(messages),
            Cell::optional(has_details.then_some(&entry.details)).prose(),
        ]);
    }
    table
}
