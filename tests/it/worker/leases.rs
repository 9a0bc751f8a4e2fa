//! A message is with one worker at a time, however long it runs and whatever happens to its worker.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{CancelCause, Capsule, Location, WorkerEvent, handler_fn};
use vtq::{Context, Message, MessageId, QueueOptions};

use super::{Fixture, LONG_JOB, LONG_LEASE, SHORT_LEASE, gated, until};

fn short_lease() -> QueueOptions {
    QueueOptions::new().visibility_timeout(SHORT_LEASE).max_attempts(3)
}

fn long_lease() -> QueueOptions {
    short_lease().visibility_timeout(LONG_LEASE)
}

#[tokio::test(flavor = "multi_thread")]
async fn job_longer_than_its_lease_runs_once() {
    let fixture = Fixture::new(short_lease()).await;
    fixture.send_all(0..1).await;
    let runs = Arc::new(AtomicUsize::new(0));
    let handler = || {
        let runs = runs.clone();
        handler_fn(move |_, _| {
            runs.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(LONG_JOB)
        })
    };

    let workers = [fixture.start(handler(), |b| b), fixture.start(handler(), |b| b)];
    until("the archive to have it", async || fixture.archived().await == 1).await;

    assert_eq!(runs.load(Ordering::SeqCst), 1);
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q_archive").await, 1);
    for worker in workers {
        worker.stop().await;
    }
}

