//! The handle, and its pool of connections.

mod connector;
mod two_step;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use deadpool_postgres::{
    Client, ClientWrapper, Hook, HookError, Manager, ManagerConfig, Metrics, Pool, PoolConfig, PoolError,
    QueueMode, RecyclingMethod, Runtime, Timeouts,
};
use futures_util::future::BoxFuture;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_postgres::types::FromSqlOwned;
use tokio_postgres::{CancelToken, Row};
use vtq_connect::Dialer;

pub(crate) use self::connector::Watch;
use self::connector::{Connector, unwrap};
use super::caching::{CachingClient, Names};
use super::cancel::{all_cancelled, cancel_if_direct};
use super::connection::{Connection, Dedicated};
use super::list::List;
use super::options::ConnectOptions;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call;
use crate::sql::param::Params;

/// A connection that has been idle this long is checked before it is reused.
const HEALTH_CHECK_AFTER: Duration = Duration::from_secs(5);
/// How long the health check may take.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The pool size if none is configured.
const DEFAULT_SIZE: usize = 4;
/// How many connections a pool of default size adds for handler transactions. It stays well below PostgreSQL's default
/// `max_connections` of 100.
const MAX_FOR_HANDLERS: usize = 32;

/// A handle to a vtq database. It is cheap to clone, and all clones share one connection pool.
///
/// # Examples
/// ```no_run
/// # async fn example() -> vtq::Result<()> {
/// let vtq = vtq::Vtq::connect_from_env().await?;
/// vtq.migrate().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Vtq {
    shared: Arc<Shared>,
    /// The shards, if this is a sharded handle. `shared` then belongs to the first shard, and provides no connections.
    list: Option<Arc<List<Vtq>>>,
    /// Limits the pooled connections of this handle and its clones, if they may not use all.
    quota: Option<Arc<Semaphore>>,
}

struct Shared {
    options: ConnectOptions,
    dialer: Dialer,
    pool: Pool,
    names: Arc<Names>,
    reached: Arc<Notify>,
    /// Limits the number of concurrent handler transactions. The rest of the pool stays free for other calls, including
    /// the calls of these handlers, which would otherwise deadlock.
    transactions: Arc<Semaphore>,
    /// How many of those permits have been issued.
    transaction_ct: AtomicU64,
    /// The state of `results::wait`. Its type is erased, because that module depends on this one.
    waiters: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl ConnectOptions {
    /// Connects, and checks that the database responds.
    ///
    /// # Errors
    /// As [`lazy`](Self::lazy). It also fails if the database is unreachable or rejects the login.
    pub async fn connect(self) -> Result<Vtq> {
        let vtq = self.lazy()?;
        vtq.ping().await?;
        Ok(vtq)
    }

    /// Creates the handle without connecting. The first call opens a connection.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`] or [`ErrorKind::Tls`] if an option, certificate or key is invalid.
    pub fn lazy(self) -> Result<Vtq> {
        if self.pool_size == Some(0) {
            return Err(Error::config("`pool_size` must be at least 1, but is 0"));
        }
        let dialer = self.dial.dialer().map_err(Error::from_connect)?;
        Ok(Vtq::new(self, dialer))
    }
}

impl Vtq {
    fn new(options: ConnectOptions, dialer: Dialer) -> Self {
        let (names, reached) = (Arc::<Names>::default(), Arc::<Notify>::default());
        let connector = Connector {
            dialer: dialer.clone(),
            names: names.clone(),
            reached: reached.clone(),
            watch: Arc::new(()),
        };
        let pool = pool(connector, options.pool_size.unwrap_or(DEFAULT_SIZE), options.pool_timeout);
        let rest = |size: usize| (size - (size / 2).min(DEFAULT_SIZE)).min(Semaphore::MAX_PERMITS);
        let transactions = Arc::new(Semaphore::new(options.pool_size.map_or(MAX_FOR_HANDLERS, rest)));
        let shared = Shared {
            options,
            dialer,
            pool,
            names,
            reached,
            transactions,
            transaction_ct: AtomicU64::new(0),
            waiters: OnceLock::new(),
        };
        Self { shared: Arc::new(shared), list: None, quota: None }
    }

    pub(crate) fn of_several(databases: Vec<Self>) -> Self {
        Self { shared: databases[0].shared.clone(), list: Some(Arc::new(List::new(databases))), quota: None }
    }

