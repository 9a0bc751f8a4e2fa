//! `vtq doctor`: lists problems and their remedies.

mod command;

use vtq::admin::{Diagnosis, Severity};

use crate::args::Global;
use crate::args::doctor::DoctorArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};
use crate::support::severity::severity_cell;

pub(super) async fn run(global: &Global, output: Output, args: &DoctorArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let found = vtq.doctor(&args.queues).await?;
    if output.is_json() {
        output.json(&found)?;
    } else if found.is_empty() {
        output.done(&format!("{}: no problems found", vtq.redacted()), &())?;
    } else {
        output.table(table(&found))?;
    }
    let needs_attention = found.iter().any(|diagnosis| diagnosis.severity > Severity::Note);
    Ok(if needs_attention { Exit::Nothing } else { Exit::Done })
}

/// Shows each problem with its remedy on a separate line, so that the remedy can be copied.
fn table(found: &[Diagnosis]) -> Table {
    let mut table = Table::new([]);
    for diagnosis in found {
        let last_error = diagnosis.error_message.as_ref().map(|error| format!(". Last error: {error}"));
        let more = last_error.or_else(|| diagnosis.key.as_ref().map(|key| format!(". Key: {key}")));
        let sentence = format!("{}: {}{}", diagnosis.object, diagnosis.says, more.unwrap_or_default());
        table.row([severity_cell(diagnosis.severity), Cell::text(sentence)]);
        if let Some(remedy) = &diagnosis.remedy {
            let remedy = command::of(remedy).unwrap_or_else(|| remedy.clone());
            table.row([Cell::text(""), Cell::whole(command::on_shard(remedy, diagnosis.shard))]);
        }
    }
    table
}