/// The handler takes the only thread of the runtime; the heartbeat has its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn handler_that_blocks_its_runtime_keeps_its_lease() {
    let fixture = Fixture::new(short_lease()).await;
    fixture.send_all(0..1).await;
    let worker = fixture.start(handler_fn(|_, _| async { std::thread::sleep(LONG_JOB) }), |b| b);

    until("the archive to have it", async || fixture.archived().await == 1).await;

    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q_archive").await, 1);
    assert_eq!(worker.stop().await.lost, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_of_a_crashed_worker_goes_to_another() {
    let fixture = Fixture::new(long_lease()).await;
    fixture.send_all(0..1).await;
    let dying = fixture.start(handler_fn(|_, _| std::future::pending::<()>()), |b| {
        b.visibility_timeout(Duration::from_secs(1))
    });
    let marked =
        async || fixture.number("SELECT coalesce(max(started_read_ct), 0)::bigint FROM vtq.q").await == 1;
    until("the start to be recorded", marked).await;

    dying.kill();
    let heir = fixture.start(handler_fn(|_, _| async {}), |b| b.visibility_timeout(LONG_LEASE));
    until("the archive to have it", async || fixture.archived().await == 1).await;

    assert_eq!(fixture.text("SELECT outcome FROM vtq.q_attempts WHERE read_ct = 1").await, "abandoned");
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q_archive").await, 2);
    heir.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn last_attempt_after_an_expired_lease_runs_in_isolation_and_shows_why() {
    let fixture = Fixture::new(long_lease().max_attempts(2)).await;
    fixture.send_all(0..1).await;
    // A reader that dies.
    fixture.number("SELECT count(*) FROM vtq.read('q', '1 ms')").await;

    let worker = fixture.start(handler_fn(|_, _| std::future::pending::<()>()), |b| b);
    let events = worker.events.clone();
    until("the run to start", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1)
        .await;

    assert_eq!(events.count(|e| matches!(e, WorkerEvent::RunsAlone { id: 1, .. })), 1);
    let why = fixture.text("SELECT vtq.explain('q', 1) ->> 'why'").await;
    assert!(why.ends_with("recorded no outcome, so it may have crashed a worker"), "{why}");
    worker.kill();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn interrupted_long_job_does_not_block_the_others() {
    let fixture = Fixture::new(long_lease()).await;
    fixture.send_all(0..1).await;
    fixture.number("SELECT count(*) FROM vtq.read('q', '1 ms')").await;
    let handler = handler_fn(|message: Message, _| async move {
        if message.id() == 1 {
            std::future::pending::<()>().await;
        }
    });
    let worker = fixture.start(handler, |b| b);
    let events = worker.events.clone();
    until("the run to start", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1)
        .await;

    fixture.send_all(0..3).await;

    until("the others to run", async || fixture.archived().await == 3).await;
    assert_eq!(fixture.live().await, 1);
    worker.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_message_stops_its_handler() {
    let fixture = Fixture::new(long_lease()).await;
    fixture.send_all(0..1).await;
    let cause = Arc::new(Mutex::new(None));
    let seen = cause.clone();
    let handler = handler_fn(move |_, context: Context| {
        let seen = seen.clone();
        async move { *seen.lock().unwrap() = Some(context.until_cancelled().await) }
    });
    let worker = fixture.start(handler, |b| b.heartbeat(Duration::from_millis(300)));
    let events = worker.events.clone();
    until("the run to start", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1)
        .await;

    assert!(fixture.queue.cancel(1).await.unwrap());
    until("the handler to learn of it", async || cause.lock().unwrap().is_some()).await;

    assert_eq!(*cause.lock().unwrap(), Some(CancelCause::LeaseLost));
    let stopped = worker.stop().await;
    assert_eq!((stopped.lost, stopped.done), (1, 0));
    assert_eq!(events.count(|e| matches!(e, WorkerEvent::LeaseLost { id: 1, .. })), 1);
    assert_eq!(fixture.text("SELECT outcome FROM vtq.q_attempts").await, "cancelled");
}

/// 80 attempts of 100 ms on one slot take longer than the lease.
#[tokio::test(flavor = "multi_thread")]
async fn lease_of_a_prefetched_message_does_not_expire() {
    let fixture = Fixture::new(short_lease()).await;
    fixture.send_all(0..80).await;
    let capsule =
        vtq::worker::Capsule::new(["q"], handler_fn(|_, _| tokio::time::sleep(Duration::from_millis(100))));

    let worker = vtq::Worker::builder(&fixture.vtq).capsule(capsule.concurrency(1)).once().build().unwrap();
    let stopped = worker.run(std::future::pending()).await.unwrap();

    assert_eq!(stopped.done, 80);
    // A worker that was suspended releases its prefetched messages. An expired lease would have another outcome.
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q_attempts WHERE outcome <> 'released'").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn three_workers_run_each_of_3000_messages_once() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all(0..3000).await;
    let runs: Arc<Mutex<HashMap<MessageId, usize>>> = Arc::default();
    let handler = || {
        let runs = runs.clone();
        handler_fn(move |message: Message, _| {
            *runs.lock().unwrap().entry(message.id()).or_default() += 1;
            async {}
        })
    };

    let workers = [(); 3].map(|()| fixture.start(handler(), |b| b));
    until("all to be archived", async || fixture.archived().await == 3000).await;
    for worker in workers {
        worker.stop().await;
    }

    let runs = runs.lock().unwrap();
    assert_eq!(runs.len(), 3000);
    assert!(runs.values().all(|&count| count == 1), "some message ran twice");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn attempt_whose_message_was_redelivered_cannot_record_its_outcome() {
    let fixture = Fixture::new(long_lease()).await;
    fixture.send_all(0..1).await;
    let gate = Arc::new(Semaphore::new(0));
    // Without a slot for it the worker does not look for the message itself.
    let worker = fixture.start_with(gated(gate.clone()), 1, |b| b);
    let events = worker.events.clone();
    until("the run to start", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1)
        .await;

    // As if its heartbeats had not come through for a while, and another reader had come.
    let other = fixture.take_over(1).await;
    gate.add_permits(1);
    let stopped = worker.stop().await;

    assert_eq!((stopped.done, stopped.lost), (0, 1));
    assert_eq!(fixture.queue.ack(other).await.unwrap(), vtq::Settled::Done);
}

/// As a crash of the server does that comes before the claim was on disk.
async fn undo_claim(fixture: &Fixture) {
    let undo = "UPDATE vtq.q SET vt = ready_at, read_ct = 0, started_read_ct = 0, last_read_at = NULL, holder = NULL";
    assert_eq!(fixture.client.execute(undo, &[]).await.unwrap(), 1);
}

async fn holder(fixture: &Fixture) -> i64 {
    fixture.number("SELECT coalesce(max(holder), 0)::bigint FROM vtq.q").await
}

/// Both have been given delivery 1 of the message: the number of the worker tells them apart.
#[tokio::test(flavor = "multi_thread")]
async fn worker_whose_claim_was_undone_cannot_complete_another_workers_delivery() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let gates = [Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0))];
    let first = fixture.start(gated(gates[0].clone()), |b| b);
    until("the first to be there", async || fixture.number("SELECT count(*) FROM vtq._worker").await == 1)
        .await;
    fixture.queue.send(&1).await.unwrap();
    let starts = || first.events.count(|event| matches!(event, WorkerEvent::RunStarted { .. }));
    until("the run to start", async || starts() == 1).await;
    assert_eq!(holder(&fixture).await, 1);
    // In one transaction: the first would take it back itself, and be right to.
    fixture.client.batch_execute("BEGIN").await.unwrap();
    undo_claim(&fixture).await;
    fixture.client.batch_execute("SELECT vtq.read('q', holder => 77, qty => 1); COMMIT").await.unwrap();
    assert_eq!(holder(&fixture).await, 77);

    gates[0].add_permits(1);
    let stopped = first.stop().await;

    assert_eq!((stopped.done, stopped.lost), (0, 1));
    let held = "SELECT count(*) FROM vtq.extend('q', '{1}', '{1}', holder => 77)";
    assert_eq!(fixture.number(held).await, 1, "the second still holds it");
}

#[tokio::test(flavor = "multi_thread")]
async fn undone_claim_that_is_read_again_starts_no_second_attempt() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.queue.send(&1).await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let worker = fixture.start(gated(gate.clone()), |b| b);
    let events = worker.events.clone();
    let starts = || events.count(|event| matches!(event, WorkerEvent::RunStarted { .. }));
    until("the run to start", async || starts() == 1).await;

    undo_claim(&fixture).await;
    until("it to be claimed again", async || holder(&fixture).await == 1).await;
    // The worker has taken that claim in when it runs a message of a later one.
    fixture.queue.send(&2).await.unwrap();
    until("the next run to start", async || starts() >= 2).await;
    gate.add_permits(3);
    until("the archive to have them", async || fixture.archived().await == 2).await;

    assert_eq!(starts(), 2);
    assert_eq!(worker.stop().await.done, 2);
}

/// The worker learns only later that a handler in another process has started.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn handler_that_acknowledges_before_its_start_is_reported_is_not_cancelled() {
    let fixture = Fixture::new(long_lease()).await;
    fixture.send_all([1, 2]).await;
    let (gate, started) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let shared = (gate.clone(), started.clone());
    let handler = handler_fn(move |_: Message, _| {
        let (gate, started) = shared.clone();
        started.add_permits(1);
        async move { gate.acquire().await.unwrap().forget() }
    });
    let capsule = Capsule::new(["q"], handler).concurrency(2).location(Location::Supervised);
    let worker =
        fixture.start_custom(|builder| builder.capsule(capsule).heartbeat(Duration::from_millis(100)));
    until("both attempts", async || started.available_permits() == 2).await;

    assert_eq!(fixture.number("SELECT vtq.ack_one('q', 1, 1)::int::bigint").await, 1);

    // The first renewal may precede the ack. The third shows that the worker has applied the second.
    let lease_end = "SELECT vt::text FROM vtq.q WHERE msg_id = 2";
    for _ in 0..3 {
        let before = fixture.text(lease_end).await;
        until("a renewal", async || fixture.text(lease_end).await != before).await;
    }
    gate.add_permits(2);
    let stopped = worker.stop().await;
    assert_eq!((stopped.done, stopped.lost), (2, 0));
}
