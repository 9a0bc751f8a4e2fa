//! Prepares repeated statements under a name, so that the server parses and plans them once per connection.

use std::collections::HashSet;
use std::error::Error as StdError;
use std::future::Future;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use deadpool_postgres::{Client, ClientWrapper, Object};
use futures_util::TryStreamExt;
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{IsolationLevel, Row, Statement, Transaction};
use vtq_connect::{Dialer, is_direct};

use super::cancel::{cancel_and_wait, in_background};
use super::session::{BEGIN, Setup, in_transaction};
use crate::error::{Error, Result};
use crate::sql::call::Caller;
use crate::sql::param::{Params, with_types};

/// A connection forgets its named statements when it has more than this many. The plan of each takes memory on the
/// server, and a database may have thousands of queues.
const MAX_STATEMENTS: usize = 100;

const HELD: &str = "a client is held until it is dropped";

/// Which statements get a name. Shared by all connections of a handle.
///
/// Behind a transaction pooler the next statement may run in another session, where the name is unknown or stands for
/// another statement. So only direct connections use names, and only their sessions are set up: see `session.rs`.
#[derive(Default)]
pub(super) struct Names {
    /// The statements that have run before. A statement that runs once is not worth the round trip that a name costs.
    seen: Mutex<HashSet<String>>,
    has_pooler: AtomicBool,
    /// The oldest major version among the servers, such as 17, or 0 until a server has reported one.
    server_version: AtomicU32,
}

impl Names {
    /// Records the major version of a server that accepted a connection. 0 means that it reported none.
    pub(super) fn met(&self, release: u32) {
        let oldest = |known: u32| [known, release].into_iter().filter(|one| *one > 0).min();
        let _ = self.server_version.try_update(Ordering::Relaxed, Ordering::Relaxed, oldest);
    }

    /// Records a statement, and returns whether it has run before.
    fn comes_again(&self, text: &str) -> bool {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.contains(text) {
            return true;
        }
        if seen.len() >= MAX_STATEMENTS {
            seen.clear();
        }
        seen.insert(text.to_owned());
        false
    }
}

/// A connection that gives names to the statements it runs more than once, and cancels those that are abandoned.
pub(crate) struct CachingClient {
    /// It is `None` only during `drop`.
    client: Option<Client>,
    dialer: Dialer,
    names: Arc<Names>,
    /// The number of calls that are waiting for a response.
    under_way: Arc<AtomicUsize>,
    is_cancelled: AtomicBool,
    is_discarded: AtomicBool,
    lock_timeout: String,
    setup: OnceLock<Setup>,
}

/// A call in progress. If the connection is dropped before [`end`](Self::end), the statement is cancelled.
pub(crate) struct Work(Arc<AtomicUsize>);

