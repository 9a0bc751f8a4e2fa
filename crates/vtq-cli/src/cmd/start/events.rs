//! Converts the worker's events to log lines.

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
    let (version, database) = (env!("CARGO_PKG_VERSION"), vtq.redacted());
    Line::new(events::STARTING, format!("starting vtq {version} with database {database}"))
        .with("version", version)
        .with("database", database)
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
    let text = format!(
        "stopped: {done} done, {retried} retried, {given_back} released, {dead} dead-lettered, {lost} leases lost, \
         {late} finished late, {interrupted} interrupted{untold}"
    );
    Line::new(events::STOPPED, text)
        .at(if unrecorded > 0 { Level::Warn } else { Level::Info })
        .with("done", done)
        .with("retried", retried)
        .with("given_back", given_back)
        .with("dead", dead)
        .with("lost", lost)
        .with("late", late)
        .with("interrupted", interrupted)
        .with("unrecorded", unrecorded)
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
        WorkerEvent::Started { worker_id } => Line::new(
            events::STARTED,
            format!("worker {worker_id} started with {handler} for queues {queues} (queues: concurrency)"),
        )
        .with("worker", worker_id.to_string())
        .with("serves", format!("{queues} by {handler}")),
        WorkerEvent::RunStarted { .. } | WorkerEvent::Settled { .. } => return run(log, event),
        WorkerEvent::OutcomesLocked { queue, ids, .. } => {
            let (id, count) = (*ids.first()?, ids.len());
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            let text = format!(
                "{queue}/{id}{others}: the outcome cannot be recorded, because an open transaction has locked the \
                 message. Check that handlers and senders of signals commit"
            );
            Line::new(events::OUTCOMES_LOCKED, text).queue(queue).with("msg_id", id).with("count", count)
        }
        WorkerEvent::LeaseLost { queue, id } => {
            let text =
                format!("{queue}/{id}: lease lost; the message was redelivered, dead-lettered or cancelled");
            Line::new(events::LEASE_LOST, text).queue(queue).with("msg_id", *id)
        }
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
            Line::new(events::CANCELLED, format!("{queue}/{id}: stopping the handler because {text}"))
                .queue(queue)
                .with("msg_id", *id)
                .with("cause", cause)
        }
        WorkerEvent::HandlerStuck { queue, lease, attempt, kind, ran, .. } => {
            let job = kind.as_ref().map(|kind| format!(" of {kind}")).unwrap_or_default();
            let text = format!(
                "{queue}/{} attempt {attempt}: the handler{job} is stuck: it ignores its cancellation, and has run for {}",
                lease.id,
                brief(*ran)
            );
            let line = Line::new(events::HANDLER_STUCK, text)
                .queue(queue)
                .with("msg_id", lease.id)
                .with("attempt", *attempt);
            line.with("kind", kind.clone()).with("ran_ms", millis(*ran))
        }
        WorkerEvent::RunsAlone { queue, id } => {
            let text = format!(
                "{queue}/{id}: running in isolation because its last delivery may have caused a crash"
            );
            Line::new(events::RUNS_ALONE, text).queue(queue).with("msg_id", *id)
        }
        WorkerEvent::AwaitsIsolation { queue, id, running, .. } => {
            let running: Vec<_> = running.iter().map(|(queue, id)| format!("{queue}/{id}")).collect();
            let text = format!(
                "reading is paused: {queue}/{id} must run in isolation, and waits for {}",
                running.join(", ")
            );
            Line::new(events::AWAITS_ISOLATION, text)
                .queue(queue)
                .with("msg_id", *id)
                .with("running", running)
        }
        WorkerEvent::InvalidTraceHeader { queue, id, header, .. } => {
            let text = format!("{queue}/{id}: the {header} header is invalid and is ignored");
            Line::new(events::INVALID_TRACE_HEADER, text)
                .queue(queue)
                .with("msg_id", *id)
                .with("header", *header)
        }
        WorkerEvent::Stopping { running } => {
            let text = format!("stopping: reading no more messages, {running} running");
            Line::new(events::STOPPING, text).with("running", *running)
        }
        WorkerEvent::Asleep => Line::new(events::ASLEEP, "idle; waiting for messages"),
        WorkerEvent::ScheduleOverlap { name, tick_at, id } => {
            let tick = timestamp(*tick_at);
            let text = format!(
                "schedule {name}: skipped the run at {tick}, because message {id} has its unique key"
            );
            Line::new(events::SCHEDULE_OVERLAP, text)
                .with("schedule", name.as_str())
                .with("tick", tick)
                .with("msg_id", *id)
        }
        WorkerEvent::ScheduleFired { name, tick_at, id } => {
            let tick = timestamp(*tick_at);
            Line::new(events::SCHEDULE_FIRED, format!("schedule {name}: sent message {id} for {tick}"))
                .with("schedule", name.as_str())
                .with("tick", tick)
                .with("msg_id", *id)
        }
        _ => return problem(event, cause),
    })
}

