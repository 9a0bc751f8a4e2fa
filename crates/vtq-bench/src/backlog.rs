//! Queues with many messages in them, made once and kept for all runs.

use anyhow::{Context, Result};
use tokio_postgres::Client;

use crate::cluster::{Bench, connect};
use crate::load::batches;
use crate::peer::Peer;
pub(crate) use crate::terms::Backlog;

/// The most messages in one statement.
const BATCH: usize = 10_000;

impl Backlog {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nothing => "no backlog",
            Self::Delayed => "delayed",
            Self::FailedOnce => "failed once",
        }
    }

    /// Returns the URL of a database whose queue holds `count` messages of this kind; made at the first call, and the
    /// same one ever after.
    pub(crate) async fn database(self, bench: &Bench, peer: Peer, count: u32) -> Result<String> {
        let name = format!("kept_{}_{}", peer.schema(), self.name().replace(' ', "_"));
        let (url, is_new) = bench.kept(peer, &name).await?;
        if is_new && self != Self::Nothing {
            let client = connect(&url).await?;
            self.fill(&client, peer, count)
                .await
                .with_context(|| format!("cannot fill a queue of {}", peer.name()))?;
            // Vacuum now, so that autovacuum does not start during the measurement.
            client.batch_execute("VACUUM ANALYZE").await?;
            bench.admin.batch_execute("CHECKPOINT").await?;
        }
        Ok(url)
    }

    /// Puts `count` messages of this kind into a peer's queue.
    pub(crate) async fn fill(self, client: &Client, peer: Peer, count: u32) -> Result<()> {
        // A bulk load does not need to wait for each commit to reach the disk.
        client.batch_execute("SET synchronous_commit = off").await?;
        let statements = peer.fill(self).with_context(|| format!("{} has no such backlog", peer.name()))?;
        for batch in batches(count as usize, BATCH) {
            for statement in statements {
                client.batch_execute(&statement.replace(":count", &batch.to_string())).await?;
            }
        }
        Ok(())
    }
}
