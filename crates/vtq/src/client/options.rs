//! Connection options: libpq's parameters, and the limits of this library.

use std::fmt;
use std::time::Duration;

use vtq_connect::Options;

use crate::error::{Error, Result};

/// Connection options: libpq's parameters, and this library's pool size and timeouts.
///
/// Accepts the same connection strings as `psql`: `postgres://` and `postgresql://` URLs, `keyword=value` strings,
/// multiple hosts, Unix sockets and all six values of `sslmode`. It also accepts the formats of other clients, such as
/// `postgresql+asyncpg://`, `jdbc:postgresql://` and `Host=db;Username=ann`. Their parameters, such as `schema` or
/// `pgbouncer`, are logged and ignored. `Debug` never shows the password.
///
/// # Examples
/// ```
/// use vtq::ConnectOptions;
///
/// let options = ConnectOptions::from_url("postgres://ann:secret@db.example/shop?sslmode=verify-full")?.pool_size(8);
/// assert_eq!(options.redacted(), "postgres://ann@db.example:5432/shop");
/// # Ok::<(), vtq::Error>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct ConnectOptions {
    pub(super) dial: Options,
    /// `None` selects the default size, which grows when handlers use transactions.
    pub(super) pool_size: Option<usize>,
    pub(super) pool_timeout: Duration,
    pub(super) statement_limit: Duration,
}

impl ConnectOptions {
    /// Parses a connection string: a URL, or a list of `keyword=value`. As in `psql`, libpq's environment variables supply
    /// what it lacks.
    ///
    /// # Errors
    /// As [`from_env`](Self::from_env), or if the string is invalid. The text never quotes the string.
    pub fn from_url(url: &str) -> Result<Self> {
        Self::of(Options::from_url(url).and_then(Options::with_env))
    }

    /// Reads libpq's environment variables: `PGHOST`, `PGUSER`, `PGPASSWORD`, `PGSSLMODE` and so on.
    ///
    /// If no password is set, each new connection looks it up in `PGPASSFILE` or `~/.pgpass`. As in libpq, the file is
    /// ignored if other users can read it.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) if a variable is invalid, or is unsupported and
    /// unsafe to ignore, such as `PGREQUIREAUTH`.
    pub fn from_env() -> Result<Self> {
        Self::of(Options::default().with_env())
    }

    /// For the servers that `vtq demo` and `vtq dev` start. The environment describes another server, and is not read.
    #[doc(hidden)]
    pub fn of_own_server(url: &str) -> Result<Self> {
        Self::of(Options::from_url(url))
    }

    fn of(dial: Result<Options, vtq_connect::Error>) -> Result<Self> {
        Ok(Self {
            dial: dial.map_err(Error::from_connect)?,
            pool_size: None,
            pool_timeout: Duration::from_secs(30),
            statement_limit: Duration::from_secs(30),
        })
    }

    /// Sets one libpq parameter by its name, such as `dbname` or `sslrootcert`; an empty value unsets it.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) for an unknown name or value.
    pub fn param(self, name: &str, value: &str) -> Result<Self> {
        Ok(Self { dial: self.dial.param(name, value).map_err(Error::from_connect)?, ..self })
    }

    /// Sets the name that `pg_stat_activity` shows. Default: `vtq`.
    pub fn application_name(self, name: impl Into<String>) -> Self {
        Self { dial: self.dial.application_name(name), ..self }
    }

    /// Sets the maximum number of pooled connections. Default: 4, and up to 32 more for [handler
    /// transactions](crate::Context::transaction). Connections are opened on demand.
    ///
    /// With an explicit size, handler transactions may use all but 4 connections, or half of a pool smaller than 8.
    pub fn pool_size(mut self, connections: usize) -> Self {
        self.pool_size = Some(connections);
        self
    }

    /// Sets how long a call may wait for a free connection of the pool. Default: 30 s.
    pub fn pool_timeout(mut self, limit: Duration) -> Self {
        self.pool_timeout = limit;
        self
    }

    /// Sets how long connecting to one address may take, handshake and login included. Default: 10 s.
    ///
    /// Zero means no limit. Overrides a `connect_timeout` in the URL or the environment.
    pub fn connect_timeout(self, limit: Duration) -> Self {
        Self { dial: self.dial.connect_timeout(limit), ..self }
    }

    /// Configures TCP keepalives. The first probe is sent after `idle`, and the next ones every `interval`. The
    /// connection is closed after `retries` unanswered probes. Default: 30 s, 10 s, 3.
    pub fn keepalives(self, idle: Duration, interval: Duration, retries: u32) -> Self {
        Self { dial: self.dial.keepalives(idle, interval, retries), ..self }
    }

    /// Sets how long sent data may stay unacknowledged before the connection is closed. Default: 30 s.
    ///
    /// Zero selects the system default. The setting applies only to TCP connections on Linux.
    pub fn tcp_user_timeout(self, limit: Duration) -> Self {
        Self { dial: self.dial.tcp_user_timeout(limit), ..self }
    }

    /// Sets how long to wait for the result of one statement. Default: 30 s.
    ///
    /// The limit is enforced by the client. Nothing is set on the session, which a pooler may share with other clients.
    pub fn statement_limit(mut self, limit: Duration) -> Self {
        self.statement_limit = limit;
        self
    }

    /// Returns the database URL without the password: `postgres://user@host:5432/db`.
    pub fn redacted(&self) -> String {
        self.dial.redacted()
    }
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions")
            .field("settings", &self.dial)
            .field("pool_size", &self.pool_size)
            .field("pool_timeout", &self.pool_timeout)
            .field("statement_limit", &self.statement_limit)
            .finish()
    }
}
