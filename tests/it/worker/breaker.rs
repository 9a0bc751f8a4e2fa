//! The circuit breaker: an outage makes no dead letters, and messages that fail by their own fault hold up no others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use vtq::{Backoff, Handler, Message, QueueOptions, WorkerEvent, handler_fn};

use super::{Events, Fixture, until};

/// The default options, but for shorter waits: five attempts last three seconds, not 75.
fn quick() -> QueueOptions {
    QueueOptions::new().backoff(&Backoff::exponential(Duration::from_millis(200)))
}

/// Succeeds with messages that are `true`, and fails with others.
fn picky() -> impl Handler {
    handler_fn(|message: Message, _| async move {
        if message.body.get() == "true" { Ok(()) } else { Err("the message is bad") }
    })
}

fn rests(events: &Events) -> usize {
    events.count(|event| matches!(event, WorkerEvent::QueueRests { .. }))
}

async fn send(fixture: &Fixture, body: &str, count: u32) {
    let sql =
        format!("SELECT count(*) FROM vtq.send_batch('q', array_fill('{body}'::jsonb, ARRAY[{count}]))");
    fixture.number(&sql).await;
}

/// A handler that fails as long as something outside is down.
fn dependent(is_up: &Arc<AtomicBool>) -> impl Handler {
    let is_up = is_up.clone();
    handler_fn(move |_, _| {
        let is_up = is_up.load(Ordering::Relaxed);
        async move { if is_up { Ok(()) } else { Err("the mail server is away") } }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_costs_a_message_one_attempt_and_dead_letters_none() {
    let fixture = Fixture::new(quick()).await;
    let is_up = Arc::new(AtomicBool::new(false));
    let worker = fixture.start(dependent(&is_up), |builder| builder);

    for _ in 0..30 {
        send(&fixture, "1", 20).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let tried = fixture
        .number("SELECT count(*) FROM vtq.q_attempts WHERE ended_at > clock_timestamp() - interval '3 s'")
        .await;
    is_up.store(true, Ordering::Relaxed);
    until("all to be done", async || fixture.archived().await == 600).await;

    assert_eq!(fixture.dead().await, 0);
    assert_eq!(fixture.number("SELECT max(read_ct - refunded_ct)::bigint FROM vtq.q_archive").await, 2);
    assert!((1..=5).contains(&tried), "{tried} tries in three seconds");
    let told = worker.events.picked(|event| match event {
        WorkerEvent::QueueRests { error, .. } => Some(error.clone()),
        WorkerEvent::QueueGoesOn { after, .. } => Some(format!("after {} s", after.as_secs())),
        _ => None,
    });
    assert_eq!(told[0], "the mail server is away");
    assert!(told[1].starts_with("after "), "{told:?}");
    assert_eq!(told.len(), 2);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_dead_letters_none_where_several_workers_serve_the_queue() {
    let fixture = Fixture::new(quick()).await;
    let is_up = Arc::new(AtomicBool::new(false));
    let workers = [(); 3].map(|()| fixture.start(dependent(&is_up), |builder| builder));

    for _ in 0..30 {
        send(&fixture, "1", 20).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    is_up.store(true, Ordering::Relaxed);
    until("all to be done", async || fixture.archived().await == 600).await;

    assert_eq!(fixture.dead().await, 0);
    for worker in workers {
        worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_with_many_bad_messages_among_good_ones_never_rests() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);

    for _ in 0..100 {
        send(&fixture, "false", 3).await;
        send(&fixture, "true", 7).await;
    }
    until("the good ones to be done", async || fixture.archived().await == 700).await;
    until("the bad ones to be dead", async || fixture.dead().await == 300).await;

    assert_eq!(rests(&worker.events), 0);
    assert_eq!(fixture.number("SELECT min(read_ct - refunded_ct)::bigint FROM vtq.q_dlq").await, 5);
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_dlq").await, 5);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn few_bad_messages_alone_die_after_their_attempts() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);

    send(&fixture, "false", 9).await;
    until("all to be dead", async || fixture.dead().await == 9).await;

    assert_eq!(rests(&worker.events), 0);
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_dlq").await, 5);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn good_messages_do_not_wait_behind_a_crowd_of_bad_ones() {
    let fixture = Fixture::new(quick()).await;
    send(&fixture, "false", 2000).await;
    send(&fixture, "true", 20).await;
    let worker = fixture.start(picky(), |builder| builder);

    until("the good ones to be done", async || fixture.archived().await == 20).await;

    let dead = fixture.dead().await;
    assert!(dead < 2000, "all bad ones had their attempts first");
    worker.stop().await;
}

/// Where all that there is fails, it looks like an outage.
#[tokio::test(flavor = "multi_thread")]
async fn good_message_does_not_wait_in_a_queue_that_rests() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);
    send(&fixture, "false", 300).await;
    until("the queue to rest", async || rests(&worker.events) > 0).await;
    // By now nearly all bad ones are due again, and stand in the line before the good one.
    tokio::time::sleep(Duration::from_secs(1)).await;

    let sent_at = Instant::now();
    send(&fixture, "true", 1).await;
    until("the good one to be done", async || fixture.archived().await == 1).await;

    assert!(sent_at.elapsed() < Duration::from_secs(5), "it took {:?}", sent_at.elapsed());
    let goes_on = |event: &WorkerEvent| matches!(event, WorkerEvent::QueueGoesOn { .. });
    until("the queue to go on", async || worker.events.count(goes_on) == 1).await;
    until("the bad ones to be dead", async || fixture.dead().await == 300).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_without_a_breaker_lets_no_queue_rest() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder.circuit_breaker(false));

    send(&fixture, "false", 50).await;
    until("all to be dead", async || fixture.dead().await == 50).await;

    assert_eq!(rests(&worker.events), 0);
    worker.stop().await;
}
