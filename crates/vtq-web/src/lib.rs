#![doc = include_str!("../README.md")]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod api;
mod audit;
mod auth;
mod cookies;
mod exact_json;
mod guard;
mod health;
mod mcp;
mod metrics;
mod mutex;
mod privileges;
mod proxy;
mod query_error;
mod redrive;
mod rights;
mod routes;
mod search;
mod server;
mod shutdown;
mod sign_in;
mod unread_body;
mod upkeep;
mod view;
mod watch;
mod words;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderName;
use axum::{Router, middleware};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use vtq::Vtq;
use vtq::worker::WorkerHealth;

pub use crate::mcp::serve_assistant;
pub use crate::proxy::PathPrefix;
pub use crate::rights::Rights;

use crate::auth::{Auth, AuthOptions, TrustedProxy};
use crate::guard::Guard;
use crate::search::TimeLimits;
use crate::shutdown::Shutdown;
use crate::upkeep::Upkeep;
use crate::watch::Watch;

/// A builder for the web UI and the HTTP API. Both accept the [named tokens](Vtq::create_token) of the database.
#[derive(Debug, Clone)]
pub struct Page {
    vtq: Vtq,
    guard: Guard,
    auth: AuthOptions,
    worker: Option<WorkerHealth>,
    path_prefix: Option<PathPrefix>,
    search_limits: TimeLimits,
}

impl Page {
    /// Creates a read-only web UI that shows statistics to every visitor.
    pub fn new(vtq: &Vtq) -> Self {
        Self {
            vtq: vtq.clone(),
            guard: Guard::default(),
            auth: AuthOptions::default(),
            worker: None,
            path_prefix: None,
            search_limits: TimeLimits::default(),
        }
    }

    /// Grants `rights` to visitors who present this token, either once in the URL as `/?token=...` or with each request
    /// as `Authorization: Bearer ...`.
    #[must_use]
    pub fn token(mut self, token: &str, rights: Rights) -> Self {
        self.auth.set_shared_token(token, rights);
        self
    }

    /// Requires a token for everything except `/metrics`, `/livez` and `/readyz`.
    #[must_use]
    pub fn private(mut self) -> Self {
        self.guard.is_private = true;
        self.auth.is_private = true;
        self
    }

    /// Requires a token for `/metrics`.
    #[must_use]
    pub fn private_metrics(mut self) -> Self {
        self.auth.has_private_metrics = true;
        self
    }

    /// Grants `rights` in the web UI to the user that an authenticating proxy names in `header`.
    ///
    /// The header is accepted only for the names given to [`Self::host`], and only from the peers for which `is_proxy`
    /// returns true. To make the peer's address known, use [`Self::serve`], or serve the router with
    /// [`Router::into_make_service_with_connect_info`] for a `SocketAddr`.
    #[must_use]
    pub fn user_header(
        mut self,
        header: HeaderName,
        rights: Rights,
        is_proxy: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.auth.proxy = Some(TrustedProxy { header, rights, is_proxy: Arc::new(is_proxy) });
        self
    }

    /// Sets how long new audit entries are kept. Default: 90 days. Entries for producers and workers are kept for at most 7.
    #[must_use]
    pub fn audit_retention(mut self, retention: Duration) -> Self {
        self.auth.audit_retention = retention;
        self
    }

    /// Allows this host name in addition to `localhost` and IP addresses. Other names are rejected to prevent DNS
    /// rebinding. Forms on a page of this host are accepted even if a proxy replaces the `Host` header.
    #[must_use]
    pub fn host(mut self, name: impl Into<String>) -> Self {
        self.guard.hosts.push(name.into().to_lowercase());
        self
    }

    /// Puts all links and redirects under this path. Requests may arrive with or without it. By default, the prefix
    /// comes from the `X-Forwarded-Prefix` header of each request.
    #[must_use]
    pub fn path_prefix(mut self, prefix: PathPrefix) -> Self {
        self.path_prefix = Some(prefix);
        self
    }

    /// Makes `/livez`, `/readyz` and `/metrics` report on a worker in this process.
    #[must_use]
    pub fn worker(mut self, worker: WorkerHealth) -> Self {
        self.worker = Some(worker);
        self
    }

    /// Replaces the time limits of searches, so that a test does not depend on the machine's speed. This method is private.
    #[doc(hidden)]
    #[must_use]
    pub fn _search_time_limit(mut self, limit: Duration) -> Self {
        self.search_limits = TimeLimits { total: limit, value: limit };
        self
    }

    /// Builds the router. It can be merged with other routes. To nest it under a path, also set [`Self::path_prefix`].
    ///
    /// If the web UI allows changes, a background task advances paced redrives until the router is dropped.
    pub fn router(self) -> Router {
        self.build(Shutdown::default(), Upkeep::default())
    }

    /// Serves requests until `stop` completes. It then ends long polls, finishes the accepted requests within 20 s, and
    /// releases the messages that it could not deliver.
    ///
    /// Unlike [`Self::router`], it also fires the schedules and runs the maintenance of the queues that clients read.
    ///
    /// # Errors
    /// Returns an error if the listening socket cannot be closed cleanly.
    pub async fn serve(self, listener: TcpListener, stop: impl Future<Output = ()>) -> std::io::Result<()> {
        let shutdown = Shutdown::default();
        let upkeep = Upkeep::default();
        let work = upkeep.clone().run(self.vtq.leaving_one_connection());
        let _work =
            AbortOnDropHandle::new(tokio::spawn(shutdown.begun.clone().run_until_cancelled_owned(work)));
        server::run(listener, self.build(shutdown.clone(), upkeep), shutdown, stop).await
    }

    fn build(self, shutdown: Shutdown, upkeep: Upkeep) -> Router {
        let mut watch = Watch::new(self.vtq.clone(), self.worker);
        watch.search_limits = self.search_limits;
        if self.auth.allows_changes() {
            watch.redrives.start(&self.vtq);
        }
        let auth = Arc::new(Auth::new(self.vtq, self.auth, shutdown.tasks.clone()));
        let routes = routes::router(Arc::new(watch), Arc::new(self.guard), auth, shutdown.clone(), upkeep);
        proxy::router(routes, self.path_prefix)
            .layer(middleware::from_fn_with_state(shutdown, shutdown::run_to_completion))
            .layer(middleware::map_request(unread_body::discard_later))
    }
}
