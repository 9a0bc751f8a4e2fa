//! Filters that select messages and dead letters. Each builds the JSON object that the SQL functions take.

use std::fmt;

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::Result;
use crate::message::{BatchId, MessageId, payload};
use crate::sql::wire::Json;

/// Selects the messages to list, count, cancel or run now. Default: all queued messages.
///
/// A message must match every condition.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct MessageFilter(Map<String, Value>, Option<Box<RawValue>>);

impl MessageFilter {
    /// Creates a filter that matches all queued messages.
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches messages in this state. Call it repeatedly to match any of several states.
    ///
    /// A queued message is `ready`, `in_flight`, `delayed`, `retrying`, `waiting`, `exhausted` or `expired`. An archived
    /// message is `done` or `superseded`.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        let states = self.0.entry("state").or_insert_with(|| Value::Array(Vec::new()));
        if let Value::Array(states) = states {
            states.push(Value::String(state.into()));
        }
        self
    }

    /// Matches these ids.
    pub fn ids(self, ids: &[MessageId]) -> Self {
        self.with("msg_id", ids)
    }

    /// Matches queued messages that are not running for this reason, one of [`WAIT_REASONS`](crate::admin::WAIT_REASONS).
    pub fn wait_reason(self, reason: impl Into<String>) -> Self {
        self.with("wait_reason", reason.into())
    }

    /// Matches messages that are suspended on this step.
    pub fn step(self, name: impl Into<String>) -> Self {
        self.with("step", name.into())
    }

    /// Matches messages that are not due yet, which [`run_now_all`](crate::Queue::run_now_all) would make due.
    pub fn not_due(self) -> Self {
        self.with("is_due", false)
    }

    /// Matches messages with at least this many attempts.
    pub fn min_attempts(self, number: u32) -> Self {
        self.with("min_attempts", number)
    }

    /// Matches messages sent before this time. In a loop, pass its start time so that the loop terminates.
    pub fn sent_before(self, at: DateTime<Utc>) -> Self {
        self.with("sent_before", at.to_rfc3339())
    }

    /// Matches messages sent after this time.
    pub fn sent_after(self, at: DateTime<Utc>) -> Self {
        self.with("sent_after", at.to_rfc3339())
    }

    /// Matches the members of this batch.
    pub fn batch_id(self, id: BatchId) -> Self {
        self.with("batch_id", id)
    }

    /// Matches messages with this unique key.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        self.with("unique_key", key.into())
    }

    /// Matches messages in this group.
    pub fn group_key(self, key: impl Into<String>) -> Self {
        self.with("group_key", key.into())
    }

    /// Matches messages with this exclusive key.
    pub fn exclusive_key(self, key: impl Into<String>) -> Self {
        self.with("exclusive_key", key.into())
    }

    /// Matches messages whose last error has this class.
    pub fn error_class(self, class: impl Into<String>) -> Self {
        self.with("error_class", class.into())
    }

    /// Matches messages whose last error has this code.
    pub fn error_code(self, code: impl Into<String>) -> Self {
        self.with("error_code", code.into())
    }

    /// Matches messages whose last error message contains this text, ignoring case. The text must not be empty.
    pub fn error_contains(self, text: impl Into<String>) -> Self {
        self.with("error_contains", text.into())
    }

    /// Matches the messages in which [`Vtq::search`](crate::Vtq::search) finds this value.
    pub fn search(self, value: impl Into<String>) -> Self {
        self.with("search", value.into())
    }

    /// Matches messages with this header.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Value>) -> Self {
        add_header(&mut self.0, key.into(), value.into());
        self
    }

    /// Matches messages whose payload contains this JSON: the given keys of an object, or the given elements of an array.
    pub fn message_holds(mut self, part: Value) -> Self {
        self.1 = None;
        self.with("message", part)
    }

    /// Like [`message_holds`](Self::message_holds), but takes JSON text, whose numbers keep all their digits.
    pub fn message_holds_json(mut self, part: &RawValue) -> Self {
        self.0.remove("message");
        self.1 = Some(part.to_owned());
        self
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// The filter as the SQL functions take it.
    pub(crate) fn encode(&self) -> Result<Json<String>> {
        encode(&self.0, self.1.as_deref())
    }
}

