//! The loop that drives a queue whose interface is SQL: the same for vtq, PGMQ and the bare DELETE.
//!
//! Each poller has a connection of its own, with prepared statements, and in turn reads a batch, handles it and settles
//! it in one statement.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;
use tokio_postgres::types::Json;
use tokio_postgres::{Client, Row, Statement};

use crate::body::Body;
use crate::connect::connect;
use crate::terms::{Consume, OnAck};

/// How long a poller waits after it found nothing: the first wait of vtq's worker.
pub(crate) const IDLE: Duration = Duration::from_millis(10);
/// How often the first poller runs the queue's maintenance. vtq's worker uses a similar interval.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(15);

/// A message that was read.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) id: i64,
    /// The second part of the lease, for queues that have leases.
    pub(crate) read_ct: i32,
    pub(crate) body: Body,
}

/// The SQL of a queue.
pub(crate) trait Verbs: Send + Sync + Sized + 'static {
    /// The statement that sends an array of jsonb, its only parameter.
    const SEND: &'static str;

    /// Prepares the statements that read and settle. With `long_polls` it uses the queue's long poll, if there is one.
    fn prepare(client: Client, on_ack: OnAck, long_polls: bool) -> impl Future<Output = Result<Self>> + Send;

    /// Reads up to `qty` messages.
    fn read(&mut self, qty: i32) -> impl Future<Output = Result<Vec<Taken>>> + Send;

    /// Settles a batch as done.
    fn settle(&mut self, taken: &[(i64, i32)]) -> impl Future<Output = Result<()>> + Send;

    /// Runs the queue's periodic maintenance.
    fn maintain(&mut self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }
}

/// A producer by SQL.
pub(crate) struct Sender<V> {
    client: Client,
    send: Statement,
    verbs: std::marker::PhantomData<fn() -> V>,
}

impl<V: Verbs> Sender<V> {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let client = connect(url).await?;
        let send = client.prepare(V::SEND).await?;
        Ok(Self { client, send, verbs: std::marker::PhantomData })
    }

    pub(crate) async fn send(&self, bodies: Vec<Body>) -> Result<()> {
        let bodies: Vec<Json<Body>> = bodies.into_iter().map(Json).collect();
        self.client.query(&self.send, &[&bodies]).await?;
        Ok(())
    }
}

/// Takes a row apart whose columns have these names.
pub(crate) fn taken(row: &Row, id: &str, read_ct: Option<&str>) -> Result<Taken> {
    let Json(body) = row.try_get::<_, Json<Body>>("message")?;
    let read_ct = read_ct.map_or(Ok(0), |column| row.try_get(column))?;
    Ok(Taken { id: row.try_get(id)?, read_ct, body })
}

/// Runs the pollers until they are stopped, or one of them fails.
pub(crate) async fn run<V: Verbs>(consume: Consume) -> Result<()> {
    let mut pollers = JoinSet::new();
    for number in 0..consume.config.pollers {
        let consume = consume.clone();
        pollers.spawn(async move {
            let client = connect(&consume.url).await?;
            let verbs = V::prepare(client, consume.on_ack, consume.config.long_polls).await?;
            let stop = consume.stop.clone();
            stop.run_until_cancelled(poll(verbs, &consume, number == 0)).await.unwrap_or(Ok(()))
        });
    }
    while let Some(ended) = pollers.join_next().await {
        ended??;
    }
    Ok(())
}

async fn poll<V: Verbs>(mut verbs: V, consume: &Consume, maintains: bool) -> Result<()> {
    let mut maintenance_due = Instant::now() + MAINTENANCE_INTERVAL;
    let qty = i32::try_from(consume.config.batch)?;
    loop {
        if maintains && Instant::now() > maintenance_due {
            verbs.maintain().await?;
            maintenance_due = Instant::now() + MAINTENANCE_INTERVAL;
        }
        let batch = verbs.read(qty).await?;
        if batch.is_empty() {
            tokio::time::sleep(IDLE).await;
            continue;
        }
        let leases: Vec<(i64, i32)> = batch.iter().map(|taken| (taken.id, taken.read_ct)).collect();
        for taken in batch {
            consume.handler.handle(taken.body).await;
        }
        verbs.settle(&leases).await?;
    }
}
