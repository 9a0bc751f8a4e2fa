//! Converts the worker's events to log lines. The catalog has their sentences.

use vtq::worker::{CancelCause, Ending, Stopped, WorkerEvent};
use vtq::{Error, Vtq, events};

use crate::output::{self, brief, millis, timestamp};
use crate::runner::log::{Level, Line, Log};

/// The maximum number of message IDs in one line.
const SHOWN_IDS: usize = 10;

/// The SQLSTATE of a statement for which the role lacks a privilege.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Returns the line that reports the version and the database. It needs no connection, and contains no password.
pub(super) fn starting(vtq: &Vtq) -> Line {
    Line::of(events::STARTING).with("version", env!("CARGO_PKG_VERSION")).with("database", vtq.redacted())
}

/// Returns the final log line, with the worker's totals.
pub(super) fn summary(stopped: &Stopped) -> Line {
    let Stopped { done, retried, given_back, dead, lost, late, interrupted, unrecorded, .. } = *stopped;
    let untold = match unrecorded {
        0 => String::new(),
        count => format!(
            "; {count} unrecorded because the database was unavailable (these are redelivered, even if they succeeded)"
        ),
    };
    Line::of(events::STOPPED)
        .at(if unrecorded > 0 { Level::Warn } else { Level::Info })
        .with("done", done)
        .with("retried", retried)
        .with("given_back", given_back)
        .with("dead", dead)
        .with("lost", lost)
        .with("late", late)
        .with("interrupted", interrupted)
        .with("unrecorded", unrecorded)
        .phrase("hint", untold)
}

/// Returns the line for an event, or `None` if the event is not logged.
pub(super) fn line(
    log: &Log,
    event: &WorkerEvent,
    cause: Option<&Error>,
    queues: &str,
    handler: &str,
) -> Option<Line> {
    Some(match event {
        WorkerEvent::Started { worker_id } => Line::of(events::STARTED)
            .with("worker", worker_id.to_string())
            .with("serves", format!("{queues} by {handler}"))
            .phrase("handler", handler)
            .phrase("queues", queues),
        WorkerEvent::RunStarted { .. } | WorkerEvent::Settled { .. } => return run(log, event),
        WorkerEvent::OutcomesLocked { queue, ids, .. } => {
            let (id, count) = (*ids.first()?, ids.len());
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            Line::of(events::OUTCOMES_LOCKED)
                .queue(queue)
                .with("msg_id", id)
                .with("count", count)
                .phrase("others", others)
        }
        WorkerEvent::LeaseLost { queue, id } => Line::of(events::LEASE_LOST).queue(queue).with("msg_id", *id),
        // The `settled` line logs the error class. The error text is only stored with the attempt.
        WorkerEvent::Failed { .. } => return None,
        // The `LeaseLost` event has already been logged.
        WorkerEvent::Cancelled { cause: CancelCause::LeaseLost, .. } => return None,
        WorkerEvent::Cancelled { queue, id, cause } => {
            let (cause, text) = match cause {
                CancelCause::TimedOut => ("timed_out", "it timed out"),
                CancelCause::Interrupted => ("interrupted", "an operator has interrupted it"),
                _ => ("shutdown", "the drain timeout expired"),
            };
            Line::of(events::CANCELLED)
                .queue(queue)
                .with("msg_id", *id)
                .with("cause", cause)
                .phrase("because", text)
        }
        WorkerEvent::HandlerStuck { queue, lease, attempt, kind, ran, .. } => Line::of(events::HANDLER_STUCK)
            .queue(queue)
            .with("msg_id", lease.id)
            .with("attempt", *attempt)
            .with("kind", kind.clone())
            .with("ran_ms", millis(*ran))
            .phrase("of_kind", kind.as_ref().map(|kind| format!(" of {kind}")).unwrap_or_default())
            .phrase("ran", brief(*ran)),
        WorkerEvent::RunsAlone { queue, id } => Line::of(events::RUNS_ALONE).queue(queue).with("msg_id", *id),
        WorkerEvent::AwaitsIsolation { queue, id, running, .. } => {
            let running: Vec<_> = running.iter().map(|(queue, id)| format!("{queue}/{id}")).collect();
            Line::of(events::AWAITS_ISOLATION)
                .queue(queue)
                .with("msg_id", *id)
                .phrase("names", running.join(", "))
                .with("running", running)
        }
        WorkerEvent::InvalidTraceHeader { queue, id, header, .. } => {
            Line::of(events::INVALID_TRACE_HEADER).queue(queue).with("msg_id", *id).with("header", *header)
        }
        WorkerEvent::Stopping { running } => Line::of(events::STOPPING).with("running", *running),
        WorkerEvent::Asleep => Line::of(events::ASLEEP),
        WorkerEvent::ScheduleOverlap { name, tick_at, id } => Line::of(events::SCHEDULE_OVERLAP)
            .with("schedule", name.as_str())
            .with("tick", timestamp(*tick_at))
            .with("msg_id", *id),
        WorkerEvent::ScheduleMissed { name, tick_at, missed } => Line::of(events::SCHEDULE_MISSED)
            .with("schedule", name.as_str())
            .with("tick", timestamp(*tick_at))
            .with("missed", *missed),
        WorkerEvent::ScheduleHeld { name } => Line::of(events::SCHEDULE_HELD).with("schedule", name.as_str()),
        WorkerEvent::SubscriptionRemoved { queue, subscription } => {
            Line::of(events::SUBSCRIPTION_REMOVED).queue(queue).with("subscription", subscription.as_str())
        }
        WorkerEvent::ScheduleFired { name, tick_at, id } => Line::of(events::SCHEDULE_FIRED)
            .with("schedule", name.as_str())
            .with("tick", timestamp(*tick_at))
            .with("msg_id", *id),
        _ => return problem(event, cause),
    })
}

