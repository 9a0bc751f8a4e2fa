//! Which keys are in use, which messages have them, and how many wait.

use chrono::{DateTime, Utc};
use serde::Serialize;

use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::sql::call::{self, Caller, column};

/// A key that is in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeyInUse {
    /// `group`, `exclusive` or `unique`.
    pub kind: String,
    /// The key.
    pub key: String,
    /// The message that has it, the first of several; `None`: the next read gives it to one.
    #[serde(rename = "msg_id")]
    pub id: Option<MessageId>,
    /// How many have it: several of an exclusive key.
    #[serde(rename = "holder_ct")]
    pub holders: u64,
    /// The state of that message. `dead`: a dead letter that pauses its group; `done`: it keeps its unique key after success.
    pub state: Option<String>,
    /// When that message was last handed out, or else was due.
    pub since: Option<DateTime<Utc>>,
    /// How many messages wait for the key, counted up to 10000.
    pub waiting: u64,
}

pub(crate) async fn keys<C: Caller>(
    client: &C,
    queue: &QueueName,
    key: Option<&str>,
    qty: u16,
) -> Result<Vec<KeyInUse>> {
    let what = format!("look for keys in queue `{queue}`");
    let rows = call::rows(client, &what, crate::sql::KEYS, &[&queue.as_str(), &key, &i32::from(qty)]).await?;
    let key = |row| {
        Ok(KeyInUse {
            kind: column(row, "kind", &what)?,
            key: column(row, "key", &what)?,
            id: column(row, "msg_id", &what)?,
            holders: call::count(row, "holder_ct", &what)?,
            state: column(row, "state", &what)?,
            since: column(row, "since", &what)?,
            waiting: call::count(row, "waiting", &what)?,
        })
    };
    rows.iter().map(key).collect()
}
