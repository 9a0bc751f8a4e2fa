//! Connection options: libpq's parameters, and the limits that override them.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::dial::Dialer;
use super::params::{self, Params};
use super::passfile;
use super::settings::{Keepalives, Settings};
use crate::error::Result;

/// The log target. Log filters depend on it, so it does not follow the module path.
const TARGET: &str = "vtq::connect::options";

/// libpq's connection parameters. `Debug` never shows the password.
#[derive(Clone, Default)]
#[must_use]
pub struct Options {
    pub(crate) params: Params,
    limits: Limits,
}

/// Limits set through the builder, which override the parameters. The inner `None` means no limit.
#[derive(Clone, Copy, Default)]
struct Limits {
    connect_timeout: Option<Option<Duration>>,
    tcp_user_timeout: Option<Option<Duration>>,
    keepalives: Option<Keepalives>,
}

impl Options {
    /// Parses a connection string: a URL, or a list of `keyword=value`. Environment variables are not read.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig). The text never quotes the string.
    pub fn from_url(url: &str) -> Result<Self> {
        let options = Self { params: params::string::parse(url)?, ..Self::default() };
        // A `service` is not looked up yet, because `with_env` may still supply the service file.
        Settings::resolve(&options.params)?;
        Ok(options)
    }

    /// Fills each parameter that is still unset from libpq's environment variables.
    ///
    /// It also selects the default password file.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) if a variable is invalid, or is unsupported and
    /// unsafe to ignore, such as `PGREQUIREAUTH`.
    pub fn with_env(mut self) -> Result<Self> {
        let mut environment = params::env::read(|name| std::env::var(name).ok())?;
        // As in libpq, a service takes precedence over the other variables.
        self.params.fill_from(environment.take(&["service", "servicefile"]));
        params::service::add(&mut self.params)?;
        self.params.fill_from(environment);
        if self.params.get("passfile").is_none()
            && let Some(file) = passfile::default_file()
        {
            self.params.set("passfile", file)?;
        }
        self.settings()?;
        Ok(self)
    }

    /// Sets one libpq parameter by its name, such as `dbname` or `sslrootcert`; an empty value unsets it.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidConfig`](crate::ErrorKind::InvalidConfig) for an unknown name or value.
    pub fn param(mut self, name: &str, value: &str) -> Result<Self> {
        self.params.set(name, value)?;
        self.settings()?;
        Ok(self)
    }

    /// Sets the name that `pg_stat_activity` shows. Default: `vtq`.
    pub fn application_name(mut self, name: impl Into<String>) -> Self {
        self.params.set("application_name", name).expect("application_name is a known parameter");
        self
    }

    /// Sets how long connecting to one address may take, handshake and login included. Default: 10 s.
    ///
    /// Zero means no limit. Overrides a `connect_timeout` in the URL or the environment.
    pub fn connect_timeout(mut self, limit: Duration) -> Self {
        self.limits.connect_timeout = Some(Some(limit).filter(|limit| !limit.is_zero()));
        self
    }

    /// Configures TCP keepalives. The first probe is sent after `idle`, and the next ones every `interval`. The
    /// connection is closed after `retries` unanswered probes. Default: 30 s, 10 s, 3.
    pub fn keepalives(mut self, idle: Duration, interval: Duration, retries: u32) -> Self {
        self.limits.keepalives = Some(Keepalives { idle, interval, retries });
        self
    }

    /// Sets how long sent data may stay unacknowledged before the connection is closed. Default: 30 s.
    ///
    /// Zero selects the system default. The setting applies only to TCP connections on Linux.
    pub fn tcp_user_timeout(mut self, limit: Duration) -> Self {
        self.limits.tcp_user_timeout = Some(Some(limit).filter(|limit| !limit.is_zero()));
        self
    }

    /// Returns the database URL without the password: `postgres://user@host:5432/db`.
    pub fn redacted(&self) -> String {
        self.settings().map(|settings| settings.redacted()).unwrap_or_else(|_| "postgres://?".into())
    }

    /// Checks the options, certificates and keys, and returns a dialer. It opens no connection.
    ///
    /// # Errors
    /// If an option, certificate or key is invalid.
    pub fn dialer(&self) -> Result<Dialer> {
        let settings = self.settings()?;
        if settings.load_tls()?.is_some() {
            settings.tls.warn_of_absent_files();
        }
        self.warn_of_ignored();
        Ok(Dialer::new(settings))
    }

    /// Logs the ignored parameters of the connection string, once per process.
    fn warn_of_ignored(&self) {
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        let names = self.params.ignored().join(", ");
        if !names.is_empty() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                target: TARGET,
                "the connection string has parameters for another client, which are ignored: {names}"
            );
        }
    }

    pub(crate) fn settings(&self) -> Result<Settings> {
        let mut params = self.params.clone();
        params::service::add(&mut params)?;
        let mut settings = Settings::resolve(&params)?;
        let limits = &self.limits;
        settings.connect_timeout = limits.connect_timeout.unwrap_or(settings.connect_timeout);
        settings.tcp_user_timeout = limits.tcp_user_timeout.unwrap_or(settings.tcp_user_timeout);
        settings.keepalives = limits.keepalives.or(settings.keepalives);
        Ok(settings)
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings().fmt(f)
    }
}