/// Shows only the keys, because the values may be as sensitive as the messages.
impl fmt::Debug for MessageFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MessageFilter")
            .field(
                &self
                    .0
                    .keys()
                    .map(String::as_str)
                    .chain(self.1.as_ref().map(|_| "message"))
                    .collect::<Vec<_>>(),
            )
            .finish()
    }
}

/// Selects the dead letters to list, retry or purge. Default: all.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RedriveFilter(Map<String, Value>, Option<Box<RawValue>>);

impl RedriveFilter {
    /// Creates a filter that matches all dead letters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches dead letters with this reason, such as `worker_died`.
    pub fn reason(self, reason: impl Into<String>) -> Self {
        self.with("reason", reason.into())
    }

    /// Matches dead letters whose last error has this class.
    pub fn error_class(self, class: impl Into<String>) -> Self {
        self.with("error_class", class.into())
    }

    /// Matches dead letters whose last error has this code.
    pub fn error_code(self, code: impl Into<String>) -> Self {
        self.with("error_code", code.into())
    }

    /// Matches dead letters whose last error message contains this text in its first 1,000 characters, ignoring case.
    /// The text must not be empty.
    pub fn error_contains(self, text: impl Into<String>) -> Self {
        self.with("error_contains", text.into())
    }

    /// Matches the members of this batch.
    pub fn batch_id(self, id: BatchId) -> Self {
        self.with("batch_id", id)
    }

    /// Matches dead letters with this unique key.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        self.with("unique_key", key.into())
    }

    /// Matches dead letters in this group.
    pub fn group_key(self, key: impl Into<String>) -> Self {
        self.with("group_key", key.into())
    }

    /// Matches dead letters with this exclusive key.
    pub fn exclusive_key(self, key: impl Into<String>) -> Self {
        self.with("exclusive_key", key.into())
    }

    /// Matches dead letters with at least this many attempts since they were sent or last redriven.
    pub fn min_attempts(self, number: u32) -> Self {
        self.with("min_attempts", number)
    }

    /// Matches dead letters with this [`Cause::cause`](crate::admin::Cause::cause).
    pub fn cause(self, cause: impl Into<String>) -> Self {
        self.with("cause", cause.into())
    }

    /// Matches these ids.
    pub fn ids(self, ids: &[MessageId]) -> Self {
        self.with("msg_id", ids)
    }

    /// Matches dead letters whose payload contains this JSON: the given keys of an object, or the given elements of an
    /// array.
    pub fn message_holds(mut self, part: Value) -> Self {
        self.1 = None;
        self.with("message", part)
    }

    /// Like [`message_holds`](Self::message_holds), but takes JSON text, whose numbers keep all their digits.
    pub fn message_holds_json(mut self, part: &RawValue) -> Self {
        self.0.remove("message");
        self.1 = Some(part.to_owned());
        self
    }

    /// Matches the dead letters in which [`Vtq::search`](crate::Vtq::search) finds this value.
    pub fn search(self, value: impl Into<String>) -> Self {
        self.with("search", value.into())
    }

    /// Matches dead letters with this header.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Value>) -> Self {
        add_header(&mut self.0, key.into(), value.into());
        self
    }

    /// Matches messages dead-lettered before this time. In a loop, pass its start time so that the loop terminates.
    pub fn dead_before(self, at: DateTime<Utc>) -> Self {
        self.with("dead_before", at.to_rfc3339())
    }

    /// Matches messages dead-lettered after this time.
    pub fn dead_after(self, at: DateTime<Utc>) -> Self {
        self.with("dead_after", at.to_rfc3339())
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// The filter as the SQL functions take it.
    pub(crate) fn encode(&self) -> Result<Json<String>> {
        encode(&self.0, self.1.as_deref())
    }
}

fn encode(conditions: &Map<String, Value>, message: Option<&RawValue>) -> Result<Json<String>> {
    #[derive(Serialize)]
    struct Filter<'a> {
        #[serde(flatten)]
        conditions: &'a Map<String, Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<&'a RawValue>,
    }
    payload::encode("filter", &Filter { conditions, message }).map(Json)
}

fn add_header(filter: &mut Map<String, Value>, key: String, value: Value) {
    filter.entry("headers").or_insert_with(|| Map::new().into())[key] = value;
}
