//! `vtq doctor`: lists problems and their remedies.

mod command;

use std::collections::HashMap;

use vtq::Vtq;
use vtq::admin::{Diagnosis, Severity};

use crate::args::Global;
use crate::args::doctor::DoctorArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};
use crate::support::metrics::longest_waits;
use crate::support::problems::{self, Problem};
use crate::support::severity::severity_cell;

pub(super) async fn run(global: &Global, output: Output, args: &DoctorArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let mut found = vtq.doctor(&args.queues).await?;
    if output.is_json() {
        output.json(&found)?;
    } else if found.is_empty() {
        output.done(&format!("{}: no problems found", vtq.redacted()), &())?;
    } else if output.is_fitted() {
        for error in found.iter_mut().filter_map(|diagnosis| diagnosis.error_message.as_mut()) {
            *error = vtq::error_summary(error);
        }
        problems::print(output, &ranked(&vtq, &found).await)?;
    } else {
        output.table(table(&found))?;
    }
    let needs_attention = found.iter().any(|diagnosis| diagnosis.severity > Severity::Note);
    Ok(if needs_attention { Exit::Nothing } else { Exit::Done })
}

/// Shows each problem with its remedy on a separate line, so that the remedy can be copied.
fn table(found: &[Diagnosis]) -> Table {
    let mut table = Table::new([]);
    for Problem { label, object, sentence, remedy, .. } in found.iter().map(problem) {
        table.row([label, Cell::text(format!("{object}: {sentence}"))]);
        if let Some(remedy) = remedy {
            table.row([Cell::text(""), Cell::whole(remedy)]);
        }
    }
    table
}

/// Converts findings to problems, and adds the wait of each queue that has no worker.
async fn ranked(vtq: &Vtq, found: &[Diagnosis]) -> Vec<Problem> {
    // The metrics cover all shards together, so they cannot rank one shard's findings.
    let is_ranked = |diagnosis: &Diagnosis| diagnosis.code == "queue.no_worker" && diagnosis.shard.is_none();
    let waits = if found.iter().any(is_ranked) { longest_waits(vtq).await } else { HashMap::new() };
    let with_wait = |diagnosis: &Diagnosis| {
        let queue = diagnosis.object.strip_prefix("queue ").filter(|_| is_ranked(diagnosis));
        Problem { wait: queue.and_then(|queue| waits.get(queue).copied()), ..problem(diagnosis) }
    };
    found.iter().map(with_wait).collect()
}

fn problem(diagnosis: &Diagnosis) -> Problem {
    let last_error = diagnosis.error_message.as_ref().map(|error| format!(". Last error: {error}"));
    let more =
        last_error.or_else(|| diagnosis.key.as_ref().map(|key| format!(". Key: {key}"))).unwrap_or_default();
    let remedy =
        diagnosis.remedy.as_ref().map(|remedy| command::of(remedy).unwrap_or_else(|| remedy.clone()));
    Problem {
        label: severity_cell(diagnosis.severity),
        kind: format!("{} {} {:?}", diagnosis.severity, diagnosis.code, diagnosis.shard),
        object: diagnosis.object.clone(),
        sentence: format!("{}{more}", diagnosis.says),
        remedy: remedy.map(|remedy| command::on_shard(remedy, diagnosis.shard)),
        wait: None,
    }
}