fn run(log: &Log, event: &WorkerEvent) -> Option<Line> {
    match event {
        WorkerEvent::RunStarted { queue, lease, attempt } if log.is_enabled(events::RUN_STARTED.level) => {
            Some(
                Line::of(events::RUN_STARTED)
                    .queue(queue)
                    .with("msg_id", lease.id)
                    .with("read_ct", lease.read_ct)
                    .with("attempt", *attempt),
            )
        }
        WorkerEvent::Settled { queue, lease, attempt, ending, ran } => {
            let why = log.take_note(queue, *lease);
            let level = match ending {
                Ending::Done | Ending::GivenBack => Level::Debug,
                Ending::Dead => Level::Error,
                _ => Level::Warn,
            };
            if !log.is_enabled(level) {
                return None;
            }
            let because = why.as_ref().map_or_else(String::new, |why| format!("{why}, "));
            let result = match ending {
                Ending::GivenBack => "released".to_owned(),
                Ending::Dead => "dead-lettered".to_owned(),
                other => other.to_string(),
            };
            let line = Line::of(events::SETTLED)
                .at(level)
                .queue(queue)
                .with("msg_id", lease.id)
                .with("read_ct", lease.read_ct)
                .with("attempt", *attempt)
                .with("ending", ending.to_string())
                .with("ran_ms", millis(*ran))
                .phrase("result", because + &result)
                .phrase("ran", brief(*ran));
            let line = if level >= Level::Warn { line.not_forwarded() } else { line };
            Some(match why {
                Some(why) => line.with("class", why),
                None => line,
            })
        }
        _ => None,
    }
}

