//! The catalog of log events. The library's log, the log of `vtq start` and `docs/manual/events.md` come from it.
//!
//! Names and fields are released. Dead letters, and problems that block messages until an operator intervenes, are errors.
//! Problems that resolve themselves are warnings.

/// The severity of an event, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

impl Level {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }

    pub(crate) const fn for_tracing(self) -> tracing::Level {
        match self {
            Self::Debug => tracing::Level::DEBUG,
            Self::Info => tracing::Level::INFO,
            Self::Warn => tracing::Level::WARN,
            Self::Error => tracing::Level::ERROR,
        }
    }
}

#[derive(Debug)]
pub struct Event {
    pub name: &'static str,
    pub level: Level,
    /// The fields that a record may have.
    pub fields: &'static [&'static str],
    /// The message, without the values of the fields.
    pub text: &'static str,
    /// What the manual adds to the text.
    pub notes: &'static [&'static str],
}

impl Event {
    /// Fails in a debug build if the catalog lacks this field.
    pub fn check_field(&self, field: &str) {
        debug_assert!(self.fields.contains(&field), "the event {} has no field {field}", self.name);
    }
}

/// Logs an event through `tracing`. Format arguments after a semicolon replace the catalog's text.
macro_rules! log_event {
    ($target:expr, $event:ident $(, $field:ident $(= $value:expr)?)*) => {
        $crate::events::log_event!($target, $event $(, $field $(= $value)?)*; "{}", $crate::events::$event.text)
    };
    ($target:expr, $event:ident $(, $field:ident $(= $value:expr)?)*; $($text:tt)+) => {{
        const LEVEL: tracing::Level = $crate::events::$event.level.for_tracing();
        $($crate::events::$event.check_field(stringify!($field));)*
        tracing::event!(target: $target, LEVEL, event = $crate::events::$event.name, $($field $(= $value)?,)* $($text)+)
    }};
}
pub(crate) use log_event;

/// Defines a constant for each event, and `GROUPS`, which lists them all.
macro_rules! catalog {
    ($($title:literal { $($constant:ident: $name:literal, $level:ident, [$($field:ident),*], $text:literal $(, $note:literal)?;)+ })+) => {
        $($(
            pub const $constant: &Event =
                &Event { name: $name, level: Level::$level, fields: &[$(stringify!($field)),*], text: $text, notes: &[$($note)?] };
        )+)+
        pub const GROUPS: &[(&str, &[&Event])] = &[$(($title, &[$($constant),+])),+];
    };
}

