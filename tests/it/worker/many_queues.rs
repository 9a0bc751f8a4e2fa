//! A worker with many queues reads only those that have work, and misses nothing in the others.

use std::time::Duration;

use vtq::QueueOptions;
use vtq::worker::{Capsule, WakeUp, WorkerBuilder, WorkerEvent, handler_fn};

use super::{Fixture, Running, until};

/// A poll interval that no test waits for.
const NEVER: Duration = Duration::from_secs(3600);

/// The queues `t1` to `t11`, next to `q`. `t1` has been used.
async fn with_many_queues() -> Fixture {
    let fixture = Fixture::new(QueueOptions::new()).await;
    run(&fixture, "SELECT vtq.create_queue('t' || n) FROM generate_series(1, 11) AS n").await;
    run(&fixture, "SELECT vtq.cancel('t1', vtq.send('t1', '0'))").await;
    fixture
}

async fn run(fixture: &Fixture, sql: &str) {
    fixture.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}"));
}

fn start(fixture: &Fixture, setup: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> Running {
    let tenants = Capsule::new((1..=11).map(|n| format!("t{n}")), handler_fn(|_, _| async {}));
    fixture.start(handler_fn(|_, _| async {}), |builder| setup(builder.capsule(tenants)))
}

async fn until_asleep(worker: &Running) {
    let is_asleep = async || worker.events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0;
    until("the worker to sleep", is_asleep).await;
}

async fn until_done(fixture: &Fixture, queue: &str, count: i64) {
    let archived = format!("SELECT count(*) FROM vtq.{queue}_archive");
    until(&format!("{count} done in {queue}"), async || fixture.number(&archived).await == count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_without_due_messages_are_never_read() {
    let fixture = with_many_queues().await;
    // Any read of these queues now fails, and the worker would report that.
    run(
        &fixture,
        r#"SELECT vtq.send('t2', '1', delay => '1 day'), vtq.send('t3', '1', delay => '1 day', group_key => 'g');
        DROP FUNCTION vtq."_t1.claim", vtq."_t2.claim", vtq."_t3.claim", vtq."_t4.claim""#,
    )
    .await;

    for wake_up in [WakeUp::Listen, WakeUp::Poll] {
        let worker = start(&fixture, |builder| builder.wake_up(wake_up));
        until_asleep(&worker).await;
        run(&fixture, "SELECT vtq.send('t11', '1')").await;
        until("the message to run", async || fixture.number("SELECT count(*) FROM vtq.t11").await == 0).await;

        assert_eq!(worker.events.count(|event| matches!(event, WorkerEvent::QueueTrouble { .. })), 0);
        worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_work_in_a_quiet_queue_is_found_without_a_poll() {
    let fixture = with_many_queues().await;
    let open = fixture.db.client().await;
    open.batch_execute("BEGIN; SELECT vtq.send('t1', '1')").await.unwrap();
    run(
        &fixture,
        "SELECT vtq.send('t2', '1', delay => '3 s'), vtq.send('t3', '1', delay => '3 s', group_key => 'g');
        SELECT vtq.send('t4', '1'); SELECT vtq.read('t4', visibility_timeout => '3 s');
        SELECT vtq.send('t5', '1'); SELECT vtq.fail('t5', r.msg_id, r.read_ct, retry_after => '3 s') FROM vtq.read('t5') AS r;
        SELECT vtq.send('t6', '1'), vtq.pause('t6')",
    )
    .await;
    let worker = start(&fixture, |builder| builder.slowest_poll(NEVER));
    for queue in ["t2", "t3", "t4", "t5"] {
        until_done(&fixture, queue, 1).await;
    }
    until_asleep(&worker).await;

    // This send began before the worker asked for notifications, so it sends none.
    open.batch_execute("COMMIT").await.unwrap();
    until_done(&fixture, "t1", 1).await;
    run(&fixture, "SELECT vtq.resume('t6')").await;
    until_done(&fixture, "t6", 1).await;
    run(&fixture, "SELECT vtq.send('t7', '1'), vtq.send('t8', '1', delay => '3 s')").await;
    until_done(&fixture, "t7", 1).await;
    until_done(&fixture, "t8", 1).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_message_that_shares_a_notification_is_found_without_a_poll() {
    let fixture = with_many_queues().await;
    let worker = start(&fixture, |builder| builder.slowest_poll(NEVER));
    until_asleep(&worker).await;

    run(&fixture, "SELECT vtq.send('t9', '1'), vtq.send('t9', '2', delay => '1 s')").await;

    until_done(&fixture, "t9", 2).await;
    // A burst for one queue must not displace the notification of another.
    run(
        &fixture,
        "SELECT pg_notify('vtq_q', n::text) FROM generate_series(1, 200) AS n; SELECT vtq.send('t9', '3')",
    )
    .await;
    until_done(&fixture, "t9", 3).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poll_finds_a_message_whose_notification_was_lost() {
    let fixture = with_many_queues().await;
    let worker = start(&fixture, |builder| builder.slowest_poll(Duration::from_secs(1)));
    until_asleep(&worker).await;

    run(&fixture, "BEGIN; SET LOCAL vtq.notify = off; SELECT vtq.send('t9', '1'); COMMIT").await;

    until_done(&fixture, "t9", 1).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_that_runs_once_drains_all_queues() {
    let fixture = with_many_queues().await;
    run(&fixture, "SELECT vtq.send(t, '1', group_key => 'g') FROM unnest('{t1,t1,t11}'::text[]) AS t").await;

    let stopped = start(&fixture, |builder| builder.once()).ended().await;

    assert_eq!(stopped.done, 3);
}
