//! Connects to one server: resolves its addresses, negotiates TLS, and checks `target_session_attrs`.

use std::future::Future;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rand::seq::SliceRandom;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::{Config, NoTls, SimpleQueryMessage};

use super::connection::{Connection, Dialed};
use super::passfile;
use super::primary::{Primary, Timeline};
use super::settings::{Address, Session, Settings, Target};
use super::socket::{DEFAULT_SOCKET_FOLDERS, default_folder};
use super::tls::{Connector, Mode, NoProvider, explain, missing_feature};
use crate::error::{DriverError, Error, ErrorKind, Result};

/// One server, perhaps with several addresses.
pub(crate) struct Attempt<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) target: &'a Target,
    pub(crate) tls: Option<&'a Connector>,
    pub(crate) session: Session,
}

/// Whether a single connection attempt uses TLS.
#[derive(Clone, Copy, PartialEq)]
enum Encryption {
    Plain,
    TlsIfOffered,
    Tls,
}

impl Attempt<'_> {
    pub(crate) async fn run(&self) -> Result<Dialed> {
        let config = self.base_config();
        match &self.target.address {
            #[cfg(not(unix))]
            Address::Unix(folder) => Err(Error::config(format!(
                "cannot connect to the socket in {}: Unix sockets are not supported on this platform. Set a host name",
                self.socket_folder(folder.as_deref()).display()
            ))),
            #[cfg(unix)]
            Address::Unix(folder) => {
                let mut config = config;
                config.host_path(self.socket_folder(folder.as_deref()));
                self.within_limit(self.try_once(config, Encryption::Plain)).await
            }
            Address::Tcp { host, addr } => {
                self.refuse_unnamed_host(host.as_deref())?;
                let mut failure = None;
                for ip in self.within_limit(self.addresses(host.as_deref(), *addr)).await? {
                    let mut config = config.clone();
                    config.hostaddr(ip).host(host.clone().unwrap_or_else(|| ip.to_string()));
                    match self.try_ssl_modes(config).await {
                        Ok(dialed) => return Ok(dialed),
                        Err(e) => failure = Some(e),
                    }
                }
                Err(failure.unwrap_or_else(|| self.failed("the host name has no address")))
            }
        }
    }

    fn base_config(&self) -> Config {
        let settings = self.settings;
        let mut config = Config::new();
        config
            .user(&settings.user)
            .dbname(&settings.dbname)
            .application_name(&settings.application_name)
            .port(self.target.port)
            .channel_binding(settings.channel_binding);
        let from_file = || {
            let file = settings.passfile.as_deref()?;
            passfile::lookup(file, self.target, &settings.dbname, &settings.user)
        };
        if let Some(password) = settings.password.clone().or_else(from_file) {
            config.password(password.0);
        }
        if let Some(options) = &settings.options {
            config.options(&options.0);
        }
        if let Some(limit) = settings.tcp_user_timeout {
            config.tcp_user_timeout(limit);
        }
        match settings.keepalives {
            None => config.keepalives(false),
            Some(keepalives) => config
                .keepalives_idle(keepalives.idle)
                .keepalives_interval(keepalives.interval)
                .keepalives_retries(keepalives.retries),
        };
        config
    }

    /// Returns the configured socket folder, or else the first default folder that contains the socket.
    fn socket_folder(&self, given: Option<&Path>) -> PathBuf {
        let socket = format!(".s.PGSQL.{}", self.target.port);
        match given {
            // libpq writes an abstract socket as `@name`. The driver and the kernel expect a leading NUL instead.
            Some(given) => match given.to_str().and_then(|folder| folder.strip_prefix('@')) {
                Some(name) => format!("\0{name}").into(),
                None => given.into(),
            },
            None => {
                let mut folders = DEFAULT_SOCKET_FOLDERS.into_iter().map(Path::new);
                folders.find(|folder| folder.join(&socket).exists()).unwrap_or(default_folder()).into()
            }
        }
    }

    fn refuse_unnamed_host(&self, host: Option<&str>) -> Result<()> {
        match host {
            None if self.settings.tls.mode == Mode::VerifyFull => Err(Error::config(
                "sslmode is verify-full, but only `hostaddr` is given: set `host` to the name in the certificate",
            )),
            _ => Ok(()),
        }
    }

    async fn addresses(&self, host: Option<&str>, addr: Option<IpAddr>) -> Result<Vec<IpAddr>> {
        if let Some(addr) = addr {
            return Ok(vec![addr]);
        }
        let host = host.unwrap_or("localhost");
        let found = tokio::net::lookup_host((host, self.target.port)).await;
        let found = found.map_err(|e| self.failed("the host name cannot be resolved").with_source(e))?;
        let mut found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
        found.dedup();
        if self.settings.is_balanced {
            found.shuffle(&mut rand::rng());
        }
        Ok(found)
    }

    /// Connects with or without TLS as `sslmode` prefers, and falls back to the other where the mode allows it.
    async fn try_ssl_modes(&self, config: Config) -> Result<Dialed> {
        let (first, second) = match self.settings.tls.mode {
            Mode::Disable => (Encryption::Plain, None),
            Mode::Allow => (Encryption::Plain, Some(Encryption::Tls)),
            Mode::Prefer => (Encryption::TlsIfOffered, Some(Encryption::Plain)),
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => (Encryption::Tls, None),
        };
        let failure = match self.within_limit(self.try_once(config.clone(), first)).await {
            Ok(dialed) => return Ok(dialed),
            Err(e) => e,
        };
        match second {
            Some(second) if failure.kind() == ErrorKind::Tls || failure.is_rejected_by_hba() => {
                // If `pg_hba.conf` rejects the fallback, report the error of the preferred mode.
                let retried = self.within_limit(self.try_once(config, second)).await;
                retried.map_err(|second| if second.is_rejected_by_hba() { failure } else { second })
            }
            _ => Err(failure),
        }
    }

    async fn try_once(&self, mut config: Config, encryption: Encryption) -> Result<Dialed> {
        config.ssl_mode(match encryption {
            Encryption::Plain => SslMode::Disable,
            Encryption::TlsIfOffered => SslMode::Prefer,
            Encryption::Tls => SslMode::Require,
        });
        if self.settings.tls.is_direct && encryption == Encryption::Tls {
            config.ssl_negotiation(SslNegotiation::Direct);
        }
        let connected = match self.tls.filter(|_| encryption != Encryption::Plain).cloned() {
            None => config.connect(NoTls).await.map(|(client, c)| (client, Connection::new(c))),
            Some(Connector::Rustls(tls)) => {
                config.connect(tls).await.map(|(client, c)| (client, Connection::new(c)))
            }
            Some(Connector::NoProvider) => {
                config.connect(NoProvider).await.map(|(client, c)| (client, Connection::new(c)))
            }
        };
        let (client, connection) = connected.map_err(|e| self.explain(&e))?;
        let mut dialed = Dialed { client, connection };
        self.check_session(&mut dialed).await?;
        if self.session.is_for_writing() { self.tie_to_timeline(dialed).await } else { Ok(dialed) }
    }

    /// Rejects a primary that is known to have been replaced. Otherwise the connection is set to close as soon as
    /// another server is promoted.
    async fn tie_to_timeline(&self, mut dialed: Dialed) -> Result<Dialed> {
        let timeline = match dialed.connection.drive(Timeline::of(&dialed.client)).await {
            Ok(Some(timeline)) => timeline,
            Err(error) if error.as_db_error().is_none() => return Err(self.explain(&error)),
            // Some hosted services do not allow the timeline query.
            Ok(None) | Err(_) => return Ok(dialed),
        };
        let servers = &self.settings.servers;
        if servers.is_replaced(timeline) {
            return Err(self.failed("another server was promoted in its place"));
        }
        let primary = Primary { address: self.target.to_string(), timeline };
        dialed.connection = dialed.connection.tied_to(primary, servers.until_replaced(timeline));
        Ok(dialed)
    }

    async fn check_session(&self, dialed: &mut Dialed) -> Result<()> {
        if self.session == Session::Any {
            return Ok(());
        }
        let asked = dialed.client.simple_query(
            "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')",
        );
        let answer = dialed.connection.drive(asked).await.map_err(|e| self.explain(&e))?;
        let row = answer.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let is = |column, word| row.and_then(|row| row.get(column)) == Some(word);
        let (is_standby, is_read_only) = (is(0, "t"), is(1, "on"));
        let wrong = match self.session {
            Session::ReadWrite if is_read_only => "it is read-only",
            Session::ReadOnly if !is_read_only => "it is not read-only",
            Session::Primary if is_standby => "it is a standby",
            Session::Standby if !is_standby => "it is not a standby",
            _ => return Ok(()),
        };
        Err(self.failed(wrong))
    }

    async fn within_limit<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(limit) = self.settings.connect_timeout else { return step.await };
        let late = |_| Error::timeout(&format!("connect to `{}`", self.target), limit);
        tokio::time::timeout(limit, step).await.map_err(late)?
    }

    fn explain(&self, error: &tokio_postgres::Error) -> Error {
        let host = match &self.target.address {
            Address::Tcp { host: Some(host), .. } => host.clone(),
            _ => self.target.to_string(),
        };
        let what = format!("connect to `{}`", self.target);
        if let Some(why) = missing_feature(error) {
            // After an error of the kind `Tls`, the mode `prefer` would connect without encryption.
            return Error::config(format!("cannot {what}: {why}"));
        }
        if let Some(why) = explain(error, &self.settings.tls, &host) {
            return Error::tls(format!("cannot {what}")).with_source(why);
        }
        match std::error::Error::source(error) {
            Some(source) if source.to_string() == "password missing" => {
                Error::config(format!("cannot {what}"))
                    .with_source("the server requires a password, but none was provided")
            }
            _ => Error::driver(&what, DriverError::connecting(error)),
        }
    }

    fn failed(&self, why: &str) -> Error {
        Error::unavailable(format!("cannot connect to `{}`: {why}", self.target))
    }
}
