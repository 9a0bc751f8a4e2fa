//! One lock or one payload affects only its own message or key.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::QueueOptions;
use vtq::worker::{Capsule, WorkerEvent, handler_fn};

use super::{Fixture, gated, until};

#[tokio::test(flavor = "multi_thread")]
async fn lock_on_the_next_message_of_a_key_delays_only_that_key() {
    for key in ["group_key", "exclusive_key"] {
        let f = Fixture::new(QueueOptions::new()).await;
        let replace = format!(
            "SELECT vtq.send('q', '2', {key} => 'ann', unique_key => 'sync', on_conflict => 'replace')"
        );
        f.client
            .batch_execute(&format!("SELECT vtq.send('q', '1', {key} => 'ann'); {replace}"))
            .await
            .unwrap();
        let gate = Arc::new(Semaphore::new(0));
        let worker = f.start(gated(gate.clone()), |builder| builder);
        until("the first run", async || f.number("SELECT count(*) FROM vtq.q WHERE read_ct > 0").await == 1)
            .await;
        let sender = f.db.client().await;
        sender.batch_execute(&format!("BEGIN; {replace}")).await.unwrap();

        gate.add_permits(100);
        f.send_all([3; 20]).await;

        until("the other messages", async || {
            f.number("SELECT count(*) FROM vtq.q_archive WHERE message = '3'").await == 20
        })
        .await;
        sender.batch_execute("ROLLBACK").await.unwrap();
        until("the key to continue", async || f.live().await == 0).await;
        assert_eq!(worker.stop().await.done, 22);
    }
}

#[tokio::test]
async fn exclusive_key_without_a_head_counts_as_ready() {
    let f = Fixture::new(QueueOptions::new()).await;
    let ready = "SELECT ready_ct::bigint FROM vtq._probe_queue('q')";
    let start =
        "SELECT vtq.send('q', '1', exclusive_key => 'ann') FROM generate_series(1, 2); SELECT vtq.read('q')";
    f.client.batch_execute(start).await.unwrap();
    let sender = f.db.client().await;
    sender.batch_execute("BEGIN; SELECT FROM vtq.q WHERE msg_id = 2 FOR UPDATE").await.unwrap();
    assert_eq!(f.number(ready).await, 0);

    f.client.batch_execute("SELECT vtq.ack_one('q', 1, 1)").await.unwrap();

    assert_eq!(f.number(ready).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn payload_that_the_server_cannot_print_becomes_a_dead_letter() {
    let f = Fixture::new(QueueOptions::new()).await;
    let id = f.number("SELECT vtq.send('q', jsonb_agg(1e131071)) FROM generate_series(1, 9000)").await;
    f.send_all([1, 2, 3]).await;

    let worker = f.start(handler_fn(|_, _| async {}), |builder| builder);

    vtq_tests::wait_until(Duration::from_secs(180), "the other messages", async || f.archived().await == 3)
        .await;
    assert_eq!(f.text("SELECT reason FROM vtq.dlq_find('q', '{}')").await, "undecodable");
    assert_eq!(f.queue.previews(&[id]).await.unwrap()[0].payload, None);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_that_are_notified_together_run_beside_locked_ones() {
    let f = Fixture::new(QueueOptions::new()).await;
    let create =
        r#"SELECT count(vtq.create_queue('t' || n, '{"max_attempts": 1}')) FROM generate_series(1, 8) AS n"#;
    f.number(create).await;
    let pool = |n| Capsule::new([format!("t{n}")], handler_fn(|_, _| async {}));
    let worker =
        f.start_custom(|builder| (1..=8).map(pool).fold(builder, |builder, pool| builder.capsule(pool)));
    until("the worker to sleep", async || {
        worker.events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0
    })
    .await;
    let archived = |queues: &[u8]| {
        let counts: Vec<_> =
            queues.iter().map(|n| format!("(SELECT count(*) FROM vtq.t{n}_archive)")).collect();
        format!("SELECT {}", counts.join(" + "))
    };
    let locker = f.db.client().await;

    let send = "BEGIN; SELECT vtq.send('t' || n, '1', group_key => 'g') FROM generate_series(1, 8) AS n;
        COMMIT AND CHAIN; LOCK TABLE vtq.t2, vtq.t4, vtq.t6";
    locker.batch_execute(send).await.unwrap();

    until("the other queues", async || f.number(&archived(&[1, 3, 5, 7, 8])).await == 5).await;
    locker.batch_execute("ROLLBACK").await.unwrap();
    until("the locked queues", async || f.number(&archived(&[2, 4, 6])).await == 3).await;
    assert_eq!(worker.stop().await.done, 8);
}

#[tokio::test]
async fn claim_ends_at_a_size_once_the_free_slots_are_filled() {
    let f = Fixture::new(QueueOptions::new()).await;
    f.number("SELECT count(vtq.send('q', to_jsonb(repeat('a', 2 << 20)))) FROM generate_series(1, 40)").await;
    let claim = |free_slots| {
        format!(
            r#"SELECT count(*) FROM vtq."_q.claim_quickly"('1 min', 100, NULL, NULL, 1, {free_slots}, NULL, 5, NULL, false)"#
        )
    };

    assert_eq!(f.number(&claim(3)).await, 16);
    assert_eq!(f.number(&claim(20)).await, 20);
}
