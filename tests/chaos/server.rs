//! The server restarts, stays away, is not there yet, or crashes.

use std::time::Duration;

use vtq_dev::{Cluster, StopMode};

use crate::clock::now;
use crate::harness::{Stage, options, short_lease};
use crate::producer::Load;
use crate::verdict::Doubles;

/// How long an outage lasts: as in the issue with `VTQ_CHAOS_LONG`, else as long as CI has time for.
fn outage() -> Duration {
    let is_long = std::env::var_os("VTQ_CHAOS_LONG").is_some_and(|value| value == "1");
    Duration::from_secs(if is_long { 90 } else { 5 })
}

/// With `fsync`, the first start after a crash syncs every file of a new cluster; on a busy disk that takes longer than
/// `vtq-dev` waits, and goes on from where it was.
pub(crate) fn start_after_crash(cluster: &mut Cluster) {
    for _ in 0..3 {
        match cluster.start_again() {
            Ok(()) => return,
            Err(error) if error.to_string().contains("not ready within") => {}
            Err(error) => panic!("{error:?}"),
        }
    }
    panic!("the server does not come back: {}", cluster.log_tail(20));
}

async fn restarts(name: &'static str, mode: StopMode) {
    let mut stage = Stage::new(name, short_lease(5)).await;
    let url = stage.cluster.url();
    stage.work(&url);
    stage.work(&url);
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for _ in 0..3 {
        stage.dice.wait(100, 1000).await;
        stage.cluster.restart(mode).unwrap();
        stage.recovered(now()).await;
    }

    let doubles = if mode == StopMode::Fast { Doubles::Never } else { Doubles::Explained };
    stage.verify(producer, doubles).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn fast_restarts_lose_nothing() {
    restarts("restart -m fast", StopMode::Fast).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn immediate_restarts_lose_nothing() {
    restarts("restart -m immediate", StopMode::Immediate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_resume_after_an_outage() {
    let mut stage = Stage::new("server away", short_lease(5)).await;
    let url = stage.cluster.url();
    stage.work(&url);
    stage.work(&url);
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    stage.dice.wait(100, 1000).await;
    stage.cluster.stop(StopMode::Fast).unwrap();
    tokio::time::sleep(outage()).await;
    stage.cluster.start_again().unwrap();
    stage.recovered(now()).await;

    for worker in &stage.workers {
        assert_eq!(worker.events.losses().len(), 1, "an outage is told once");
    }
    stage.verify(producer, Doubles::Never).await;
}

/// Outages longer than the leases, which have all lapsed when the first worker is back. One attempt each: whatever were
/// delivered once more, or taken for abandoned, would be a dead letter.
async fn outages_longer_than_leases(name: &'static str, workers: usize) {
    let mut stage = Stage::new(name, short_lease(2).max_attempts(1)).await;
    let url = stage.cluster.url();
    let send = "SELECT count(*) FROM vtq.send_batch('q', (SELECT array_agg(
        '{\"takes_ms\": 200, \"fate\": \"done\"}'::jsonb) FROM generate_series(1, 300)))";
    stage.client().await.query(send, &[]).await.unwrap();
    for _ in 0..workers {
        stage.work(&url);
    }

    for outage in 1..=3 {
        stage.warm(outage * 60).await;
        stage.cluster.stop(StopMode::Fast).unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        stage.cluster.start_again().unwrap();
    }

    let client = stage.client().await;
    let count = async |table: &str| -> i64 {
        client.query_one(&format!("SELECT count(*) FROM vtq.{table}"), &[]).await.unwrap().get(0)
    };
    vtq_tests::wait_until(Duration::from_secs(60), "the queue to be empty", async || count("q").await == 0)
        .await;
    assert_eq!((count("q_dlq").await, count("q_archive").await), (0, 300));
    // None was taken for abandoned and done after all.
    assert_eq!(count("q_attempts WHERE outcome <> 'released'").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_handled_during_an_outage_longer_than_its_lease_is_not_dead_lettered() {
    outages_longer_than_leases("server away, short leases", 1).await;
}

/// They come back at different times, and the first must not take what the last has handled.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn messages_that_other_workers_handled_during_a_long_outage_are_not_redelivered() {
    outages_longer_than_leases("server away, short leases, several workers", 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn worker_that_stops_without_its_database_reports_unrecorded_outcomes() {
    let mut stage = Stage::new("stop while the server is away", short_lease(5)).await;
    let url = stage.cluster.url();
    let send = "SELECT vtq.send('q', '{\"takes_ms\": 1000, \"fate\": \"done\"}') FROM generate_series(1, 3)";
    // No ack gets through, should the runs end before the server does.
    let hold = "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(60); RETURN NULL; END';
                CREATE TRIGGER hang AFTER INSERT ON vtq.q_archive FOR EACH ROW EXECUTE FUNCTION hang()";
    let client = stage.client().await;
    client.batch_execute(hold).await.unwrap();
    client.query(send, &[]).await.unwrap();
    stage.work_with(options(&url), |builder| builder.drain_timeout(Duration::from_secs(2)));
    stage.warm(3).await;

    stage.cluster.stop(StopMode::Fast).unwrap();
    let stopped = stage.workers.remove(0).stop().await;

    assert_eq!((stopped.unrecorded, stopped.done, stopped.lost), (3, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn worker_starts_before_its_database() {
    let mut stage = Stage::new("server not there at start", short_lease(5)).await;
    let url = stage.cluster.url();
    stage.cluster.stop(StopMode::Fast).unwrap();
    stage.work(&url);
    stage.work(&url);
    let producer = stage.produce(Load::default());

    stage.dice.wait(1000, 4000).await;
    stage.cluster.start_again().unwrap();
    stage.recovered(now()).await;

    stage.verify(producer, Doubles::Never).await;
}

/// `fsync` is on, and the load is committed as always. Claims of plain jobs do not wait for the disk.
#[tokio::test(flavor = "multi_thread")]
async fn crashes_lose_no_acknowledged_send() {
    let mut stage = Stage::with("crash, durable", short_lease(5), |builder| builder.durable()).await;
    let url = stage.cluster.url();
    stage.work(&url);
    stage.work(&url);
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for turn in 0..3 {
        stage.dice.wait(300, 1500).await;
        match turn {
            0 => stage.cluster.kill().unwrap(),
            _ => stage.cluster.stop(StopMode::Immediate).unwrap(),
        }
        start_after_crash(&mut stage.cluster);
        stage.recovered(now()).await;
    }

    stage.verify(producer, Doubles::Explained).await;
}
