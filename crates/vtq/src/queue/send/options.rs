//! The options of a send.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::{Map, Value};

use super::key::{Keys, OnConflict, UniqueScope, UniqueUntil};
use crate::error::Result;
use crate::message::{BatchId, payload};
use crate::queue::backoff::Backoff;

/// Options for a send. Unset options come from the [job type](crate::Job::send_defaults), or else from the queue.
///
/// `Debug` shows the number of headers, but not their contents.
#[derive(derive_more::Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct SendOptions {
    #[debug("{}", headers.len())]
    pub(crate) headers: Map<String, Value>,
    pub(crate) delay: Option<Duration>,
    pub(super) visible_at: Option<DateTime<Utc>>,
    pub(crate) priority: Option<i16>,
    pub(crate) max_attempts: Option<u16>,
    pub(super) backoff: Option<Value>,
    pub(super) timeout: Option<Option<Duration>>,
    pub(super) expires_at: Option<DateTime<Utc>>,
    pub(super) retry_until: Option<DateTime<Utc>>,
    pub(crate) keys: Keys,
    pub(super) unique_scope: Option<UniqueScope>,
    pub(super) unique_until: Option<UniqueUntil>,
    pub(super) unique_for: Option<Duration>,
    pub(super) on_conflict: Option<OnConflict>,
    pub(super) max_wait: Option<Duration>,
    pub(super) batch_id: Option<BatchId>,
    pub(crate) keep_result: Option<Duration>,
}

impl SendOptions {
    /// Creates an empty set of options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a header. Keys that start with `vtq_` are rejected, except [`KIND_HEADER`](crate::KIND_HEADER).
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Replaces all headers.
    pub fn headers(mut self, headers: Map<String, Value>) -> Self {
        self.headers = headers;
        self
    }

    /// Delays the message by up to 36500 days. Default: no delay.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Makes the message due at this time, or immediately if the time has passed. It cannot be combined with a delay.
    pub fn visible_at(mut self, visible_at: DateTime<Utc>) -> Self {
        self.visible_at = Some(visible_at);
        self
    }

    /// Sets the priority. Default: 0, or the queue's last level if it has no level 0.
    pub fn priority(mut self, priority: i16) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the maximum number of attempts, including the first, 1 to 32767. Default: the queue's.
    pub fn max_attempts(mut self, max_attempts: u16) -> Self {
        self.max_attempts = Some(max_attempts);
        self
    }

    /// Sets the backoff of this message. Default: the queue's.
    pub fn backoff(self, backoff: Backoff) -> Self {
        self.backoff_json(backoff.json())
    }

