//! Several databases behind one handle: `docs/internals/shards.md`.
//!
//! A sharded handle provides no connections, so a call fails unless it selects shards with a method of `reach`. On an
//! unsharded handle, those methods all select its one database.

mod catalog;
pub(crate) mod compare;
mod consume;
pub(crate) mod diagnose;
mod join;
pub(crate) mod key;
pub(crate) mod merge;
pub(crate) mod monitor;
pub(crate) mod owners;
pub(crate) mod reach;
mod repair;

use crate::client::Vtq;
use crate::error::{Error, Result};

/// The most shards there can be. With more, message ids would exceed 2^53.
const MAX_SHARDS: usize = 256;

/// Sharding: queues that span several databases.
impl Vtq {
    /// Combines the handles of several databases into one, without connecting. Always pass them in the same order.
    ///
    /// A message goes to the shard of its key, or to any available shard if it has no key. A [`Worker`](crate::Worker)
    /// processes all shards, and counts and listings cover all shards. Single-database operations, such as
    /// [`Queue::read`](crate::Queue::read), fail with [`Refused`](crate::ErrorKind::Refused). Call them on one of the
    /// [`shards`](Self::shards). Databases after the first are used once they have [joined](Self::join_shards).
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) unless there are 1 to 256 databases. Later calls
    /// return the same error if a shard is missing from the list or is in the wrong position.
    /// # Examples
    /// ```no_run
    /// use vtq::{ConnectOptions, Vtq};
    ///
    /// # async fn example() -> vtq::Result<()> {
    /// // Not `connect`: the program must be able to start while a shard is unavailable.
    /// let shard = |url| ConnectOptions::from_url(url)?.lazy();
    /// let vtq = Vtq::sharded([shard("postgres://a/shop")?, shard("postgres://b/shop")?])?;
    /// vtq.queue("orders")?.send(&7).await?;
    /// # Ok(()) }
    /// ```
    pub fn sharded(databases: impl IntoIterator<Item = Self>) -> Result<Self> {
        let databases: Vec<_> = databases.into_iter().flat_map(|one| one.shards().to_vec()).collect();
        match databases.len() {
            1..=MAX_SHARDS => Ok(Self::of_several(databases)),
            count => Err(Error::config(format!(
                "{count} shards are not allowed: there must be from 1 to {MAX_SHARDS}"
            ))),
        }
    }

    /// Returns the shard for a key, so that you can send in your own transaction. Without a key, returns any available
    /// shard.
    ///
    /// Call it before each transaction. Keys move when shards are added, and a shard rejects the keys of other shards.
    ///
    /// # SQL
    /// `vtq.shard_of`
    pub async fn shard_for(&self, key: Option<&str>) -> Result<Self> {
        match key {
            Some(key) if self.list().is_some() => self.reach(self.locate_one(key).await?).await,
            _ => self.any().await,
        }
    }

    /// Returns the shard that issued the ID of a message or a batch. For the CLI.
    #[doc(hidden)]
    pub async fn shard_for_id(&self, id: i64) -> Result<Self> {
        self.of_id(id).await
    }

    /// Returns this database's shard number, the number of shards, and whether it accepts keys. For the CLI.
    #[doc(hidden)]
    pub async fn which_shard(&self) -> Result<Option<(usize, usize, bool)>> {
        Ok(self.identity().await?.map(|found| (found.shard, found.members.len(), found.is_open)))
    }
}
