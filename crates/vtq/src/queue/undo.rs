//! Lists and undoes bulk operations on a queue.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::Value;

use crate::error::Result;
use crate::name::QueueName;
use crate::sql::call::{self, Caller, column};

/// Whether what is removed can be taken back for a day, with [`Queue::undo`](crate::Queue::undo).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undo {
    /// It is gone for good.
    Never,
    /// This call is an act of its own.
    Alone,
    /// All calls with this instant are one act: when the first of them began, by [`Vtq::now`](crate::Vtq::now).
    Together(DateTime<Utc>),
}

/// An instant stands for [`Together`](Undo::Together), none for [`Never`](Undo::Never).
impl From<Option<DateTime<Utc>>> for Undo {
    fn from(began_at: Option<DateTime<Utc>>) -> Self {
        began_at.map_or(Self::Never, Self::Together)
    }
}

impl Undo {
    /// The number of the act, as the SQL functions take it.
    pub(crate) fn act(self) -> Option<i64> {
        match self {
            Self::Never => None,
            Self::Alone => Some(0),
            Self::Together(began_at) => Some(began_at.timestamp_micros()),
        }
    }
}

/// Something that an operator removed from a queue by a filter, and that can be taken back.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Act {
    /// Its number, for [`Queue::undo`](crate::Queue::undo): when it began, in microseconds since 1970.
    #[serde(rename = "act")]
    pub id: i64,
    /// `cancel` or `move`, of live messages; `purge` or `redrive`, of dead letters; `patch`, of dead letters that went back with
    /// another body.
    pub verb: String,
    /// The role that did it.
    pub role: String,
    /// When it began.
    pub began_at: DateTime<Utc>,
    /// Until when it can be taken back.
    pub kept_until: DateTime<Utc>,
    /// How many messages are left to be taken back.
    pub messages: u64,
    /// What they were chosen by.
    #[debug(skip)]
    pub filter: Value,
}

/// What became of one batch of messages that go somewhere else, or return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedReport {
    /// Messages that are there now.
    pub moved: u64,
    /// Messages that are not, since another one there has their unique key or id. Only a batch that is not full counts them.
    pub taken: u64,
}

/// The acts of a queue that can be taken back, the last one first.
pub(crate) async fn acts<C: Caller>(client: &C, queue: &QueueName) -> Result<Vec<Act>> {
    let what = format!("list what was removed from queue `{queue}`");
    let rows = call::rows(client, &what, crate::sql::ACTS, &[&queue.as_str()]).await?;
    let act = |row| {
        Ok(Act {
            id: column(row, "act", &what)?,
            verb: column(row, "verb", &what)?,
            role: column(row, "role", &what)?,
            began_at: column(row, "began_at", &what)?,
            kept_until: column(row, "kept_until", &what)?,
            messages: call::count(row, "message_ct", &what)?,
            filter: column::<Option<Value>>(row, "filter", &what)?.unwrap_or_default(),
        })
    };
    rows.iter().map(act).collect()
}

/// Returns one batch of what an act removed.
pub(crate) async fn undo<C: Caller>(
    client: &C,
    queue: &QueueName,
    act: i64,
    qty: u16,
) -> Result<MovedReport> {
    let what = format!("return messages to queue `{queue}`");
    let row = call::row(client, &what, crate::sql::UNDO, &[&queue.as_str(), &act, &i32::from(qty)]).await?;
    Ok(MovedReport {
        moved: call::count(&row, "restored", &what)?,
        taken: call::count(&row, "taken", &what)?,
    })
}