    /// Sets the backoff in the JSON form of `vtq.send`. For the CLI.
    #[doc(hidden)]
    pub fn backoff_json(mut self, backoff: Value) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// Sets the time limit of one attempt, or `None` for no limit. Default: the queue's.
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.timeout = Some(timeout.into());
        self
    }

    /// Prevents the message from starting after this time.
    pub fn expires_at(mut self, expires_at: DateTime<Utc>) -> Self {
        self.expires_at = Some(expires_at);
        self
    }

    /// Prevents retries after this time, which must be later than the message's due time.
    pub fn retry_until(mut self, retry_until: DateTime<Utc>) -> Self {
        self.retry_until = Some(retry_until);
        self
    }

    /// Sets a unique key of 1 to 1024 bytes. At most one queued message can hold the key.
    ///
    /// In a batch, it applies to each message that has no unique key. [`on_conflict`](Self::on_conflict) controls how
    /// conflicts are handled, and [`Queue::send_report`](crate::Queue::send_report) reports them.
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.keys.unique = Some(key.into());
        self
    }

    /// Sets the messages to which the unique key applies. Default: [`Kind`](UniqueScope::Kind).
    pub fn unique_scope(mut self, scope: UniqueScope) -> Self {
        self.unique_scope = Some(scope);
        self
    }

    /// Sets when the unique key is released. Default: [`Done`](UniqueUntil::Done), or [`Started`](UniqueUntil::Started)
    /// with [`OnConflict::Replace`].
    pub fn unique_until(mut self, until: UniqueUntil) -> Self {
        self.unique_until = Some(until);
        self
    }

    /// Retains the unique key for this long after the message succeeds, up to 36500 days.
    pub fn unique_for(mut self, duration: Duration) -> Self {
        self.unique_for = Some(duration);
        self
    }

    /// Sets the policy for a unique key that is in use. Default: [`Skip`](OnConflict::Skip).
    pub fn on_conflict(mut self, on_conflict: OnConflict) -> Self {
        self.on_conflict = Some(on_conflict);
        self
    }

    /// Limits how long later sends can postpone the message, measured from its first send.
    ///
    /// It requires [`OnConflict::Replace`] and a delay, and must not be shorter than the delay. Default: no limit.
    pub fn max_wait(mut self, duration: Duration) -> Self {
        self.max_wait = Some(duration);
        self
    }

    /// Adds the message to a group. The messages of a group run one at a time, in order.
    pub fn group_key(mut self, key: impl Into<String>) -> Self {
        self.keys.group = Some(key.into());
        self
    }

    /// Sets an exclusive key. At most [`exclusive_limit`](crate::QueueOptions::exclusive_limit) messages with the same
    /// key run concurrently, in any order. It cannot be combined with a group.
    pub fn exclusive_key(mut self, key: impl Into<String>) -> Self {
        self.keys.exclusive = Some(key.into());
        self
    }

    /// Adds the message to a [batch](crate::batch), unless its unique key is in use.
    ///
    /// The send fails with [`Refused`](crate::ErrorKind::Refused) if the batch has ended or was cancelled. With shards, the
    /// message goes to the batch's shard, and its keys must belong to that shard.
    pub fn batch_id(mut self, id: BatchId) -> Self {
        self.batch_id = Some(id);
        self
    }

    /// Asks for the message's [result](crate::results), and keeps it for this long after the message has ended, from 1
    /// second to 365 days. Default: no result.
    ///
    /// If the unique key is in use, the request applies to the message that has it.
    pub fn keep_result(mut self, duration: Duration) -> Self {
        self.keep_result = Some(duration);
        self
    }

    /// Adds the defaults that these options do not override.
    pub(crate) fn or(self, defaults: Self) -> Self {
        let mut headers = defaults.headers;
        headers.extend(self.headers);
        // A message cannot have both.
        let (delay, visible_at) = match (self.delay, self.visible_at) {
            (None, None) => (defaults.delay, defaults.visible_at),
            given => given,
        };
        let on_conflict = self.on_conflict.or(defaults.on_conflict);
        let is_debounced = on_conflict == Some(OnConflict::Replace) && delay.is_some();
        Self {
            headers,
            delay,
            visible_at,
            priority: self.priority.or(defaults.priority),
            max_attempts: self.max_attempts.or(defaults.max_attempts),
            backoff: self.backoff.or(defaults.backoff),
            timeout: self.timeout.or(defaults.timeout),
            expires_at: self.expires_at.or(defaults.expires_at),
            retry_until: self.retry_until.or(defaults.retry_until),
            keys: self.keys.or(defaults.keys),
            unique_scope: self.unique_scope.or(defaults.unique_scope),
            unique_until: self.unique_until.or(defaults.unique_until),
            unique_for: self.unique_for.or(defaults.unique_for),
            on_conflict,
            max_wait: self.max_wait.or(defaults.max_wait.filter(|_| is_debounced)),
            batch_id: self.batch_id.or(defaults.batch_id),
            keep_result: self.keep_result.or(defaults.keep_result),
        }
    }

    /// Removes the options that the database rejects if no message has a unique key.
    pub(crate) fn remove_unique_options(&mut self) {
        (self.unique_scope, self.unique_until, self.unique_for) = (None, None, None);
        (self.on_conflict, self.max_wait) = (None, None);
    }

    /// Returns whether the per-queue send functions accept all of these options.
    pub(super) fn is_plain(&self) -> bool {
        let durations = [self.unique_for, self.max_wait, self.keep_result];
        [&self.keys.unique, &self.keys.group, &self.keys.exclusive].iter().all(|key| key.is_none())
            && durations.iter().all(Option::is_none)
            && self.retry_until.is_none()
            && self.unique_scope.is_none()
            && self.unique_until.is_none()
            && self.on_conflict.is_none()
            && self.batch_id.is_none()
    }

    pub(super) fn encoded_policy(&self) -> Result<Option<String>> {
        payload::encode_unless_empty("policy", &self.policy())
    }

    /// Returns the backoff and the timeout as the `policy` argument of `vtq.send`.
    pub(crate) fn policy(&self) -> Map<String, Value> {
        let mut policy = Map::new();
        if let Some(backoff) = &self.backoff {
            policy.insert("backoff".into(), backoff.clone());
        }
        if let Some(timeout) = self.timeout {
            policy.insert("timeout".into(), timeout.map(|limit| limit.as_secs_f64()).into());
        }
        policy
    }
}
