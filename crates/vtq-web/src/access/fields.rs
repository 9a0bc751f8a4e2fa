//! Decides who may see each field. This is the only list of that kind: the web UI, the API and MCP all use it.

/// A kind of text that an application has stored. Seeing it needs the scope `read` for its queue, and is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    /// A payload, a part or a preview of it, or the name of one of its keys. Also the value of a step.
    Payload,
    Headers,
    Result,
    ProgressNote,
    /// A unique, group or exclusive key, or the name of a step.
    Key,
    /// An error's message, detail or stack trace, or the reason for a deferral.
    Error,
}

impl Field {
    /// The action under which the audit log records a view.
    pub(super) fn action(self) -> &'static str {
        match self {
            Self::Payload | Self::Headers | Self::Result | Self::ProgressNote => "view_payload",
            Self::Key | Self::Error => "view_error",
        }
    }
}

/// Who may see the value of a key in a JSON document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// The scope `view` is enough. Each key inside the value has its own class.
    Public,
    /// The scope `view` is enough for the value and everything inside it.
    Settings,
    Stored(Field),
    /// A sentence that may quote the stored text in the same document.
    Explanation,
}

/// The keys that never contain stored text. `parent.key` applies only inside that object or list.
#[rustfmt::skip]
const PUBLIC: &[&str] = &[
    // Objects and lists.
    "attempts", "causes", "circuit_breaker", "dead_letter", "dead_letters", "findings", "health", "holder", "messages",
    "outage", "progress", "queues", "schedules", "steps", "waits_for", "workers",
    // Names and identifiers.
    "batch_id", "cause", "example", "host", "kind", "last_msg_id", "msg_id", "pid", "queue", "schedule", "shard", "source",
    "source_queue", "superseded_by", "version", "worker", "worker_id",
    // States and outcomes.
    "error_class", "error_code", "is_paused", "is_waiting", "last_error_class", "outcome", "partially_paused", "state", "where",
    "is_unsaved", "stays_after_retry", "step_kind", "wait_reason",
    "causes.reason", "causes.why", "dead_letter.reason", "dead_letters.reason",
    "operation", "operation.act", "operation.began_at", "operation.is_alone", "operation.kept_until", "operation.role",
    "operation.sent_to", "operation.verb",
    "failing_kinds", "failing_kinds.done", "failing_kinds.failed",
    // Counts.
    "ahead", "attempt", "dead", "delayed", "died", "done_last_minute", "error_attempt", "expired", "heartbeat_age_s",
    "in_flight", "letters", "max_attempts", "oldest_ready_s", "percent", "priority", "read_ct", "ready", "redrives",
    "failed_tries", "retrying", "sent", "skipped", "waiting",
    // Times.
    "archived_at", "at", "dead_lettered_at", "ended_at", "enqueued_at", "error_recorded_at", "expires_at", "first_dead_at",
    "first_enqueued_at", "heartbeat_at", "last_claim_at", "last_dead_at", "last_tick_at", "next_at", "opened_at",
    "outage.from", "outage.to", "ready_at", "reported_at", "retry_until", "since", "started_at", "until", "visible_at", "vt",
    "created_at", "due_at",
    // What vtq or an operator has written.
    "batch", "cron", "findings.code", "findings.object", "findings.remedy", "findings.says", "findings.severity",
    "health.detail", "pause_reason", "queues.error", "schedules.error", "timezone",
];

/// Classifies a key of the object that is the value of `parent`, or an item of it. An unknown key counts as a payload.
pub(super) fn classify(parent: &str, key: &str) -> Class {
    let matches = |name: &&str| name.split_once('.').map_or(*name == key, |pair| pair == (parent, key));
    match key {
        _ if PUBLIC.iter().any(matches) => Class::Public,
        "options" | "policy" | "shard_differences" => Class::Settings,
        "why" => Class::Explanation,
        "unique_key" | "group_key" | "exclusive_key" | "key" | "step" => Class::Stored(Field::Key),
        "name" if matches!(parent, "steps" | "waits_for") => Class::Stored(Field::Key),
        "backtrace" | "error" | "error_detail" | "error_message" | "last_error" | "reason" => {
            Class::Stored(Field::Error)
        }
        "note" => Class::Stored(Field::ProgressNote),
        _ => Class::Stored(Field::Payload),
    }
}
