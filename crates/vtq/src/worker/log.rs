//! Logging through `tracing`: each event at its level, and a span around each attempt.
//!
//! The log contains IDs, names and error messages, but never a payload, a header or a password. Logs are read in
//! terminals and by line-based tools, so external text is sanitized.
//!
//! `event` and `msg_id` have the names that `vtq start` uses. The manual also lists `id`, `ids` and `batch`, which repeat IDs.

use std::fmt;
use std::sync::Arc;

use tracing::field::display;
use tracing::{Level, Span, error_span};

use crate::error::{Error, chain};
use crate::events::log_event;
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;

/// The target of all events and spans. The filter `vtq::worker=off` disables them.
const TARGET: &str = "vtq::worker";

/// The maximum length of a logged error, in characters. The full text is stored with the attempt.
const LONGEST: usize = 1000;

/// The span of an attempt, which adds the queue and the message ID to the handler's log lines. Its level is ERROR, so
/// that any filter that passes an error also passes this context.
pub(super) fn run(queue: &QueueName, lease: Lease, attempt: i32) -> Span {
    error_span!(target: TARGET, "run", %queue, msg_id = lease.id, id = lease.id, attempt)
}

/// Logs that a message has no handler. The attempt's span names the message.
pub(super) fn unknown_kind(kind: Option<&str>) {
    log_event!(TARGET, UNKNOWN_KIND, kind = kind.map(clean));
}

/// Logs that a message without a kind runs as the queue's only job type. The attempt's span names the message.
pub(super) fn kind_assumed(queue: &QueueName, kind: &str) {
    log_event!(TARGET, KIND_ASSUMED, queue = display(queue), kind);
}

/// Logs the error with which a worker ends. The application may never see its result, as after `tokio::spawn`.
pub(super) fn failed(error: &Error) {
    log_event!(TARGET, FAILED, error = clean(&chain(error)));
}

/// Logs that the queues for the patterns could not be listed. The next search tries again.
pub(super) fn search_failed(error: &Error) {
    // `vtq start` hides `TARGET`, because it logs the events itself. This is not an event.
    log_event!(module_path!(), SEARCH_FAILED, error = clean(&chain(error)));
}

/// Logs that a hook for a dead letter did not run or did not finish.
pub(super) fn hook_failed(queue: &QueueName, id: MessageId, why: &str) {
    // `vtq start` hides `TARGET`, because it logs the events itself. This is not an event.
    log_event!(module_path!(), HOOK_FAILED, queue = display(queue), msg_id = id, id, error = clean(why));
}

/// Logs the dead letters whose hooks were lost, because the worker has stopped.
pub(super) fn hooks_unfinished(queue: &QueueName, ids: &[MessageId]) {
    let (count, msg_ids) = (ids.len(), clean(&format!("{ids:?}")));
    log_event!(module_path!(), HOOKS_UNFINISHED, queue = display(queue), count, msg_ids = display(msg_ids));
}

/// Returns whether per-message events are logged.
pub(super) fn is_detailed() -> bool {
    tracing::enabled!(target: TARGET, Level::DEBUG)
}

type Hook = dyn Fn(&WorkerEvent, Option<&Error>) + Send + Sync;
type Filter = dyn Fn(&mut WorkerEvent) -> bool + Send + Sync;

/// Sends events to the log, and to the user's hook if there is one.
#[derive(Clone, Default)]
pub(super) struct Events {
    hook: Option<Arc<Hook>>,
    /// Modifies an event before it is emitted, or suppresses it by returning `false`.
    filter: Option<Arc<Filter>>,
}

impl Events {
    pub(super) fn new(hook: impl Fn(&WorkerEvent, Option<&Error>) + Send + Sync + 'static) -> Self {
        Self { hook: Some(Arc::new(hook)), filter: None }
    }

    /// Calls `observer` for each event, in addition to the user's hook.
    pub(super) fn observe(&mut self, observer: impl Fn(&WorkerEvent) + Send + Sync + 'static) {
        let hook = self.hook.take();
        self.hook = Some(Arc::new(move |event, cause| {
            observer(event);
            hook.iter().for_each(|hook| hook(event, cause));
        }));
    }

    pub(super) fn filter(&mut self, filter: impl Fn(&mut WorkerEvent) -> bool + Send + Sync + 'static) {
        self.filter = Some(Arc::new(filter));
    }

    pub(super) fn emit(&self, event: WorkerEvent) {
        self.emit_with_cause(event, None);
    }

    /// Emits an event, and passes the error that it reports to the user's hook.
    pub(super) fn emit_with_cause(&self, mut event: WorkerEvent, cause: Option<&Error>) {
        if self.filter.as_ref().is_some_and(|filter| !filter(&mut event)) {
            return;
        }
        write(&event);
        if let Some(hook) = &self.hook {
            // The panic hook has reported a panic, which must not end the task that emits the event.
            let _ = crate::worker::panic::catch(|| hook(&event, cause));
        }
    }

