//! What monitoring needs from shards: which of them are available, and counters that survive an outage.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::merge::{Listed, merged};
use crate::admin::dead_letters::DeadLetterCounts;
use crate::admin::kinds::KindTotals;
use crate::admin::stats::Totals;
use crate::client::Vtq;
use crate::error::{Error, Result};

/// How long a shard may take to respond. With the other queries of a scrape, this stays within Prometheus's default 10 s.
const AVAILABILITY_TIMEOUT: Duration = Duration::from_secs(3);

impl Vtq {
    /// Checks whether each shard is available, including shards that were down at the last call.
    ///
    /// Databases that have not joined are left out. The result is empty unless the handle is [sharded](Self::sharded).
    pub async fn shard_availability(&self) -> Vec<bool> {
        let Some(list) = self.list() else { return Vec::new() };
        let check = |position| async move {
            let is_available =
                matches!(timeout(AVAILABILITY_TIMEOUT, self.verify(position)).await, Ok(Ok(_)));
            if !is_available {
                list.set_down(position);
            }
            is_available
        };
        let mut available = join_all((0..list.databases.len()).map(check)).await;
        available.truncate(list.count().unwrap_or(usize::MAX));
        available
    }
}

/// Sums counters over shards, and uses the last known values of a shard that is unavailable. For `/metrics`.
///
/// Prometheus takes a sum that drops for a counter reset, and would count the shard's return as a burst of work.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct ShardCounters {
    totals: LastKnown<Totals>,
    kinds: LastKnown<KindTotals>,
    dead_letters: LastKnown<DeadLetterCounts>,
}

/// The last result of each shard.
type LastKnown<T> = Mutex<Vec<Option<Vec<T>>>>;

impl ShardCounters {
    /// Like [`Vtq::totals`], but fails only if an unavailable shard has never been read.
    pub async fn totals(&self, vtq: &Vtq) -> Result<Vec<Totals>> {
        sum(&self.totals, vtq.on_present(|shard| async move { shard.totals().await }).await?, |_| {})
    }

    /// Like [`totals`](Self::totals), for each job kind.
    pub async fn kind_totals(&self, vtq: &Vtq) -> Result<Vec<KindTotals>> {
        sum(&self.kinds, vtq.on_present(|shard| async move { shard.kind_totals().await }).await?, |_| {})
    }

    /// Like [`Vtq::dead_letter_counts`], but fails only if an unavailable shard has never been read.
    pub async fn dead_letter_counts(&self, vtq: &Vtq) -> Result<Vec<DeadLetterCounts>> {
        let current = vtq.on_present(|shard| async move { shard.dead_letter_counts().await }).await?;
        sum(&self.dead_letters, current, |counts| counts.last_minute = 0)
    }
}

/// Records the current results and sums them with the last known ones. `expire` clears the values that are not counters.
fn sum<T: Listed + Clone>(
    known: &LastKnown<T>,
    current: Vec<Option<Vec<T>>>,
    expire: fn(&mut T),
) -> Result<Vec<T>> {
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    known.resize(current.len(), None);
    for (known, current) in known.iter_mut().zip(current) {
        match current {
            Some(_) => *known = current,
            None => known.iter_mut().flatten().for_each(expire),
        }
    }
    match known.iter().position(Option::is_none) {
        Some(position) => {
            Err(Error::unavailable(format!("shard {position} is unavailable, so its counters are unknown")))
        }
        None => Ok(merged(known.iter().flatten().cloned())),
    }
}