    /// Returns a handle whose calls leave one connection of each pool to the other handles, unless the pool has only
    /// one. For the pages of the web UI.
    #[doc(hidden)]
    #[must_use]
    pub fn leaving_one_connection(&self) -> Self {
        let size = self.shared.pool.status().max_size;
        Self {
            shared: self.shared.clone(),
            list: self.list().map(|list| Arc::new(list.map(Self::leaving_one_connection))),
            quota: Some(Arc::new(Semaphore::new(size.saturating_sub(1).max(1)))),
        }
    }

    pub(crate) fn list(&self) -> Option<&List<Self>> {
        self.list.as_deref()
    }

    /// Returns a handle to each database of a [`sharded`](Self::sharded) handle, in order. An unsharded handle returns
    /// itself.
    pub fn shards(&self) -> &[Self] {
        self.list().map_or(std::slice::from_ref(self), |list| &list.databases)
    }

    /// Fails on a sharded handle, so that code which is unaware of shards does not act on the first shard only.
    fn refuse_several(&self) -> Result<()> {
        match self.list {
            Some(_) => Err(Error::new(ErrorKind::Refused, "this works on one shard at a time")
                .with_condition("one_shard_required")),
            None => Ok(()),
        }
    }

    /// Returns the state that all waiters for results in this database share.
    pub(crate) fn waiters<T: Any + Default + Send + Sync>(&self) -> &T {
        let state = self.shared.waiters.get_or_init(|| Box::new(T::default()));
        state.downcast_ref().expect("the state has one type")
    }

    pub(super) fn dialer(&self) -> &Dialer {
        &self.shared.dialer
    }

    /// Returns the options this handle was made with.
    pub fn options(&self) -> &ConnectOptions {
        &self.shared.options
    }

    /// Returns the database URL without the password: `postgres://user@host:5432/db`.
    pub fn redacted(&self) -> String {
        match (self.shared.dialer.redacted(), self.shards().len()) {
            (only, 1) => only,
            (first, count) => format!("{first} ({count} shards)"),
        }
    }

    /// Returns how long a call waits for the result of one statement.
    pub fn statement_limit(&self) -> Duration {
        self.shared.options.statement_limit
    }

    /// Checks that the database responds. With shards, checks each of them.
    ///
    /// # Errors
    /// If the database is unreachable, rejects the login or times out.
    pub async fn ping(&self) -> Result<()> {
        for shard in self.shards() {
            let client = shard.client().await?;
            let what = "ping the database";
            let answer = async { client.simple_query("SELECT 1").await.map_err(|e| Error::db(what, &e)) };
            client.bounded(what, answer).await?;
        }
        Ok(())
    }

    /// Opens a dedicated connection outside the pool.
    ///
    /// # Errors
    /// If the database is unreachable or rejects the login.
    pub async fn dedicated(&self) -> Result<Dedicated> {
        self.refuse_several()?;
        let dialed = Box::pin(self.dialer().dial()).await;
        let (client, connection) = dialed.map_err(|error| Error::from_connect(error).without_effect())?;
        Ok(Dedicated { client, connection: Connection(connection) })
    }

    /// Closes the pool. Connections in use are closed when they are returned, and no new ones are opened.
    pub fn close(&self) {
        for Self { shared, .. } in self.shards() {
            shared.pool.close();
            shared.dialer.stop_monitors();
        }
    }

    /// Closes the pooled connections that have not been used for `idle_for`. For `vtq serve` and idle workers.
    #[doc(hidden)]
    pub fn close_idle_connections(&self, idle_for: Duration) {
        for Self { shared, .. } in self.shards() {
            shared.pool.retain(|_, metrics| metrics.last_used() < idle_for);
        }
    }

    /// Takes a connection from the pool, or makes one.
    pub(crate) async fn client(&self) -> Result<PooledClient> {
        let permit = match &self.quota {
            Some(quota) => Some(self.wait_for_quota(quota).await?),
            None => None,
        };
        Ok(PooledClient { _permit: permit, ..self.client_beyond_quota().await? })
    }

    /// Takes a connection to check that a shard responds. A wait for the quota would make the shard look unavailable.
    pub(crate) async fn client_beyond_quota(&self) -> Result<PooledClient> {
        let client = self.take(&self.shared.pool).await?;
        Ok(PooledClient { client, limit: self.statement_limit(), _permit: None })
    }

