//! Finds what the queued messages consist of.

use serde::Serialize;
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::admin::filter::MessageFilter;
use crate::admin::query::FromRow;
use crate::error::Result;
use crate::queue::Queue;
use crate::shards::merge::{Merge, merged};
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::RawJson;

/// The result of [`Queue::backlog`].
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of matching messages.
    pub total: u64,
    /// Whether `total` is extrapolated from a sample.
    pub is_estimated: bool,
    /// How many messages were sampled for `shares`. Their counts are estimates if that is less than `total`.
    pub sampled: u64,
    /// The frequent values, by part.
    pub shares: Vec<Share>,
}

/// A value that several queued messages have.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
#[debug("Share({part}, {messages})")]
pub struct Share {
    /// Where the value appears: `kind`, `group_key`, `exclusive_key`, `message` or `headers`.
    pub part: String,
    /// The name of the header, or the path in the payload.
    pub key: Option<String>,
    /// The value, as JSON text.
    pub value: Box<RawValue>,
    /// The filter of `vtq.find` that selects these messages, as JSON text.
    #[serde(rename = "match")]
    pub filter: Box<RawValue>,
    /// The number of these messages.
    pub messages: u64,
}

/// One row of `vtq.backlog`. The rows of a shard add up to its result.
impl FromRow for Backlog {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let (part, messages) = (column::<String>(row, "part", what)?, call::count(row, "message_ct", what)?);
        if part == "total" {
            return Ok(Self {
                total: messages,
                is_estimated: column(row, "is_estimated", what)?,
                ..Self::default()
            });
        }
        let json = |name: &str| column::<RawJson>(row, name, what).map(|json| json.0);
        let share = Share {
            part,
            key: column(row, "key", what)?,
            value: json("value")?,
            filter: json("match")?,
            messages,
        };
        Ok(Self { sampled: call::count(row, "sampled_ct", what)?, shares: vec![share], ..Self::default() })
    }
}

impl Merge for Backlog {
    fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.is_estimated |= other.is_estimated;
        self.sampled += other.sampled;
        for share in other.shares {
            if let Some(known) = self.shares.iter_mut().find(|known| known.filter.get() == share.filter.get())
            {
                known.messages += share.messages;
            } else {
                self.shares.push(share);
            }
        }
    }
}

impl Queue {
    /// Finds the most frequent kinds, keys, headers and payload values in a sample of the matching queued messages.
    ///
    /// Within each part the most frequent value is first, but a number or a boolean that all messages have is last.
    ///
    /// # SQL
    /// `vtq.backlog`
    pub async fn backlog(&self, filter: &MessageFilter) -> Result<Backlog> {
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        let query = self.query("analyze the backlog of", "SELECT * FROM vtq.backlog($1, $2)", params);
        let shards = self.vtq.on_all(|shard| query.on::<Vec<Backlog>>(shard)).await?;
        let mut whole = merged(shards.into_iter().map(|rows| {
            let sampled = rows.last().map_or(0, |row| row.sampled);
            Backlog { sampled, ..merged(rows) }
        }));
        let parts = ["kind", "group_key", "exclusive_key", "message", "headers"];
        let total = whole.total;
        whole.shares.sort_by_key(|share| {
            (
                parts.iter().position(|part| *part == share.part),
                share.messages == total && !share.value.get().starts_with('"'),
                u64::MAX - share.messages,
            )
        });
        Ok(whole)
    }
}
