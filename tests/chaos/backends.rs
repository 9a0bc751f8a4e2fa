//! Backends are killed, each at its turn and at random.

use tokio_postgres::Client;
use vtq::worker::WorkerEvent;
use vtq_tests::wait_until;

use crate::clock::now;
use crate::harness::{NEVER, RECOVERY, Stage, options, short_lease};
use crate::producer::{Load, send_one};
use crate::verdict::Doubles;

/// Ends about half of the backends whose last statement looks like `pattern`. Answers how many.
async fn terminate(client: &Client, pattern: &str) -> i64 {
    let sql = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
               WHERE application_name = 'vtq' AND query ~ $1 AND random() < 0.5";
    client.query_one(sql, &[&pattern]).await.unwrap().get(0)
}

/// What gives away the connections that fetch and settle, which look alike, and those that listen.
const PARTS: [&str; 2] = ["COMMIT|vtq\\.", "LISTEN|pg_notify"];

#[tokio::test(flavor = "multi_thread")]
async fn workers_reconnect_after_their_backends_are_killed() {
    let mut stage = Stage::new("backends killed", short_lease(5)).await;
    let url = stage.cluster.url();
    stage.work(&url);
    stage.work(&url);
    let producer = stage.produce(Load::default());
    let client = stage.client().await;
    stage.warm(50).await;

    let mut killed = [0; 2];
    for turn in 0..30 {
        stage.dice.wait(20, 250).await;
        let part = turn % 2;
        killed[part] += terminate(&client, PARTS[part]).await;
    }
    stage.recovered(now()).await;

    stage.notes.push(format!("killed (fetch or settle, listen): {killed:?}"));
    assert!(killed.iter().all(|count| *count > 0), "each part was hit: {killed:?}");
    stage.verify(producer, Doubles::Never).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_listener_reconnects_and_receives_notifications() {
    let mut stage = Stage::new("listener killed", short_lease(5)).await;
    let url = stage.cluster.url();
    stage.work_with(options(&url), |builder| builder.slowest_poll(NEVER));
    let events = stage.workers[0].events.clone();
    let client = stage.client().await;
    let asleep = || events.count(|event| matches!(event, WorkerEvent::Asleep));
    wait_until(RECOVERY, "the worker to sleep", async || asleep() > 0).await;

    let is_hit = async || terminate(&client, PARTS[1]).await > 0;
    wait_until(RECOVERY, "a listener to kill", is_hit).await;
    let hears = async || events.count(|event| matches!(event, WorkerEvent::ListenerHears)) > 0;
    wait_until(RECOVERY, "the listener to hear again", hears).await;
    wait_until(RECOVERY, "the worker to sleep again", async || events.has_slept_since_hearing()).await;
    let since = now();
    send_one(&client).await;
    stage.recovered(since).await;

    assert_eq!(events.count(|event| matches!(event, WorkerEvent::ListenerDeaf { .. })), 1);
    for worker in stage.workers.drain(..) {
        worker.stop().await;
    }
}
