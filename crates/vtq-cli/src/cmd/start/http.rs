//! The worker's own web server, for `--http`.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;
use vtq::worker::WorkerHealth;
use vtq::{Vtq, events};

use crate::args::Global;
use crate::args::secret::Secret;
use crate::args::serve::PageArgs;
use crate::environment::{is_set, variable};
use crate::runner::log::{Line, Log};
use crate::support::web_server::WebServer;

/// A launcher sets this variable if the worker that this one replaces may still have the port.
const AWAITS_PORT: &str = "VTQ_AWAITS_HTTP_PORT";
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A web server, which may still be waiting for its port.
pub(super) struct Http<'a> {
    vtq: Vtq,
    address: SocketAddr,
    worker: WorkerHealth,
    log: &'a Log,
    server: Option<WebServer>,
}

impl<'a> Http<'a> {
    /// Binds the address, unless the previous worker still has it.
    pub(super) async fn open(
        global: &Global,
        address: SocketAddr,
        worker: WorkerHealth,
        log: &'a Log,
    ) -> anyhow::Result<Self> {
        // The web UI has separate connections, so its queries do not delay the worker.
        let vtq = global.lazy(|options| options.pool_size(3))?;
        let mut http = Self { vtq, address, worker, log, server: None };
        http.server = http.bind().await?;
        if http.server.is_none() {
            let text = format!("{address} is in use: --http waits until the previous worker has exited");
            log.emit(Line::new(events::HTTP_DELAYED, text));
        }
        Ok(http)
    }

    /// Serves requests until `stop` completes.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let mut stop = pin!(stop);
        loop {
            if let Some(server) = self.server {
                return server.run(stop).await;
            }
            tokio::select! {
                () = &mut stop => return Ok(()),
                () = sleep(RETRY_INTERVAL) => self.server = self.bind().await?,
            }
        }
    }

    /// Returns `None` if the worker has to wait for the port.
    async fn bind(&self) -> anyhow::Result<Option<WebServer>> {
        let token = variable("VTQ_TOKEN").as_deref().map(Secret::from);
        let needs_token = token.is_none();
        let server = match WebServer::bind(
            &self.vtq,
            self.address,
            &PageArgs { token, ..PageArgs::default() },
        )
        .await
        {
            Err(error) if is_in_use(&error) && is_set(AWAITS_PORT) => return Ok(None),
            bound => bound.context("--http")?,
        };
        let closed = if needs_token { "; set VTQ_TOKEN to enable the web UI" } else { "" };
        self.log.emit(Line::new(events::HTTP, format!("listening on http://{}/{closed}", server.address)));
        Ok(Some(server.of_worker(self.worker.clone())))
    }
}

fn is_in_use(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}
