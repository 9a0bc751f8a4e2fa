//! What `vtq-web` does on behalf of HTTP clients, which have no worker of their own.

use std::time::Duration;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::client::Vtq;
use crate::error::{ErrorKind, Result, chain};
use crate::message::{BatchId, MessageId, payload};
use crate::queue::Queue;
use crate::queue::step::signal_outcome;
use crate::schedule::due_in;
use crate::sql::param::Params;
use crate::sql::wire::Json;
use crate::sql::{self, call};
use crate::steps::SignalOutcome;

/// The most schedules that one call fires.
const SCHEDULES: i32 = 100;
/// The retry delay for a schedule that cannot be fired.
const RETRY_IN: Duration = Duration::from_secs(10);
/// The most calls of `vtq.maintain` for one shard in one round.
const BATCHES: usize = 20;

impl Vtq {
    /// Fires the due schedules of these queues. Returns the time until the next one is due, as of before the call.
    #[doc(hidden)]
    pub async fn fire_schedules_of(&self, queues: &[&str]) -> Result<Option<Duration>> {
        let client = self.first().await?.client().await?;
        let found = client.bounded("find due schedules", due_in(&*client, queues, SCHEDULES)).await?;
        let mut first_error = None;
        for due in found.iter().filter(|due| due.due_in.is_zero()) {
            let Err(error) = client.bounded("run a schedule", due.fire(&*client)).await else { continue };
            // A worker's role may have the privilege that this one lacks, so such a schedule stays due.
            if !error.is_retryable() && error.kind() != ErrorKind::PermissionDenied {
                let text = chain(&error);
                client.bounded("record a schedule's error", due.failed(&*client, &text, RETRY_IN)).await?;
            }
            first_error.get_or_insert(error);
        }
        first_error.map_or(Ok(found.iter().map(|due| due.due_in).min()), Err)
    }
}

impl Queue {
    /// Maintains the queue on each available shard. `vtq doctor` reports the steps that fail.
    #[doc(hidden)]
    pub async fn maintain_every_shard(&self) -> Result<()> {
        let maintain = |vtq| async {
            let queue = Self { vtq, name: self.name.clone() };
            for _ in 0..BATCHES {
                let done = queue.maintain().await?;
                if done.get("has_more").and_then(Value::as_bool) != Some(true)
                    || done.contains_key("is_only_checking")
                {
                    break;
                }
            }
            Ok(())
        };
        self.vtq.on_present(maintain).await.map(drop)
    }

    /// Returns the batch of a queued message on this shard.
    #[doc(hidden)]
    pub async fn batch_of(&self, id: MessageId) -> Result<Option<BatchId>> {
        let (what, client) = ("look up a message's batch", self.vtq.client().await?);
        let params: Params<'_> = &[&self.name.as_str(), &id];
        client.bounded(what, call::value(&*client, what, "SELECT vtq._batch_of($1, $2)", params)).await
    }

    /// Ends a batch on this shard, and sends its follow-ups, if it has no queued members.
    #[doc(hidden)]
    pub async fn finish_batch(&self, id: BatchId) -> Result<()> {
        let (what, client) = ("finish a batch", self.vtq.client().await?);
        client.bounded(what, call::rows(&*client, what, sql::BATCH_FINISH, &[&vec![id]])).await.map(drop)
    }

    /// Signals the message with this ID or unique key. Returns `None` and stores nothing if it has moved to a queue that
    /// `queues` does not list.
    #[doc(hidden)]
    pub async fn signal_within(
        &self,
        queues: Option<&[String]>,
        (id, unique_key): (Option<MessageId>, Option<&str>),
        name: &str,
        value: &RawValue,
    ) -> Result<Option<(SignalOutcome, Option<MessageId>)>> {
        const STATEMENT: &str = "SELECT outcome, found_id FROM vtq._signal_within($1, $2, $3, $4, $5, $6)";
        let shard = match id {
            Some(id) => self.vtq.of_id(id).await?,
            None => self.vtq.shard_for(unique_key).await?,
        };
        let (client, value) = (shard.client().await?, payload::encode("the signal", value)?);
        let what = &format!("signal a message in queue `{}`", self.name);
        let queues: Option<Vec<&str>> = queues.map(|queues| queues.iter().map(String::as_str).collect());
        let params: Params<'_> =
            &[&queues, &self.name.as_str(), &id, &unique_key, &name, &Json(value.as_str())];
        let row = client.bounded("send a signal", call::row(&*client, what, STATEMENT, params)).await?;
        let outcome: Option<String> = call::column(&row, 0, what)?;
        let id = call::column(&row, 1, what)?;
        Ok(outcome.map(|outcome| (signal_outcome(&outcome), id)))
    }
}
