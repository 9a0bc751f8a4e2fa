//! Logging through `tracing`: each event at its level, and a span around each attempt.
//!
//! The log contains IDs, names and error messages, but never a payload, a header or a password. Logs are read in
//! terminals and by line-based tools, so external text is sanitized.
//!
//! `event` and `msg_id` have the names that `vtq start` uses. `id`, `ids` and `batch` stay for the log queries of 0.2.0.

use std::fmt;
use std::sync::Arc;

use tracing::{Level, Span, debug, error, error_span, info, warn};

use crate::error::{Error, chain};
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
    warn!(target: TARGET, event = "unknown_kind", kind = kind.map(clean), "message deferred: this worker has no handler for its kind");
}

/// Logs that the queues for the patterns could not be listed. The next search tries again.
pub(super) fn search_failed(error: &Error) {
    // `vtq start` hides `TARGET`, because it logs the events itself. This is not an event.
    warn!(
        event = "search_failed",
        error = clean(&chain(error)),
        "cannot list the queues that match the patterns"
    );
}

/// Logs that a hook for a dead letter did not run or did not finish.
pub(super) fn hook_failed(queue: &QueueName, id: MessageId, why: &str) {
    // `vtq start` hides `TARGET`, because it logs the events itself. This is not an event.
    error!(event = "hook_failed", %queue, msg_id = id, id, error = clean(why), "the hook for a dead letter failed");
}

