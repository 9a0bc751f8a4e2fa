//! Filters that select messages and dead letters. Each builds the JSON object that the SQL functions take.

use std::fmt;

use chrono::{DateTime, Utc};
use serde_json::{Map, Value};

use crate::error::Result;
use crate::message::{MessageId, payload};
use crate::sql::wire::Json;

/// Which messages of a queue: to list, to count, to cancel, to run now. Default: all live ones.
///
/// A message has to fit all that was asked for.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct MessageFilter(Map<String, Value>);

impl MessageFilter {
    /// Starts with all live messages.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes only those in this state; called again, those in any of the states.
    ///
    /// Live ones are `ready`, `in_flight`, `delayed`, `retrying`, `waiting`, `exhausted` or `expired`, archived ones `done` or
    /// `superseded`.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        let states = self.0.entry("state").or_insert_with(|| Value::Array(Vec::new()));
        if let Value::Array(states) = states {
            states.push(Value::String(state.into()));
        }
        self
    }

    /// Takes only these.
    pub fn ids(self, ids: &[MessageId]) -> Self {
        self.with("msg_id", ids)
    }

    /// Takes only those whose time has not come: what [`run_now_all`](crate::Queue::run_now_all) makes due.
    pub fn not_due(self) -> Self {
        self.with("is_due", false)
    }

    /// Takes only those that have had so many attempts, or more.
    pub fn min_attempts(self, number: u32) -> Self {
        self.with("min_attempts", number)
    }

    /// Takes only those that were sent before this instant. A loop that acts gives the instant of its start, so that it
    /// ends.
    pub fn sent_before(self, at: DateTime<Utc>) -> Self {
        self.with("sent_before", at.to_rfc3339())
    }

    /// Takes only those that were sent after this instant.
    pub fn sent_after(self, at: DateTime<Utc>) -> Self {
        self.with("sent_after", at.to_rfc3339())
    }

    /// Takes only those with this unique key.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        self.with("unique_key", key.into())
    }

    /// Takes only those of this group.
    pub fn group_key(self, key: impl Into<String>) -> Self {
        self.with("group_key", key.into())
    }

    /// Takes only those with this exclusive key. The archive does not know it.
    pub fn exclusive_key(self, key: impl Into<String>) -> Self {
        self.with("exclusive_key", key.into())
    }

    /// Takes only those whose last error has this class.
    pub fn error_class(self, class: impl Into<String>) -> Self {
        self.with("error_class", class.into())
    }

    /// Takes only those whose last error has this code.
    pub fn error_code(self, code: impl Into<String>) -> Self {
        self.with("error_code", code.into())
    }

    /// Takes only those with this header.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Value>) -> Self {
        add_header(&mut self.0, key.into(), value.into());
        self
    }

    /// Takes only those whose message holds this JSON: of an object the keys that are given, of an array the elements.
    pub fn message_holds(self, part: Value) -> Self {
        self.with("message", part)
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// The filter as the SQL functions take it.
    pub(crate) fn encode(&self) -> Result<Json<String>> {
        payload::encode("filter", &self.0).map(Json)
    }
}

/// Shows only the keys, because the values may be as sensitive as the messages.
impl fmt::Debug for MessageFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MessageFilter").field(&self.0.keys().collect::<Vec<_>>()).finish()
    }
}

/// Which dead letters: to list, to redrive, to purge. Default: all.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RedriveFilter(Map<String, Value>);

impl RedriveFilter {
    /// Starts with all dead letters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes only those that died for this reason, such as `worker_died`.
    pub fn reason(self, reason: impl Into<String>) -> Self {
        self.with("reason", reason.into())
    }

    /// Takes only those whose last error has this class.
    pub fn error_class(self, class: impl Into<String>) -> Self {
        self.with("error_class", class.into())
    }

    /// Takes only those whose last error has this code.
    pub fn error_code(self, code: impl Into<String>) -> Self {
        self.with("error_code", code.into())
    }

    /// Takes only those with this unique key.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        self.with("unique_key", key.into())
    }

    /// Takes only those of this group.
    pub fn group_key(self, key: impl Into<String>) -> Self {
        self.with("group_key", key.into())
    }

    /// Takes only those with this exclusive key.
    pub fn exclusive_key(self, key: impl Into<String>) -> Self {
        self.with("exclusive_key", key.into())
    }

    /// Takes only those that have had so many attempts since they were sent or redriven, or more.
    pub fn min_attempts(self, number: u32) -> Self {
        self.with("min_attempts", number)
    }

    /// Takes only those that died of this, as [`Cause::cause`](crate::Cause::cause) names it.
    pub fn cause(self, cause: impl Into<String>) -> Self {
        self.with("cause", cause.into())
    }

    /// Takes only these.
    pub fn ids(self, ids: &[MessageId]) -> Self {
        self.with("msg_id", ids)
    }

    /// Takes only those whose message holds this JSON: of an object the keys that are given, of an array the elements.
    pub fn message_holds(self, part: Value) -> Self {
        self.with("message", part)
    }

    /// Takes only those with this header.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Value>) -> Self {
        add_header(&mut self.0, key.into(), value.into());
        self
    }

    /// Takes only those that died before this instant. A loop that redrives gives the instant of its start, so that it
    /// ends.
    pub fn dead_before(self, at: DateTime<Utc>) -> Self {
        self.with("dead_before", at.to_rfc3339())
    }

    /// Takes only those that died after this instant.
    pub fn dead_after(self, at: DateTime<Utc>) -> Self {
        self.with("dead_after", at.to_rfc3339())
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// The filter as the SQL functions take it.
    pub(crate) fn encode(&self) -> Result<Json<String>> {
        payload::encode("filter", &self.0).map(Json)
    }
}

fn add_header(filter: &mut Map<String, Value>, key: String, value: Value) {
    filter.entry("headers").or_insert_with(|| Map::new().into())[key] = value;
}