fn problem(event: &WorkerEvent, cause: Option<&Error>) -> Option<Line> {
    Some(match event {
        WorkerEvent::DatabaseLost { part, error } => Line::of(events::DATABASE_LOST)
            .with("part", *part)
            .with("error", error.as_str())
            .phrase("of_shard", shard_suffix(part)),
        WorkerEvent::PrimaryChanged { from, to, timeline } => Line::of(events::PRIMARY_CHANGED)
            .with("from", from.as_str())
            .with("to", to.as_str())
            .with("timeline", *timeline),
        WorkerEvent::ConnectionCut { part, error } => Line::of(events::CONNECTION_CUT)
            .with("part", *part)
            .with("error", error.as_str())
            .phrase("of_shard", shard_suffix(part)),
        WorkerEvent::DatabaseBack { part, after } => Line::of(events::DATABASE_BACK)
            .with("part", *part)
            .with("away_ms", millis(*after))
            .phrase("of_shard", shard_suffix(part))
            .phrase("after", brief(*after)),
        WorkerEvent::ListenerDeaf { reason } => {
            Line::of(events::LISTENER_DEAF).with("reason", reason.as_str())
        }
        WorkerEvent::ListenerHears => Line::of(events::LISTENER_HEARS),
        WorkerEvent::QueueTrouble { queue, error } => Line::of(events::QUEUE_TROUBLE)
            .queue(queue)
            .with("error", error.as_str())
            .phrase("hint", permission_hint(cause, &grant(queue.as_str()))),
        WorkerEvent::StatementFailed { queue, error, .. } => {
            Line::of(events::STATEMENT_FAILED).queue(queue).with("error", error.as_str())
        }
        WorkerEvent::Unburied { queue, id, error } => {
            Line::of(events::UNBURIED).queue(queue).with("msg_id", *id).with("error", error.as_str())
        }
        WorkerEvent::QueuesChanged { added, removed, .. } => {
            let parts =
                [("added", added), ("removed", removed)].into_iter().filter(|(_, queues)| !queues.is_empty());
            let parts: Vec<_> =
                parts.map(|(verb, queues)| format!("{verb} {}", first_names(queues))).collect();
            let text = if parts.is_empty() { "none yet".to_owned() } else { parts.join("; ") };
            let names =
                |queues: &[vtq::QueueName]| queues.iter().map(ToString::to_string).collect::<Vec<_>>();
            Line::of(events::QUEUES_CHANGED)
                .with("added", names(added))
                .with("removed", names(removed))
                .phrase("changes", text)
        }
        WorkerEvent::QueueBack { queue } => Line::of(events::QUEUE_BACK).queue(queue),
        WorkerEvent::QueuePaused { queue, until, reason } => {
            let end = output::until(*until);
            let why = reason.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            let line = Line::of(events::QUEUE_PAUSED).queue(queue).phrase("details", format!("{end}{why}"));
            let line = if let Some(at) = until { line.with("until", timestamp(*at)) } else { line };
            if let Some(why) = reason { line.with("reason", why.as_str()) } else { line }
        }
        WorkerEvent::QueueResumed { queue } => Line::of(events::QUEUE_RESUMED).queue(queue),
        // The error message is not logged, because it may quote the payload.
        WorkerEvent::QueueRests { queue, class, .. } => {
            let cause = class.as_ref().map(|class| format!(" (last error: {class})")).unwrap_or_default();
            let class = class.as_deref().unwrap_or("a failure");
            Line::of(events::QUEUE_RESTS).queue(queue).with("class", class).phrase("last_error", cause)
        }
        WorkerEvent::QueueGoesOn { queue, after, .. } => Line::of(events::QUEUE_GOES_ON)
            .queue(queue)
            .with("rested_ms", millis(*after))
            .phrase("after", brief(*after)),
        WorkerEvent::MaintenanceRefused { queue, error } => {
            let hint = permission_hint(
                cause,
                &format!("grant the privilege, or run `vtq maintain {queue}` hourly as the queue's owner"),
            );
            Line::of(events::MAINTENANCE_REFUSED)
                .queue(queue)
                .with("error", error.as_str())
                .phrase("hint", hint)
        }
        WorkerEvent::ScheduleTrouble { name, error } => {
            Line::of(events::SCHEDULE_TROUBLE).with("schedule", name.as_str()).with("error", error.as_str())
        }
        WorkerEvent::ScheduleBack { name } => Line::of(events::SCHEDULE_BACK).with("schedule", name.as_str()),
        WorkerEvent::SchedulesRefused { error } => Line::of(events::SCHEDULES_REFUSED)
            .with("error", error.as_str())
            .phrase("hint", permission_hint(cause, &grant("QUEUE"))),
        WorkerEvent::BatchTrouble { id, error, .. } => {
            Line::of(events::BATCH_TROUBLE).with("batch_id", *id).with("error", error.as_str())
        }
        WorkerEvent::FiguresRefused { error, .. } => Line::of(events::FIGURES_REFUSED)
            .with("error", error.as_str())
            .phrase("hint", permission_hint(cause, &grant("QUEUE"))),
        WorkerEvent::FoundDead { queue, reason, dead, ids, .. } => {
            let names: Vec<String> = ids.iter().take(SHOWN_IDS).map(|id| format!("{queue}/{id}")).collect();
            let more = match dead.saturating_sub(names.len() as u64) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            Line::of(events::FOUND_DEAD)
                .queue(queue)
                .with("reason", reason.as_str())
                .with("dead", *dead)
                .with("msg_ids", ids.clone())
                .phrase("names", names.join(", ") + &more)
        }
        WorkerEvent::Swept { queue, dead } => Line::of(events::SWEPT)
            .queue(queue)
            .with("dead", *dead)
            .phrase("messages", output::messages(*dead)),
        _ => return None,
    })
}

/// Lists up to ten queues, and counts the rest.
fn first_names(queues: &[vtq::QueueName]) -> String {
    let names: Vec<_> = queues.iter().take(10).map(vtq::QueueName::as_str).collect();
    match queues.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Returns the ` of shard N` that ends the `part` of an event, or an empty string without shards.
fn shard_suffix(part: &str) -> &str {
    part.find(' ').map_or("", |start| &part[start..])
}

/// Returns `; text` if the error is a missing privilege, and otherwise an empty string.
fn permission_hint(cause: Option<&Error>, text: &str) -> String {
    if cause.and_then(Error::code) == Some(INSUFFICIENT_PRIVILEGE) {
        format!("; {text}")
    } else {
        String::new()
    }
}

fn grant(queue: &str) -> String {
    format!("grant the privileges with `vtq grant ROLE --to work --queue {queue}`")
}
