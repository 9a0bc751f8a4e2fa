//! Opens connections: which servers are tried, and in which order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rand::seq::SliceRandom;
use tokio_postgres::{CancelToken, Client, NoTls};

use super::attempt::Attempt;
use super::connection::{Connection, Dialed};
use super::monitor;
use super::settings::{Session, Settings, Target};
use super::tls::Connector;
use crate::error::{Error, ErrorKind, Result};

/// How long the first connections wait for every server to report its role, so that they avoid a replaced primary.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens connections with one set of [`Options`](crate::Options). Clones share their knowledge of the servers.
#[derive(Debug, Clone)]
pub struct Dialer(Arc<Settings>);

impl Dialer {
    pub(crate) fn new(settings: Settings) -> Self {
        Self(Arc::new(settings))
    }

    /// Connects to the first suitable server. If a primary is required, the known primary is tried first.
    ///
    /// The password file and the TLS files are read again for each connection.
    ///
    /// # Errors
    /// If no server is reachable and suitable, or one rejects the login.
    pub async fn dial(&self) -> Result<(Client, Connection)> {
        let dialed = choose_server(&self.0).await;
        if self.0.password.is_some() {
            self.0.rejections.record(dialed.as_ref().err());
        }
        dialed.map(|Dialed { client, connection }| (client, connection))
    }

    /// Sends a cancel request, with TLS if the connection uses it. Errors are ignored, and there is no time limit.
    pub async fn cancel(&self, token: &CancelToken) {
        let _ = match self.0.load_tls() {
            Ok(Some(Connector::Rustls(tls))) => token.cancel_query(tls).await,
            Ok(Some(Connector::NoProvider) | None) => token.cancel_query(NoTls).await,
            // The TLS files have become unusable since the connection was made, so the request is skipped.
            Err(_) => Ok(()),
        };
    }

    /// Starts polling the servers of a host list for a promotion, if the options require a primary.
    ///
    /// [`dial`](Self::dial) does this too. Call it to restart the polling after its runtime has shut down.
    pub fn start_monitors(&self) {
        monitor::start(&self.0);
    }

    /// Stops polling the servers.
    pub fn stop_monitors(&self) {
        self.0.servers.stop_monitors();
    }

    /// Returns how long the server has been rejecting the password, or `None` if the last login was not rejected.
    ///
    /// A password from the password file does not count, because the file can be corrected without a restart.
    pub fn rejected_for(&self) -> Option<Duration> {
        self.0.rejections.duration()
    }

    /// Returns the database URL without the password: `postgres://user@host:5432/db`.
    pub fn redacted(&self) -> String {
        self.0.redacted()
    }
}

/// Returns a boxed future, so that the state machines of the login are compiled once, and not in each calling crate.
fn choose_server(settings: &Arc<Settings>) -> BoxFuture<'_, Result<Dialed>> {
    Box::pin(async move {
        if !settings.follows_primary() {
            return in_turn(settings, &[]).await;
        }
        let servers = &settings.servers;
        monitor::start(settings);
        let _ = tokio::time::timeout(DISCOVERY_TIMEOUT, servers.until_all_asked()).await;
        loop {
            let primaries = servers.primaries();
            tokio::select! {
                biased;
                dialed = in_turn(settings, &primaries) => return dialed,
                // Start over when a new primary appears: the current server may hang for all of `connect_timeout`.
                () = servers.until_other_than(&primaries) => {}
            }
        }
    })
}

/// Tries the servers in order, as libpq does, beginning with those whose indexes are in `first`.
async fn in_turn(settings: &Settings, first: &[usize]) -> Result<Dialed> {
    let tls = settings.load_tls()?;
    let mut targets: Vec<(usize, &Target)> = settings.targets.iter().enumerate().collect();
    if settings.is_balanced {
        targets.shuffle(&mut rand::rng());
    }
    targets.sort_by_key(|(index, _)| !first.contains(index));
    let rounds: &[Session] = match settings.session {
        Session::PreferStandby => &[Session::Standby, Session::Any],
        _ => &[settings.session],
    };
    let mut failures = Vec::new();
    for session in rounds {
        failures.clear();
        for &(index, target) in &targets {
            let attempt = Attempt { settings, target, tls: tls.as_ref(), session: *session };
            match attempt.run().await {
                Ok(dialed) => {
                    settings.servers.note(index, dialed.connection.primary().map(|one| one.timeline));
                    return Ok(dialed);
                }
                // As in libpq, the other hosts are not tried after a rejected login.
                Err(e) if e.kind() == ErrorKind::PermissionDenied => return Err(e),
                Err(e) => failures.push(e),
            }
        }
    }
    Err(all_failed(&settings.targets, failures))
}

fn all_failed(targets: &[Target], mut errors: Vec<Error>) -> Error {
    if errors.len() == 1 {
        return errors.remove(0);
    }
    let names: Vec<String> = targets.iter().map(|target| format!("`{target}`")).collect();
    Error::AllFailed { message: format!("cannot connect to any of {}", names.join(", ")), errors }
}