catalog! {
    "Workers" {
        STARTING: "starting", Info, [version, database], "worker is connecting to the database";
        STARTED: "started", Info, [worker, serves], "worker started";
        HTTP: "http", Info, [], "web server is listening";
        ASLEEP: "asleep", Debug, [], "worker is idle";
        SIGNAL: "signal", Info, [signal], "worker has received a signal to stop";
        STOPPING: "stopping", Info, [running], "worker is stopping";
        STOPPED: "stopped", Info, [done, retried, given_back, dead, lost, late, interrupted, unrecorded],
            "worker has stopped",
            "A warning if outcomes are unrecorded";
        LEFT: "left", Warn, [], "worker exits immediately, and leaves its messages in flight";
        FAILED: "failed", Error, [], "worker has stopped with an error";
        PARENT_EXITED: "parent_exited", Warn, [], "worker is stopping, because its parent process has exited";
        MANIFEST_DELAYED: "manifest_delayed", Warn, [],
            "worker waits for the database, to declare its queues and schedules";
        MANIFEST_NOT_APPLIED: "manifest_not_applied", Warn, [], "worker may not apply what the application declares";
        RELOADING: "reloading", Info, [], "a source file has changed, so the worker restarts";
        RELOAD_WAITING: "reload_waiting", Warn, [], "worker has failed, and waits for a source file to change";
        LINES_LOST: "lines_lost", Warn, [lines], "log lines were dropped, because standard error is read too slowly";
    }
    "Attempts" {
        RUN_STARTED: "run_started", Debug, [queue, msg_id, read_ct, attempt, id], "attempt started";
        SETTLED: "settled", Debug, [queue, msg_id, read_ct, attempt, ending, class, ran_ms, ran, id],
            "attempt finished",
            "In `vtq start`, a warning if it did not succeed, and an error for a dead letter";
        ATTEMPT_FAILED: "attempt_failed", Warn, [queue, msg_id, attempt, class, error, due, ending, id],
            "attempt failed",
            "`vtq start` logs `settled` instead";
        DEAD_LETTERED: "dead_lettered", Error, [queue, msg_id, attempt, class, error, id],
            "attempt failed; message dead-lettered",
            "`vtq start` logs `settled` instead";
        FOUND_DEAD: "found_dead", Error, [queue, reason, dead, msg_ids, ids],
            "messages dead-lettered without a handler error";
        SWEPT: "swept", Warn, [queue, dead],
            "a sweep has dead-lettered messages that expired or have no attempts left";
        UNBURIED: "unburied", Error, [queue, msg_id, error, id],
            "cannot dead-letter message; it stays hidden in the queue";
        NOT_STARTED: "not_started", Warn, [], "no handler could be started for a message";
        UNKNOWN_KIND: "unknown_kind", Warn, [kind], "message deferred: this worker has no handler for its kind";
        CANCELLED: "cancelled", Warn, [queue, msg_id, cause, id], "attempt cancelled";
        HANDLER_STUCK: "handler_stuck", Error, [queue, msg_id, attempt, kind, ran_ms, ran, id],
            "handler is stuck: it ignores its timeout";
        LEASE_LOST: "lease_lost", Warn, [queue, msg_id, id],
            "lease lost: the message was redelivered, dead-lettered or cancelled";
        OUTCOMES_LOCKED: "outcomes_locked", Warn, [queue, msg_id, count],
            "outcomes wait for open transactions that have locked their messages";
        RUNS_ALONE: "runs_alone", Info, [queue, msg_id, id],
            "running message in isolation: its last delivery may have crashed a worker";
        AWAITS_ISOLATION: "awaits_isolation", Warn, [queue, msg_id, running, id],
            "reading is paused: a message must run in isolation, and waits for running handlers";
        HOOK_FAILED: "hook_failed", Error, [queue, msg_id, error, id], "a hook has failed";
        HOOKS_UNFINISHED: "hooks_unfinished", Warn, [queue, msg_id, msg_ids, count],
            "the worker stopped before the hooks for these messages had finished";
    }
    "Steps" {
        STEP_TRY_FAILED: "step_try_failed", Warn, [step, class, error], "a try of a step with attempts has failed";
        STEP_FAILURE_REPLAYED: "step_failure_replayed", Warn, [step],
            "the step has returned its saved failure, and no step has run in this delivery. To run it again, set save_failure(false)";
        STEP_FAILURE_REPLACED: "step_failure_replaced", Warn, [step],
            "the step has succeeded after its saved failure, which later deliveries no longer see. Give it attempts, or a new name in each round";
        STEP_CHILDREN_CHANGED: "step_children_changed", Warn, [step],
            "the step has started other children in an earlier delivery, and returns their results. Compute the list in a step";
        STEP_ABANDONED: "step_abandoned", Warn, [step],
            "the step was dropped while it ran, and the handler has continued. A later delivery runs it again: put the timeout inside its function";
        STEP_SLEEP_BESIDE_WAIT: "step_sleep_beside_wait", Warn, [step],
            "the step is a sleep beside a wait, and only one of them begins at a time. Use the timeout of wait or wait_any instead";
    }
    "The database" {
        DATABASE_LOST: "database_lost", Warn, [part, error], "database is unavailable";
        DATABASE_BACK: "database_back", Info, [part, away_ms, after], "database is available again";
        PRIMARY_CHANGED: "primary_changed", Warn, [from, to, timeline], "primary changed";
        CONNECTION_CUT: "connection_cut", Warn, [part, error], "connection lost; reconnecting (repeats suppressed)";
        LISTENER_DEAF: "listener_deaf", Warn, [reason, error], "not receiving notifications; polling instead";
        LISTENER_HEARS: "listener_hears", Info, [], "receiving notifications again";
        PRIVILEGE_MISSING: "privilege_missing", Warn, [hint], "a call has left out a part that its role may not do";
        FIGURES_REFUSED: "figures_refused", Warn, [error], "cannot record this worker's statistics";
    }
    "Queues, schedules and batches" {
        QUEUE_TROUBLE: "queue_trouble", Error, [queue, error], "cannot process queue";
        QUEUE_BACK: "queue_back", Info, [queue], "processing queue again";
        QUEUE_PAUSED: "queue_paused", Info, [queue, until, reason], "queue is paused";
        QUEUE_RESUMED: "queue_resumed", Info, [queue], "queue is no longer paused";
        QUEUE_RESTS: "queue_rests", Warn, [queue, class, error],
            "circuit breaker opened; trying one message per second";
        QUEUE_GOES_ON: "queue_goes_on", Info, [queue, rested_ms, after], "circuit breaker closed";
        QUEUES_CHANGED: "queues_changed", Info, [added, removed], "matching queues changed";
        SEARCH_FAILED: "search_failed", Warn, [error], "cannot list the queues that match the patterns";
        OPTIONS_CONFLICT: "options_conflict", Warn, [queue, option],
            "two job types of a queue have set different values for an option";
        MAINTENANCE_REFUSED: "maintenance_refused", Warn, [queue, error],
            "maintenance failed: retention may not be applied";
        SCHEDULE_FIRED: "schedule_fired", Debug, [schedule, tick, msg_id, id], "schedule sent a message";
        SCHEDULE_OVERLAP: "schedule_overlap", Warn, [schedule, tick, msg_id, id],
            "schedule skipped a run: its unique key is taken";
        SCHEDULE_TROUBLE: "schedule_trouble", Error, [schedule, error], "schedule failed";
        SCHEDULE_BACK: "schedule_back", Info, [schedule], "schedule has recovered";
        SCHEDULES_REFUSED: "schedules_refused", Warn, [error], "cannot read schedules; another worker must run them";
        BATCH_TROUBLE: "batch_trouble", Warn, [batch_id, error, batch], "cannot finish a batch";
    }
    "Handler processes" {
        PROCESS_RETIRED: "process_retired", Info, [process_id, cause],
            "a process is being replaced",
            "`cause` is `signal`, `port`, `max_jobs` or `max_memory`, or in a warning `stuck` or `blocked`";
        PROCESS_MISSING: "process_missing", Warn, [],
            "reading is paused: no handler process is ready",
            "After 3 s, the log is also printed to standard error";
        PROCESS_READY: "process_ready", Info, [], "reading again: a handler process is ready";
        PROCESS_LIMIT: "process_limit", Warn, [],
            "a replacement must wait, because the worker has its maximum number of processes";
        PROCESS_STOPPED: "process_stopped", Info, [process_id, code],
            "a process has exited at the signal that stops the worker, and its jobs are released";
        PROCESS_KILLED: "process_killed", Warn, [process_id],
            "a process has not exited within the grace period, or is blocked at the limit of processes";
        PROCESS_CRASHED: "process_crashed", Warn, [process_id, code], "a process has exited unexpectedly";
        PROCESS_NOT_STARTED: "process_not_started", Warn, [process_id], "a process has failed to start";
        STRAY: "stray", Warn, [], "a --pipe process has printed a line that is not a reply";
        REPLY_OVERDUE: "reply_overdue", Warn, [queue, msg_id],
            "a --pipe process has printed no reply for 10 s after a stray line";
        UNASKED: "unasked", Warn, [],
            "a --pipe process has printed a second reply, or an unfinished line after its reply";
    }
    "Traces" {
        INVALID_TRACE_HEADER: "invalid_trace_header", Warn, [queue, msg_id, header, id],
            "invalid trace header is ignored";
        TELEMETRY_OMITTED: "telemetry_omitted", Warn, [queue, msg_id],
            "telemetry headers are omitted, because the headers are too large";
        TRACES: "traces", Warn, [], "an OpenTelemetry setting cannot be used";
        TRACES_LOST: "traces_lost", Warn, [], "spans cannot be sent to the collector";
        TRACES_BACK: "traces_back", Info, [], "spans are sent to the collector again";
    }
}