fn run(log: &Log, event: &WorkerEvent) -> Option<Line> {
    match event {
        WorkerEvent::RunStarted { queue, lease, attempt } => {
            let text = format!("{queue}/{} attempt {attempt}: started", lease.id);
            Some(
                Line::new(events::RUN_STARTED, text)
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
            let because = why.as_ref().map_or_else(String::new, |why| format!("{why}, "));
            let result = match ending {
                Ending::GivenBack => "released".to_owned(),
                Ending::Dead => "dead-lettered".to_owned(),
                other => other.to_string(),
            };
            let text =
                format!("{queue}/{} attempt {attempt}: {because}{result} (took {})", lease.id, brief(*ran));
            let line = Line::new(events::SETTLED, text)
                .at(level)
                .queue(queue)
                .with("msg_id", lease.id)
                .with("read_ct", lease.read_ct)
                .with("attempt", *attempt)
                .with("ending", ending.to_string())
                .with("ran_ms", millis(*ran));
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
        WorkerEvent::DatabaseLost { part, error } => Line::new(
            events::DATABASE_LOST,
            format!("database{} is unavailable: {error}", shard_suffix(part)),
        )
        .with("part", *part)
        .with("error", error.as_str()),
        WorkerEvent::PrimaryChanged { from, to, timeline } => {
            let text = format!("primary changed from {from} to {to} (timeline {timeline})");
            let line = Line::new(events::PRIMARY_CHANGED, text);
            line.with("from", from.as_str()).with("to", to.as_str()).with("timeline", *timeline)
        }
        WorkerEvent::ConnectionCut { part, error } => {
            let shard = shard_suffix(part);
            let text = format!(
                "lost a connection to the database{shard}; reconnecting (repeats suppressed): {error}"
            );
            Line::new(events::CONNECTION_CUT, text).with("part", *part).with("error", error.as_str())
        }
        WorkerEvent::DatabaseBack { part, after } => {
            let text = format!("database{} is available again after {}", shard_suffix(part), brief(*after));
            Line::new(events::DATABASE_BACK, text).with("part", *part).with("away_ms", millis(*after))
        }
        WorkerEvent::ListenerDeaf { reason } => Line::new(
            events::LISTENER_DEAF,
            format!("not receiving notifications; polling instead: {reason}"),
        )
        .with("reason", reason.as_str()),
        WorkerEvent::ListenerHears => Line::plain(events::LISTENER_HEARS),
        WorkerEvent::QueueTrouble { queue, error } => {
            let hint = permission_hint(cause, &grant(queue.as_str()));
            let text = format!("cannot process queue {queue}: {error}{hint}");
            Line::new(events::QUEUE_TROUBLE, text).queue(queue).with("error", error.as_str())
        }
        WorkerEvent::Unburied { queue, id, error } => {
            let text = format!(
                "{queue}/{id}: cannot dead-letter the message, so it stays hidden in the queue: {error}"
            );
            Line::new(events::UNBURIED, text).queue(queue).with("msg_id", *id).with("error", error.as_str())
        }
        WorkerEvent::QueuesChanged { added, removed, .. } => {
            let parts =
                [("added", added), ("removed", removed)].into_iter().filter(|(_, queues)| !queues.is_empty());
            let parts: Vec<_> =
                parts.map(|(verb, queues)| format!("{verb} {}", first_names(queues))).collect();
            let text = if parts.is_empty() { "none yet".to_owned() } else { parts.join("; ") };
            let names =
                |queues: &[vtq::QueueName]| queues.iter().map(ToString::to_string).collect::<Vec<_>>();
            Line::new(events::QUEUES_CHANGED, format!("queues that match the patterns: {text}"))
                .with("added", names(added))
                .with("removed", names(removed))
        }
        WorkerEvent::QueueBack { queue } => {
            Line::new(events::QUEUE_BACK, format!("processing queue {queue} again")).queue(queue)
        }
        WorkerEvent::QueuePaused { queue, until, reason } => {
            let end = output::until(*until);
            let why = reason.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            let text = format!("queue {queue} is paused{end}{why}; resume it with `vtq resume {queue}`");
            let line = Line::new(events::QUEUE_PAUSED, text).queue(queue);
            let line = if let Some(at) = until { line.with("until", timestamp(*at)) } else { line };
            if let Some(why) = reason { line.with("reason", why.as_str()) } else { line }
        }
        WorkerEvent::QueueResumed { queue } => {
            Line::new(events::QUEUE_RESUMED, format!("queue {queue} is no longer paused")).queue(queue)
        }
        // The error message is not logged, because it may quote the payload.
        WorkerEvent::QueueRests { queue, class, .. } => {
            let cause = class.as_ref().map(|class| format!(" (last error: {class})")).unwrap_or_default();
            let text =
                format!("circuit breaker opened for queue {queue}; trying one message per second{cause}");
            let class = class.as_deref().unwrap_or("a failure");
            Line::new(events::QUEUE_RESTS, text).queue(queue).with("class", class)
        }
        WorkerEvent::QueueGoesOn { queue, after, .. } => {
            let text = format!("circuit breaker closed for queue {queue} after {}", brief(*after));
            Line::new(events::QUEUE_GOES_ON, text).queue(queue).with("rested_ms", millis(*after))
        }
        WorkerEvent::MaintenanceRefused { queue, error } => {
            let hint = permission_hint(
                cause,
                &format!("grant the privilege, or run `vtq maintain {queue}` hourly as the queue's owner"),
            );
            let text = format!(
                "maintenance of queue {queue} failed, so retention may not be applied: {error}{hint}"
            );
            Line::new(events::MAINTENANCE_REFUSED, text).queue(queue).with("error", error.as_str())
        }
        WorkerEvent::ScheduleTrouble { name, error } => {
            Line::new(events::SCHEDULE_TROUBLE, format!("schedule {name} failed: {error}"))
                .with("schedule", name.as_str())
                .with("error", error.as_str())
        }
        WorkerEvent::ScheduleBack { name } => {
            Line::new(events::SCHEDULE_BACK, format!("schedule {name} has recovered"))
                .with("schedule", name.as_str())
        }
        WorkerEvent::SchedulesRefused { error } => {
            let hint = permission_hint(cause, &grant("QUEUE"));
            let text = format!("cannot read schedules, so another worker must run them: {error}{hint}");
            Line::new(events::SCHEDULES_REFUSED, text).with("error", error.as_str())
        }
        WorkerEvent::BatchTrouble { id, error, .. } => {
            Line::new(events::BATCH_TROUBLE, format!("cannot finish batch {id}: {error}"))
                .with("batch_id", *id)
                .with("error", error.as_str())
        }
        WorkerEvent::FiguresRefused { error, .. } => {
            let hint = permission_hint(cause, &grant("QUEUE"));
            let text = format!("cannot record this worker's statistics: {error}{hint}");
            Line::new(events::FIGURES_REFUSED, text).with("error", error.as_str())
        }
        WorkerEvent::FoundDead { queue, reason, dead, ids, .. } => {
            let names: Vec<String> = ids.iter().take(SHOWN_IDS).map(|id| format!("{queue}/{id}")).collect();
            let more = match dead.saturating_sub(names.len() as u64) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let text = format!("dead-lettered ({reason}): {}{more}", names.join(", "));
            Line::new(events::FOUND_DEAD, text)
                .queue(queue)
                .with("reason", reason.as_str())
                .with("dead", *dead)
                .with("msg_ids", ids.clone())
        }
        WorkerEvent::Swept { queue, dead } => {
            let text = format!(
                "queue {queue}: dead-lettered {} (expired or out of attempts)",
                output::messages(*dead)
            );
            Line::new(events::SWEPT, text).queue(queue).with("dead", *dead)
        }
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
