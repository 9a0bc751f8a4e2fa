//! A worker that sleeps while something runs, or while its queue is made anew, misses nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{WakeUp, WorkerEvent, handler_fn};
use vtq::{Failure, Message, QueueOptions, ReadOptions};

use super::{Fixture, Running, until};

/// A poll that no test waits for: what wakes the worker is not the poll.
const NEVER: Duration = Duration::from_secs(3600);

/// One message at a time, and leases that no test waits for.
fn limited() -> QueueOptions {
    QueueOptions::new().max_in_flight(1).visibility_timeout(Duration::from_secs(3600))
}

async fn sleeps(worker: &Running) {
    let events = worker.events.clone();
    until("the worker to sleep", async || events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0).await;
}

/// Sleeps once more than it had when this was called.
async fn sleeps_again(worker: &Running) {
    let events = worker.events.clone();
    let count = || events.count(|event| matches!(event, WorkerEvent::Asleep));
    let before = count();
    until("the worker to sleep again", async || count() > before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_lettering_frees_a_slot_under_a_limit() {
    let fixture = Fixture::new(limited()).await;
    fixture.queue.send(&1).await.unwrap();
    fixture.queue.send(&2).await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let open = gate.clone();
    let handler = handler_fn(move |message: Message, _| {
        let gate = gate.clone();
        async move {
            if message.id() == 1 {
                gate.acquire().await.unwrap().forget();
                return Err(Failure::permanent("no such order"));
            }
            Ok(())
        }
    });
    let worker = fixture.start(handler, |builder| builder.wake_up(WakeUp::Poll).slowest_poll(NEVER));
    sleeps(&worker).await;

    open.add_permits(1);

    until("the second to run", async || fixture.live().await == 0).await;
    assert_eq!(worker.stop().await.dead, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_lettering_or_cancelling_by_another_session_frees_a_slot_under_a_limit() {
    let fixture = Fixture::new(limited()).await;
    fixture.queue.send(&1).await.unwrap();
    let held = fixture.queue.read(&ReadOptions::new()).await.unwrap().remove(0);
    fixture.queue.send(&2).await.unwrap();
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder.slowest_poll(NEVER));
    sleeps(&worker).await;

    fixture.text(&format!("SELECT vtq.dead_letter('q', {}, 1)", held.id())).await;

    until("the second to run", async || fixture.live().await == 0).await;
    worker.stop().await;

    fixture.queue.send(&3).await.unwrap();
    let held = fixture.queue.read(&ReadOptions::new()).await.unwrap().remove(0);
    fixture.queue.send(&4).await.unwrap();
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder.slowest_poll(NEVER));
    sleeps(&worker).await;

    fixture.text(&format!("SELECT vtq.cancel('q', {})::text", held.id())).await;

    until("the fourth to run", async || fixture.live().await == 0).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_queue_wakes_the_worker_that_slept_on_the_old_one() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder.slowest_poll(NEVER));
    sleeps(&worker).await;

    fixture.client.batch_execute("SELECT vtq.drop_queue('q')").await.unwrap();
    fixture.queue.create(&QueueOptions::new()).await.unwrap();
    fixture.queue.send(&1).await.unwrap();

    until("it to run", async || fixture.live().await == 0).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_from_a_dropped_queue_does_not_affect_the_recreated_queue() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.queue.send(&"old").await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let open = gate.clone();
    let ran = Arc::new(AtomicUsize::new(0));
    let counter = ran.clone();
    let handler = handler_fn(move |message: Message, _| {
        let (gate, counter) = (gate.clone(), counter.clone());
        async move {
            if message.decode::<String>().unwrap() == "old" {
                gate.acquire().await.unwrap().forget();
            } else {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder);
    let events = worker.events.clone();
    until("it to run", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) > 0).await;
    fixture.client.batch_execute("SELECT vtq.drop_queue('q')").await.unwrap();
    fixture.queue.create(&QueueOptions::new()).await.unwrap();

    fixture.queue.send(&"new").await.unwrap();

    until("the new one to be settled", async || fixture.archived().await == 1).await;
    assert_eq!(ran.load(Ordering::Relaxed), 1);
    open.add_permits(1);
    assert_eq!(worker.stop().await.done, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_limit_wakes_the_worker() {
    let fixture = Fixture::new(limited()).await;
    fixture.queue.send(&1).await.unwrap();
    fixture.queue.read(&ReadOptions::new()).await.unwrap();
    fixture.queue.send(&2).await.unwrap();
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder.slowest_poll(NEVER));
    sleeps(&worker).await;

    fixture.queue.set(&QueueOptions::new().max_in_flight(2)).await.unwrap();

    until("the second to run", async || fixture.live().await == 1).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_queue_blocks_no_other_queue() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.queue("r").unwrap().create(&QueueOptions::new()).await.unwrap();
    fixture.client.batch_execute("ALTER TABLE vtq.r RENAME TO r_away").await.unwrap();
    let other = vtq::worker::Capsule::new(["r"], handler_fn(|_, _| async {}));
    let worker =
        fixture.start(handler_fn(|_, _| async {}), |builder| builder.capsule(other).slowest_poll(NEVER));
    sleeps(&worker).await;
    let errors = "SELECT xact_rollback FROM pg_stat_database WHERE datname = current_database()";
    let before = fixture.number(errors).await;

    for left in [2, 1, 0] {
        fixture.queue.send(&left).await.unwrap();
        until("it to run", async || fixture.live().await == 0).await;
        sleeps_again(&worker).await;
    }
    let wasted = fixture.number(errors).await - before;
    fixture.client.batch_execute("ALTER TABLE vtq.r_away RENAME TO r").await.unwrap();

    let events = worker.events.clone();
    until("the other to be served again", async || {
        events.count(|event| matches!(event, WorkerEvent::QueueBack { .. })) == 1
    })
    .await;
    fixture.vtq.queue("r").unwrap().send(&1).await.unwrap();
    until("a send to wake the worker", async || fixture.number("SELECT count(*) FROM vtq.r").await == 0)
        .await;
    assert_eq!(events.count(|event| matches!(event, WorkerEvent::QueueTrouble { .. })), 1);
    assert!(wasted < 50, "{wasted} errors: the worker does not wait between its tries");
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_expires_in_a_paused_queue_is_dead_lettered() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.queue.pause(None, None).await.unwrap();
    let worker =
        fixture.start(handler_fn(|_, _| async {}), |builder| builder.slowest_poll(Duration::from_secs(1)));
    sleeps(&worker).await;

    let send = "SELECT vtq.send('q', '1'); UPDATE vtq.q SET expires_at = now() + '1 s'";
    fixture.client.batch_execute(send).await.unwrap();

    until("a sweep", async || fixture.dead().await == 1).await;
    worker.stop().await;
}
