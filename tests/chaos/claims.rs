//! The claims that a crash of the server must not undo.

use vtq::{OnConflict, Outgoing, QueueOptions, SendOptions, Vtq};
use vtq_dev::StopMode;
use vtq_tests::wait_until;

use crate::harness::{RECOVERY, Stage, short_lease};
use crate::producer::Sent;
use crate::server::start_after_crash;
use crate::verdict::{Doubles, number};
use crate::work::{Fate, Work};

/// Crashes the server twice while a job runs.
///
/// Each worker has one slot, so only an idle one can read after a crash. The long delay keeps unflushed commits in memory.
async fn crash_during_jobs(name: &'static str, options: QueueOptions, send_options: SendOptions) {
    let mut stage = Stage::with(name, options, |builder| builder.durable()).await;
    let (url, client) = (stage.cluster.url(), stage.client().await);
    client.batch_execute("ALTER SYSTEM SET wal_writer_delay = '10s'").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    stage.concurrency = 1;
    stage.work(&url);
    stage.work(&url);
    let queue = Vtq::connect(&url).await.unwrap().queue("q").unwrap();
    let (work, mut sent) = (Work { takes_ms: 6000, fate: Fate::Done }, Sent::default());

    for round in 1..=2 {
        let id = queue.send_batch(&[Outgoing::new(&work).unwrap()], &send_options).await.unwrap()[0];
        sent.acknowledged.extend([(id, Fate::Done)]);
        wait_until(RECOVERY, "the run", async || stage.runs.len() >= round).await;
        stage.cluster.stop(StopMode::Immediate).unwrap();
        start_after_crash(&mut stage.cluster);
        let client = stage.client().await;
        assert_eq!(
            number(&client, "SELECT count(*) FROM vtq.q WHERE read_ct = 0").await,
            0,
            "the crash has undone a claim"
        );
        stage.settled(&client).await;
    }

    let overlaps = stage.runs.overlaps_of(|_| ());
    assert!(overlaps.is_empty(), "two handlers ran at once: {overlaps:?}");
    stage.verify_sent(sent, Doubles::NoRedelivery).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exclusive_key_has_one_handler_after_a_crash_of_the_server() {
    let keyed = SendOptions::new().exclusive_key("tenant");
    crash_during_jobs("exclusive key, server crashed", short_lease(30), keyed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_attempt_runs_once_after_a_crash_of_the_server() {
    crash_during_jobs("last attempt, server crashed", short_lease(30).max_attempts(1), SendOptions::new())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn max_in_flight_holds_after_a_crash_of_the_server() {
    crash_during_jobs("max_in_flight, server crashed", short_lease(30).max_in_flight(1), SendOptions::new())
        .await;
}

/// The start of such a job frees its key, so the claimed row no longer holds one.
#[tokio::test(flavor = "multi_thread")]
async fn started_job_cannot_be_replaced_after_a_crash_of_the_server() {
    let keyed = SendOptions::new().unique_key("report").on_conflict(OnConflict::Replace);
    crash_during_jobs("replace, server crashed", short_lease(30), keyed).await;
}
