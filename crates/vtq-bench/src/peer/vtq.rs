//! vtq: by its SQL functions in the loop that PGMQ is called in, and by its worker.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use chrono::{DateTime, Utc};
use tokio_postgres::{Client, Row, Statement};
use vtq::worker::Capsule;
use vtq::{ConnectOptions, Outgoing, QueueOptions, SendOptions, Vtq, Worker};

use crate::body::Body;
use crate::client_loop::{self, Taken, Verbs};
use crate::terms::{Backlog, Consume, OnAck, QUEUE};

/// A read after a position, as the library's worker makes it.
const CLAIM: &str = "\
SELECT r.msg_id, r.read_ct, r.attempt, r.ready_at, r.enqueued_at, r.last_read_at, r.vt, r.headers, r.message, \
r.priority, r.timeout, r.is_suspect \
FROM vtq.read('bench', '30 s', $1, $2, $3) AS r";

const READ: &str = "SELECT * FROM vtq.read('bench', '30 s', $1)";

/// The bounds of the interval between reads from the start of the queue, as in the worker.
const MIN_BETWEEN_FULL: Duration = Duration::from_millis(20);
const MAX_BETWEEN_FULL: Duration = Duration::from_secs(10);

/// The prepared statements and the read position of a poller. Unless it is `TUNED`, every read begins at the start of the
/// queue and waits for its commit.
#[derive(Debug)]
pub(crate) struct Sql<const TUNED: bool> {
    client: Client,
    claim: Statement,
    ack: Statement,
    position: Option<(DateTime<Utc>, i64)>,
    full_due: Instant,
}

pub(super) async fn connect(url: &str) -> Result<Vtq> {
    Ok(ConnectOptions::from_url(url)?.connect().await?)
}

pub(super) async fn library(url: &str) -> Result<vtq::Queue> {
    Ok(connect(url).await?.queue(QUEUE)?)
}

pub(super) async fn install(url: &str) -> Result<()> {
    let vtq = connect(url).await?;
    vtq.migrate().await?;
    vtq.queue(QUEUE)?.create(&QueueOptions::new()).await?;
    Ok(())
}

pub(super) async fn set_on_ack(url: &str, on_ack: OnAck) -> Result<()> {
    let on_ack = match on_ack {
        OnAck::Delete => vtq::OnAck::Delete,
        OnAck::Archive => vtq::OnAck::Archive,
    };
    library(url).await?.set(&QueueOptions::new().on_ack(on_ack)).await?;
    Ok(())
}

pub(super) async fn send(queue: &vtq::Queue, bodies: Vec<Body>) -> Result<()> {
    let messages: Vec<Outgoing> = bodies.iter().map(Outgoing::new).collect::<vtq::Result<_>>()?;
    queue.send_batch(&messages, &SendOptions::new()).await?;
    Ok(())
}

/// Runs the library's worker.
pub(super) async fn work(consume: Consume) -> Result<()> {
    let vtq = connect(&consume.url).await?;
    let Consume { handler, config, stop, .. } = consume;
    let handle = vtq::worker::json(move |body: Body, _| {
        let handler = handler.clone();
        async move {
            handler.handle(body).await;
            Ok::<(), vtq::Failure>(())
        }
    });
    let worker = Worker::builder(&vtq)
        .capsule(Capsule::new([QUEUE], handle).concurrency(config.concurrency))
        .build()?;
    let stopped = worker.run(stop.cancelled_owned()).await?;
    anyhow::ensure!(
        stopped.lost == 0 && stopped.dead == 0 && stopped.retried == 0,
        "the worker lost {}, buried {} and retried {} messages",
        stopped.lost,
        stopped.dead,
        stopped.retried
    );
    Ok(())
}

/// Runs the periodic maintenance that a worker or cron would run.
pub(super) async fn maintain(client: &Client) -> Result<()> {
    client.execute("SELECT vtq.maintain($1)", &[&QUEUE]).await.context("cannot maintain the queue")?;
    Ok(())
}

/// Statements that make a backlog.
pub(super) fn fill(backlog: Backlog) -> Option<&'static [&'static str]> {
    match backlog {
        Backlog::Nothing => Some(&[]),
        Backlog::Delayed => Some(&["SELECT count(*) FROM vtq.send_batch('bench', ARRAY( \
            SELECT jsonb_build_object('at', 0, 'n', n, 'pad', repeat('x', 165)) FROM generate_series(1, :count) AS n), \
            delay => '1 day')"]),
        Backlog::FailedOnce => Some(&[
            "SELECT count(*) FROM vtq.send_batch('bench', ARRAY( \
            SELECT jsonb_build_object('at', 0, 'n', n, 'pad', repeat('x', 165)) FROM generate_series(1, :count) AS n))",
            "SELECT count(*) FROM vtq.read('bench', '30 s', :count) AS m, \
            LATERAL vtq.fail('bench', m.msg_id, m.read_ct, '\"declined\"', '1 day')",
        ]),
    }
}

impl<const TUNED: bool> Verbs for Sql<TUNED> {
    const SEND: &'static str = "SELECT vtq.send_batch('bench', $1)";

    async fn prepare(client: Client, _on_ack: OnAck, _long_polls: bool) -> Result<Self> {
        let claim = client.prepare(if TUNED { CLAIM } else { READ }).await?;
        let ack = client.prepare("SELECT vtq.ack($1, $2, $3)").await?;
        Ok(Self { client, claim, ack, position: None, full_due: Instant::now() })
    }

    async fn read(&mut self, qty: i32) -> Result<Vec<Taken>> {
        let taken = |row: Row| client_loop::taken(&row, "msg_id", Some("read_ct"));
        if !TUNED {
            return self.client.query(&self.claim, &[&qty]).await?.into_iter().map(taken).collect();
        }
        let started = Instant::now();
        let is_full = self.full_due <= started;
        let position = self.position.filter(|_| !is_full);
        let after_ready_at = position.map(|(ready_at, _)| vec![ready_at]);
        let after_msg_id = position.map(|(_, msg_id)| vec![msg_id]);
        let rows = self.client.query(&self.claim, &[&qty, &after_ready_at, &after_msg_id]).await?;
        if is_full {
            let wait = (started.elapsed() * 100).clamp(MIN_BETWEEN_FULL, MAX_BETWEEN_FULL);
            self.full_due = Instant::now() + wait;
        }
        for row in &rows {
            self.position = self.position.max(Some((row.try_get("ready_at")?, row.try_get("msg_id")?)));
        }
        rows.into_iter().map(taken).collect()
    }

    async fn settle(&mut self, taken: &[(i64, i32)]) -> Result<()> {
        let (ids, read_cts): (Vec<i64>, Vec<i32>) = taken.iter().copied().unzip();
        let settled = self.client.query(&self.ack, &[&QUEUE, &ids, &read_cts]).await?;
        anyhow::ensure!(settled.len() == ids.len(), "only {} of {} were settled", settled.len(), ids.len());
        Ok(())
    }

    async fn maintain(&mut self) -> Result<()> {
        maintain(&self.client).await
    }
}
