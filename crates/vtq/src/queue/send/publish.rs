//! Publishes messages to a topic.

use serde::Serialize;

use super::headers::{Headers, unless_all_null};
use super::{Outgoing, SendOptions, spread};
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::message::MessageId;
use crate::sql::call::{self, Columns, Driver};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json};

/// A copy of a published message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Published {
    /// The queue that received the copy.
    pub queue: String,
    /// The copy's id in that queue.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
}

pub(crate) async fn publish<C: Driver>(
    client: &C,
    topic: &str,
    messages: &[Outgoing],
    options: &SendOptions,
) -> Result<Vec<Published>> {
    let copies = send_copies(client, topic, messages, options, None).await?;
    Ok(copies.into_iter().map(|(copy, _)| copy).collect())
}

impl Vtq {
    /// Like [`publish_with`](Self::publish_with), unless `sender` has used `key` for this topic before. Returns the copies
    /// and whether they are new. Returns `None` and sends nothing if that request had another `digest`. For `vtq-web`.
    #[doc(hidden)]
    pub async fn publish_idempotently(
        &self,
        topic: &str,
        message: &Outgoing,
        options: &SendOptions,
        (sender, key): (&str, &str),
        digest: &str,
    ) -> Result<Option<(Vec<Published>, bool)>> {
        let messages = std::slice::from_ref(message);
        let message_key = spread::key_of(message, options);
        let request = Request { sender, key, digest, shard_key: message_key.unwrap_or(key) };
        let send = |shard: Self| async move {
            let client = shard.client().await?;
            client
                .bounded("publish to a topic", send_copies(&*client, topic, messages, options, Some(request)))
                .await
        };
        // A repetition must reach the shard of the first request.
        let copies = match message_key {
            None => send(self.shard_for(Some(key)).await?).await?,
            Some(_) => spread::to_one_shard(self, messages, options, send).await?,
        };
        let (copies, outcomes): (Vec<_>, Vec<_>) = copies.into_iter().unzip();
        let has = |outcome: &str| outcomes.iter().any(|one| one == outcome);
        Ok((!has("conflict")).then(|| (copies, has("sent"))))
    }
}

/// The last arguments of `vtq._publish_idempotently`.
#[derive(Clone, Copy)]
struct Request<'a> {
    sender: &'a str,
    key: &'a str,
    digest: &'a str,
    shard_key: &'a str,
}

const PUBLISH: &str =
    "SELECT queue, msg_id, 'sent'::text FROM vtq.publish_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)";
const PUBLISH_ONCE: &str = "SELECT queue, msg_id, outcome \
FROM vtq._publish_idempotently($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)";

/// Returns each copy with its outcome.
async fn send_copies<C: Driver>(
    client: &C,
    topic: &str,
    messages: &[Outgoing],
    options: &SendOptions,
    request: Option<Request<'_>>,
) -> Result<Vec<(Published, String)>> {
    let what = format!("publish to topic `{topic}`");
    let all_keys = || messages.iter().map(|message| &message.keys).chain([&options.keys]);
    let unsupported = [
        ("priority", options.priority.is_some()),
        ("max_attempts", options.max_attempts.is_some()),
        ("backoff or timeout", options.encoded_policy()?.is_some()),
        ("retry_until", options.retry_until.is_some()),
        ("unique_until", options.unique_until.is_some()),
        ("unique_scope", options.unique_scope.is_some()),
        ("on_conflict", options.on_conflict.is_some()),
        ("max_wait", options.max_wait.is_some()),
        ("batch_id", options.batch_id.is_some()),
        ("keep_result", options.keep_result.is_some()),
        ("exclusive_key", all_keys().any(|keys| keys.exclusive.is_some())),
    ];
    if let Some((option, _)) = unsupported.iter().find(|(_, is_set)| *is_set) {
        return Err(Error::invalid(format!(
            "cannot {what} with {option}: a publisher sets only headers, delay, visible_at, expires_at, group_key, \
             unique_key and unique_for"
        )));
    }
    let headers = Headers::of(options)?;
    let bodies: Vec<_> = messages.iter().map(|message| Json(message.body.as_str())).collect();
    let groups =
        messages.iter().map(|message| message.keys.group.as_deref().or(options.keys.group.as_deref()));
    let unique_keys =
        messages.iter().map(|message| message.keys.unique.as_deref().or(options.keys.unique.as_deref()));
    let params: Params<'_> = &[
        &topic,
        &bodies,
        &headers.of_each(messages),
        &options.delay.map(Interval),
        &options.visible_at,
        &options.expires_at,
        &unless_all_null(groups.collect()),
        &unless_all_null(unique_keys.collect()),
        &options.unique_for.map(Interval),
    ];
    let rows = match request {
        None => call::rows(client, &what, PUBLISH, params).await,
        Some(Request { sender, key, digest, shard_key }) => {
            let more: Params<'_> = &[&sender, &key, &digest, &shard_key];
            call::rows(client, &what, PUBLISH_ONCE, &[params, more].concat()).await
        }
    };
    let rows = rows.map_err(Error::at_reported_index)?;
    rows.iter()
        .map(|row| Ok((Published { queue: row.at(0, &what)?, id: row.at(1, &what)? }, row.at(2, &what)?)))
        .collect()
}