    fn wait_for_quota(&self, quota: &Arc<Semaphore>) -> BoxFuture<'static, Result<OwnedSemaphorePermit>> {
        let limit = self.shared.options.pool_timeout;
        let permit = quota.clone().acquire_owned();
        Box::pin(async move {
            match tokio::time::timeout(limit, permit).await {
                Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
                Err(_) => {
                    Err(Error::timeout("wait for one of the pool's connections", limit).without_effect())
                }
            }
        })
    }

    /// Runs one statement on a pooled connection, within the statement limit. `what` names the step in an error.
    ///
    /// Nearly every method awaits this one or [`take`](Self::take). Their futures are boxed, so that their code and their
    /// destructors are compiled once, and not into each caller.
    pub(crate) fn rows<'a>(
        &'a self,
        what: &'a str,
        statement: &'a str,
        params: Params<'a>,
    ) -> BoxFuture<'a, Result<Vec<Row>>> {
        Box::pin(async move {
            let client = self.client().await?;
            client.bounded(what, call::rows(&*client, what, statement, params)).await
        })
    }

    /// Like [`rows`](Self::rows), for a statement that returns one column.
    pub(crate) async fn values<T: FromSqlOwned>(
        &self,
        what: &str,
        statement: &str,
        params: Params<'_>,
    ) -> Result<Vec<T>> {
        self.rows(what, statement, params).await?.iter().map(|row| call::column(row, 0, what)).collect()
    }

    /// Opens a connection outside the pool, on the caller's runtime. The statement limit does not apply to it.
    pub(crate) async fn session(&self) -> Result<CachingClient> {
        self.watched_session(Arc::new(())).await
    }

    /// Like [`session`](Self::session), but reports the connection's events to `watch`.
    pub(crate) async fn watched_session(&self, watch: Arc<dyn Watch>) -> Result<CachingClient> {
        let Shared { dialer, names, reached, .. } = &*self.shared;
        let connector =
            Connector { dialer: dialer.clone(), names: names.clone(), reached: reached.clone(), watch };
        // A pool of one connection yields the same client type as the shared pool.
        self.take(&pool(connector, 1, self.shared.options.pool_timeout)).await
    }

    /// Takes a pooled connection for a handler transaction, without a pool timeout.
    pub(super) async fn client_for_handler(&self) -> Result<(CachingClient, OwnedSemaphorePermit)> {
        let Shared { options, pool, transactions, .. } = &*self.shared;
        let turn = transactions.clone().acquire_owned().await.expect("the semaphore is never closed");
        self.shared.transaction_ct.fetch_add(1, Ordering::Relaxed);
        let size = DEFAULT_SIZE + MAX_FOR_HANDLERS;
        if options.pool_size.is_none() && pool.status().max_size < size {
            pool.resize(size);
        }
        let taken = pool.timeout_get(&Timeouts { wait: None, ..pool.timeouts() }).await;
        Ok((self.taken(taken, pool)?, turn))
    }

    /// Completes when no handler has begun a transaction for the pool timeout, and returns that time.
    pub(crate) async fn until_transactions_stall(&self) -> Duration {
        let limit = self.shared.options.pool_timeout;
        loop {
            let before = self.shared.transaction_ct.load(Ordering::Relaxed);
            tokio::time::sleep(limit).await;
            if self.shared.transaction_ct.load(Ordering::Relaxed) == before {
                return limit;
            }
        }
    }

    /// Completes when this handle next opens a connection, so that a task waiting to reconnect can retry immediately.
    pub(crate) fn reached(&self) -> Notified<'_> {
        self.shared.reached.notified()
    }

    #[cfg(test)]
    pub(crate) fn tell_reached(&self) {
        self.shared.reached.notify_waiters();
    }

    fn take<'a>(&'a self, pool: &'a Pool) -> BoxFuture<'a, Result<CachingClient>> {
        Box::pin(async move {
            self.refuse_several()?;
            // The monitors may have ended with a worker's runtime. A full pool never dials, so they are restarted here too.
            if !pool.is_closed() {
                self.dialer().start_monitors();
            }
            self.taken(pool.get().await, pool).map_err(Error::without_effect)
        })
    }

    fn taken(&self, taken: Result<Client, PoolError>, pool: &Pool) -> Result<CachingClient> {
        let Shared { options, dialer, names, .. } = &*self.shared;
        match taken {
            Ok(client) => Ok(CachingClient::new(client, dialer.clone(), names.clone())),
            Err(PoolError::Backend(error)) => Err(unwrap(error)),
            Err(PoolError::Timeout(_)) => Err(Error::timeout(
                &format!("wait for one of the pool's {} connections", pool.status().max_size),
                options.pool_timeout,
            )),
            Err(_) => Err(Error::unavailable("the pool is closed")),
        }
    }
}

