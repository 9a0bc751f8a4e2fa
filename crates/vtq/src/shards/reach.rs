//! Selects the shards for an operation: by key, by id, the first, any, or all.

use std::time::{Duration, Instant};

use futures_util::future::{join_all, select_ok, try_join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use tokio::time::{sleep, timeout};

use super::key;
use crate::client::Vtq;
use crate::client::list::Identity;
use crate::error::{Error, ErrorKind, Result};
use crate::message::MessageId;
use crate::sql::call::{self, Caller, column};
use crate::sql::shards::{IS_SHARD, SHARD, SHARDS_OF};

/// How long a shard may take to respond before another one is used in its place.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shard may take to respond before an overview is returned without it.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// The poll interval for a key that is moving between two shards.
const LOCATE_INTERVAL: Duration = Duration::from_millis(50);

const WHICH: &str = "read the database's shard number";

/// Asks a database which shard it is.
pub(crate) async fn identity(client: &impl Caller) -> Result<Option<Identity>> {
    if !call::value::<_, bool>(client, WHICH, IS_SHARD, &[]).await? {
        return Ok(None);
    }
    let Some(row) = call::rows(client, WHICH, SHARD, &[]).await?.pop() else { return Ok(None) };
    Ok(Some(Identity {
        shard: column::<i32>(&row, "shard", WHICH)? as usize,
        id: column(&row, "id", WHICH)?,
        members: column(&row, "members", WHICH)?,
        is_open: column(&row, "is_open", WHICH)?,
    }))
}

impl Vtq {
    pub(super) async fn identity(&self) -> Result<Option<Identity>> {
        let client = self.client_beyond_quota().await?;
        client.bounded(WHICH, identity(&*client)).await
    }

    /// Adds the shard's number to an error, if the handle is sharded.
    pub(crate) fn with_shard_number(&self, position: usize, error: Error) -> Error {
        if self.list().is_some() { error.on_shard(position) } else { error }
    }

    /// Asks a database which shard it is, and checks that against its place in the list.
    pub(super) async fn verify(&self, position: usize) -> Result<Option<Identity>> {
        let Some(list) = self.list() else { return Ok(None) };
        let joined = list.joined();
        let found = list.databases[position].identity().boxed().await;
        let checked = found.and_then(|found| list.learn(position, found.as_ref(), joined).map(|()| found));
        checked.map_err(|error| error.on_shard(position).without_effect())
    }

    /// Returns a shard, and first verifies its identity unless that was done recently.
    pub(crate) async fn reach(&self, position: usize) -> Result<Self> {
        if self.list().is_some_and(|list| !list.is_trusted(position)) {
            self.verify(position).await?;
        }
        Ok(self.shards()[position].clone())
    }

    /// Returns the number of shards. If it is not known yet, all are queried and the first response is used.
    async fn count(&self) -> Result<usize> {
        let Some(list) = self.list() else { return Ok(1) };
        if let Some(count) = list.count() {
            return Ok(count);
        }
        // These are tasks so that the slower ones continue, and their connections are ready for the next call.
        let ask = |position| {
            let vtq = self.clone();
            let asked = tokio::spawn(async move { vtq.verify(position).await });
            asked.map(move |ended| (position, ended.ok().and_then(Result::err)))
        };
        let mut asked: FuturesUnordered<_> = (0..list.databases.len()).map(ask).collect();
        let mut of_first = None;
        while let Some((position, error)) = asked.next().await {
            match list.count() {
                Some(count) => return Ok(count),
                None if position == 0 => of_first = error,
                None => {}
            }
        }
        Err(of_first.unwrap_or_else(|| Error::unavailable("no shard is available").without_effect()))
    }

    /// Returns the shard if it provides a connection within `limit`. Otherwise the shard is marked as down.
    async fn reach_within(&self, position: usize, limit: Duration) -> Result<Option<Self>> {
        let Some(list) = self.list() else { return Ok(Some(self.clone())) };
        if list.is_down(position) {
            return Ok(None);
        }
        let ready = async {
            let shard = self.reach(position).await?;
            shard.client_beyond_quota().await.map_err(|error| error.on_shard(position))?;
            Ok::<_, Error>(shard)
        };
        match timeout(limit, ready.boxed()).await {
            Ok(Ok(shard)) => return Ok(Some(shard)),
            Ok(Err(error)) if !error.is_retryable() => return Err(error),
            _ => list.set_down(position),
        }
        Ok(None)
    }

    /// Checks in the background whether the shards that are down have recovered.
    fn probe_down_shards(&self) {
        let Some(list) = self.list() else { return };
        for position in (0..list.databases.len()).filter(|position| list.is_due(*position, FAILOVER_TIMEOUT))
        {
            let vtq = self.clone();
            tokio::spawn(async move { vtq.verify(position).await });
        }
    }

    /// Returns the next available shard, in round-robin order.
    pub(crate) async fn any(&self) -> Result<Self> {
        Ok(self.shards()[self.pick().await?].clone())
    }

    /// Returns the number of the next available shard, in round-robin order.
    async fn pick(&self) -> Result<usize> {
        let Some(list) = self.list() else { return Ok(0) };
        let count = self.count().await?;
        self.probe_down_shards();
        for _ in 0..count {
            let Some(position) = list.next(count) else { break };
            if self.reach_within(position, FAILOVER_TIMEOUT).await?.is_some() {
                return Ok(position);
            }
        }
        // Every shard is slow or down, so try all of them concurrently with the normal timeouts.
        let reach = |position| self.reach(position).map_ok(move |_| position).boxed();
        select_ok((0..count).map(reach)).await.map(|(position, _)| position)
    }

    /// Runs a call on any shard. Tries the next shard if one does not have the queue, or is unavailable and is known to
    /// have changed nothing.
    pub(crate) async fn on_any<T, F>(&self, call: impl Fn(Self) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let can_try_another = |error: &Error| {
            matches!(error.kind(), ErrorKind::QueueNotFound | ErrorKind::Unavailable)
                && !error.is_outcome_unknown()
        };
        let (first, count) = (self.pick().await?, self.count().await?);
        let mut errors = Vec::new();
        for position in (first..count).chain(0..first) {
            if position != first
                && !matches!(self.reach_within(position, FAILOVER_TIMEOUT).await, Ok(Some(_)))
            {
                continue;
            }
            match call(self.shards()[position].clone()).await {
                Err(error) if can_try_another(&error) => errors.push(self.with_shard_number(position, error)),
                result => return result,
            }
        }
        // An outage takes precedence, because the unavailable shard may have the queue.
        let index = errors.iter().position(Error::is_retryable).unwrap_or(0);
        Err(errors.swap_remove(index))
    }

    /// Returns the first shard, which stores the schedules.
    pub(crate) async fn first(&self) -> Result<Self> {
        self.reach(0).await
    }

    /// Returns the shard of a message.
    pub(crate) async fn of_id(&self, id: MessageId) -> Result<Self> {
        self.reach(key::of_id(id, self.shards().len())).await
    }

    /// Returns all shards after each has responded, so that a change does not start while one is unavailable.
    pub(crate) async fn all(&self) -> Result<Vec<Self>> {
        // A join records new shards on the first shard before the others, so ask that one.
        self.verify(0).await?;
        try_join_all((0..self.count().await?).map(|position| self.reach(position))).await
    }

    /// Runs an operation on all shards concurrently, and returns their results in order.
    pub(crate) async fn on_all<T, F>(&self, operation: impl Fn(Self) -> F) -> Result<Vec<T>>
    where
        F: Future<Output = Result<T>>,
    {
        // All shards run to their end, even if one of them fails.
        let results = join_all(self.all().await?.into_iter().map(operation)).await;
        let is_partial = results.iter().any(Result::is_ok);
        let name = |position, error: Error| match is_partial {
            true => error.only_on_shard(position),
            false => self.with_shard_number(position, error),
        };
        results
            .into_iter()
            .enumerate()
            .map(|(position, result)| result.map_err(|error| name(position, error)))
            .collect()
    }

    /// Like [`on_all`](Self::on_all), but returns `None` for a shard that is down. Fails if all are down.
    pub(crate) async fn on_present<T, F>(&self, operation: impl Fn(Self) -> F) -> Result<Vec<Option<T>>>
    where
        F: Future<Output = Result<T>>,
    {
        // This fails if all shards are down, and discovers shards that have joined.
        self.any().await?;
        let operation = &operation;
        let run = |position| async move {
            let Some(shard) = self.reach_within(position, OVERVIEW_TIMEOUT).await? else { return Ok(None) };
            match (operation(shard).await, self.list()) {
                // The shard has become unavailable since it was last checked.
                (Err(error), Some(list)) if error.is_closed() && error.is_retryable() => {
                    list.set_down(position);
                    Ok(None)
                }
                (result, _) => result.map(Some).map_err(|error| self.with_shard_number(position, error)),
            }
        };
        let answers = try_join_all((0..self.count().await?).map(run)).await?;
        if answers.iter().all(Option::is_none) {
            return Err(Error::unavailable("no shard is available"));
        }
        Ok(answers)
    }

    /// Returns the shard that a key hashes to, which is right unless the key is pinned or moving.
    pub(crate) async fn guess(&self, key: &str) -> Result<usize> {
        Ok(key::of_key(key, self.count().await?))
    }

    /// Asks a shard where keys belong. While it is still joining, the query is repeated until `search` exceeds the
    /// statement limit.
    pub(crate) async fn locate(
        &self,
        position: usize,
        keys: &[&str],
        search: &mut Search,
    ) -> Result<Vec<usize>> {
        let what = "look up the shard of a key";
        loop {
            search.step(self.statement_limit()).await?;
            let homes: Vec<Option<i32>> =
                self.reach(position).await?.values(what, SHARDS_OF, &[&keys]).await?;
            let homes: Option<Vec<_>> = homes.into_iter().map(|home| Some(home? as usize)).collect();
            // If a shard is missing from our list, a later `reach` reports the error.
            if let Some(homes) = homes.filter(|homes| homes.iter().all(|home| *home < self.shards().len())) {
                return Ok(homes);
            }
        }
    }

    /// Follows redirects until a shard confirms that it owns the key.
    pub(super) async fn locate_one(&self, key: &str) -> Result<usize> {
        let (mut position, mut search) = (self.guess(key).await?, Search::new());
        loop {
            match self.locate(position, &[key], &mut search).await?[0] {
                home if home == position => return Ok(home),
                home => position = home,
            }
        }
    }
}

/// Limits how long one call follows its keys from shard to shard.
#[derive(Clone, Copy)]
pub(crate) struct Search {
    began_at: Instant,
    steps: u32,
}

impl Search {
    pub(crate) fn new() -> Self {
        Self { began_at: Instant::now(), steps: 0 }
    }

    /// A pinned key is found in two steps. A key that takes more is moving between shards, so wait for it.
    async fn step(&mut self, limit: Duration) -> Result<()> {
        self.steps += 1;
        if self.steps <= 2 {
            return Ok(());
        }
        if self.began_at.elapsed() > limit {
            let sentence = "no shard accepts the key until `vtq shards join` has finished";
            return Err(Error::new(ErrorKind::Unavailable, sentence));
        }
        sleep(LOCATE_INTERVAL).await;
        Ok(())
    }
}
