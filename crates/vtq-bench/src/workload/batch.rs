//! Drains a backlog as plain messages and as one batch, and measures the status and the follow-up of the batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use vtq::batch::{Batch, FollowUp};
use vtq::worker::{Capsule, handler_fn};
use vtq::{Outgoing, QueueOptions, SendOptions, Vtq, Worker};

use super::percentiles::percentiles;
use crate::args::Args;
use crate::body::Body;
use crate::cluster::{Bench, connect};
use crate::measurement::{Measurements, Metric, Ratio, Section};
use crate::meter::cpu_seconds;
use crate::peer::Peer;

const WORKERS: usize = 16;
const SLOTS: usize = 100;
const PER_SEND: u32 = 5000;
const SMALL_BATCH: u32 = 10;
const PLAIN: &str = "plain messages";
const MEMBERS: &str = "one batch";

pub(super) fn section(args: &Args) -> Section {
    let ratio = |metric| Ratio::new(metric, (MEMBERS, Peer::VtqWorker), (PLAIN, Peer::VtqWorker));
    Section {
        title: "Batches",
        about: format!(
            "{WORKERS} workers with {SLOTS} slots each drain {} messages, which are plain or the members of one batch. The \
             status is read while all members are queued. A follow-up's time runs from the return of the last member's \
             handler to the start of its own handler, so it includes the acknowledgement. Small batches have {SMALL_BATCH} \
             members, and run one at a time on an idle server.",
            args.backlog()
        ),
        ratios: [Metric::Rate, Metric::CpuPerMessage].map(ratio).into(),
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    if args.wants(Peer::VtqWorker) {
        drain(bench, args.backlog(), false, measurements).await.context(PLAIN)?;
        drain(bench, args.backlog(), true, measurements).await.context(MEMBERS)?;
        measurements.try_add(
            "follow-up of a small batch",
            Peer::VtqWorker,
            small_batches(bench, args).await,
        )?;
    }
    Ok(())
}

async fn drain(bench: &Bench, backlog: u32, is_batch: bool, measurements: &mut Measurements) -> Result<()> {
    let (url, vtq, batch) = prepare(bench).await?;
    let id = if is_batch { Some(vtq.create_batch(&batch).await?) } else { None };
    let options = id.into_iter().fold(SendOptions::new(), SendOptions::batch_id);
    let messages = vec![Outgoing::new(&Body::new(0))?; PER_SEND as usize];
    for sent in (0..backlog).step_by(PER_SEND as usize) {
        vtq.queue("bench")?.send_batch(&messages[..PER_SEND.min(backlog - sent) as usize], &options).await?;
    }
    if let Some(id) = id {
        vtq.seal_batch(id).await?;
        let began = Instant::now();
        let queued = vtq.batch_status(id).await?.queued;
        measurements.add("status of the batch", Peer::VtqWorker, time(began.elapsed()));
        ensure!(queued == i64::from(backlog), "the batch has {queued} of {backlog} members");
    }
    // Autovacuum and checkpoints would otherwise start at a different point of each measurement.
    let client = connect(&url).await?;
    for statement in ["VACUUM ANALYZE vtq.bench", "CHECKPOINT"] {
        client.batch_execute(statement).await?;
    }

    let (began, cpu_before) = (Instant::now(), cpu_seconds(bench.postmaster()?)?);
    let mut fleet = Fleet::start(&url, WORKERS, backlog).await?;
    let drained_at = next(&mut fleet.drained).await?;
    let cpu = cpu_seconds(bench.postmaster()?)? - cpu_before;
    let rate = f64::from(backlog) / (drained_at - began).as_secs_f64();
    let values = vec![(Metric::Rate, rate), (Metric::CpuPerMessage, cpu * 1e6 / f64::from(backlog))];
    measurements.add(if is_batch { MEMBERS } else { PLAIN }, Peer::VtqWorker, values);
    if is_batch {
        let latency = next(&mut fleet.followed).await? - drained_at;
        measurements.add("follow-up of the batch", Peer::VtqWorker, time(latency));
    }
    fleet.stop().await
}

async fn small_batches(bench: &Bench, args: &Args) -> Result<Vec<(Metric, f64)>> {
    let (url, vtq, batch) = prepare(bench).await?;
    let members = vec![Outgoing::new(&Body::new(0))?; SMALL_BATCH as usize];
    let mut fleet = Fleet::start(&url, 1, SMALL_BATCH).await?;
    let mut times = Vec::new();
    for _ in 0..if args.quick { 5 } else { 100 } {
        tokio::time::sleep(Duration::from_millis(50)).await;
        vtq.queue("bench")?.fan_out(&members, &batch).await?;
        let drained_at = next(&mut fleet.drained).await?;
        times.push(next(&mut fleet.followed).await? - drained_at);
    }
    fleet.stop().await?;
    Ok(percentiles(times).into())
}

/// Creates a database with a second queue, and defines a batch whose follow-up goes there.
async fn prepare(bench: &Bench) -> Result<(String, Vtq, Batch)> {
    let url = bench.fresh(Peer::VtqWorker).await?;
    let vtq = Vtq::connect(&url).await?;
    vtq.queue("follow_ups")?.create(&QueueOptions::new()).await?;
    Ok((url, vtq, Batch::new().on_success(FollowUp::new("follow_ups", Outgoing::new(&0)?)?)))
}

fn time(duration: Duration) -> Vec<(Metric, f64)> {
    vec![(Metric::Time, duration.as_secs_f64() * 1000.0)]
}

async fn next(events: &mut UnboundedReceiver<Instant>) -> Result<Instant> {
    let event = tokio::time::timeout(Duration::from_secs(600), events.recv()).await;
    event.context("the workers have stalled")?.context("the workers have stopped")
}

/// The workers of the members, and one worker for the follow-ups.
struct Fleet {
    workers: JoinSet<vtq::Result<vtq::worker::Stopped>>,
    stop: CancellationToken,
    /// When the last message of a backlog was handled.
    drained: UnboundedReceiver<Instant>,
    /// When a follow-up started.
    followed: UnboundedReceiver<Instant>,
}

impl Fleet {
    async fn start(url: &str, worker_ct: usize, backlog: u32) -> Result<Self> {
        let ((on_drained, drained), (on_followed, followed)) = (unbounded_channel(), unbounded_channel());
        let mut fleet = Self { workers: JoinSet::new(), stop: CancellationToken::new(), drained, followed };
        let vtq = Vtq::connect(url).await?;
        let handled = Arc::new(AtomicU32::new(0));
        let follow_up = handler_fn(move |_, _| {
            let _ = on_followed.send(Instant::now());
            async {}
        });
        let members = (0..worker_ct).map(|_| {
            let (handled, on_drained) = (handled.clone(), on_drained.clone());
            let member = handler_fn(move |_, _| {
                if (handled.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(backlog) {
                    let _ = on_drained.send(Instant::now());
                }
                async {}
            });
            Capsule::new(["bench"], member).concurrency(SLOTS)
        });
        for capsule in members.chain([Capsule::new(["follow_ups"], follow_up)]) {
            let worker = Worker::builder(&vtq).capsule(capsule).build()?;
            fleet.workers.spawn(worker.run(fleet.stop.clone().cancelled_owned()));
        }
        Ok(fleet)
    }

    async fn stop(self) -> Result<()> {
        self.stop.cancel();
        for stopped in self.workers.join_all().await {
            ensure!(stopped?.lost == 0, "a worker lost leases");
        }
        Ok(())
    }
}
