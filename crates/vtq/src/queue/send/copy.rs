//! Sends messages with COPY, for batches that are too large for one call.

use std::pin::pin;

use serde_json::value::RawValue;
use serde_json::{Map, Value};
use tokio_postgres::Client;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::{ToSql, Type};

use super::outgoing::Outgoing;
use crate::admin::queues;
use crate::error::{Error, Result};
use crate::message::KIND_HEADER;
use crate::message::payload::RawObject;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::sql;
use crate::sql::wire::Json;
use crate::trace::Sender;

impl Queue {
    /// Sends messages atomically with COPY, and returns their number. Use it to load millions of messages.
    ///
    /// The messages get the queue's default options and cannot have keys. Their ids are not returned. The iterator may
    /// produce them lazily. The call uses a dedicated connection, and the statement limit does not apply.
    ///
    /// # Errors
    /// The same errors as [`send`](Self::send). If one message caused the error, [`Error::index`](crate::Error::index)
    /// identifies it.
    pub async fn send_copy(&self, messages: impl IntoIterator<Item = Outgoing>) -> Result<u64> {
        let db = |error: tokio_postgres::Error| Error::db("copy messages", &error);
        let mut client = self.vtq.any().await?.session().await?;
        let work = client.begin();
        let sent = async {
            let transaction = client.start_transaction().await.map_err(db)?;
            let sent = copy(transaction.client(), &self.name, messages).await?;
            transaction.commit().await.map_err(db)?;
            Ok(sent)
        };
        let sent = sent.await;
        work.end();
        sent
    }
}

/// Copies messages into a queue's table atomically, and returns their number.
async fn copy(
    client: &Client,
    queue: &QueueName,
    messages: impl IntoIterator<Item = Outgoing>,
) -> Result<u64> {
    let what = format!("copy messages into queue `{queue}`");
    // This also reports a missing queue by name. COPY would report a missing relation.
    let priority = default_priority(&queues::options(client, queue).await?);
    let db = |error: tokio_postgres::Error| Error::db(&what, &error);
    let sink = client.copy_in(&sql::copy(queue.as_str())).await.map_err(db)?;
    let mut writer = pin!(BinaryCopyInWriter::new(sink, &[Type::INT2, Type::JSONB, Type::JSONB]));
    let sender = Sender::current();
    for (index, message) in messages.into_iter().enumerate() {
        check(&message).map_err(|error| error.at(index))?;
        let headers = sender.inject(message.headers.as_deref()).map(Json);
        let row: [&(dyn ToSql + Sync); 3] = [&priority, &headers, &Json(&message.body)];
        writer.as_mut().write(&row).await.map_err(db)?;
    }
    writer.finish().await.map_err(db)
}

/// Returns the queue's default priority.
fn default_priority(options: &Map<String, Value>) -> i16 {
    let priorities: Vec<i16> = options
        .get("priorities")
        .and_then(Value::as_array)
        .map(|priorities| {
            priorities.iter().filter_map(|priority| priority.as_i64()?.try_into().ok()).collect()
        })
        .unwrap_or_default();
    if priorities.contains(&0) { 0 } else { priorities.last().copied().unwrap_or(0) }
}

/// Repeats the checks of `vtq.send`, which COPY bypasses.
fn check(message: &Outgoing) -> Result<()> {
    if message.has_keys() {
        return Err(Error::invalid(
            "a message with a key cannot be copied, because COPY does not check keys. Use a regular send",
        ));
    }
    let Some(headers) = message.headers.as_deref().filter(|headers| headers.contains("vtq_")) else {
        return Ok(());
    };
    let headers: RawObject<'_> =
        serde_json::from_str(headers).map_err(|_| Error::invalid("headers must be an object"))?;
    let is_kind = |kind: &&RawValue| {
        serde_json::from_str::<String>(kind.get()).is_ok_and(|kind| (1..=200).contains(&kind.chars().count()))
    };
    if !headers.get(KIND_HEADER).is_none_or(is_kind) {
        return Err(Error::invalid("header \"vtq_kind\" must be a string of 1 to 200 characters"));
    }
    match headers.keys().find(|key| key.starts_with("vtq_") && *key != KIND_HEADER) {
        Some(key) => Err(Error::invalid(format!("header \"{key}\": keys that start with vtq_ are reserved"))),
        None => Ok(()),
    }
}
