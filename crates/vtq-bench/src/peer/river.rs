//! River, by the Rust client of its makers, which has the tables and the protocol of the one in Go.
//!
//! Set as River's own benchmark is (`cmd/river/riverbench` in its repository): 2 ms between two fetches at the least, where
//! the default is 100, and a poll every 20 ms. River keeps a job that is done as a row, and deletes it a day later.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use riverqueue::migrate::PostgresMigrator;
use riverqueue::{Client, ClientBuilder, InsertOpts, Job, JobArgs, QueueConfig, WorkOutcome, Workers};
use sqlx::postgres::{PgPool, PgPoolOptions};

use crate::body::Body;
use crate::terms::{Consume, POOL, QUEUE};

impl JobArgs for Body {
    const KIND: &'static str = "bench";

    fn default_insert_opts() -> InsertOpts {
        InsertOpts::default().with_queue(QUEUE)
    }
}

/// A producer.
#[derive(Debug)]
pub(crate) struct Sender(Client);

impl Sender {
    pub(super) async fn connect(url: &str) -> Result<Self> {
        Ok(Self(client(url, 1).await?.build()?))
    }

    pub(super) async fn send(&self, bodies: Vec<Body>) -> Result<()> {
        self.0.insert_many(bodies).await?;
        Ok(())
    }
}

/// A producer has the cooldown too: it notifies once in that time at the most.
async fn client(url: &str, connections: u32) -> Result<ClientBuilder> {
    let pool = PgPoolOptions::new().max_connections(connections).connect(url).await?;
    Ok(Client::builder(pool).fetch_cooldown(Duration::from_millis(2)))
}

pub(super) async fn install(url: &str) -> Result<()> {
    let pool = PgPool::connect(url).await?;
    PostgresMigrator::new(pool.clone()).migrate_up().await?;
    pool.close().await;
    Ok(())
}

/// Runs its client.
pub(super) async fn work(consume: Consume) -> Result<()> {
    let Consume { url, handler, config, stop, .. } = consume;
    let mut workers = Workers::new();
    workers.add_fn(move |_, job: Job<Body>| {
        let handler = handler.clone();
        async move {
            handler.handle(job.args).await;
            Ok::<_, Infallible>(WorkOutcome::Complete)
        }
    })?;
    let queue = QueueConfig::new(config.concurrency).with_fetch_poll_interval(Duration::from_millis(20));
    let client = client(&url, POOL).await?.workers(workers).queue(QUEUE, queue).build()?;
    client.start_with_graceful_stop(stop.cancelled_owned())?.wait().await?;
    Ok(())
}
