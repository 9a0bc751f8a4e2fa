//! `vtq schedule`: messages that are sent by cron expressions.

mod list;
mod runs;

use std::time::Duration;

use anyhow::bail;
use serde_json::{Map, json};
use vtq::schedule::{Missed, Schedule, ScheduleInfo, ScheduleState, every, readable};
use vtq::{Created, Vtq};

use crate::args::Global;
use crate::args::duration::duration;
use crate::args::header::headers;
use crate::args::schedule::{AddArgs, MissedArg, NameArgs, PauseArgs, ScheduleCommand};
use crate::exit::Exit;
use crate::output::{Output, brief, timestamp};
use crate::support::pause::{describe_pause, pause_end};
use crate::support::payload;

const MONTH: Duration = Duration::from_secs(30 * 86_400);

pub(super) async fn run(global: &Global, output: Output, command: ScheduleCommand) -> anyhow::Result<Exit> {
    match command {
        ScheduleCommand::Add(args) => add(global, output, *args).await,
        ScheduleCommand::List(args) => list::run(global, output, &args).await,
        ScheduleCommand::Runs(args) => runs::run(global, output, &args).await,
        ScheduleCommand::Pause(args) => pause(global, output, args).await,
        ScheduleCommand::Resume(args) => resume(global, output, args).await,
        ScheduleCommand::Run(args) => run_now(global, output, args).await,
        ScheduleCommand::Remove(args) => remove(global, output, args).await,
    }
}

async fn add(global: &Global, output: Output, args: AddArgs) -> anyhow::Result<Exit> {
    let name = args.name.clone();
    let schedule = schedule(args)?;
    let vtq = global.connect().await?;
    let before = look_up(&vtq, &name).await?;
    let is_new = vtq.schedule_add(&schedule).await? == Created::New;
    let info = look_up(&vtq, &name).await?;
    let next_at = info.as_ref().and_then(|info| info.next_at);
    let next = match next_at {
        Some(at) => format!("next run {}", timestamp(at)),
        None if info.as_ref().is_some_and(|info| info.state == ScheduleState::New) => {
            "a worker will compute its next run".into()
        }
        None => "no future runs".into(),
    };
    let verb = if is_new { "added" } else { "changed" };
    let mut text = format!("schedule `{name}` {verb}: {next}");
    let mut was = Map::new();
    // Omitted flags reset to their defaults, so report each change.
    for (fact, before, now) in before.iter().zip(&info).flat_map(|(before, now)| changes(before, now)) {
        let shown = |value: &str| {
            if fact == "cron" && !output.is_piped() { readable(value) } else { value.to_owned() }
        };
        text.push_str(&format!("; {fact} changed from {} to {}", shown(&before), shown(&now)));
        was.insert(fact.into(), before.into());
    }
    let sent = before
        .iter()
        .zip(&info)
        .map(|(before, now)| now.sent_total.saturating_sub(before.sent_total))
        .sum::<u64>();
    if sent > 0 {
        text.push_str(&format!("; due runs sent: {sent}"));
    }
    output.done(&text, &json!({"schedule": name, "created": is_new, "next_at": next_at, "was": was}))?;
    let interval = info.and_then(|info| duration(info.cron.strip_prefix("@every")?).ok());
    if interval.is_some_and(|interval| interval >= MONTH) {
        output.advise(
            "an interval counts a month as 30 days. For calendar months, use --cron, as in --cron @monthly",
        );
    }
    Ok(Exit::Done)
}

/// Lists the settings in which two versions of a schedule differ, each with its old and its new value.
fn changes(before: &ScheduleInfo, now: &ScheduleInfo) -> Vec<(&'static str, String, String)> {
    let facts = |info: &ScheduleInfo| {
        let missed = match info.missed {
            Missed::Skip => "skip".into(),
            Missed::Once => "once".into(),
            Missed::All { cap } => format!("all, at most {cap}"),
        };
        let key = |key: &Option<String>| key.clone().unwrap_or_else(|| "none".into());
        [
            ("cron", info.cron.clone()),
            ("timezone", info.timezone.clone()),
            ("queue", info.queue.clone()),
            ("missed", missed),
            ("grace", brief(info.grace)),
            ("unique_key", key(&info.unique_key)),
            ("group_key", key(&info.group_key)),
            ("exclusive_key", key(&info.exclusive_key)),
        ]
    };
    let pairs = facts(before).into_iter().zip(facts(now));
    pairs
        .filter(|(before, now)| before != now)
        .map(|((fact, before), (_, now))| (fact, before, now))
        .collect()
}