    /// Emits a per-message event. The event is built only if the log or the user's hook needs it.
    pub(super) fn emit_with(&self, event: impl FnOnce() -> WorkerEvent) {
        if self.hook.is_some() || is_detailed() {
            self.emit(event());
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Events")
    }
}

/// Logs an event.
pub(super) fn write(event: &WorkerEvent) {
    use WorkerEvent as E;
    match event {
        E::Started { worker_id } => {
            log_event!(TARGET, STARTED, worker = display(worker_id))
        }
        E::Stopping { running } => log_event!(TARGET, STOPPING, running),
        E::Asleep => log_event!(TARGET, ASLEEP),

        E::RunStarted { queue, lease, attempt } => {
            log_event!(
                TARGET,
                RUN_STARTED,
                queue = display(queue),
                msg_id = lease.id,
                id = lease.id,
                attempt
            );
        }
        E::RunsAlone { queue, id } => {
            log_event!(TARGET, RUNS_ALONE, queue = display(queue), msg_id = id, id);
        }
        E::AwaitsIsolation { queue, id, running } => {
            let running: Vec<_> = running.iter().map(|(queue, id)| format!("{queue}/{id}")).collect();
            let running = running.join(", ");
            log_event!(TARGET, AWAITS_ISOLATION, queue = display(queue), msg_id = id, id, running);
        }
        E::InvalidTraceHeader { queue, id, header } => {
            log_event!(TARGET, INVALID_TRACE_HEADER, queue = display(queue), msg_id = id, id, header);
        }
        E::Failed { queue, lease, attempt, error, class, ending, visible_at } => {
            let (id, class, error) = (lease.id, class.as_deref(), clean(error));
            match ending {
                Ending::Dead => {
                    log_event!(
                        TARGET,
                        DEAD_LETTERED,
                        queue = display(queue),
                        msg_id = id,
                        id,
                        attempt,
                        class,
                        error
                    );
                }
                Ending::Retried => {
                    let due = visible_at.map(display);
                    log_event!(TARGET, ATTEMPT_FAILED, queue = display(queue), msg_id = id, id, attempt, class, error, due; "attempt failed; message will be retried");
                }
                _ => {
                    log_event!(
                        TARGET,
                        ATTEMPT_FAILED,
                        queue = display(queue),
                        msg_id = id,
                        id,
                        attempt,
                        class,
                        error,
                        ending = display(ending)
                    )
                }
            }
        }
        // If the attempt failed or its lease was lost, another event has logged that at a higher level.
        E::Settled { queue, lease, attempt, ending, ran } => {
            log_event!(
                TARGET,
                SETTLED,
                queue = display(queue),
                msg_id = lease.id,
                id = lease.id,
                attempt,
                ending = display(ending),
                ran = debug(ran)
            );
        }
        E::OutcomesLocked { queue, ids } => {
            log_event!(
                TARGET,
                OUTCOMES_LOCKED,
                queue = display(queue),
                msg_id = ids.first(),
                count = ids.len()
            );
        }
        E::LeaseLost { queue, id } => {
            log_event!(TARGET, LEASE_LOST, queue = display(queue), msg_id = id, id);
        }
        E::Cancelled { queue, id, cause } => {
            log_event!(TARGET, CANCELLED, queue = display(queue), msg_id = id, id, cause = debug(cause));
        }
        E::HandlerStuck { queue, lease, attempt, kind, ran } => {
            let (id, kind) = (lease.id, kind.as_deref().map(clean));
            log_event!(
                TARGET,
                HANDLER_STUCK,
                queue = display(queue),
                msg_id = id,
                id,
                attempt,
                kind,
                ran = debug(ran)
            );
        }
        E::FoundDead { queue, reason, dead, ids } => {
            log_event!(
                TARGET,
                FOUND_DEAD,
                queue = display(queue),
                reason,
                dead,
                msg_ids = debug(ids),
                ids = debug(ids)
            );
        }
        E::Swept { queue, dead } => log_event!(TARGET, SWEPT, queue = display(queue), dead),
        E::Unburied { queue, id, error } => {
            log_event!(TARGET, UNBURIED, queue = display(queue), msg_id = id, id, error = clean(error));
        }

        E::DatabaseLost { part, error } => {
            log_event!(TARGET, DATABASE_LOST, part, error = clean(error));
        }
        E::DatabaseBack { part, after } => {
            log_event!(TARGET, DATABASE_BACK, part, after = debug(after))
        }
        E::PrimaryChanged { from, to, timeline } => {
            log_event!(TARGET, PRIMARY_CHANGED, from, to, timeline);
        }
        E::ConnectionCut { part, error } => {
            log_event!(TARGET, CONNECTION_CUT, part, error = clean(error));
        }
        E::ListenerDeaf { reason } => {
            log_event!(TARGET, LISTENER_DEAF, error = clean(reason));
        }
        E::ListenerHears => log_event!(TARGET, LISTENER_HEARS),

        E::QueueTrouble { queue, error } => {
            log_event!(TARGET, QUEUE_TROUBLE, queue = display(queue), error = clean(error));
        }
        E::StatementFailed { queue, error } => {
            log_event!(TARGET, STATEMENT_FAILED, queue = display(queue), error = clean(error));
        }
        E::QueuesChanged { added, removed } => {
            log_event!(
                TARGET,
                QUEUES_CHANGED,
                added = clean(&format!("{added:?}")),
                removed = clean(&format!("{removed:?}"))
            );
        }
        E::QueueBack { queue } => {
            log_event!(TARGET, QUEUE_BACK, queue = display(queue))
        }
        E::QueuePaused { queue, until, reason } => {
            let (until, reason) = (until.map(display), reason.as_deref().map(clean));
            log_event!(TARGET, QUEUE_PAUSED, queue = display(queue), until, reason);
        }
        E::QueueResumed { queue } => {
            log_event!(TARGET, QUEUE_RESUMED, queue = display(queue))
        }
        E::QueueRests { queue, error, class } => {
            let (class, error) = (class.as_deref(), clean(error));
            log_event!(TARGET, QUEUE_RESTS, queue = display(queue), class, error);
        }
        E::QueueGoesOn { queue, after } => {
            log_event!(TARGET, QUEUE_GOES_ON, queue = display(queue), after = debug(after))
        }
        E::MaintenanceRefused { queue, error } => {
            log_event!(TARGET, MAINTENANCE_REFUSED, queue = display(queue), error = clean(error));
        }

        E::ScheduleFired { name, tick_at, id } => {
            log_event!(
                TARGET,
                SCHEDULE_FIRED,
                schedule = clean(name),
                tick = display(tick_at),
                msg_id = id,
                id
            );
        }
        E::ScheduleOverlap { name, tick_at, id } => {
            log_event!(
                TARGET,
                SCHEDULE_OVERLAP,
                schedule = clean(name),
                tick = display(tick_at),
                msg_id = id,
                id
            );
        }
        E::ScheduleMissed { name, tick_at, missed } => {
            log_event!(
                TARGET,
                SCHEDULE_MISSED,
                schedule = clean(name),
                tick = display(tick_at),
                missed = missed
            );
        }
        E::ScheduleHeld { name } => log_event!(TARGET, SCHEDULE_HELD, schedule = clean(name)),
        E::SubscriptionRemoved { queue, subscription } => {
            log_event!(
                TARGET,
                SUBSCRIPTION_REMOVED,
                queue = display(queue),
                subscription = clean(subscription)
            );
        }
        E::ScheduleTrouble { name, error } => {
            log_event!(TARGET, SCHEDULE_TROUBLE, schedule = clean(name), error = clean(error));
        }
        E::ScheduleBack { name } => {
            log_event!(TARGET, SCHEDULE_BACK, schedule = clean(name))
        }
        E::BatchTrouble { id, error } => {
            log_event!(TARGET, BATCH_TROUBLE, batch_id = id, batch = id, error = clean(error));
        }
        E::FiguresRefused { error } => {
            log_event!(TARGET, FIGURES_REFUSED, error = clean(error));
        }
        E::SchedulesRefused { error } => {
            log_event!(TARGET, SCHEDULES_REFUSED, error = clean(error));
        }
    }
}

/// Puts a text on one line, escapes its control characters, and truncates it.
fn clean(text: &str) -> String {
    let mut cleaned = String::with_capacity(text.len().min(LONGEST));
    for (position, character) in text.trim_end().chars().enumerate() {
        match character {
            _ if position == LONGEST => return cleaned + "…",
            '\r' => {}
            '\n' | '\t' => cleaned.push(' '),
            _ if is_unprintable(character) => cleaned.extend(character.escape_unicode()),
            _ => cleaned.push(character),
        }
    }
    cleaned
}

/// Whether this is a control character, a line separator, or a bidirectional formatting character.
fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_text_is_one_line_without_control_characters() {
        assert_eq!(clean("no\r\n\tluck\u{1b}[2J\u{202e}\n"), "no  luck\\u{1b}[2J\\u{202e}");
        assert_eq!(clean(&"ä".repeat(LONGEST + 1)), "ä".repeat(LONGEST) + "…");
    }
}
