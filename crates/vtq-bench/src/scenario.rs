//! A fresh database with a peer in it, and producers and consumers at work there.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{Bench, connect};
use crate::load::Load;
use crate::measurement::Metric;
use crate::meter::{Meter, Reading};
use crate::peer::{Consume, OnAck, Peer};
use crate::tally::{Handler, Tally};
pub(crate) use crate::terms::ConsumerConfig;

/// The longest warm-up of a measurement.
const MAX_WARM_UP: Duration = Duration::from_millis(1250);
/// How long it may take until a message is handled.
const STALL_LIMIT: Duration = Duration::from_secs(60);

/// The database, the load and the counters of one measurement.
#[derive(Debug)]
pub(crate) struct Scenario<'a> {
    bench: &'a Bench,
    pub(crate) peer: Peer,
    pub(crate) url: String,
    pub(crate) tally: Arc<Tally>,
    pub(crate) load: Load,
    on_ack: OnAck,
}

impl<'a> Scenario<'a> {
    /// Sets it up in a fresh database.
    pub(crate) async fn fresh(bench: &'a Bench, peer: Peer, on_ack: OnAck) -> Result<Self> {
        let url = bench.fresh(peer).await?;
        peer.set_on_ack(&url, on_ack).await?;
        Ok(Self { on_ack, ..Self::at(bench, peer, url) })
    }

    /// Takes a database that is there already.
    pub(crate) fn at(bench: &'a Bench, peer: Peer, url: String) -> Self {
        Self { bench, peer, url, tally: Arc::default(), load: Load::default(), on_ack: OnAck::Delete }
    }

    /// Creates a handler that counts into this scenario's tally.
    pub(crate) fn handler(&self) -> Handler {
        Handler::new(self.tally.clone())
    }

    /// Adds a consumer.
    pub(crate) fn consume(&mut self, config: ConsumerConfig, handler: Handler) {
        let consume = Consume {
            url: self.url.clone(),
            config,
            on_ack: self.on_ack,
            handler,
            stop: self.load.stop.clone(),
        };
        self.load.consume(self.peer, consume);
    }

    /// Adds producers that send flat out.
    pub(crate) async fn flat_out(&mut self, producers: usize, batch: usize) -> Result<()> {
        for _ in 0..producers {
            let producer = self.peer.producer(&self.url).await?;
            self.load.flat_out(producer, batch, self.tally.clone());
        }
        Ok(())
    }

    /// Waits for the first message, warms up, and measures the `span` that follows.
    pub(crate) async fn measure(&mut self, span: Duration) -> Result<Reading> {
        let tally = self.tally.clone();
        self.load.work_until(STALL_LIMIT, || tally.handled() > 0).await?;
        self.load.work((span / 4).min(MAX_WARM_UP)).await?;
        let meter = Meter::start(self.bench.postmaster()?, &self.bench.admin, &self.tally).await?;
        let before = self.tally.handled();
        self.load.work(span).await?;
        // A shared disk can stall for the whole of a short measurement, so extend it until a message is handled.
        self.load.work_until(STALL_LIMIT, || tally.handled() > before).await?;
        meter.stop(&self.bench.admin, &self.tally).await
    }

    /// The latencies since the measurement began.
    pub(crate) fn latencies(&self) -> Result<[(Metric, f64); 2]> {
        let at = |part| self.tally.latency_ms(part).context("nothing was handled: there is no latency");
        Ok([(Metric::P50, at(0.5)?), (Metric::P99, at(0.99)?)])
    }

    /// How big the queue's table is now, with its indexes, in MB.
    pub(crate) async fn table_mb(&self) -> Result<f64> {
        let client = connect(&self.url).await?;
        let sql = "SELECT pg_total_relation_size(format('%I.%I', $1::text, $2::text)::regclass)";
        let (schema, table) = self.peer.table().context("this peer's queue is not one table")?;
        let bytes: i64 = client.query_one(sql, &[&schema, &table]).await?.get(0);
        Ok(bytes as f64 / 1e6)
    }

    /// Ends all work.
    pub(crate) async fn end(self) -> Result<()> {
        self.load.end().await
    }
}
