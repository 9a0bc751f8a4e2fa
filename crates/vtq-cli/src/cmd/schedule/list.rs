//! `vtq schedule list`: the schedules and their state.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::value::RawValue;
use vtq::schedule::{RunOutcome, ScheduleInfo, ScheduleOutcome, ScheduleState, readable};

use crate::args::Global;
use crate::args::schedule::ListArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, Tone, timestamp};

/// A schedule, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    info: &'a ScheduleInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_outcome: Option<RunOutcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_success_at: Option<DateTime<Utc>>,
    #[serde(flatten)]
    payload: Option<Payload<'a>>,
}

#[derive(Serialize)]
struct Payload<'a> {
    headers: &'a RawValue,
    message: &'a RawValue,
}

pub(super) async fn run(global: &Global, output: Output, args: &ListArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let schedules = vtq.schedules_with_outcomes().await?;
    output
        .with_ages(&vtq)
        .await
        .list(schedules.iter().map(|(info, last)| document(info, last, args.payload)), || {
            table(&schedules)
        })?;
    if schedules.is_empty() {
        output.advise("there are no schedules. Add one with: vtq schedule add NAME");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(schedules: &[(ScheduleInfo, ScheduleOutcome)]) -> Table {
    let heads = [
        "schedule", "cron", "zone", "queue", "next run", "last run", "sent", "skipped", "overlaps", "state",
        "reason",
    ];
    let mut table = Table::new(heads)
        .spare(&["cron", "next run", "reason", "queue", "zone", "last run", "skipped", "overlaps", "sent"]);
    for (info, last) in schedules {
        let tone = match info.state {
            ScheduleState::Failing => Tone::Bad,
            ScheduleState::Paused | ScheduleState::Ended | ScheduleState::Held => Tone::Notable,
            _ if failure(last).is_some() => Tone::Bad,
            _ => Tone::Plain,
        };
        table.row([
            Cell::text(&info.name),
            Cell::text(readable(&info.cron)).piped(Some(info.cron.clone())),
            Cell::text(&info.timezone),
            Cell::text(&info.queue),
            Cell::time(info.next_at),
            Cell::time(info.last_tick_at),
            Cell::number(info.sent_total),
            Cell::number(info.skipped_total),
            Cell::number(info.overlap_total),
            Cell::text(info.state).tone(tone),
            Cell::text(why(info, last)).prose(),
        ]);
    }
    table
}

/// Returns the pause, error or overlap that prevents a schedule from sending, or else its failed run.
fn why(info: &ScheduleInfo, last: &ScheduleOutcome) -> String {
    match info.state {
        ScheduleState::Paused => {
            let until = info.paused_until.map(|at| format!("until {}", timestamp(at)));
            [until.as_deref(), info.pause_reason.as_deref()]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(", ")
        }
        _ => info
            .error
            .as_deref()
            .or(info.skip_reason())
            .map(str::to_owned)
            .or_else(|| failure(last))
            .unwrap_or_default(),
    }
}

fn failure(last: &ScheduleOutcome) -> Option<String> {
    match last.outcome? {
        RunOutcome::Dead => Some("the latest finished run is dead".into()),
        RunOutcome::Missed => Some("the latest run was missed".into()),
        _ => None,
    }
}

fn document<'a>(info: &'a ScheduleInfo, last: &ScheduleOutcome, has_payload: bool) -> Document<'a> {
    Document {
        info,
        last_outcome: last.outcome,
        last_success_at: last.last_success_at,
        payload: has_payload.then_some(Payload { headers: &info.headers, message: &info.body }),
    }
}
