//! Publish and subscribe.
//!
//! A queue subscribes to a topic pattern with [`Vtq::subscribe`]. [`Vtq::publish`] then sends a copy of a message to every
//! queue whose pattern matches the topic.

use std::slice::from_ref;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::{Map, Value};
use tokio_postgres::GenericClient;

use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::job::messages::Sender;
use crate::message::{Message, payload};
use crate::name::QueueName;
use crate::queue::backoff::Backoff;
use crate::queue::on::VtqOn;
use crate::queue::options::Created;
pub use crate::queue::send::publish::Published;
use crate::queue::send::publish::publish;
use crate::queue::send::spread::to_one_shard;
use crate::queue::send::{Outgoing, SendOptions};
use crate::shards::merge::{listed, merged};
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::sql::wire::Json;

/// A queue's subscription to a topic pattern. The queue, the pattern and the kind identify it.
#[derive(Debug, Clone)]
pub struct Subscription {
    queue: String,
    pattern: String,
    kind: Option<String>,
    priority: Option<i16>,
    max_attempts: Option<u16>,
    policy: Map<String, Value>,
    /// Why its job type cannot have a subscription.
    problem: Option<String>,
}

impl Subscription {
    /// Creates a subscription. In the pattern, `*` matches one word of a topic, and `#` matches one or more words.
    pub fn new(queue: impl Into<String>, pattern: impl Into<String>) -> Self {
        let (queue, pattern) = (queue.into(), pattern.into());
        Self {
            queue,
            pattern,
            kind: None,
            priority: None,
            max_attempts: None,
            policy: Map::new(),
            problem: None,
        }
    }

    /// Creates a subscription that runs each published message as a job of this type.
    ///
    /// It has the attempts, the backoff, the timeout and the priority that the type [declares](Job::send_defaults).
    /// [`Vtq::subscribe`] rejects any other default, and a type that implements [`Job::job_keys`].
    pub fn job<J: Job>(pattern: impl Into<String>) -> Self {
        let subscription = Self { kind: J::KIND.map(str::to_owned), ..Self::new(J::QUEUE, pattern) };
        match Sender::Subscription.options::<J>(None) {
            Ok(declared) => Self {
                priority: declared.priority,
                max_attempts: declared.max_attempts,
                policy: declared.policy(),
                ..subscription
            },
            Err(error) => Self { problem: Some(error.to_string()), ..subscription },
        }
    }

    /// Sets the [job kind](Job::KIND) of the copies. A queue gets one copy per kind. Default: the published kind.
    pub fn kind(mut self, kind: impl Into<String>) -> Self {
        self.kind = Some(kind.into());
        self
    }

    /// Sets the priority of the copies. Default: 0, or the queue's last level if it has no level 0.
    pub fn priority(mut self, priority: i16) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the maximum number of attempts, including the first, 1 to 32767. Default: the queue's.
    pub fn max_attempts(mut self, max_attempts: u16) -> Self {
        self.max_attempts = Some(max_attempts);
        self
    }

    /// Sets the backoff of the copies. Default: the queue's.
    pub fn backoff(mut self, backoff: &Backoff) -> Self {
        self.policy.insert("backoff".into(), backoff.json());
        self
    }

    /// Sets the time limit of one attempt, or `None` for no limit. Default: the queue's.
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.policy.insert("timeout".into(), timeout.into().map(|limit| limit.as_secs_f64()).into());
        self
    }

    /// Replaces the backoff and the timeout with the `policy` argument of `vtq.subscribe`. For the CLI.
    #[doc(hidden)]
    pub fn policy(mut self, policy: Map<String, Value>) -> Self {
        self.policy = policy;
        self
    }
}

/// A stored subscription.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct SubscriptionInfo {
    /// The queue that receives the copies.
    pub queue: String,
    /// The topic pattern.
    pub pattern: String,
    /// The job kind of the copies, if the subscription sets one.
    pub kind: Option<String>,
    /// The priority of the copies, if the subscription sets one.
    pub priority: Option<i32>,
    /// The attempt limit of the copies, if the subscription sets one.
    pub max_attempts: Option<i32>,
    /// The backoff and the timeout of the copies, as the `policy` argument of `vtq.send`.
    pub policy: Option<Value>,
    /// When it was added.
    pub subscribed_at: DateTime<Utc>,
}

listed!(SubscriptionInfo: |row| (row.queue.clone(), row.pattern.clone(), row.kind.clone()));