/// Builds a schedule from the arguments, without asking the database.
fn schedule(args: AddArgs) -> anyhow::Result<Schedule> {
    let missed = match (args.missed, args.cap) {
        (Some(MissedArg::All), cap) => Some(Missed::All { cap: cap.unwrap_or(100) }),
        (_, Some(_)) => bail!("--cap requires --missed all"),
        (Some(MissedArg::Once), None) => Some(Missed::Once),
        (Some(MissedArg::Skip), None) => Some(Missed::Skip),
        (None, None) => None,
    };
    let message = payload::parse_or_read(&args.message)?;
    let cron = args.every.map(every).or(args.cron).unwrap_or_default();
    let mut schedule = Schedule::new(args.name, cron, args.queue.as_str(), message)
        .timezone(args.timezone)
        .policy(Map::from_iter(args.options.backoff.map(|backoff| ("backoff".to_owned(), backoff))))
        .headers(headers(&args.options.header, args.options.kind.as_deref())?);
    if let Some(missed) = missed {
        schedule = schedule.missed(missed);
    }
    if let Some(grace) = args.grace {
        schedule = schedule.grace(grace);
    }
    if let Some(delay) = args.options.delay {
        schedule = schedule.delay(delay);
    }
    if let Some(priority) = args.options.priority {
        schedule = schedule.priority(priority);
    }
    if let Some(max_attempts) = args.options.max_attempts {
        schedule = schedule.max_attempts(max_attempts);
    }
    if let Some(duration) = args.options.expires_in {
        schedule = schedule.expires_in(duration);
    }
    if let Some(key) = args.keys.unique_key {
        schedule = schedule.unique_key(key);
    }
    if let Some(key) = args.keys.group_key {
        schedule = schedule.group_key(key);
    }
    if let Some(key) = args.keys.exclusive_key {
        schedule = schedule.exclusive_key(key);
    }
    Ok(schedule)
}

async fn look_up(vtq: &Vtq, name: &str) -> anyhow::Result<Option<ScheduleInfo>> {
    Ok(vtq.schedules().await?.into_iter().find(|info| info.name == name))
}

async fn pause(global: &Global, output: Output, args: PauseArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let until = pause_end(&vtq, &args.pause).await?;
    let was_running = vtq.schedule_pause(&args.name, args.pause.reason.as_deref(), until).await?;
    let (text, document) = describe_pause("schedule", &args.name, &args.pause, until, was_running);
    output.done(&text, &document)?;
    Ok(Exit::Done)
}

async fn resume(global: &Global, output: Output, args: NameArgs) -> anyhow::Result<Exit> {
    let was_paused = global.connect().await?.schedule_resume(&args.name).await?;
    output.done_or_remark(
        was_paused,
        &format!("schedule `{}` is running again", args.name),
        &format!("schedule `{}` was not paused", args.name),
        &json!({"schedule": args.name, "paused": false, "was_paused": was_paused}),
    )?;
    Ok(Exit::Done)
}

async fn run_now(global: &Global, output: Output, args: NameArgs) -> anyhow::Result<Exit> {
    let id = global.connect().await?.schedule_run(&args.name).await?;
    output.result(&id.to_string(), &json!({"schedule": args.name, "msg_id": id}))?;
    Ok(Exit::Done)
}

async fn remove(global: &Global, output: Output, args: NameArgs) -> anyhow::Result<Exit> {
    let is_removed = global.connect().await?.schedule_remove(&args.name).await?;
    output.done_or_remark(
        is_removed,
        &format!("schedule `{}` removed", args.name),
        &format!("schedule `{}` does not exist", args.name),
        &json!({"schedule": args.name, "removed": is_removed}),
    )?;
    Ok(if is_removed { Exit::Done } else { Exit::Nothing })
}