impl Work {
    /// Records that the server has responded.
    pub(crate) fn end(self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CachingClient {
    pub(super) fn new(client: Client, dialer: Dialer, names: Arc<Names>) -> Self {
        Self {
            client: Some(client),
            dialer,
            names,
            under_way: Arc::default(),
            is_cancelled: AtomicBool::new(false),
            is_discarded: AtomicBool::new(false),
            lock_timeout: "0".to_owned(),
            setup: OnceLock::new(),
        }
    }

    /// Sets the lock timeout. Call it before the first statement runs.
    pub(crate) fn lock_timeout(mut self, limit: String) -> Self {
        self.lock_timeout = limit;
        self
    }

    fn setup(&self) -> &Setup {
        self.setup
            .get_or_init(|| Setup::new(self.names.server_version.load(Ordering::Relaxed), &self.lock_timeout))
    }

    /// Finds out whether the connection is direct, so that no other client shares its session, and if so sets it up.
    async fn is_own(&self) -> Result<bool, tokio_postgres::Error> {
        if self.names.has_pooler.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // Only direct connections name statements, so a named statement rules out a pooler.
        if self.statement_cache.size() > 0 {
            return Ok(true);
        }
        if !is_direct(self).await? {
            self.names.has_pooler.store(true, Ordering::Relaxed);
            return Ok(false);
        }
        self.batch_execute(&self.setup().session).await?;
        Ok(true)
    }

    /// Returns a caller that runs each statement in a separate transaction with extra settings: `; SET LOCAL ...`.
    pub(crate) fn with(&self, settings: &'static str) -> With<'_> {
        With { client: self, settings }
    }

    /// Begins a driver-managed transaction.
    pub(crate) async fn start_transaction(&mut self) -> Result<Transaction<'_>, tokio_postgres::Error> {
        // The driver waits for the response to BEGIN. The session's limits apply until the settings are sent.
        self.prepare_for_transactions().await?;
        let settings = self.local_settings();
        let client: &mut tokio_postgres::Client = self;
        let transaction = client.build_transaction();
        let transaction =
            transaction.isolation_level(IsolationLevel::ReadCommitted).read_only(false).start().await?;
        transaction.batch_execute(&settings).await?;
        Ok(transaction)
    }

    /// Returns the SQL that begins a transaction. Its statements go through [`in_transaction`](Self::in_transaction).
    pub(super) async fn begin_sql(&self) -> Result<&str, tokio_postgres::Error> {
        Ok(if self.prepare_for_transactions().await? { BEGIN } else { &self.setup().begin })
    }

    /// Returns the statements that configure a transaction, each after a semicolon.
    pub(crate) fn local_settings(&self) -> String {
        self.setup().settings.clone()
    }

    /// Returns whether the connection is direct.
    async fn prepare_for_transactions(&self) -> Result<bool, tokio_postgres::Error> {
        let is_own = self.is_own().await?;
        if is_own && self.statement_cache.size() == 0 {
            // A named statement marks the connection as direct, so that its next user need not ask again.
            self.prepare_cached("SELECT 1").await?;
        }
        Ok(is_own)
    }

    /// Returns a caller that runs statements in a transaction that has begun.
    pub(crate) fn in_transaction(&self) -> InTransaction<'_> {
        InTransaction(self)
    }

    /// Records the start of a call.
    pub(crate) fn begin(&self) -> Work {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        Work(self.under_way.clone())
    }

    /// Waits up to `limit` for an operation on this connection. After a timeout the connection must not be used again,
    /// because the next statement would wait behind this one.
    pub(crate) async fn bounded<T>(
        &self,
        limit: Duration,
        what: &str,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let work = self.begin();
        match tokio::time::timeout(limit, operation).await {
            Ok(answer) => {
                work.end();
                answer
            }
            Err(_) => Err(Error::timeout(what, limit)),
        }
    }

    /// Returns whether a call was abandoned before the server responded.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) > 0
    }

    /// Closes the connection when it is dropped, instead of returning it to the pool.
    pub(super) fn discard(&self) {
        self.is_discarded.store(true, Ordering::Relaxed);
    }

