//! The frames of the worker protocol. See `docs/internals/protocol.md`.

use std::borrow::Cow;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A frame for a handler process.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(super) enum Outbound<'a> {
    Ready {
        protocol: u32,
        worker_id: &'a str,
    },
    Job(Job<'a>),
    Cancel {
        id: u64,
        cause: &'static str,
    },
    Outcome(Recorded<'a>),
    Log {
        id: u64,
        time: DateTime<Utc>,
        level: &'static str,
        event: &'static str,
        text: &'a str,
        fields: &'a Map<String, Value>,
    },
    Marker {
        path: &'a str,
    },
    Ping,
    Stopping {
        grace_ms: u128,
    },
    Stopped {
        done: u64,
        retried: u64,
        dead: u64,
        released: u64,
        interrupted: u64,
    },
    Error {
        message: &'a str,
    },
}

/// An attempt. The message ID and the headers are strings, so that no JSON parser rounds their numbers.
#[derive(Serialize)]
pub(super) struct Job<'a> {
    pub(super) id: u64,
    pub(super) queue: &'a str,
    pub(super) kind: &'a str,
    pub(super) msg_id: String,
    pub(super) read_ct: i32,
    pub(super) attempt: i32,
    pub(super) max_attempts: i32,
    pub(super) holder: i32,
    pub(super) shard: usize,
    pub(super) wants_result: bool,
    pub(super) enqueued_at: DateTime<Utc>,
    pub(super) headers: Option<&'a str>,
    #[serde(flatten)]
    pub(super) limit: Option<Limit>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) revocable: bool,
}

/// How many jobs of a worker pool a process that holds spares may run at once.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Limit {
    /// Counted from 1. It is also the position of the pool's word in the marker.
    pub(super) pool: usize,
    pub(super) slots: usize,
}

/// What the database has recorded for an attempt.
#[derive(Serialize)]
pub(super) struct Recorded<'a> {
    #[serde(flatten)]
    pub(super) job: Job<'a>,
    /// The ID of the `job` frame, if this process has received it.
    pub(super) job_id: Option<u64>,
    pub(super) outcome: &'static str,
    pub(super) error: Option<&'a Error>,
}

/// Why an attempt has failed.
#[derive(Debug, Serialize)]
pub(super) struct Error {
    pub(super) class: String,
    pub(super) message: String,
}

/// The routing keys of a frame from a handler process. The rest of a result is a `--pipe` reply.
#[derive(Deserialize)]
pub(super) struct Inbound<'a> {
    #[serde(borrow)]
    pub(super) r#type: Cow<'a, str>,
    pub(super) id: Option<u64>,
    pub(super) request: Option<u64>,
    #[serde(default, rename = "on")]
    pub(super) runs_on: RunsOn,
}

/// The result of binding a fixed address.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Address {
    Bound { address: String },
    InUse { address: String },
}

/// Where a handler was at its timeout.
#[derive(Deserialize)]
pub(super) struct Stack {
    pub(super) detail: String,
}

/// The error that is about to end a process.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Fatal {
    pub(super) error: FatalError,
    /// Set for an `EADDRINUSE`.
    pub(super) address: Option<String>,
}

/// The message and the detail may quote a payload, so they are never logged.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct FatalError {
    pub(super) class: Option<String>,
    pub(super) message: Option<String>,
    pub(super) detail: Option<String>,
}

/// What a handler needs to make progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RunsOn {
    /// Only its own thread.
    Thread,
    /// The event loop, which it blocks until the process says otherwise.
    Stack,
    /// The event loop.
    #[default]
    #[serde(other)]
    Loop,
}
