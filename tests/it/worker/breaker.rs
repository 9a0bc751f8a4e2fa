//! The circuit breaker: it slows a worker down during an outage, and never changes an attempt count.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use vtq::worker::{Handler, WorkerEvent, handler_fn};
use vtq::{Backoff, Message, QueueOptions};

use super::{Events, Fixture, Running, until};

/// Five attempts, which last three seconds.
fn quick() -> QueueOptions {
    QueueOptions::new().max_attempts(5).backoff(&Backoff::exponential(Duration::from_millis(200)))
}

/// Succeeds with messages that are `true`, and fails with others.
fn picky() -> impl Handler {
    handler_fn(|message: Message, _| async move {
        if message.body.get() == "true" { Ok(()) } else { Err("the message is bad") }
    })
}

fn openings(events: &Events) -> usize {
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
async fn outage_dead_letters_no_message() {
    let fixture = Fixture::new(quick()).await;
    let is_up = Arc::new(AtomicBool::new(false));
    let worker = fixture.start(dependent(&is_up), |builder| builder);

    for _ in 0..30 {
        send(&fixture, "1", 20).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // The attempts of the last three seconds, once all of them are probes.
    let probes = "SELECT count(*) FROM vtq.q_attempts, vtq.health('q') AS h
        WHERE ended_at > now() - interval '3 s' AND h.state = 'breaker_open' AND h.since < now() - interval '4 s'";
    let mut tried = 0;
    until("a probe", async || {
        tried = fixture.number(probes).await;
        tried > 0
    })
    .await;
    is_up.store(true, Ordering::Relaxed);
    until("all to be done", async || fixture.archived().await == 600).await;

    assert_eq!(fixture.dead().await, 0);
    assert_eq!(fixture.number("SELECT max(refunded_ct)::bigint FROM vtq.q_archive").await, 0);
    assert!(tried <= 5, "{tried} tries in three seconds");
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
async fn breaker_opens_again_after_each_single_success_of_an_outage() {
    let fixture = Fixture::new(quick()).await;
    let answers_once = Arc::new(AtomicBool::new(false));
    let answers = answers_once.clone();
    let flapping = handler_fn(move |_, _| {
        let is_up = answers.swap(false, Ordering::Relaxed);
        async move { if is_up { Ok(()) } else { Err("503 Service Unavailable") } }
    });
    send(&fixture, "1", 1000).await;
    let worker = fixture.start(flapping, |builder| builder);

    for opening in 1..=5 {
        until("the breaker to open", async || openings(&worker.events) == opening).await;
        answers_once.store(opening < 5, Ordering::Relaxed);
    }

    assert_eq!((fixture.archived().await, fixture.dead().await), (4, 0));
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_of_ten_bad_messages_do_not_open_a_breaker_that_was_never_open() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);
    let first_failure_is_held = "SELECT count(*) FROM vtq.send_batch('q', array_fill('false'::jsonb, '{10}'),
        policy => '{\"backoff\": {\"kind\": \"list\", \"delays\": [3600, 0.05]}}')";
    fixture.number(first_failure_is_held).await;
    until("the first failures", async || fixture.number("SELECT count(*) FROM vtq.q_attempts").await == 10)
        .await;
    send(&fixture, "true", 1).await;
    until("a success", async || fixture.archived().await == 1).await;

    fixture.number("SELECT count(vtq.run_now('q', msg_id)) FROM vtq.q").await;
    until("all to be dead", async || fixture.dead().await == 10).await;

    assert_eq!(openings(&worker.events), 0);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_that_is_suspended_closes_the_breaker() {
    let fixture = Fixture::new(quick().max_attempts(100)).await;
    let is_up = Arc::new(AtomicBool::new(false));
    let state = is_up.clone();
    let handler = handler_fn(move |_, context: vtq::Context| {
        let is_up = state.load(Ordering::Relaxed);
        async move {
            if is_up {
                context.wait("approved", Duration::from_secs(3600)).await
            } else {
                Err::<(), _>(vtq::Failure::new("away"))
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder);
    until("the breaker to open", async || {
        send(&fixture, "1", 5).await;
        openings(&worker.events) > 0
    })
    .await;

    is_up.store(true, Ordering::Relaxed);

    let closings = || worker.events.count(|event| matches!(event, WorkerEvent::QueueGoesOn { .. }));
    until("the breaker to close", async || closings() > 0).await;
    assert_eq!(worker.stop().await.done, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_dead_letters_no_message_with_several_workers() {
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
async fn queue_with_many_bad_messages_among_good_ones_keeps_its_breaker_closed() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);

    for _ in 0..100 {
        send(&fixture, "false", 3).await;
        send(&fixture, "true", 7).await;
    }
    until("the good ones to be done", async || fixture.archived().await == 700).await;
    until("the bad ones to be dead", async || fixture.dead().await == 300).await;

    assert_eq!(openings(&worker.events), 0);
    assert_eq!(fixture.number("SELECT min(read_ct - refunded_ct)::bigint FROM vtq.q_dlq").await, 5);
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_dlq").await, 5);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn few_bad_messages_alone_are_dead_lettered_after_their_attempts() {
    let fixture = Fixture::new(quick()).await;
    let worker = fixture.start(picky(), |builder| builder);

    send(&fixture, "false", 9).await;
    until("all to be dead", async || fixture.dead().await == 9).await;

    assert_eq!(openings(&worker.events), 0);
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_dlq").await, 5);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn good_messages_do_not_wait_behind_many_bad_ones() {
    let fixture = Fixture::new(quick()).await;
    send(&fixture, "false", 2000).await;
    send(&fixture, "true", 20).await;
    let worker = fixture.start(picky(), |builder| builder);

    until("the good ones to be done", async || fixture.archived().await == 20).await;

    let dead = fixture.dead().await;
    assert!(dead < 2000, "all bad ones had their attempts first");
    worker.stop().await;
}

/// Starts a worker, and waits until `count` bad messages have opened its breaker.
async fn open_breaker(fixture: &Fixture, count: u32) -> Running {
    let worker = fixture.start(picky(), |builder| builder);
    send(fixture, "false", count).await;
    until("the breaker to open", async || open_workers(fixture).await == 1).await;
    worker
}

/// In how many workers the database shows the breaker as open.
async fn open_workers(fixture: &Fixture) -> i64 {
    fixture.number("SELECT coalesce(sum(open_worker_ct), 0) FROM vtq._open_breaker('q')").await
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_messages_are_dead_lettered_after_exactly_max_attempts_runs() {
    let fixture =
        Fixture::new(quick().max_attempts(3).backoff(&Backoff::fixed(Duration::from_secs(1)))).await;
    let runs = Arc::new(Mutex::new(Vec::new()));
    let seen = runs.clone();
    let handler = handler_fn(move |message: Message, _| {
        seen.lock().unwrap().push((message.lease.id, message.attempt));
        async { Err::<(), _>("the message is bad") }
    });
    send(&fixture, "false", 12).await;
    let worker = fixture.start_with(handler, 12, |builder| builder);

    vtq_tests::wait_until(Duration::from_secs(120), "all to be dead", async || fixture.dead().await == 12)
        .await;

    assert_eq!(openings(&worker.events), 1);
    let mut runs = runs.lock().unwrap().clone();
    runs.sort();
    let expected: Vec<_> = (1..=12).flat_map(|id| (1..=3).map(move |attempt| (id, attempt))).collect();
    assert_eq!(runs, expected);
    until("the breaker of the empty queue to close", async || open_workers(&fixture).await == 0).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn good_messages_between_bad_ones_do_not_wait_for_probes_after_an_outage() {
    let fixture = Fixture::new(quick().max_attempts(100)).await;
    let worker = open_breaker(&fixture, 20).await;
    fixture
        .number("WITH fixed AS (UPDATE vtq.q SET message = 'true' RETURNING 1) SELECT count(*) FROM fixed")
        .await;
    until("the recovery", async || fixture.archived().await == 20).await;

    let mixed = "SELECT count(*) FROM vtq.send_batch(
        'q', ARRAY(SELECT to_jsonb(n BETWEEN 501 AND 600) FROM generate_series(1, 1100) AS n)
    )";
    fixture.number(mixed).await;

    // Probes from both ends would need over a quarter of an hour.
    until("the good ones to be done", async || fixture.archived().await == 120).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_good_message_does_not_wait_behind_untried_bad_ones() {
    let fixture = Fixture::new(quick()).await;
    let worker = open_breaker(&fixture, 50).await;

    // At one probe per second, these would take longer than the test waits.
    send(&fixture, "false", 200).await;
    send(&fixture, "true", 1).await;

    until("the good one to be done", async || fixture.archived().await == 1).await;
    let closed = |event: &WorkerEvent| matches!(event, WorkerEvent::QueueGoesOn { .. });
    until("the breaker to close", async || worker.events.count(closed) > 0).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_breaker_delays_no_message_by_more_than_ten_minutes() {
    let fixture = Fixture::new(quick()).await;
    let worker = open_breaker(&fixture, 100).await;
    send(&fixture, "false", 200).await;

    // Retries and untried messages become overdue. Those with higher ids stay recent.
    let overdue = fixture
        .number(
            "WITH aged AS (
                UPDATE vtq.q SET ready_at = now() - interval '10 min', vt = now() - interval '10 min'
                WHERE msg_id <= 200 AND vt = ready_at RETURNING 1
            ) SELECT count(*) FROM aged",
        )
        .await;
    assert!(overdue > 150, "{overdue}");

    let waiting = "SELECT count(*) FROM vtq.q WHERE ready_at < now() - interval '5 min'";
    until("the overdue messages to run", async || fixture.number(waiting).await == 0).await;
    assert!(fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 0").await > 50);
    assert_eq!(open_workers(&fixture).await, 1);
    worker.stop().await;
}

/// The ten minutes count from a keyed message's admission. Probes alone would admit 40 groups per second.
#[tokio::test(flavor = "multi_thread")]
async fn open_breaker_does_not_delay_the_admission_of_keyed_messages() {
    let fixture = Fixture::new(quick()).await;
    let worker = open_breaker(&fixture, 50).await;

    let send =
        "SELECT count(vtq.send('q', 'false', group_key => n::text)) FROM generate_series(1, 2000) AS n";
    fixture.number(send).await;

    let arriving = "SELECT count(*) FROM vtq.q WHERE arrives_at IS NOT NULL";
    until("all to be admitted", async || fixture.number(arriving).await == 0).await;
    assert!(fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 0").await > 1900);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_that_starts_during_an_outage_starts_with_an_open_breaker() {
    let fixture = Fixture::new(quick()).await;
    let first = open_breaker(&fixture, 50).await;
    send(&fixture, "false", 200).await;

    let second = fixture.start(picky(), |builder| builder);

    until("both breakers to be open", async || open_workers(&fixture).await == 2).await;
    assert!(fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 0").await > 100);
    first.stop().await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_option_closes_an_open_breaker_and_keeps_it_closed() {
    let fixture = Fixture::new(quick()).await;
    let worker = open_breaker(&fixture, 50).await;

    fixture.queue.set(&QueueOptions::new().circuit_breaker(false)).await.unwrap();
    send(&fixture, "false", 50).await;

    until("all to be dead", async || fixture.dead().await == 100).await;
    assert_eq!((openings(&worker.events), open_workers(&fixture).await), (1, 0));
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn breaker_never_opens_if_the_worker_or_the_queue_turns_it_off() {
    for (in_worker, in_queue) in [(false, true), (true, false)] {
        let fixture = Fixture::new(quick().circuit_breaker(in_queue)).await;
        let worker = fixture.start(picky(), |builder| builder.circuit_breaker(in_worker));

        send(&fixture, "false", 50).await;
        until("all to be dead", async || fixture.dead().await == 50).await;

        assert_eq!(openings(&worker.events), 0);
        worker.stop().await;
    }
}