/// Publish and subscribe. With shards, every shard stores all subscriptions.
impl Vtq {
    /// Adds a subscription, or updates the options of an existing one. A program can call it at every startup.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the pattern or an option is invalid.
    /// `QueueNotFound` if the queue does not exist.
    /// # SQL
    /// `vtq.subscribe`
    pub async fn subscribe(&self, subscription: &Subscription) -> Result<Created> {
        let Subscription { queue, pattern, kind, priority, max_attempts, policy, problem } = subscription;
        if let Some(problem) = problem {
            return Err(Error::invalid(problem.clone()));
        }
        QueueName::new(queue)?;
        let policy = payload::encode_unless_empty("policy", policy)?;
        let params: Params<'_> = &[
            queue,
            pattern,
            kind,
            &priority.map(i32::from),
            &max_attempts.map(i32::from),
            &policy.as_deref().map(Json),
        ];
        let what = format!("subscribe queue `{queue}` to `{pattern}`");
        let is_new =
            self.is_true_on_a_shard(&what, "SELECT vtq.subscribe($1, $2, $3, $4, $5, $6)", params).await?;
        Ok(if is_new { Created::New } else { Created::Existing })
    }

    /// Removes a subscription, but not the messages that it has delivered. Returns `false` if it did not exist.
    ///
    /// # SQL
    /// `vtq.unsubscribe`
    pub async fn unsubscribe(&self, subscription: &Subscription) -> Result<bool> {
        let Subscription { queue, pattern, kind, .. } = subscription;
        let what = format!("unsubscribe queue `{queue}` from `{pattern}`");
        self.is_true_on_a_shard(&what, "SELECT vtq.unsubscribe($1, $2, $3)", &[queue, pattern, kind]).await
    }

    /// Lists all subscriptions, or those that match a topic, in order of queue, pattern and kind.
    ///
    /// # SQL
    /// `vtq.subscriptions`
    pub async fn subscriptions(&self, topic: Option<&str>) -> Result<Vec<SubscriptionInfo>> {
        let lists = self.on_present(|shard| list(shard, topic)).await?;
        Ok(merged(lists.into_iter().flatten()))
    }

    /// Sends a copy of a message to each queue that subscribes to the topic, atomically. Returns the copies in order of
    /// queue. The list is empty if the topic has no subscriber.
    ///
    /// To publish in your own transaction, use [`on`](Self::on).
    ///
    /// # Errors
    /// As [`Queue::send`](crate::Queue::send).
    /// # SQL
    /// `vtq.publish_batch`
    pub async fn publish(&self, topic: &str, message: &(impl Serialize + ?Sized)) -> Result<Vec<Published>> {
        self.publish_with(topic, &Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// Publishes a message with headers, a delay, an expiry, a group key, or a unique key and `unique_for`. The
    /// unique key applies to each copy separately, and a skipped copy has the ID of the earlier one.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if any other option is set.
    pub async fn publish_with(
        &self,
        topic: &str,
        message: &Outgoing,
        options: &SendOptions,
    ) -> Result<Vec<Published>> {
        self.publish_batch(topic, from_ref(message), options).await
    }

    /// Publishes several messages atomically. Returns the copies in order of queue, kind and message.
    ///
    /// # Errors
    /// As [`publish_with`](Self::publish_with) and [`Queue::send_batch`](crate::Queue::send_batch).
    pub async fn publish_batch(
        &self,
        topic: &str,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<Published>> {
        let send = |shard: Self| async move {
            let client = shard.client().await?;
            client.bounded("publish to a topic", publish(&*client, topic, messages, options)).await
        };
        to_one_shard(self, messages, options, send).await
    }

    /// Runs a statement on every shard, and returns whether any of them returned true.
    async fn is_true_on_a_shard(&self, what: &str, statement: &str, params: Params<'_>) -> Result<bool> {
        let results = self.on_all(|shard| async move { shard.values::<bool>(what, statement, params).await });
        Ok(results.await?.concat().contains(&true))
    }
}

impl<C: GenericClient> VtqOn<'_, C> {
    /// As [`Vtq::publish`].
    pub async fn publish(&self, topic: &str, message: &(impl Serialize + ?Sized)) -> Result<Vec<Published>> {
        self.publish_with(topic, &Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// As [`Vtq::publish_with`].
    pub async fn publish_with(
        &self,
        topic: &str,
        message: &Outgoing,
        options: &SendOptions,
    ) -> Result<Vec<Published>> {
        self.publish_batch(topic, from_ref(message), options).await
    }

    /// As [`Vtq::publish_batch`].
    pub async fn publish_batch(
        &self,
        topic: &str,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<Published>> {
        publish(self.client, topic, messages, options).await
    }
}

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
impl<C: crate::queue::on::SqlxConnection> crate::queue::on::VtqOnSqlx<'_, C> {
    /// As [`Vtq::publish`].
    pub async fn publish(
        &mut self,
        topic: &str,
        message: &(impl Serialize + ?Sized),
    ) -> Result<Vec<Published>> {
        self.publish_batch(topic, &[Outgoing::new(message)?], &SendOptions::default()).await
    }

    /// As [`Vtq::publish_batch`].
    pub async fn publish_batch(
        &mut self,
        topic: &str,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<Published>> {
        publish(&self.driver(), topic, messages, options).await
    }
}

impl Message {
    /// Returns the topic that the message was published to, if it has one.
    pub fn topic(&self) -> Option<String> {
        self.header("vtq_topic").ok().flatten()
    }
}

/// Lists the subscriptions of one database.
async fn list(shard: Vtq, topic: Option<&str>) -> Result<Vec<SubscriptionInfo>> {
    let what = "list the subscriptions";
    let statement = "SELECT queue, pattern, kind, priority, max_attempts, policy, subscribed_at FROM vtq.subscriptions($1)";
    let rows = shard.rows(what, statement, &[&topic]).await?;
    let subscriptions = rows.iter().map(|row| {
        Ok(SubscriptionInfo {
            queue: column(row, "queue", what)?,
            pattern: column(row, "pattern", what)?,
            kind: column(row, "kind", what)?,
            priority: column(row, "priority", what)?,
            max_attempts: column(row, "max_attempts", what)?,
            policy: column(row, "policy", what)?,
            subscribed_at: column(row, "subscribed_at", what)?,
        })
    });
    subscriptions.collect()
}
