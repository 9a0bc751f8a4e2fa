//! Reads the configuration that must be the same on all shards: queues, options, defaults and pauses.
//!
//! These queries touch no table of a queue, so they also work while a queue is locked or damaged.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use tokio_postgres::Row;

use crate::client::Vtq;
use crate::error::Result;
use crate::name::QueueName;
use crate::sql::call::column;
use crate::sql::shards as sql;

const WHAT: &str = "read the configuration of the queues";

/// The configuration of one shard.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) defaults: Options,
    pub(super) queues: BTreeMap<String, Options>,
    pub(super) pauses: BTreeMap<String, Option<Pause>>,
    /// Maps the former name of each renamed queue to its current name.
    pub(super) renamed: BTreeMap<String, String>,
}

/// The options of a queue, or the defaults.
#[derive(Default)]
pub(super) struct Options {
    /// The options that were set, as they were given.
    pub(super) stored: Map<String, Value>,
    /// The same options with durations in seconds, for comparison. The defaults also include the built-in values.
    pub(super) normalized: Map<String, Value>,
}

/// An active pause.
#[derive(PartialEq)]
pub(super) struct Pause {
    /// The end in RFC 3339 format, or `None` if the pause is indefinite.
    pub(super) until: Option<String>,
    pub(super) reason: Option<String>,
}

impl Catalog {
    pub(super) async fn read(shard: Vtq) -> Result<Self> {
        let mut catalog = Self { pauses: pauses(shard.clone()).await?, ..Self::default() };
        for row in shard.rows(WHAT, sql::OPTIONS, &[]).await? {
            let options =
                Options { stored: object(&row, "stored")?, normalized: object(&row, "normalized")? };
            match column(&row, "queue", WHAT)? {
                Some(queue) => drop(catalog.queues.insert(queue, options)),
                None => catalog.defaults = options,
            }
        }
        for row in shard.rows(WHAT, sql::RENAMED, &[]).await? {
            catalog.renamed.insert(column(&row, "name", WHAT)?, column(&row, "queue", WHAT)?);
        }
        Ok(catalog)
    }

    pub(super) fn pause(&self, queue: &str) -> Option<&Pause> {
        self.pauses.get(queue)?.as_ref()
    }
}

fn object(row: &Row, name: &str) -> Result<Map<String, Value>> {
    match column(row, name, WHAT)? {
        Some(Value::Object(object)) => Ok(object),
        _ => Ok(Map::new()),
    }
}

/// Returns the queues of one database that `--all` means for this role, each with its pause if it has one.
async fn pauses(shard: Vtq) -> Result<BTreeMap<String, Option<Pause>>> {
    let entry = |row: &Row| {
        let pause = Pause { until: column(row, "until", WHAT)?, reason: column(row, "reason", WHAT)? };
        Ok((column(row, "queue", WHAT)?, column::<bool>(row, "is_paused", WHAT)?.then_some(pause)))
    };
    let rows = shard.rows(WHAT, sql::PAUSES, &[]).await?;
    let mut pauses: BTreeMap<String, _> = rows.iter().map(entry).collect::<Result<_>>()?;
    let own = BTreeSet::from_iter(shard.values::<String>(WHAT, sql::OPERATED_QUEUES, &[]).await?);
    pauses.retain(|queue, _| own.contains(queue));
    Ok(pauses)
}

impl Vtq {
    /// Returns the queues that do not have the same pause on every shard, for `vtq pause --all`.
    #[doc(hidden)]
    pub async fn queues_to_pause(&self) -> Result<Vec<QueueName>> {
        self.queues_by_pause(|pauses| pauses.iter().any(|pause| pause.is_none() || *pause != pauses[0])).await
    }

    /// Returns the queues that are paused on any shard, optionally with this reason, for `vtq resume --all`.
    #[doc(hidden)]
    pub async fn queues_to_resume(&self, reason: Option<&str>) -> Result<Vec<QueueName>> {
        let matches = |pause: &Pause| reason.is_none() || pause.reason.as_deref() == reason;
        self.queues_by_pause(|pauses| pauses.iter().copied().flatten().any(matches)).await
    }

    /// Resumes a queue on the shards where it is paused with this reason. Returns whether there was such a shard.
    #[doc(hidden)]
    pub async fn resume_for_reason(&self, queue: &QueueName, reason: &str) -> Result<bool> {
        let resume = |shard: Self| async move {
            let what = format!("resume queue `{queue}`");
            shard.values::<bool>(&what, sql::RESUME_FOR_REASON, &[&queue.as_str(), &reason]).await
        };
        Ok(self.on_all(resume).await?.concat().contains(&true))
    }

    /// Selects queues by their pauses on the shards that have them.
    async fn queues_by_pause(&self, selects: impl Fn(&[&Option<Pause>]) -> bool) -> Result<Vec<QueueName>> {
        let shards = self.on_all(pauses).await?;
        let names: BTreeSet<_> = shards.iter().flat_map(BTreeMap::keys).collect();
        let of = |name: &String| shards.iter().filter_map(|shard| shard.get(name)).collect::<Vec<_>>();
        names.into_iter().filter(|name| selects(&of(name))).map(|name| QueueName::new(name)).collect()
    }
}
