//! `vtq schedule list`: the schedules and their state.

use serde::Serialize;
use serde_json::value::RawValue;
use vtq::schedule::{ScheduleInfo, ScheduleState};

use crate::args::Global;
use crate::args::schedule::ListArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, Tone, timestamp};

/// A schedule, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    info: &'a ScheduleInfo,
    #[serde(flatten)]
    payload: Option<Payload<'a>>,
}

#[derive(Serialize)]
struct Payload<'a> {
    headers: &'a RawValue,
    message: &'a RawValue,
}

pub(super) async fn run(global: &Global, output: Output, args: &ListArgs) -> anyhow::Result<Exit> {
    let schedules = global.connect().await?.schedules().await?;
    output.list(schedules.iter().map(|info| document(info, args.payload)), || table(&schedules))?;
    if schedules.is_empty() {
        output.advise("there are no schedules. Add one with: vtq schedule add NAME");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(schedules: &[ScheduleInfo]) -> Table {
    let heads = [
        "schedule", "cron", "zone", "queue", "next run", "last run", "sent", "skipped", "overlaps", "state",
        "reason",
    ];
    let mut table = Table::new(heads);
    for info in schedules {
        let tone = match info.state {
            ScheduleState::Failing => Tone::Bad,
            ScheduleState::Paused | ScheduleState::Ended => Tone::Notable,
            _ => Tone::Plain,
        };
        table.row([
            Cell::text(&info.name),
            Cell::text(&info.cron),
            Cell::text(&info.timezone),
            Cell::text(&info.queue),
            Cell::optional(info.next_at.map(timestamp)),
            Cell::optional(info.last_tick_at.map(timestamp)),
            Cell::number(info.sent_total),
            Cell::number(info.skipped_total),
            Cell::number(info.overlap_total),
            Cell::text(info.state).tone(tone),
            Cell::text(why(info)),
        ]);
    }
    table
}

/// Returns the pause, error or overlap that prevents a schedule from sending.
fn why(info: &ScheduleInfo) -> String {
    match info.state {
        ScheduleState::Paused => {
            let until = info.paused_until.map(|at| format!("until {}", timestamp(at)));
            [until.as_deref(), info.pause_reason.as_deref()]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(", ")
        }
        _ => info.error.as_deref().or(info.skip_reason()).unwrap_or_default().to_owned(),
    }
}

fn document(info: &ScheduleInfo, has_payload: bool) -> Document<'_> {
    Document { info, payload: has_payload.then_some(Payload { headers: &info.headers, message: &info.body }) }
}