    /// Asks the server to stop what this connection is doing.
    pub(super) async fn cancel(&self) {
        cancel_and_wait(self, &self.dialer).await;
        // The flag is set last: if this future is dropped earlier, dropping the connection cancels the statement.
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Runs a statement, by name if possible. `begin` receives whether the connection is direct, and returns the SQL that
    /// begins the statement's transaction, or `None` if it needs none.
    async fn run(
        &self,
        begin: impl FnOnce(bool) -> Option<String>,
        text: &str,
        params: Params<'_>,
    ) -> Result<Vec<Row>, tokio_postgres::Error> {
        let comes_again = self.names.comes_again(text);
        let cache = &self.statement_cache;
        // A statement that runs once is not worth the round trip that checks for a pooler.
        let is_own = if comes_again { self.is_own().await? } else { cache.size() > 0 };
        let begin = begin(is_own);
        if !is_own || !comes_again {
            return self.run_once(begin.as_deref(), None, text, params).await;
        }
        let types: Vec<Type> = params.iter().map(|param| param.sql_type()).collect();
        if cache.size() > MAX_STATEMENTS {
            cache.clear();
        }
        let answer = match self.prepare_typed_cached(text, &types).await {
            Ok(named) => self.run_once(begin.as_deref(), Some(named), text, params).await,
            Err(error) => Err(error),
        };
        match answer {
            Err(error) if is_about_the_name(&error) => {
                cache.remove(text, &types);
                self.run_once(begin.as_deref(), None, text, params).await
            }
            answer => answer,
        }
    }

    async fn run_once(
        &self,
        begin: Option<&str>,
        named: Option<Statement>,
        text: &str,
        params: Params<'_>,
    ) -> Result<Vec<Row>, tokio_postgres::Error> {
        let statement = async {
            let Some(named) = named else { return self.query_typed(text, &with_types(params)).await };
            let params = params.iter().map(|&param| Unlogged(param));
            self.query_raw(&named, params).await?.try_collect().await
        };
        match begin {
            Some(begin) => in_transaction(self, begin, statement).await,
            None => statement.await,
        }
    }
}

// The futures are boxed, as in the driver's own trait. Otherwise they would enlarge the future of every operation.

impl Caller for CachingClient {
    async fn call(&self, text: &str, params: Params<'_>) -> Result<Vec<Row>, tokio_postgres::Error> {
        let begin = |is_own: bool| (!is_own).then(|| self.setup().begin.clone());
        Box::pin(self.run(begin, text, params)).await
    }
}

/// Runs each statement in a separate transaction with extra settings.
pub(crate) struct With<'a> {
    client: &'a CachingClient,
    settings: &'static str,
}

impl Caller for With<'_> {
    async fn call(&self, text: &str, params: Params<'_>) -> Result<Vec<Row>, tokio_postgres::Error> {
        let begin = |is_own: bool| {
            let begin = if is_own { BEGIN } else { &self.client.setup().begin };
            Some([begin, self.settings].concat())
        };
        Box::pin(self.client.run(begin, text, params)).await
    }
}

/// Runs statements in an open transaction. They are not named, because naming one waits for the server, and the statement
/// that ends the transaction may have been sent by then.
pub(crate) struct InTransaction<'a>(&'a CachingClient);

impl Caller for InTransaction<'_> {
    const MAY_BE_IN_TRANSACTION: bool = true;

    async fn call(&self, text: &str, params: Params<'_>) -> Result<Vec<Row>, tokio_postgres::Error> {
        Box::pin(self.0.run_once(None, None, text, params)).await
    }
}

/// Returns whether a named statement was rejected before it ran, because it was discarded, its name is taken, or an
/// upgrade changed the columns that it returns.
fn is_about_the_name(error: &tokio_postgres::Error) -> bool {
    error.code().is_some_and(|state| ["26000", "42P05", "0A000"].contains(&state.code()))
}

/// A parameter that is hidden from the driver's log, which otherwise shows the parameters of named statements.
#[derive(derive_more::Debug)]
#[debug("...")]
struct Unlogged<'a>(&'a (dyn ToSql + Sync));

impl ToSql for Unlogged<'_> {
    fn to_sql(&self, of: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        self.0.to_sql_checked(of, out)
    }

    /// The wrapped value checks the type when it is written.
    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl Deref for CachingClient {
    type Target = ClientWrapper;

    fn deref(&self) -> &ClientWrapper {
        self.client.as_ref().expect(HELD)
    }
}

impl DerefMut for CachingClient {
    fn deref_mut(&mut self) -> &mut ClientWrapper {
        self.client.as_mut().expect(HELD)
    }
}

impl Drop for CachingClient {
    fn drop(&mut self) {
        // A connection that is still busy must not return to the pool.
        let is_unusable = self.is_cut_short() || *self.is_discarded.get_mut();
        let Some(client) = self.client.take().filter(|_| is_unusable) else { return };
        let client = Object::take(client);
        if self.is_cut_short() && !*self.is_cancelled.get_mut() {
            let dialer = self.dialer.clone();
            in_background(async move { cancel_and_wait(&client, &dialer).await });
        }
    }
}

#[cfg(test)]
mod tests;
