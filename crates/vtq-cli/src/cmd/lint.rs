//! `vtq lint`: finds conflicting queue settings.

use serde::Serialize;
use vtq::admin::{Finding, Severity, TimeToDeadLetter};

use crate::args::Global;
use crate::args::lint::LintArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, brief, millis};
use crate::support::differences;
use crate::support::per_queue::{NO_QUEUES, queues};
use crate::support::problems::{self, Problem};
use crate::support::severity::severity_cell;

/// A queue, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    queue: &'a str,
    waits_least_ms: u64,
    waits_expected_ms: u64,
    waits_most_ms: u64,
    worst_ms: Option<u64>,
    findings: &'a [Finding],
}

struct Linted {
    queue: String,
    time: TimeToDeadLetter,
    findings: Vec<Finding>,
}

pub(super) async fn run(global: &Global, output: Output, args: &LintArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let mut linted = Vec::new();
    for queue in queues(&vtq, &args.queues).await? {
        let findings = queue.lint(args.drain, args.deadline).await?;
        let time = queue.time_to_dead_letter().await?;
        linted.push(Linted { queue: queue.name().to_string(), time, findings });
    }
    if output.is_json() {
        output.json(&linted.iter().map(document).collect::<Vec<_>>())?;
    } else if linted.is_empty() {
        output.remark(NO_QUEUES);
    } else {
        output.table(summary(&linted))?;
        if linted.iter().any(|queue| !queue.findings.is_empty()) {
            output.line("")?;
            match output.is_fitted() {
                true => problems::print(output, &linted.iter().flat_map(problems_of).collect::<Vec<_>>())?,
                false => output.table(table(&linted))?,
            }
        }
    }
    differences::report(output, &vtq, &linted.iter().map(|one| one.queue.as_str()).collect::<Vec<_>>()).await;
    let worst = linted.iter().flat_map(|queue| &queue.findings).map(|finding| finding.severity).max();
    Ok(match worst {
        Some(Severity::Error) => Exit::Failed,
        Some(Severity::Warning) => Exit::Nothing,
        Some(Severity::Note) | None => Exit::Done,
    })
}

/// Shows each queue's number of findings, and how long a message that always fails takes to become a dead letter.
fn summary(linted: &[Linted]) -> Table {
    let mut table = Table::new(["queue", "findings", "time to dead letter", "worst case"])
        .spare(&["time to dead letter", "worst case"]);
    for queue in linted {
        table.row([
            Cell::text(&queue.queue),
            Cell::number(queue.findings.len()),
            Cell::text(brief(queue.time.waits_expected)),
            Cell::text(queue.time.worst.map_or_else(|| "never".into(), brief)),
        ]);
    }
    table
}

fn table(linted: &[Linted]) -> Table {
    let mut table = Table::new(["queue", "severity", "setting", "finding"]);
    for queue in linted {
        for finding in &queue.findings {
            table.row([
                Cell::text(&queue.queue),
                severity_cell(finding.severity),
                Cell::text(&finding.setting),
                Cell::text(&finding.says),
            ]);
        }
    }
    table
}

fn problems_of(queue: &Linted) -> impl Iterator<Item = Problem> {
    queue.findings.iter().map(|finding| Problem {
        label: severity_cell(finding.severity),
        kind: finding.says.clone(),
        object: format!("queue {}", queue.queue),
        sentence: finding.says.clone(),
        remedy: None,
        wait: None,
    })
}

fn document(queue: &Linted) -> Document<'_> {
    Document {
        queue: &queue.queue,
        waits_least_ms: millis(queue.time.waits_least),
        waits_expected_ms: millis(queue.time.waits_expected),
        waits_most_ms: millis(queue.time.waits_most),
        worst_ms: queue.time.worst.map(millis),
        findings: &queue.findings,
    }
}
