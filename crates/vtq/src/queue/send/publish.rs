//! Publishes messages to a topic.

use serde::Serialize;

use super::headers::{Headers, unless_all_null};
use super::{Outgoing, SendOptions};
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
    let what = format!("publish to topic `{topic}`");
    let all_keys = || messages.iter().map(|message| &message.keys).chain([&options.keys]);
    let has_unique_options = options.unique_until.is_some()
        || options.unique_scope.is_some()
        || options.unique_for.is_some()
        || options.on_conflict.is_some()
        || options.max_wait.is_some();
    let unsupported = [
        ("priority", options.priority.is_some()),
        ("max_attempts", options.max_attempts.is_some()),
        ("backoff or timeout", options.encoded_policy()?.is_some()),
        ("retry_until", options.retry_until.is_some()),
        ("unique_key and its options", has_unique_options || all_keys().any(|keys| keys.unique.is_some())),
        ("batch_id", options.batch_id.is_some()),
        ("keep_result", options.keep_result.is_some()),
        ("exclusive_key", all_keys().any(|keys| keys.exclusive.is_some())),
    ];
    if let Some((option, _)) = unsupported.iter().find(|(_, is_set)| *is_set) {
        return Err(Error::invalid(format!(
            "cannot {what} with {option}: a publisher sets only headers, delay, visible_at, expires_at and group_key"
        )));
    }
    let statement = "SELECT queue, msg_id FROM vtq.publish_batch($1, $2, $3, $4, $5, $6, $7)";
    let headers = Headers::of(options)?;
    let bodies: Vec<_> = messages.iter().map(|message| Json(message.body.as_str())).collect();
    let groups =
        messages.iter().map(|message| message.keys.group.as_deref().or(options.keys.group.as_deref()));
    let params: Params<'_> = &[
        &topic,
        &bodies,
        &headers.of_each(messages),
        &options.delay.map(Interval),
        &options.visible_at,
        &options.expires_at,
        &unless_all_null(groups.collect()),
    ];
    let rows = call::rows(client, &what, statement, params).await.map_err(Error::at_reported_index)?;
    rows.iter().map(|row| Ok(Published { queue: row.at(0, &what)?, id: row.at(1, &what)? })).collect()
}
