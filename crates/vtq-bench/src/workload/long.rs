//! A steady load under an old snapshot, compared with the same load without one.
//!
//! The readers share one queue, so that one long run ages it for all of them. They use it in turns. Side by side, they would
//! compete for the cores, and each one's latency would depend on the others.

use std::time::Duration;

use anyhow::Result;

use crate::args::Args;
use crate::cluster::{Bench, connect, hold_snapshot};
use crate::load::Load;
use crate::measurement::{Measurements, Metric, Ratio, Section};
use crate::peer::{OnAck, Peer};
use crate::scenario::{ConsumerConfig, Scenario};

const READERS: [Peer; 3] = [Peer::VtqWorker, Peer::VtqRead, Peer::VtqPgmq];
const CONSUMER: ConsumerConfig =
    ConsumerConfig { pollers: 4, batch: 100, concurrency: 100, long_polls: false };
/// Batches per second and producer. They are small, as they are when many requests send.
const TICKS: u32 = 100;
const PRODUCERS: u32 = 2;
/// How long a reader may take at the end of its turn to finish the waiting messages.
const CATCH_UP: Duration = Duration::from_secs(20);
/// The time for a reader's last acknowledgements. A message that stayed leased would delay a later turn's latency.
const LAST_ACKS: Duration = Duration::from_millis(200);

const CLEAN: &str = "no snapshot";
const HELD: &str = "old snapshot";

pub(super) fn section(args: &Args) -> Section {
    let ratios = READERS.into_iter().flat_map(|peer| {
        [Metric::Rate, Metric::P99, Metric::CpuPercent]
            .map(|metric| Ratio::new(metric, (HELD, peer), (CLEAN, peer)))
    });
    Section {
        title: "A long-running transaction",
        about: format!(
            "Producers send {} messages per second in batches of {}, and a reader deletes them. Compaction is off, as it is \
             by default. Each reader is measured for {:.0} s. Then another session holds a snapshot and a transaction ID, so \
             that vacuum can remove nothing. The load continues for {:.0} s, and each reader is measured again. The readers \
             use one queue in turns, so each creates an equal share of its dead rows. With `--peers`, one reader creates \
             them all. Latency is the time from before the send to the start of the handler.",
            args.rate,
            batch(args),
            args.sustained_span().as_secs_f64(),
            args.long_span().as_secs_f64(),
        ),
        ratios: ratios.collect(),
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    let readers: Vec<Peer> = READERS.into_iter().filter(|peer| args.wants(*peer)).collect();
    let url = Scenario::fresh(bench, Peer::VtqWorker, OnAck::Delete).await?.url;
    Peer::VtqPgmq.install(&url).await?;
    let turn = async |peer, span| turn(Scenario::at(bench, peer, url.clone()), args, span).await;

    for &peer in &readers {
        measurements.try_add(CLEAN, peer, turn(peer, args.sustained_span()).await)?;
    }
    let holder = connect(&url).await?;
    hold_snapshot(&holder).await?;
    for &peer in &readers {
        turn(peer, args.long_span() / u32::try_from(readers.len())?).await?;
    }
    for &peer in &readers {
        measurements.try_add(HELD, peer, turn(peer, args.sustained_span()).await)?;
    }
    Ok(())
}

/// Runs the load with one reader, measures `span` after a warm-up, and leaves the queue empty.
async fn turn(mut scenario: Scenario<'_>, args: &Args, span: Duration) -> Result<Vec<(Metric, f64)>> {
    scenario.consume(CONSUMER, scenario.handler());
    let mut producers = Load::default();
    for _ in 0..PRODUCERS {
        producers.steadily(scenario.peer.producer(&scenario.url).await?, every(args), batch(args), |_, _| {});
    }
    let reading = scenario.measure(span).await;
    let latencies = scenario.latencies();
    // A producer's error comes first, because it would also make the measurement fail.
    let sent = producers.end_and_count().await?;
    let (reading, tally) = (reading?, scenario.tally.clone());
    scenario.load.work_until(CATCH_UP, || tally.handled() >= sent).await?;
    scenario.load.work(LAST_ACKS).await?;

    let mut values = vec![(Metric::Rate, reading.rate()), (Metric::CpuPercent, reading.cpu_percent())];
    values.extend(latencies?);
    values.push((Metric::TableBytes, scenario.table_mb().await?));
    scenario.end().await?;
    Ok(values)
}

/// How many messages one producer sends at a tick.
fn batch(args: &Args) -> usize {
    (args.rate / PRODUCERS / TICKS).max(1) as usize
}

/// The interval between one producer's batches, so that all of them together keep the rate.
fn every(args: &Args) -> Duration {
    Duration::from_secs_f64(batch(args) as f64 * f64::from(PRODUCERS) / f64::from(args.rate))
}
