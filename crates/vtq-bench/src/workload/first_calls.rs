//! The first calls in a new connection, which compile and plan the functions that they use.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio_postgres::types::{Json, Type};

use super::percentiles::percentiles;
use crate::args::Args;
use crate::body::Body;
use crate::cluster::{Bench, connect};
use crate::measurement::{Measurements, Metric, Ratio, Section};
use crate::peer::Peer;

const CONNECTIONS: usize = 25;
const SEND: &str = "send";
const READ: &str = "read and ack";

/// A peer's statements. The parameters of `ack` are the ID and the read count.
struct Calls {
    peer: Peer,
    send: &'static str,
    read: &'static str,
    ack: &'static str,
}

static CALLS: [Calls; 2] = [
    Calls {
        peer: Peer::VtqSql,
        send: "SELECT vtq.send('bench', $1)",
        read: "SELECT msg_id, read_ct, message FROM vtq.read('bench', '30 s', 1)",
        ack: "SELECT vtq.ack_one('bench', $1, $2)",
    },
    Calls {
        peer: Peer::Pgmq,
        send: "SELECT pgmq.send('bench', $1)",
        read: "SELECT msg_id, read_ct, message FROM pgmq.read('bench', 30, 1)",
        ack: "SELECT pgmq.archive('bench', $1)",
    },
];

pub(super) fn section(_args: &Args) -> Section {
    Section {
        title: "First calls in a new connection",
        about: format!(
            "A new connection sends one message. Another one reads and archives it. The time is the median of \
             {CONNECTIONS} connections, and excludes connecting. The peers alternate after each message."
        ),
        ratios: [SEND, READ]
            .map(|case| Ratio::new(Metric::Time, (case, Peer::VtqSql), (case, Peer::Pgmq)))
            .into(),
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    let wanted: Vec<&Calls> = CALLS.iter().filter(|calls| args.wants(calls.peer)).collect();
    let urls = bench.fresh_all(wanted.iter().map(|calls| calls.peer)).await?;
    let mut times = vec![Vec::new(); wanted.len()];
    for _ in 0..CONNECTIONS {
        for ((calls, url), times) in wanted.iter().zip(&urls).zip(&mut times) {
            times.push([send(calls, url).await?, read_and_ack(calls, url).await?]);
        }
    }
    for (index, case) in [SEND, READ].into_iter().enumerate() {
        for (calls, times) in wanted.iter().zip(&times) {
            let [(_, median), _] = percentiles(times.iter().map(|pair| pair[index]).collect());
            measurements.add(case, calls.peer, vec![(Metric::Time, median)]);
        }
    }
    Ok(())
}

async fn send(calls: &Calls, url: &str) -> Result<Duration> {
    let (client, body) = (connect(url).await?, Json(Body::new(0)));
    let started = Instant::now();
    client.query_typed(calls.send, &[(&body, Type::JSONB)]).await?;
    Ok(started.elapsed())
}

async fn read_and_ack(calls: &Calls, url: &str) -> Result<Duration> {
    let client = connect(url).await?;
    let started = Instant::now();
    let row = client.query_typed_one(calls.read, &[]).await?;
    let (id, read_ct): (i64, i32) = (row.try_get(0)?, row.try_get(1)?);
    client.query_typed(calls.ack, &[(&id, Type::INT8), (&read_ct, Type::INT4)]).await?;
    Ok(started.elapsed())
}
