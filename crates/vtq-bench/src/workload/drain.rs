//! Drains a backlog through `vtq start --pipe`: with failures, with groups, with a limit, and with one slot.

use anyhow::{Result, ensure};

use crate::args::Args;
use crate::body::Body;
use crate::cluster::{Bench, connect};
use crate::measurement::{Measurements, Metric, Ratio, Section, Who};
use crate::meter::cpu_seconds;
use crate::peer::Peer;
use crate::pipe;

const PIPE: Who = Who("vtq, `--pipe`");

/// The times at which the outcomes were recorded.
const ACKED: &str = "SELECT archived_at FROM vtq.bench_archive";
const FAILED: &str = "SELECT ended_at FROM vtq.bench_attempts WHERE outcome <> 'released'";

#[derive(Debug, Clone, Copy)]
struct Case {
    name: &'static str,
    slots: usize,
    /// The queue's options.
    options: &'static str,
    groups: Option<i32>,
    reply: &'static str,
    outcomes: &'static str,
    /// The backlog for each second of `--seconds`. It is smaller for slow cases, so that all take a similar time.
    per_second: u32,
}

const ACKS: Case = Case {
    name: "acks",
    slots: 32,
    options: "{}",
    groups: None,
    reply: r#"{"outcome": "done"}"#,
    outcomes: ACKED,
    per_second: 20_000,
};
const OTHERS: [Case; 6] = [
    Case {
        name: "failures",
        // The delay keeps the retries out of the measurement.
        options: r#"{"backoff": {"base": 300}}"#,
        reply: r#"{"outcome": "retry", "error": "connection refused"}"#,
        outcomes: FAILED,
        per_second: 10_000,
        ..ACKS
    },
    Case {
        name: "dead letters",
        reply: r#"{"outcome": "permanent", "error": "card declined"}"#,
        outcomes: FAILED,
        per_second: 5000,
        ..ACKS
    },
    Case { name: "1,000 groups", groups: Some(1000), per_second: 10_000, ..ACKS },
    Case { name: "`max_in_flight` 100", options: r#"{"max_in_flight": 100}"#, per_second: 10_000, ..ACKS },
    Case {
        name: "`max_in_flight` 10,000",
        options: r#"{"max_in_flight": 10000}"#,
        per_second: 15_000,
        ..ACKS
    },
    Case { name: "one slot", slots: 1, per_second: 7500, ..ACKS },
];

pub(super) fn section(_args: &Args) -> Section {
    let ratios = OTHERS.iter().flat_map(|case| {
        [Metric::Rate, Metric::CpuPerMessage]
            .map(|metric| Ratio::new(metric, (case.name, PIPE), (ACKS.name, PIPE)))
    });
    Section {
        title: "Failures, groups and limits",
        about: format!(
            "`vtq start --once --pipe` drains a backlog with {} slots and handlers that reply immediately. Acknowledged \
             messages are archived. In the cases with failures or dead letters, every message has that outcome, and the \
             circuit breaker is off. Both `max_in_flight` limits exceed the number of handlers. The limit of 100 \
             reduces prefetching. The rate is measured from the first recorded outcome to the last.",
            ACKS.slots
        ),
        ratios: ratios.collect(),
        ..Section::default()
    }
}

pub(super) async fn measure(bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
    if args.wants(Peer::VtqWorker) {
        for case in std::iter::once(ACKS).chain(OTHERS) {
            measurements.try_add(case.name, PIPE, drain(bench, args, case).await)?;
        }
    }
    Ok(())
}

async fn drain(bench: &Bench, args: &Args, case: Case) -> Result<Vec<(Metric, f64)>> {
    let url = bench.fresh(Peer::VtqWorker).await?;
    let client = connect(&url).await?;
    let seconds = if args.quick { 0.0 } else { args.span().as_secs_f64() };
    // The rate needs outcomes from several batches.
    let backlog = ((f64::from(case.per_second) * seconds) as i64).max(2000);
    client.execute("SELECT vtq.set_queue('bench', $1::text::jsonb)", &[&case.options]).await?;
    let fill = "
        SELECT count(*) FROM vtq.send_batch(
            'bench',
            ARRAY(SELECT $1::text::jsonb FROM generate_series(1, $2::bigint)),
            group_keys => (SELECT array_agg((n % $3::integer)::text) FROM generate_series(1, $2) AS n WHERE $3 > 0)
        )";
    client.execute(fill, &[&serde_json::to_string(&Body::new(0))?, &backlog, &case.groups]).await?;

    let cpu_before = cpu_seconds(bench.postmaster()?)?;
    pipe::drain(&url, case.slots, case.reply, &bench.temporary_file("worker.log")).await?;
    let cpu = cpu_seconds(bench.postmaster()?)? - cpu_before;

    let rate = format!(
        "WITH outcome (at) AS ({})
        SELECT count(*), count(*) FILTER (WHERE at > (SELECT min(at) FROM outcome)) / extract(epoch FROM max(at) - min(at))::float8
        FROM outcome",
        case.outcomes
    );
    let row = client.query_one(&rate, &[]).await?;
    let recorded: i64 = row.get(0);
    ensure!(recorded == backlog, "the worker recorded {recorded} outcomes for {backlog} messages");
    Ok(vec![(Metric::Rate, row.get(1)), (Metric::CpuPerMessage, cpu * 1e6 / backlog as f64)])
}