impl Vtq {
    /// Cancels the running statement of a [`dedicated`](Self::dedicated) connection. The request uses TLS if the
    /// connection does.
    ///
    /// The cancelled statement returns an error. The request times out after a few seconds, and is not sent through a
    /// pooler.
    ///
    /// This library's methods do not need this call. On a direct connection, their statements are cancelled automatically
    /// when they time out or their future is dropped.
    pub async fn cancel(&self, statement: &CancelToken) {
        cancel_if_direct(statement, self.dialer()).await;
    }

    /// Waits until every abandoned statement has been cancelled. It usually returns immediately, and takes a few seconds
    /// at most.
    ///
    /// Call this before shutting down the runtime if futures were dropped. Otherwise their statements may keep running
    /// on the server and take effect.
    pub async fn all_cancelled() {
        all_cancelled().await;
    }
}

impl fmt::Debug for Vtq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vtq").field("database", &self.redacted()).finish_non_exhaustive()
    }
}

fn pool(connector: Connector, size: usize, wait: Duration) -> Pool {
    let mut config = PoolConfig::new(size.min(Semaphore::MAX_PERMITS));
    config.timeouts.wait = Some(wait);
    // The most recently used connection is reused first, so that spare connections stay idle.
    config.queue_mode = QueueMode::Lifo;
    // The `pre_recycle` hook already checks the connection.
    let recycling = ManagerConfig { recycling_method: RecyclingMethod::Fast };
    let manager = Manager::from_connect(tokio_postgres::Config::new(), connector, recycling);
    Pool::builder(manager)
        .config(config)
        .runtime(Runtime::Tokio1)
        .pre_recycle(Hook::async_fn(|client, metrics| Box::pin(check_health(client, metrics))))
        .build()
        .expect("a pool with timeouts has been given its runtime")
}

async fn check_health(client: &ClientWrapper, metrics: &Metrics) -> Result<(), HookError> {
    match is_alive(client, metrics.last_used()).await {
        true => Ok(()),
        false => Err(HookError::message("the health check failed")),
    }
}

/// Checks that a connection is alive before it is reused.
///
/// A closed socket is detected for free. Detecting a server that has vanished takes a round trip, which only idle
/// connections pay for.
pub(crate) async fn is_alive(client: &tokio_postgres::Client, idle_for: Duration) -> bool {
    if client.is_closed() {
        return false;
    }
    idle_for < HEALTH_CHECK_AFTER
        || matches!(tokio::time::timeout(HEALTH_CHECK_TIMEOUT, client.simple_query("")).await, Ok(Ok(_)))
}

/// A connection checked out from the pool.
pub(crate) struct PooledClient {
    client: CachingClient,
    limit: Duration,
    /// Its part of the handle's quota, which is released after the connection.
    _permit: Option<OwnedSemaphorePermit>,
}

impl PooledClient {
    /// Multiplies the statement limit of this client's calls.
    pub(crate) fn multiply_limit(&mut self, factor: u32) {
        self.limit = self.limit.saturating_mul(factor);
    }

    /// Awaits a call on this client, up to the statement limit.
    ///
    /// If the call times out or is dropped, its statement is cancelled and the connection is closed.
    pub(crate) async fn bounded<T>(
        &self,
        what: &str,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let answer = self.client.bounded(self.limit, what, operation).await;
        if self.client.is_cut_short() {
            // Await the cancellation: if the program exited first, the statement could still take effect.
            self.client.cancel().await;
        }
        if answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            // The server may be a standby. A new connection can reach the primary through DNS or a proxy.
            self.client.discard();
        }
        answer
    }
}

impl Deref for PooledClient {
    type Target = CachingClient;

    fn deref(&self) -> &CachingClient {
        &self.client
    }
}

#[cfg(test)]
mod tests;
