//! The options of a queue.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::error::Result;
use crate::message::payload;
use crate::queue::backoff::Backoff;
use crate::sql::wire::Json;

/// The options of a queue. Unset options use the defaults.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct QueueOptions(pub(crate) Map<String, Value>);

/// The policy for acknowledged messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnAck {
    /// Move the message to the queue's archive, which is partitioned by day.
    Archive,
    /// Delete the message.
    Delete,
}

/// The policy for a group when one of its messages is dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupOnDead {
    /// Continue with the next message.
    Continue,
    /// Pause the group until the dead letter is retried or purged.
    Pause,
}

/// A rate limit. It is a token bucket of size `limit` that refills evenly over `interval`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The number of messages, 1 to 1000000.
    pub limit: u32,
    /// The period, 1 ms to 365 days.
    pub interval: Duration,
}

impl Rate {
    fn json(self) -> Value {
        json!({"limit": self.limit, "interval": self.interval.as_secs_f64()})
    }
}

/// Whether a call created the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Created {
    /// The queue was created.
    New,
    /// The queue already existed with the same options. Any missing tables were recreated.
    Existing,
}

impl QueueOptions {
    /// The options that name a queue for notices. For the CLI.
    #[doc(hidden)]
    pub const NOTICES: [&'static str; 2] = ["on_dead", "on_redrive"];

    /// Formats a long list of priorities as the range that it is, like `vtq.settings`. For the CLI and the web UI.
    #[doc(hidden)]
    pub fn priority_range(priorities: &[Value]) -> Option<String> {
        const MAX_LISTED: usize = 16;
        let (first, last) = (priorities.first()?, priorities.last()?);
        (priorities.len() > MAX_LISTED).then(|| format!("{first}..{last}"))
    }

    /// Creates an empty set of options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates options from their SQL names and JSON values. The database validates them.
    pub fn from_json(options: Map<String, Value>) -> Self {
        Self(options)
    }

    /// Sets how long a read hides a message, 1 ms to 12 h. Default: 30 s.
    pub fn visibility_timeout(self, duration: Duration) -> Self {
        self.with("visibility_timeout", duration.as_secs_f64())
    }

    /// Sets the maximum number of attempts, including the first, 1 to 32767. Default: 10.
    pub fn max_attempts(self, max_attempts: u16) -> Self {
        self.with("max_attempts", max_attempts)
    }

    /// Sets the backoff. Default: exponential from 5 s to 300 s, with ±15% jitter.
    pub fn backoff(self, backoff: &Backoff) -> Self {
        self.with("backoff", backoff.json())
    }

    /// Sets the time limit of one attempt, or `None` for no limit. Default: 15 min.
    pub fn timeout(self, timeout: impl Into<Option<Duration>>) -> Self {
        self.with("timeout", timeout.into().map(|limit| limit.as_secs_f64()))
    }

    /// Sets whether acknowledged messages are archived or deleted. Default: archived.
    pub fn on_ack(self, on_ack: OnAck) -> Self {
        self.with("on_ack", if on_ack == OnAck::Archive { "archive" } else { "delete" })
    }

    /// Sets how long archived messages are kept, or `None` to keep them indefinitely. Default: 7 days.
    pub fn archive_retention(self, duration: impl Into<Option<Duration>>) -> Self {
        self.with("archive_retention", duration.into().map(|duration| duration.as_secs_f64()))
    }

    /// Sets how long attempts are kept, or `None` to keep them indefinitely. Default: 30 days.
    pub fn attempts_retention(self, duration: impl Into<Option<Duration>>) -> Self {
        self.with("attempts_retention", duration.into().map(|duration| duration.as_secs_f64()))
    }

    /// Sets how long dead letters are kept, or `None` to keep them indefinitely. Default: `None`.
    pub fn dlq_retention(self, duration: impl Into<Option<Duration>>) -> Self {
        self.with("dlq_retention", duration.into().map(|duration| duration.as_secs_f64()))
    }

    /// Sets the priority levels, in delivery order: up to 16 numbers, or a range of up to 256 such as `(-100..=100).rev()`.
    /// Default: only 0.
    pub fn priorities(self, priorities: impl IntoIterator<Item = i16>) -> Self {
        self.with("priorities", priorities.into_iter().collect::<Vec<_>>())
    }

    /// Sets how many messages with the same exclusive key can run concurrently, 1 to 10000. Default: 1.
    pub fn exclusive_limit(self, limit: u32) -> Self {
        self.with("exclusive_limit", limit)
    }

    /// Sets the policy for a group when one of its messages is dead-lettered. Default: [`GroupOnDead::Continue`].
    pub fn group_on_dead(self, group_on_dead: GroupOnDead) -> Self {
        let word = if group_on_dead == GroupOnDead::Continue { "continue" } else { "pause" };
        self.with("group_on_dead", word)
    }

    /// Sets a queue that receives a notification for each dead-lettered message. With `every`, it receives one per cause
    /// in that period. Default: none.
    pub fn on_dead(self, queue: impl Into<String>, every: Option<Duration>) -> Self {
        let queue = queue.into();
        match every {
            Some(every) => self.with("on_dead", json!({ "queue": queue, "every": every.as_secs_f64() })),
            None => self.with("on_dead", queue),
        }
    }

    /// As [`on_dead`](Self::on_dead), but each notification also has the text for a webhook of Slack or Discord.
    pub fn on_dead_for_chat(self, queue: impl Into<String>, every: Option<Duration>) -> Self {
        let mut value = json!({ "queue": queue.into(), "chat": true });
        if let Some(every) = every {
            value["every"] = every.as_secs_f64().into();
        }
        self.with("on_dead", value)
    }

    /// Sets a queue that receives a notification for each dead letter that is retried. With `every`, it receives one per
    /// cause in that period. Default: none.
    pub fn on_redrive(self, queue: impl Into<String>, every: Option<Duration>) -> Self {
        let queue = queue.into();
        match every {
            Some(every) => self.with("on_redrive", json!({ "queue": queue, "every": every.as_secs_f64() })),
            None => self.with("on_redrive", queue),
        }
    }

    /// Sets after how many consecutive deliveries that never started a message is dead-lettered, 1 to 32767. They also
    /// count toward the maximum attempts. Default: 5.
    pub fn max_unstarted(self, max_unstarted: u16) -> Self {
        self.with("max_unstarted", max_unstarted)
    }

    /// Sets how many messages can run concurrently across all workers, 1 to 1000000. Default: `None`, for no limit.
    pub fn max_in_flight(self, limit: impl Into<Option<u32>>) -> Self {
        self.with("max_in_flight", limit.into())
    }

    /// Limits the delivery rate of the queue. Default: `None`, for no limit.
    pub fn rate(self, rate: impl Into<Option<Rate>>) -> Self {
        self.with("rate", rate.into().map(Rate::json))
    }

    /// Limits the delivery rate of each group or exclusive key. Default: `None`, for no limit.
    pub fn key_rate(self, rate: impl Into<Option<Rate>>) -> Self {
        self.with("key_rate", rate.into().map(Rate::json))
    }

    /// Sets how long a message can be ready before it overtakes higher priorities in one read of four. `None` disables aging.
    /// Default: 1 h.
    pub fn aging(self, duration: impl Into<Option<Duration>>) -> Self {
        self.with("aging", duration.into().map(|duration| duration.as_secs_f64()))
    }

    /// Makes the queue's main table unlogged. This is faster, but a server crash empties the table. Default: false.
    pub fn unlogged(self, unlogged: bool) -> Self {
        self.with("unlogged", unlogged)
    }

    /// Enables or disables the circuit breaker in all workers of the queue. Default: true.
    pub fn circuit_breaker(self, enabled: bool) -> Self {
        self.with("circuit_breaker", enabled)
    }

    /// Lets maintenance truncate and refill a bloated queue table. A backup that runs concurrently can then miss all of
    /// the queue's messages. Default: false.
    pub fn compaction(self, enabled: bool) -> Self {
        self.with("compaction", enabled)
    }

    /// Allows or suspends automatic DDL: creating and dropping archive partitions, and compaction. By default it is allowed,
    /// but an archive in a logical publication keeps its partitions.
    pub fn auto_ddl(self, enabled: bool) -> Self {
        self.with("auto_ddl", enabled)
    }

    /// Resets an option, such as `max_attempts`, to the default for all queues or else the built-in one.
    pub fn reset(self, option: &str) -> Self {
        // These are reset with null, because `default` is a valid queue name.
        let value = if Self::NOTICES.contains(&option) { Value::Null } else { "default".into() };
        self.with(option, value)
    }

    /// Returns the options as the SQL functions take them.
    pub(crate) fn encode(&self) -> Result<Json<String>> {
        payload::encode("options", &self.0).map(Json)
    }

    fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.into(), value.into());
        self
    }
}
