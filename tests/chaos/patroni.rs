//! A Patroni cluster loses its primary in one way after the other. `tests/patroni/cluster` makes the cluster and the faults.

use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::future::{join3, select_all};
use vtq::worker::WorkerEvent;
use vtq::{ConnectOptions, QueueOptions};
use vtq_tests::{connect, wait_until};

use crate::clock::{Micros, now};
use crate::harness::{RECOVERY, Stage};
use crate::producer::{Load, Producer, Sent};
use crate::verdict::{Doubles, number};

const FAULTS: [&str; 6] = ["switchover", "kill", "orphan", "freeze", "cut", "fill"];
/// How long a promotion may take, or the messages between two faults.
const LIMIT: Duration = Duration::from_secs(240);

/// The cluster, which is stopped when this is dropped.
#[derive(Debug)]
struct Patroni;

impl Drop for Patroni {
    fn drop(&mut self) {
        let _ = script("stop").status();
    }
}

fn script(verb: &str) -> Command {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/patroni/cluster"));
    let folder = std::env::temp_dir().join(format!("vtq-patroni-{}", std::process::id()));
    command.arg(folder).arg(verb).stdin(Stdio::null());
    command
}

/// Runs the script, and answers what it prints.
async fn cluster(verb: &str, node: u8) -> String {
    let output = tokio::process::Command::from(script(verb)).arg(node.to_string()).output().await.unwrap();
    assert!(output.status.success(), "cluster {verb} {node}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn url_of(node: u8) -> String {
    format!("postgres://postgres@127.0.2.{node}:16145/postgres")
}

/// Waits until a node is promoted. Tells when that was, and when its first commit had reached a standby.
async fn promotion_of(node: u8) -> (Micros, Micros) {
    let client = connect(&url_of(node)).await;
    // A node that stays a standby may be restarted meanwhile.
    while client.query_one("SELECT pg_is_in_recovery()", &[]).await.map_or(true, |row| row.get(0)) {
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let promoted_at = now();
    client.batch_execute("SELECT pg_logical_emit_message(true, 'probe', '')").await.unwrap();
    (promoted_at, now())
}

/// Takes the primary away, waits until senders and workers go on without it, and mends the cluster.
async fn survive(stage: &Stage<Patroni>, url: &str, producers: &[Producer], fault: &str) {
    let primary = number(&connect(url).await, "SELECT inet_server_addr() - '127.0.2.0'::inet").await as u8;
    let others = (1..=3).filter(|node| *node != primary);
    let promotion = select_all(others.map(|node| Box::pin(promotion_of(node))));
    let began = now();
    let recovery = async {
        let ((promoted_at, commits_at), ..) =
            tokio::time::timeout(LIMIT, promotion).await.expect("a promotion");
        let senders = async {
            let have_sent = async || producers.iter().all(|one| one.acknowledged_at() > promoted_at);
            wait_until(RECOVERY, "all senders to go on", have_sent).await;
            now()
        };
        let workers = async {
            let have_run =
                async || stage.workers.iter().all(|one| stage.runs.has_begun(one.number, promoted_at));
            wait_until(RECOVERY, "all workers to go on", have_run).await;
            now()
        };
        let times: [Micros; 3] = join3(async { commits_at }, senders, workers).await.into();
        let [commits, senders, workers] = times.map(|at| (at - promoted_at) as f64 / 1e6);
        eprintln!(
            "{fault:10} of node {primary}: promotion after {:4.1} s; from then the first commit {commits:.1} s, all senders \
             {senders:.1} s, all workers {workers:.1} s",
            (promoted_at - began) as f64 / 1e6
        );
    };
    tokio::join!(cluster(fault, primary), recovery);
    cluster("mend", primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn patroni_cluster_loses_nothing_and_runs_nothing_twice_concurrently() {
    let is_long = std::env::var_os("VTQ_PATRONI_APART").is_some();
    let (faults, senders, between) = if is_long { (20, 4, 50_000) } else { (2, 1, 500) };
    let start = async {
        let patroni = Patroni;
        (patroni, cluster("start", 0).await)
    };
    let (mut stage, url) = Stage::alone_on("Patroni", QueueOptions::new(), start).await;
    stage.concurrency = 32;
    for _ in 0..2 {
        stage.work_with(ConnectOptions::from_url(&url).unwrap(), |builder| builder);
    }
    let load = Load { least: faults * between / senders, pause_ms: 10, ..Load::default() };
    let producers: Vec<_> = (0..senders).map(|_| Producer::start(&url, load, stage.dice.fork())).collect();
    stage.all_at_work().await;

    for (round, fault) in (1..=faults).zip(FAULTS.into_iter().cycle()) {
        wait_until(LIMIT, "more runs", async || stage.runs.len() >= round * between).await;
        survive(&stage, &url, &producers, fault).await;
    }

    let mut sent = Sent::default();
    for producer in producers {
        let more = producer.finish().await;
        sent.unanswered += more.unanswered;
        for (id, fate) in more.acknowledged {
            assert!(sent.acknowledged.insert(id, fate).is_none(), "two sends were given the id {id}");
        }
    }
    for worker in &stage.workers {
        assert_eq!(worker.events.count(|event| matches!(event, WorkerEvent::PrimaryChanged { .. })), faults);
    }
    stage.verify_sent_at(&url, sent, Doubles::Never).await;
}
