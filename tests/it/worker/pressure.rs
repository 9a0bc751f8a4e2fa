//! Handlers that are faster than the database: than its record of what they did, or than its sweep.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use vtq::worker::{WorkerEvent, handler_fn};
use vtq::{Message, QueueOptions};

use super::{Fixture, until};

/// More than a worker holds unsettled.
const MESSAGES: i64 = 6000;
/// Looks that must agree until a worker counts as at rest.
const LOOKS: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn fetching_resumes_once_pending_outcomes_are_recorded() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture
        .number(&format!("SELECT count(vtq.send('q', to_jsonb(n))) FROM generate_series(1, {MESSAGES}) AS n"))
        .await;
    let locker = Arc::new(fixture.db.client().await);
    let (hand, is_locked) = (locker.clone(), Arc::new(AtomicBool::new(false)));
    let handler = handler_fn(move |message: Message, _| {
        let (hand, is_first) = (hand.clone(), !is_locked.swap(true, Ordering::Relaxed));
        async move {
            if is_first {
                // Whoever settles this one waits for the lock, and all that end meanwhile wait behind it.
                let lock = format!("BEGIN; SELECT FROM vtq.q WHERE msg_id = {} FOR UPDATE", message.id());
                hand.batch_execute(&lock).await.unwrap();
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder);
    let in_flight = async || fixture.number("SELECT count(*) FROM vtq.q WHERE vt > now()").await;
    let (mut last, mut alike) = (0, 0);
    until("the worker to hold all that it may", async || {
        let now = in_flight().await;
        alike = if now == last && now > 0 { alike + 1 } else { 0 };
        last = now;
        alike >= LOOKS
    })
    .await;
    assert!(last < MESSAGES, "nothing held the worker back: {last} in flight");
    let is_report =
        |event: &WorkerEvent| matches!(event, WorkerEvent::OutcomesLocked { ids, .. } if ids.len() == 1);
    until("the lock to be reported", async || worker.events.count(is_report) == 1).await;

    locker.batch_execute("ROLLBACK").await.unwrap();

    until("all messages to be settled", async || fixture.live().await == 0).await;
    assert_eq!(worker.stop().await.done, MESSAGES.unsigned_abs());
}

/// They lock what a worker is about to take, and keep it for longer than it waits for a lock.
#[tokio::test(flavor = "multi_thread")]
async fn reads_in_open_transactions_block_only_their_own_messages() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture
        .number(&format!("SELECT count(vtq.send('q', to_jsonb(n))) FROM generate_series(1, {MESSAGES}) AS n"))
        .await;
    let mut readers = Vec::new();
    for _ in 0..4 {
        let client = fixture.db.client().await;
        readers.push(tokio::spawn(async move {
            loop {
                client
                    .batch_execute("BEGIN; SELECT vtq.read('q', '1 min', 20); SELECT pg_sleep(0.1); ROLLBACK")
                    .await
                    .unwrap();
            }
        }));
    }

    let worker = fixture.start_with(handler_fn(async |_: Message, _| {}), 50, |builder| builder);

    let left = async || fixture.live().await;
    // Whether the worker gets the last ones, between a rollback and the next read, would be left to chance.
    until("all messages to be settled but those that the readers lock", async || left().await <= 4 * 20)
        .await;
    readers.iter().for_each(|reader| reader.abort());
    until("all messages to be settled", async || left().await == 0).await;
    let is_trouble = |event: &WorkerEvent| {
        matches!(event, WorkerEvent::QueueTrouble { .. } | WorkerEvent::DatabaseLost { .. })
    };
    assert_eq!(worker.events.count(is_trouble), 0);
    assert_eq!(worker.stop().await.done, MESSAGES.unsigned_abs());
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_do_not_wait_for_the_sweep_that_follows_their_read() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all(0..1).await;
    // A sweep that lasts as long as the test holds the lock.
    let endless = "
        SELECT pg_advisory_lock(1);
        CREATE OR REPLACE FUNCTION vtq.sweep(queue text, qty integer DEFAULT 1000, OUT dead bigint, OUT abandoned bigint)
        LANGUAGE sql SET lock_timeout = 0 AS 'SELECT 0::bigint, 0::bigint FROM pg_advisory_xact_lock(1)'";
    fixture.client.batch_execute(endless).await.unwrap();
    let sweeps = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";

    // With one slot the read is full, and does not sweep by itself.
    let worker = fixture.start_with(handler_fn(|_, _| async {}), 1, |builder| builder);

    until("the sweep to begin", async || fixture.number(sweeps).await == 1).await;
    let sweep = fixture.text(&sweeps.replace("count(*)", "query_start::text")).await;
    until("the message to be done", async || fixture.live().await == 0).await;
    assert_eq!(fixture.number(&format!("{sweeps} AND query_start = '{sweep}'")).await, 1);
    fixture.client.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    assert_eq!(worker.stop().await.done, 1);
}
