//! A read of one message behind a backlog that is not due.

use std::time::Instant;

use anyhow::{Result, ensure};

use super::percentiles::percentiles;
use crate::args::Args;
use crate::backlog::Backlog;
use crate::body::Body;
use crate::client_loop::{Sender, Verbs};
use crate::cluster::{Bench, connect};
use crate::measurement::{Measurements, Metric, Ratio, Section};
use crate::peer::{OnAck, Peer, PgmqSql, VtqSql};

const PEERS: [Peer; 2] = [Peer::VtqSql, Peer::Pgmq];
const BACKLOGS: [Backlog; 3] = [Backlog::Nothing, Backlog::Delayed, Backlog::FailedOnce];

pub(super) fn section(args: &Args) -> Section {
    let ratio =
        |of: Backlog, peer| Ratio::new(Metric::P50, (of.name(), peer), (Backlog::Nothing.name(), peer));
    let to_pgmq = |of: Backlog| Ratio::new(Metric::P50, (of.name(), Peer::VtqSql), (of.name(), Peer::Pgmq));
    let ratios = PEERS
        .into_iter()
        .flat_map(|peer| BACKLOGS[1..].iter().map(move |backlog| ratio(*backlog, peer)))
        .chain(BACKLOGS.map(to_pgmq))
        .collect();
    Section {
        title: "A read behind a backlog",
        about: format!(
            "One message is repeatedly sent, read and deleted, while the queue contains {} messages that are not due. \
             Those are either delayed by a day, or have failed once and wait a day for their retry. The client times only \
             the read. It commits asynchronously, so that the disk does not hide the difference.",
            args.backlog()
        ),
        ratios,
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    for backlog in BACKLOGS {
        for peer in PEERS.into_iter().filter(|peer| args.wants(*peer)) {
            let url = backlog.database(bench, peer, args.backlog()).await?;
            let values = match peer {
                Peer::Pgmq => read_one::<PgmqSql>(args, &url).await,
                _ => read_one::<VtqSql>(args, &url).await,
            };
            measurements.try_add(backlog.name(), peer, values)?;
        }
    }
    Ok(())
}

async fn read_one<V: Verbs>(args: &Args, url: &str) -> Result<Vec<(Metric, f64)>> {
    let sender = Sender::<V>::connect(url).await?;
    let client = connect(url).await?;
    client.batch_execute("SET synchronous_commit = off").await?;
    let mut verbs = V::prepare(client, OnAck::Delete, false).await?;
    let mut times = Vec::new();
    let started = Instant::now();
    while started.elapsed() < args.span() {
        sender.send(Body::batch(0, 1)).await?;
        let asked = Instant::now();
        let taken = verbs.read(1).await?;
        times.push(asked.elapsed());
        ensure!(taken.len() == 1, "a read gave {} messages, not the one that was sent", taken.len());
        verbs.settle(&[(taken[0].id, taken[0].read_ct)]).await?;
    }
    Ok(percentiles(times).to_vec())
}