/// Logs the dead letters whose hooks were lost, because the worker has stopped.
pub(super) fn hooks_unfinished(queue: &QueueName, ids: &[MessageId]) {
    let (count, msg_ids) = (ids.len(), clean(&format!("{ids:?}")));
    warn!(event = "hooks_unfinished", %queue, count, %msg_ids, "the worker stopped before the hooks for these dead letters had finished");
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

/// Logs an event. Dead letters, and problems that block messages until an operator intervenes, are errors. Problems
/// that resolve themselves are warnings.
pub(super) fn write(event: &WorkerEvent) {
    use WorkerEvent as E;
    match event {
        E::Started { worker_id } => {
            info!(target: TARGET, event = "started", worker = %worker_id, "worker started")
        }
        E::Stopping { running } => info!(target: TARGET, event = "stopping", running, "worker is stopping"),
        E::Asleep => debug!(target: TARGET, event = "asleep", "worker is idle"),

        E::RunStarted { queue, lease, attempt } => {
            debug!(target: TARGET, event = "run_started", %queue, msg_id = lease.id, id = lease.id, attempt, "attempt started");
        }
        E::RunsAlone { queue, id } => {
            info!(target: TARGET, event = "runs_alone", %queue, msg_id = id, id, "running message in isolation: its last delivery may have crashed a worker");
        }
        E::AwaitsIsolation { queue, id, running } => {
            let running: Vec<_> = running.iter().map(|(queue, id)| format!("{queue}/{id}")).collect();
            let running = running.join(", ");
            warn!(target: TARGET, event = "awaits_isolation", %queue, msg_id = id, id, running, "reading is paused: a message must run in isolation, and waits for running handlers");
        }
        E::InvalidTraceHeader { queue, id, header } => {
            warn!(target: TARGET, event = "invalid_trace_header", %queue, msg_id = id, id, header, "invalid trace header is ignored");
        }
        E::Failed { queue, lease, attempt, error, class, ending, visible_at } => {
            let (id, class, error) = (lease.id, class.as_deref(), clean(error));
            match ending {
                Ending::Dead => {
                    error!(target: TARGET, event = "dead_lettered", %queue, msg_id = id, id, attempt, class, error, "attempt failed; message dead-lettered");
                }
                Ending::Retried => {
                    let due = visible_at.map(tracing::field::display);
                    warn!(target: TARGET, event = "attempt_failed", %queue, msg_id = id, id, attempt, class, error, due, "attempt failed; message will be retried");
                }
                _ => {
                    warn!(target: TARGET, event = "attempt_failed", %queue, msg_id = id, id, attempt, class, error, %ending, "attempt failed")
                }
            }
        }
        // If the attempt failed or its lease was lost, another event has logged that at a higher level.
        E::Settled { queue, lease, attempt, ending, ran } => {
            debug!(target: TARGET, event = "settled", %queue, msg_id = lease.id, id = lease.id, attempt, %ending, ?ran, "attempt finished");
        }
        E::OutcomesLocked { queue, ids } => {
            warn!(target: TARGET, event = "outcomes_locked", %queue, msg_id = ids.first(), count = ids.len(), "outcomes wait for open transactions that have locked their messages");
        }
        E::LeaseLost { queue, id } => {
            warn!(target: TARGET, event = "lease_lost", %queue, msg_id = id, id, "lease lost: the message was redelivered, dead-lettered or cancelled");
        }
        E::Cancelled { queue, id, cause } => {
            warn!(target: TARGET, event = "cancelled", %queue, msg_id = id, id, ?cause, "attempt cancelled");
        }
        E::HandlerStuck { queue, lease, attempt, kind, ran } => {
            let (id, kind) = (lease.id, kind.as_deref().map(clean));
            error!(target: TARGET, event = "handler_stuck", %queue, msg_id = id, id, attempt, kind, ?ran, "handler is stuck: it ignores its timeout");
        }
        E::FoundDead { queue, reason, dead, ids } => {
            error!(target: TARGET, event = "found_dead", %queue, reason, dead, msg_ids = ?ids, ?ids, "messages dead-lettered without a handler error");
        }
        // `FoundDead` has already logged these messages, with their ids.
        E::Swept { queue, dead } => debug!(target: TARGET, event = "swept", %queue, dead, "queue swept"),
        E::Unburied { queue, id, error } => {
            error!(target: TARGET, event = "unburied", %queue, msg_id = id, id, error = clean(error), "cannot dead-letter message; it stays hidden in the queue");
        }

        E::DatabaseLost { part, error } => {
            warn!(target: TARGET, event = "database_lost", part, error = clean(error), "database is unavailable");
        }
        E::DatabaseBack { part, after } => {
            info!(target: TARGET, event = "database_back", part, ?after, "database is available again")
        }
        E::PrimaryChanged { from, to, timeline } => {
            warn!(target: TARGET, event = "primary_changed", from, to, timeline, "primary changed");
        }
        E::ConnectionCut { part, error } => {
            warn!(target: TARGET, event = "connection_cut", part, error = clean(error), "connection lost; reconnecting (repeats suppressed)");
        }
        E::ListenerDeaf { reason } => {
            warn!(target: TARGET, event = "listener_deaf", error = clean(reason), "not receiving notifications; polling instead");
        }
        E::ListenerHears => info!(target: TARGET, event = "listener_hears", "receiving notifications again"),

        E::QueueTrouble { queue, error } => {
            error!(target: TARGET, event = "queue_trouble", %queue, error = clean(error), "cannot process queue");
        }
        E::QueuesChanged { added, removed } => {
            info!(target: TARGET, event = "queues_changed", added = clean(&format!("{added:?}")), removed = clean(&format!("{removed:?}")), "matching queues changed");
        }
        E::QueueBack { queue } => {
            info!(target: TARGET, event = "queue_back", %queue, "processing queue again")
        }
        E::QueuePaused { queue, until, reason } => {
            let (until, reason) = (until.map(tracing::field::display), reason.as_deref().map(clean));
            info!(target: TARGET, event = "queue_paused", %queue, until, reason, "queue is paused");
        }
        E::QueueResumed { queue } => {
            info!(target: TARGET, event = "queue_resumed", %queue, "queue is no longer paused")
        }
        E::QueueRests { queue, error, class } => {
            let (class, error) = (class.as_deref(), clean(error));
            warn!(target: TARGET, event = "queue_rests", %queue, class, error, "circuit breaker opened; trying one message per second");
        }
        E::QueueGoesOn { queue, after } => {
            info!(target: TARGET, event = "queue_goes_on", %queue, ?after, "circuit breaker closed")
        }
        E::MaintenanceRefused { queue, error } => {
            warn!(target: TARGET, event = "maintenance_refused", %queue, error = clean(error), "maintenance failed: retention may not be applied");
        }

        E::ScheduleFired { name, tick_at, id } => {
            debug!(target: TARGET, event = "schedule_fired", schedule = clean(name), tick = %tick_at, msg_id = id, id, "schedule sent a message");
        }
        E::ScheduleOverlap { name, tick_at, id } => {
            warn!(target: TARGET, event = "schedule_overlap", schedule = clean(name), tick = %tick_at, msg_id = id, id, "schedule skipped a run: its unique key is taken");
        }
        E::ScheduleTrouble { name, error } => {
            error!(target: TARGET, event = "schedule_trouble", schedule = clean(name), error = clean(error), "schedule failed");
        }
        E::ScheduleBack { name } => {
            info!(target: TARGET, event = "schedule_back", schedule = clean(name), "schedule has recovered")
        }
        E::BatchTrouble { id, error } => {
            warn!(target: TARGET, event = "batch_trouble", batch_id = id, batch = id, error = clean(error), "cannot finish a batch");
        }
        E::FiguresRefused { error } => {
            warn!(target: TARGET, event = "figures_refused", error = clean(error), "cannot record this worker's statistics");
        }
        E::SchedulesRefused { error } => {
            warn!(target: TARGET, event = "schedules_refused", error = clean(error), "cannot read schedules; another worker must run them");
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
