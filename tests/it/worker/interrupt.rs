//! An operator interrupts a running attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use vtq::worker::{CancelCause, Capsule, Location, handler_fn};
use vtq::{Context, Message, QueueOptions};

use super::{Fixture, LONG_LEASE, gated, until};

#[tokio::test]
async fn interrupted_last_attempt_keeps_its_key_until_its_handler_stops_and_then_runs_again() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1).visibility_timeout(LONG_LEASE)).await;
    fixture.number("SELECT count(vtq.send('q', '1', exclusive_key => 'k')) FROM generate_series(1, 2)").await;
    let (gate, started, cancelled) =
        (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let shared = (gate.clone(), started.clone(), cancelled.clone());
    let handler = handler_fn(move |_: Message, context: Context| {
        let (gate, started, cancelled) = shared.clone();
        async move {
            if started.fetch_add(1, Ordering::SeqCst) == 0 {
                assert_eq!(context.until_cancelled().await, CancelCause::Interrupted);
                cancelled.fetch_add(1, Ordering::SeqCst);
                // It then reports a success, which must not count.
                gate.acquire().await.unwrap().forget();
            }
        }
    });
    let worker =
        fixture.start(handler, |builder| builder.grace(LONG_LEASE).heartbeat(Duration::from_millis(100)));
    until("the first attempt", async || started.load(Ordering::SeqCst) == 1).await;

    assert!(fixture.queue.interrupt(1, None).await.unwrap());

    until("the cancellation", async || cancelled.load(Ordering::SeqCst) == 1).await;
    let lease_end = "SELECT vt::text FROM vtq.q WHERE msg_id = 1";
    let before = fixture.text(lease_end).await;
    until("a renewal", async || fixture.text(lease_end).await != before).await;
    assert_eq!(started.load(Ordering::SeqCst), 1);
    gate.add_permits(1);
    until("both messages", async || fixture.archived().await == 2).await;
    let stopped = worker.stop().await;
    assert_eq!((started.load(Ordering::SeqCst), stopped.done, stopped.given_back), (3, 2, 1));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn attempt_that_ends_before_its_worker_notices_the_interruption_runs_again() {
    let fixture =
        Fixture::new(QueueOptions::new().max_attempts(1).visibility_timeout(Duration::from_secs(3600))).await;
    fixture.send_all([1]).await;
    let gate = Arc::new(Semaphore::new(0));
    let worker = fixture.start(gated(gate.clone()), |builder| builder);
    until("the start", async || {
        fixture.number("SELECT count(*) FROM vtq.running('q') WHERE state = 'running'").await == 1
    })
    .await;

    assert!(fixture.queue.interrupt(1, Some(1)).await.unwrap());
    gate.add_permits(2);

    until("the second run", async || fixture.archived().await == 1).await;
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q_archive").await, 2);
    worker.stop().await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn hung_handler_with_a_long_lease_is_dropped() {
    let options = QueueOptions::new().max_attempts(1).visibility_timeout(Duration::from_secs(3600));
    let fixture = Fixture::new(options).await;
    fixture.send_all([1]).await;
    let handler = handler_fn(async |message: Message, _| {
        if message.lease.read_ct == 1 {
            std::future::pending::<()>().await;
        }
    });
    let worker = fixture.start_with(handler, 1, |builder| builder.grace(Duration::from_millis(100)));
    until("the start", async || {
        fixture.number("SELECT count(*) FROM vtq.running('q') WHERE state = 'running'").await == 1
    })
    .await;

    assert!(fixture.queue.interrupt(1, None).await.unwrap());

    until("the second run", async || fixture.archived().await == 1).await;
    worker.stop().await;
}

/// The worker learns only later that a handler in another process has started.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn handler_whose_start_is_not_reported_yet_is_interrupted() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(Duration::from_secs(3600))).await;
    fixture.send_all([1]).await;
    let (contexts, mut started) = mpsc::unbounded_channel();
    let handler = handler_fn(move |message: Message, context: Context| {
        contexts.send(context.clone()).unwrap();
        async move {
            if message.lease.read_ct == 1 {
                context.until_cancelled().await;
            }
        }
    });
    let capsule = Capsule::new(["q"], handler).location(Location::Supervised);
    let worker =
        fixture.start_custom(|builder| builder.capsule(capsule).heartbeat(Duration::from_millis(100)));
    until("the first attempt", async || !started.is_empty()).await;
    let context = started.try_recv().unwrap();

    assert!(fixture.queue.interrupt(1, None).await.unwrap());

    until("the cancellation", async || context.cancelled().is_some()).await;
    assert_eq!(context.cancelled(), Some(CancelCause::Interrupted));
    until("the second run", async || fixture.archived().await == 1).await;
    assert_eq!(worker.stop().await.lost, 0);
}
