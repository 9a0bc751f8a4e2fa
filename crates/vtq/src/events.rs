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
    /// The message with a `{name}` for each value, for a log that prints no fields.
    pub template: &'static str,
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

/// Joins the parts of a message. A part in brackets is only in the template, and the text has what follows `or`.
macro_rules! message {
    ($form:ident { $($part:tt)+ }) => { concat!($(message!($form $part)),+) };
    (text [$values:literal $(or $general:literal)?]) => { concat!($($general)?) };
    (template [$values:literal $(or $general:literal)?]) => { $values };
    ($form:ident $words:literal) => { $words };
}

/// Defines a constant for each event, and `GROUPS`, which lists them all.
macro_rules! catalog {
    ($($title:literal { $($constant:ident: $name:literal, $level:ident, [$($field:ident),*], $text:tt $(, $note:literal)?;)+ })+) => {
        $($(
            pub const $constant: &Event = &Event {
                name: $name,
                level: Level::$level,
                fields: &[$(stringify!($field)),*],
                text: message!(text $text),
                template: message!(template $text),
                notes: &[$($note)?],
            };
        )+)+
        pub const GROUPS: &[(&str, &[&Event])] = &[$(($title, &[$($constant),+])),+];
    };
}

catalog! {
    "Workers" {
        STARTING: "starting", Info, [version, database], { "starting vtq" [" {version} with database {database}"] };
        STARTED: "started", Info, [worker, serves],
            { "worker" [" {worker}"] " started" [" with {handler} for queues {queues} (queues: concurrency)"] };
        HTTP: "http", Info, [], "web server is listening";
        HTTP_DELAYED: "http_delayed", Info, [], "web server waits for its port, after a restart of Puma";
        ASLEEP: "asleep", Debug, [], "idle; waiting for messages";
        SIGNAL: "signal", Info, [signal], "worker has received a signal to stop";
        STOPPING: "stopping", Info, [running], { "stopping: reading no more messages" [", {running} running"] };
        STOPPED: "stopped", Info, [done, retried, given_back, dead, lost, late, interrupted, unrecorded],
            { "stopped" [": {done} done, {retried} retried, {given_back} released, {dead} dead-lettered, "]
              ["{lost} leases lost, {late} finished late, {interrupted} interrupted{hint}"] },
            "A warning if outcomes are unrecorded";
        LEFT: "left", Warn, [], "worker exits immediately, and leaves its messages in flight";
        FAILED: "failed", Error, [error], "worker has stopped with an error";
        PARENT_EXITED: "parent_exited", Warn, [], "worker is stopping, because its parent process has exited";
        MANIFEST_DELAYED: "manifest_delayed", Warn, [],
            "worker waits for the database, to declare its queues and schedules";
        MANIFEST_NOT_APPLIED: "manifest_not_applied", Warn, [], "worker may not apply what the application declares";
        DECLARATION_ADDED: "declaration_added", Info, [], "starting worker has added a queue, a subscription or a schedule";
        DECLARATION_CHANGED: "declaration_changed", Warn, [],
            "starting worker has changed a stored option, subscription or schedule, or restored a removed one",
            "In Rust, `create` logs it";
        RELOADING: "reloading", Info, [], "a source file has changed, so the worker restarts";
        RELOAD_WAITING: "reload_waiting", Warn, [], "worker has failed, and waits for a source file to change";
        LINES_LOST: "lines_lost", Warn, [lines], "log lines were dropped, because standard error is read too slowly";
        OTHER: "other", Warn, [], "any other line of `--log json`, such as a warning about TLS or an audit entry",
            "Its level and its fields vary";
    }
    "Attempts" {
        RUN_STARTED: "run_started", Debug, [queue, msg_id, read_ct, attempt, id],
            { ["{queue}/{msg_id} "] "attempt" [" {attempt}:"] " started" };
        SETTLED: "settled", Debug, [queue, msg_id, read_ct, attempt, ending, class, ran_ms, ran, id],
            { ["{queue}/{msg_id} "] "attempt " ["{attempt}: {result} (took {ran})" or "finished"] },
            "In `vtq start`, a warning if it did not succeed, and an error for a dead letter";
        ATTEMPT_FAILED: "attempt_failed", Warn, [queue, msg_id, attempt, class, error, due, ending, id],
            "attempt failed",
            "`vtq start` logs `settled` instead";
        DEAD_LETTERED: "dead_lettered", Error, [queue, msg_id, attempt, class, error, id],
            "attempt failed; message dead-lettered",
            "`vtq start` logs `settled` instead";
        FOUND_DEAD: "found_dead", Error, [queue, reason, dead, msg_ids, ids],
            { ["" or "messages "] "dead-lettered " ["({reason}): {names}" or "without a handler error"] };
        SWEPT: "swept", Warn, [queue, dead],
            { ["queue {queue}: "] "dead-lettered " ["{messages}" or "messages"] " (expired or out of attempts)" };
        UNBURIED: "unburied", Error, [queue, msg_id, error, id],
            { ["{queue}/{msg_id}: "] "cannot dead-letter the message, so it stays hidden in the queue" [": {error}"] };
        NOT_STARTED: "not_started", Warn, [], "no handler could be started for a message";
        UNKNOWN_KIND: "unknown_kind", Warn, [kind], "message deferred: this worker has no handler for its kind",
            "`vtq start` names the kind only in the text";
        KIND_ASSUMED: "kind_assumed", Warn, [queue, kind],
            { "a message without a kind runs as the worker's only kind" [" ({kind})"] " for its queue" [" {queue}"]
              ". If other jobs share the queue, give each a kind (repeats are not logged)" };
        CANCELLED: "cancelled", Warn, [queue, msg_id, cause, id],
            { ["{queue}/{msg_id}: "] "stopping the handler" [" because {because}"] };
        HANDLER_STUCK: "handler_stuck", Error, [queue, msg_id, attempt, kind, ran_ms, ran, id],
            { ["{queue}/{msg_id} attempt {attempt}: the "] "handler" ["{of_kind}"]
              " is stuck: it ignores its cancellation" [", and has run for {ran}"] };
        LEASE_LOST: "lease_lost", Warn, [queue, msg_id, id],
            { ["{queue}/{msg_id}: "] "lease lost; the message was redelivered, dead-lettered or cancelled" };
        OUTCOMES_LOCKED: "outcomes_locked", Warn, [queue, msg_id, count],
            { ["{queue}/{msg_id}{others}: "] "the outcome cannot be recorded, because an open transaction has locked "
              "the message. Check that handlers and senders of signals commit" };
        RUNS_ALONE: "runs_alone", Info, [queue, msg_id, id],
            { ["{queue}/{msg_id}: "] "running in isolation because its last delivery may have caused a crash" };
        AWAITS_ISOLATION: "awaits_isolation", Warn, [queue, msg_id, running, id],
            { "reading is paused: " ["{queue}/{msg_id}" or "a message"] " must run in isolation, and waits for "
              ["{names}" or "running handlers"] };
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
        STEP_NUL_REPLACED: "step_nul_replaced", Warn, [step],
            "the step has returned text with NUL, which is saved as U+FFFD. To keep it, split or encode the text inside the function";
    }
    "The database" {
        DATABASE_LOST: "database_lost", Warn, [part, error],
            { "database" ["{of_shard}"] " is unavailable" [": {error}"] };
        DATABASE_BACK: "database_back", Info, [part, away_ms, after],
            { "database" ["{of_shard}"] " is available again" [" after {after}"] };
        PRIMARY_CHANGED: "primary_changed", Warn, [from, to, timeline],
            { "primary changed" [" from {from} to {to} (timeline {timeline})"] };
        CONNECTION_CUT: "connection_cut", Warn, [part, error],
            { "lost a connection to the database" ["{of_shard}"] "; reconnecting (repeats suppressed)" [": {error}"] };
        LISTENER_DEAF: "listener_deaf", Warn, [reason, error],
            { "not receiving notifications; polling instead" [": {reason}"] };
        LISTENER_HEARS: "listener_hears", Info, [], "receiving notifications again";
        PRIVILEGE_MISSING: "privilege_missing", Warn, [hint], "a call has left out a part that its role may not do";
        FIGURES_REFUSED: "figures_refused", Warn, [error],
            { "cannot record this worker's statistics" [": {error}{hint}"] };
    }
    "Queues, schedules and batches" {
        QUEUE_TROUBLE: "queue_trouble", Error, [queue, error], { "cannot process queue" [" {queue}: {error}{hint}"] };
        QUEUE_BACK: "queue_back", Info, [queue], { "processing queue" [" {queue}"] " again" };
        QUEUE_PAUSED: "queue_paused", Info, [queue, until, reason],
            { "queue" [" {queue}"] " is paused" ["{details}; resume it with `vtq resume {queue}`"] };
        QUEUE_RESUMED: "queue_resumed", Info, [queue], { "queue" [" {queue}"] " is no longer paused" };
        QUEUE_RESTS: "queue_rests", Warn, [queue, class, error],
            { "circuit breaker opened" [" for queue {queue}"] "; trying one message per second" ["{last_error}"] };
        QUEUE_GOES_ON: "queue_goes_on", Info, [queue, rested_ms, after],
            { "circuit breaker closed" [" for queue {queue} after {after}"] };
        QUEUES_CHANGED: "queues_changed", Info, [added, removed],
            { "queues that match the patterns" [": {changes}" or " have changed"] };
        STATEMENT_FAILED: "statement_failed", Warn, [queue, error],
            { "an optional statement" [" for queue {queue}"] " has failed, and the worker continues without it" [": {error}"] };
        SEARCH_FAILED: "search_failed", Warn, [error], "cannot list the queues that match the patterns";
        MAINTENANCE_REFUSED: "maintenance_refused", Warn, [queue, error],
            { "maintenance" [" of queue {queue}"] " failed, so retention may not be applied" [": {error}{hint}"] };
        SCHEDULE_FIRED: "schedule_fired", Debug, [schedule, tick, msg_id, id],
            { "schedule" [" {schedule}:"] " sent " ["message {msg_id} for {tick}" or "a message"] };
        SCHEDULE_OVERLAP: "schedule_overlap", Warn, [schedule, tick, msg_id, id],
            { "schedule" [" {schedule}:"] " skipped " ["the run at {tick}" or "a run"] ", because "
              ["message {msg_id}" or "a message"] " has its unique key" };
        SCHEDULE_MISSED: "schedule_missed", Warn, [schedule, tick, missed],
            { "schedule" [" {schedule}:"] " missed " ["{missed} of its runs, beginning at {tick}" or "a run"] };
        SCHEDULE_HELD: "schedule_held", Warn, [schedule],
            { "schedule" [" {schedule}"] " is held, because its application no longer declares it" };
        SUBSCRIPTION_REMOVED: "subscription_removed", Warn, [queue, subscription],
            { "subscription" [" {subscription}"] " was removed, because its application no longer declares it" };
        SCHEDULE_TROUBLE: "schedule_trouble", Error, [schedule, error],
            { "schedule" [" {schedule}"] " failed" [": {error}"] };
        SCHEDULE_BACK: "schedule_back", Info, [schedule], { "schedule" [" {schedule}"] " has recovered" };
        SCHEDULES_REFUSED: "schedules_refused", Warn, [error],
            { "cannot read schedules, so another worker must run them" [": {error}{hint}"] };
        BATCH_TROUBLE: "batch_trouble", Warn, [batch_id, error, batch],
            { "cannot finish " ["batch {batch_id}: {error}" or "a batch"] };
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
        REPLY_OVERDUE: "reply_overdue", Warn, [queue, msg_id],
            "a --pipe process has printed no reply for 10 s after other output";
        NO_REPLY_YET: "no_reply_yet", Info, [queue, msg_id],
            "a --pipe command has never replied, and has had a message for 10 s";
        UNASKED: "unasked", Warn, [],
            "a --pipe process has printed a second reply, or an unfinished line after its reply";
    }
    "Traces" {
        INVALID_TRACE_HEADER: "invalid_trace_header", Warn, [queue, msg_id, header, id],
            { ["{queue}/{msg_id}: "] "the " ["{header}" or "trace"] " header is invalid and is ignored" };
        TELEMETRY_OMITTED: "telemetry_omitted", Warn, [queue, msg_id],
            "telemetry headers are omitted, because the headers are too large";
        TRACES: "traces", Warn, [], "an OpenTelemetry setting cannot be used";
        TRACES_LOST: "traces_lost", Warn, [], "spans cannot be sent to the collector";
        TRACES_BACK: "traces_back", Info, [], "spans are sent to the collector again";
    }
    // Only the packages log these events. `tests/it/docs/catalogs.rs` compares the names with their sources.
    "Python and TypeScript" {
        UNKNOWN_ARGUMENTS: "unknown_arguments", Warn, [queue, kind, msg_id, keys],
            "a payload has arguments or keys that its handler does not accept";
        KEYS_CHANGED: "keys_changed", Warn, [],
            "the keys of a Python dict arrive as strings, because no annotation restores them";
        ENQUEUE_DISCARDED: "enqueue_discarded", Warn, [],
            "a SQLAlchemy session has closed without a commit, and jobs were its only writes";
        GENERATOR_HANDLER: "generator_handler", Warn, [kind],
            "a TypeScript handler is a generator, which only middleware can run";
        RESULT_INVALID: "result_invalid", Warn, [queue, kind, msg_id, reason],
            "a job is done, but its return value cannot be stored";
        RESULT_REDUCED: "result_reduced", Warn, [], "Python has stored only a part of a result";
        STEP_FAILURE_SAVED_IN_THREAD: "step_failure_saved_in_thread", Warn, [step, queue, kind, msg_id],
            "a Python step outside the handler's thread has made a failure final";
        PRELOAD_CONNECTIONS: "preload_connections", Warn, [],
            "with `--preload`, the import has left connections that jobs cannot use (info if they may reconnect)";
        PRELOAD_THREADS: "preload_threads", Warn, [],
            "with `--preload`, the import has started threads that jobs lack (info unless a pool needs them)";
        PRELOAD_UNAVAILABLE: "preload_unavailable", Warn, [],
            "`--preload` cannot be used, so each process imports the application";
        LISTENER_UNFINISHED: "listener_unfinished", Warn, [],
            "a Node.js process with a SIGTERM listener has not ended within the grace period";
        IMPORT_FAILED: "import_failed", Error, [kind], "a Django worker cannot import a task";
        MIGRATION: "migration", Warn, [],
            "Python's `migrate` is blocked, has changed a setting, or has found one that the application does not declare";
    }
}
