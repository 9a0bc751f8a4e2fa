//! `vtq dlq causes`: groups dead letters by cause.

use std::cmp::Reverse;

use chrono::{DateTime, Utc};
use vtq::admin::Cause;
use vtq::{QueueName, Reason, error_summary};

use crate::args::Global;
use crate::args::dlq::CausesArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, brief, error_line, letters};
use crate::support::per_queue::{WithQueue, from_each, queues};

pub(super) async fn run(global: &Global, output: Output, args: CausesArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let queues = queues(&vtq, args.queue.as_slice()).await?;
    let now = vtq.now().await?;
    let filter = args.filter.at(now)?;
    let (mut found, errors) =
        from_each(&queues, async |queue| queue.dlq_causes(&filter, args.limit).await).await?;
    found.sort_by_key(|(_, cause)| Reverse((cause.letters, cause.last_dead_at)));
    found.truncate(args.limit.into());

    output
        .with_ages(&vtq)
        .await
        .list(found.iter().map(|(queue, item)| WithQueue { queue: queue.as_str(), item }), || {
            table(&found, now)
        })?;
    if let Some(exit) = errors.report(global).await {
        return Ok(exit);
    }
    let Some(first) = found.first() else {
        output.remark(args.filter.no_match());
        return Ok(Exit::Nothing);
    };
    if found.len() == usize::from(args.limit) {
        output.advise(&format!("there may be more causes: -n {}", u32::from(args.limit) * 5));
    }
    // The suggested command would not include the user's filter.
    if !args.filter.is_given() {
        output.advise(&match found.iter().find(|(_, cause)| !Reason::may_die_again(&cause.reason)) {
            Some((queue, cause)) => {
                let few = cause.letters.min(5);
                let tried = letters(few);
                format!(
                    "once fixed, test with {tried}: vtq dlq retry-all {queue} --cause {} --trial {few}",
                    cause.cause
                )
            }
            None => format!(
                "a retry may fail again. Check the error first: vtq explain {}/{}",
                first.0, first.1.example
            ),
        });
    }
    Ok(Exit::Done)
}

fn table(found: &[(QueueName, Cause)], now: DateTime<Utc>) -> Table {
    let mut table =
        Table::new(["queue", "cause", "count", "first", "latest", "last seen", "reason", "example", "error"])
            .spare(&["latest", "example", "reason", "first"]);
    for (queue, cause) in found {
        let error = error_line(&[&cause.error_class, &cause.error_message]);
        let why = error.as_deref().filter(|text| !text.trim().is_empty()).unwrap_or(&cause.reason);
        table.row([
            Cell::text(queue),
            Cell::text(&cause.cause),
            Cell::number(cause.letters),
            Cell::time(cause.first_dead_at),
            Cell::time(cause.last_dead_at),
            // On a terminal, the previous column already shows this age.
            Cell::text(brief((now - cause.last_dead_at).to_std().unwrap_or_default())).short(""),
            Cell::text(&cause.reason),
            Cell::text(format!("{queue}/{}", cause.example)),
            Cell::error_excerpt(error.as_deref()).short(error_summary(why)),
        ]);
    }
    table
}
