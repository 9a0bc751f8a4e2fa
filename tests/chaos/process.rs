//! Worker processes are killed, and stopped for longer than their leases last.

use std::time::Duration;

use nix::sys::signal::Signal;
use vtq_tests::wait_until;

use crate::child::Child;
use crate::harness::{RECOVERY, Stage, short_lease};
use crate::producer::Load;
use crate::verdict::{Doubles, number};

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn killed_workers_lose_nothing() {
    let mut stage = Stage::new("workers killed", short_lease(2)).await;
    let mut children = [Child::start(&stage), Child::start(&stage)];
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for _ in 0..10 {
        stage.dice.wait(200, 900).await;
        let place = stage.dice.below(2) as usize;
        let child = std::mem::replace(&mut children[place], Child::start(&stage));
        child.kill(&stage.runs);
    }

    let client = stage.client().await;
    let sent = producer.finish().await;
    stage.settled(&client).await;
    for child in children {
        child.stop();
    }
    stage.notes.push("10 kills".into());
    stage.verify_sent(sent, Doubles::Never).await;
}

/// Its machine slept, or swapped for too long: what it held is with somebody else when it wakes up.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn suspended_worker_abandons_the_leases_that_it_lost() {
    let mut stage = Stage::new("worker stopped (SIGSTOP)", short_lease(1)).await;
    // Few: what a worker leaves behind may have killed it, and runs alone.
    stage.concurrency = 4;
    let child = Child::start(&stage);
    let producer = stage.produce(Load { least: 12, takes_ms: (6000, 500), pause_ms: 2000 });
    let has_begun = async || stage.runs.begun_since(child.number, 0) >= 4;
    wait_until(RECOVERY, "the process to be busy", has_begun).await;
    let url = stage.cluster.url();

    child.signal(Signal::SIGSTOP);
    // Longer than the leases, so that the next worker finds them lapsed; they are the first in line.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    stage.work(&url);
    wait_until(RECOVERY, "one of its runs to be taken over", async || !stage.runs.overlaps().is_empty())
        .await;
    child.signal(Signal::SIGCONT);

    let client = stage.client().await;
    let sent = producer.finish().await;
    stage.settled(&client).await;
    let told = child.stop();
    stage.notes.push(format!("the stopped one: {told:?}"));
    assert!(told.lost > 0, "it learns that its leases are gone: {told:?}");
    // On a slow machine a run may have ended before its handler could be told.
    assert!(told.cancelled as u64 + told.late > 0, "and its handlers do: {told:?}");
    stage.verify_sent(sent, Doubles::Explained).await;
}

/// As above, but nobody was given what it held: it is its own still, what has ended and what goes on.
#[tokio::test(flavor = "multi_thread")]
async fn suspended_worker_keeps_its_leases_if_no_other_worker_took_them() {
    let mut stage = Stage::new("the only worker stopped (SIGSTOP)", short_lease(1).max_attempts(1)).await;
    stage.concurrency = 30;
    let client = stage.client().await;
    let send = "SELECT count(*) FROM vtq.send_batch('q', (SELECT array_agg(
        jsonb_build_object('takes_ms', 2 * n, 'fate', 'done')) FROM generate_series(1, 600) AS n))";
    client.query(send, &[]).await.unwrap();
    let child = Child::start(&stage);

    for nap in 1..=4 {
        wait_until(RECOVERY, "the process to be busy", async || stage.runs.len() >= 100 * nap).await;
        child.signal(Signal::SIGSTOP);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        child.signal(Signal::SIGCONT);
    }

    let rest = async || number(&client, "SELECT count(*) FROM vtq.q").await;
    wait_until(RECOVERY, "the queue to be empty", async || rest().await == 0).await;
    assert_eq!(child.stop().lost, 0);
    assert_eq!(number(&client, "SELECT count(*) FROM vtq.q_archive").await, 600);
    // What had waited for a slot meanwhile is given back, and none was taken for abandoned.
    assert_eq!(number(&client, "SELECT count(*) FROM vtq.q_attempts WHERE outcome <> 'released'").await, 0);
    assert_eq!(stage.runs.len(), 600);
}
