//! The demo's database: a temporary PostgreSQL server, or the one that the user specified.

use std::time::Duration;

use anyhow::{Context, bail};
use tokio::task;
use vtq::admin::Exact;
use vtq::signals::Signals;
use vtq::{Backoff, ConnectOptions, ErrorKind, Queue, QueueOptions, Vtq};
use vtq_dev::Cluster;

use super::progress::Progress;
use crate::args::Global;
use crate::args::demo::DemoArgs;
use crate::output::ask;
use crate::support::metrics::live_count;

/// The queue that the demo creates.
pub(super) const QUEUE: &str = "demo";
/// The database in a temporary cluster.
const DATABASE: &str = "postgres";

/// Where the demo runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Temporary,
    /// The server that the command line or the environment names.
    Specified,
}

impl Server {
    /// Chooses the server. One that only the environment names needs a confirmation, because those
    /// variables may have been set for another purpose.
    pub(super) fn choose(global: &Global, args: &DemoArgs) -> anyhow::Result<Self> {
        anyhow::ensure!(
            global.shard_urls().is_empty(),
            "the demo needs a single database: run it without VTQ_SHARD_URLS and --shard-urls"
        );
        if !global.names_a_database() {
            return Ok(Self::Temporary);
        }
        if global.is_database_typed || args.yes {
            return Ok(Self::Specified);
        }
        let name = global.options().map_or_else(|_| "a database".to_owned(), |options| options.redacted());
        let question =
            format!("the environment names {name}. Install vtq there, instead of using a temporary server?");
        Ok(match ask(&question)? {
            Some(false) | None => Self::Temporary,
            Some(true) => Self::Specified,
        })
    }
}

/// A database, and its cluster if the demo started one. Dropping it removes the cluster.
#[derive(Debug)]
pub(super) struct Database {
    pub(super) vtq: Vtq,
    pub(super) queue: Queue,
    cluster: Option<Cluster>,
    has_made_queue: bool,
}

impl Database {
    /// Connects to the specified database, or starts a temporary one. Returns `None` if a signal interrupts it.
    pub(super) async fn open(
        global: &Global,
        server: Server,
        progress: &Progress,
        signals: &mut Signals,
    ) -> anyhow::Result<Option<Self>> {
        let (vtq, cluster) = if server == Server::Specified {
            progress.begin("connecting");
            let vtq = tokio::select! {
                vtq = global.connect() => vtq?,
                _ = signals.next() => return Ok(None),
            };
            progress.done(&format!("connected to {}", vtq.redacted()));
            (vtq, None)
        } else {
            let Some(cluster) = start(progress, signals).await? else { return Ok(None) };
            (
                ConnectOptions::of_own_server(&cluster.socket_url_for(DATABASE))?.connect().await?,
                Some(cluster),
            )
        };
        Ok(Some(Self { queue: vtq.queue(QUEUE)?, vtq, cluster, has_made_queue: false }))
    }

    /// Installs the schema and creates an empty queue.
    pub(super) async fn prepare(&mut self, may_drop: bool, progress: &Progress) -> anyhow::Result<()> {
        progress.begin("creating the schema");
        self.vtq.migrate().await?;
        self.drop_old_queue(may_drop).await?;
        // Short times keep the demo quick. Real queues keep the defaults: a backoff from 5 s and a lease of 30 s.
        let options = QueueOptions::new()
            .visibility_timeout(Duration::from_secs(1))
            .max_attempts(4)
            .backoff(&Backoff::exponential(Duration::from_millis(200)));
        self.has_made_queue = true;
        self.queue.create(&options).await?;
        progress.done(&format!("queue {QUEUE} created: lease 1 s, 4 attempts, backoff from 0.2 s"));
        Ok(())
    }

    async fn drop_old_queue(&self, may_drop: bool) -> anyhow::Result<()> {
        let metrics = match self.queue.metrics(Exact::Yes).await {
            Err(error) if error.kind() == ErrorKind::QueueNotFound => return Ok(()),
            answer => answer?,
        };
        let live = live_count(&metrics);
        let (dead, settled) = (metrics.dead.unwrap_or_default(), self.settled().await?);
        if live + dead + settled > 0 && !may_drop {
            bail!(
                "queue `{QUEUE}` of {} is not empty ({live} queued, {dead} dead, {settled} archived): \
                 run `vtq demo --yes` to drop and recreate it",
                self.vtq.redacted()
            );
        }
        self.queue.drop_queue().await?;
        Ok(())
    }

    async fn settled(&self) -> anyhow::Result<u64> {
        let (client, _notifications) = self.vtq.dedicated().await?.spawn();
        let row = client.query_one("SELECT count(*) FROM vtq.demo_archive", &[]).await?;
        Ok(row.get::<_, i64>(0).unsigned_abs())
    }

    /// Tells whether dropping this removes the database.
    pub(super) fn is_throwaway(&self) -> bool {
        self.cluster.is_some()
    }

    /// Returns the temporary database's URL without a password, or `None` for the user's database.
    pub(super) fn throwaway_url(&self) -> Option<String> {
        self.cluster.as_ref().map(|cluster| cluster.socket_url_for(DATABASE))
    }

    /// Returns a shell command that opens the temporary database in psql.
    pub(super) fn psql_line(&self) -> Option<String> {
        self.cluster.as_ref().map(|cluster| cluster.psql_line(DATABASE))
    }

    /// Drops the queue that an interrupted demo has created in the user's database.
    pub(super) async fn abandon(self) -> anyhow::Result<()> {
        if self.cluster.is_none() && self.has_made_queue {
            self.queue.drop_queue().await?;
        }
        Ok(())
    }
}

async fn start(progress: &Progress, signals: &mut Signals) -> anyhow::Result<Option<Cluster>> {
    progress.begin("starting a temporary PostgreSQL");
    // Use durable settings, so that `vtq doctor` does not warn about them.
    let mut start = task::spawn_blocking(|| Cluster::builder().fetch_if_missing().durable().start());
    let started = tokio::select! {
        started = &mut start => started,
        _ = signals.next() => {
            // The startup cannot be cancelled. Wait for it, and drop the cluster to remove it.
            drop(start.await);
            return Ok(None);
        }
    };
    let cluster = match started.context("PostgreSQL's startup was interrupted")? {
        Err(error) if error.is_not_installed() => bail!(
            "{error}. You can also pass an existing database as --database-url, or run `docker compose up` in vtq's \
             source directory"
        ),
        cluster => cluster?,
    };
    progress.done(&format!("temporary PostgreSQL {} started", cluster.version()));
    Ok(Some(cluster))
}
