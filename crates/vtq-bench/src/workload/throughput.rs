//! Send, handle and ack, flat out.

use anyhow::Result;

use crate::args::Args;
use crate::cluster::Bench;
use crate::measurement::{Measurements, Metric, Ratio, Section};
use crate::peer::{OnAck, Peer};
use crate::scenario::{ConsumerConfig, Scenario};

const BATCH: usize = 100;
/// vtq's worker has its default number of slots. The other workers get more.
const VTQ_SLOTS: usize = 10;
const SLOTS: usize = 200;

const DELETE: &str = "delete on ack";
const CASES: [(&str, OnAck); 2] = [(DELETE, OnAck::Delete), ("archive on ack", OnAck::Archive)];
/// The case without consumers, which gives the lower bound of a message's cost.
const SENDS: &str = "sends alone";
const SENDERS: [Peer; 3] = [Peer::VtqWorker, Peer::Pgmq, Peer::Bare];

const METRICS: [Metric; 3] = [Metric::Rate, Metric::CpuPerMessage, Metric::WalPerMessage];

pub(super) fn section(args: &Args) -> Section {
    let mut ratios = Vec::new();
    for (case, on_ack) in CASES {
        for peer in Peer::ALL.into_iter().filter(|peer| peer.schema() != "vtq" && peer.can(on_ack)) {
            // PGMQ is also compared with vtq's SQL, which the same client loop drives.
            let drivers = [Peer::VtqWorker, Peer::VtqSql, Peer::VtqRead];
            let drivers = if peer == Peer::Pgmq { &drivers[..] } else { &drivers[..1] };
            for (vtq, metric) in drivers.iter().flat_map(|vtq| METRICS.map(|metric| (*vtq, metric))) {
                ratios.push(Ratio::new(metric, (case, vtq), (case, peer)));
            }
        }
    }
    ratios.extend(METRICS.map(|metric| Ratio::new(metric, (SENDS, Peer::VtqWorker), (SENDS, Peer::Pgmq))));
    Section {
        title: "Throughput in batches",
        about: format!(
            "{} producers send 200-byte messages in batches of {BATCH}, as fast as possible, with at most 5,000 waiting. \
             vtq's worker has its default of {VTQ_SLOTS} slots, and other workers have {SLOTS}. The remaining peers use {} pollers that read {BATCH} messages each. The peer \"{}\" \
             passes read positions to `vtq.read`, and commits its reads asynchronously. The peer \"{}\" loses messages in a \
             crash, so it is only a baseline. In the case \"{SENDS}\", nothing reads.",
            args.producers,
            args.pollers,
            Peer::VtqSql.name(),
            Peer::Bare.name(),
        ),
        ratios,
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    for (case, on_ack) in CASES {
        for peer in Peer::ALL.into_iter().filter(|peer| args.wants(*peer) && peer.can(on_ack)) {
            measurements.try_add(case, peer, flat_out(bench, args, peer, on_ack).await)?;
        }
    }
    for peer in SENDERS.into_iter().filter(|peer| args.wants(*peer)) {
        measurements.try_add(SENDS, peer, sends(bench, args, peer).await)?;
    }
    Ok(())
}

async fn sends(bench: &Bench, args: &Args, peer: Peer) -> Result<Vec<(Metric, f64)>> {
    let mut scenario = Scenario::fresh(bench, peer, OnAck::Delete).await?;
    scenario.flat_out(args.producers.into(), BATCH).await?;
    scenario.load.count_sent(scenario.tally.clone());
    let reading = scenario.measure(args.span()).await?;
    scenario.end().await?;
    Ok(reading.values())
}

async fn flat_out(bench: &Bench, args: &Args, peer: Peer, on_ack: OnAck) -> Result<Vec<(Metric, f64)>> {
    let mut scenario = Scenario::fresh(bench, peer, on_ack).await?;
    scenario.flat_out(args.producers.into(), BATCH).await?;
    let concurrency = if peer == Peer::VtqWorker { VTQ_SLOTS } else { SLOTS };
    let config =
        ConsumerConfig { pollers: args.pollers.into(), batch: BATCH, concurrency, long_polls: false };
    scenario.consume(config, scenario.handler());
    let reading = scenario.measure(args.span()).await?;
    scenario.end().await?;
    Ok(reading.values())
}
