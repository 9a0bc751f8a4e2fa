//! Every way a run can end, and what the database says of it afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::Deserialize;
use serde_json::json as value;
use vtq::worker::{CancelCause, Ending, Handler, Outcome, WorkerEvent, batch_fn, handler_fn, json};
use vtq::{Backoff, Context, Failure, Message, Outgoing, QueueOptions, SendOptions};

use super::{Fixture, until};

#[derive(Deserialize)]
struct Order {
    id: u64,
}

fn quick() -> QueueOptions {
    QueueOptions::new().max_attempts(3).backoff(&Backoff::fixed(Duration::from_millis(10)))
}

/// Sends one message to a queue with these options, and runs a worker until the queue is empty.
async fn run_one(options: QueueOptions, message: serde_json::Value, handler: impl Handler) -> Fixture {
    let fixture = Fixture::new(options).await;
    fixture.queue.send(&message).await.unwrap();
    let worker = fixture.start(handler, |builder| builder.grace(Duration::from_millis(100)));
    until("the queue to be empty", async || fixture.live().await == 0).await;
    worker.stop().await;
    fixture
}

async fn dead_reason(fixture: &Fixture) -> String {
    fixture.text("SELECT headers #>> '{vtq_dead_letter,reason}' FROM vtq.q_dlq").await
}

async fn outcomes(fixture: &Fixture) -> String {
    fixture.text("SELECT string_agg(outcome, ' ' ORDER BY read_ct) FROM vtq.q_attempts").await
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn handled_message_is_archived() {
    let fixture =
        run_one(quick(), value!({"id": 7}), json(|order: Order, _| async move { assert_eq!(order.id, 7) }))
            .await;

    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q_archive WHERE message = '{\"id\": 7}'").await, 1);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q_attempts").await, 0);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn numbers_reach_the_handler_digit_for_digit() {
    let digits = "123456789012345678901234567890.10";
    let fixture = Fixture::new(quick()).await;
    fixture.queue.send_with(&Outgoing::from_json(digits).unwrap(), &SendOptions::new()).await.unwrap();
    let handler =
        handler_fn(move |message: Message, _| async move { assert_eq!(message.body.get(), digits) });

    let stopped = fixture.start(handler, |builder| builder.once()).ended().await;

    assert_eq!(stopped.done, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn undecodable_message_is_dead_lettered_immediately() {
    let fixture = run_one(quick(), value!({"id": "seven"}), json(|_: Order, _| async {})).await;

    assert_eq!(dead_reason(&fixture).await, "undecodable");
    assert_eq!(outcomes(&fixture).await, "undecodable");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn failing_message_is_dead_lettered_after_max_attempts() {
    let handler = handler_fn(|_, _| async { "x".parse::<u8>().map(drop) });

    let fixture = run_one(quick(), value!(1), handler).await;

    assert_eq!(dead_reason(&fixture).await, "attempts_exhausted");
    assert_eq!(outcomes(&fixture).await, "failed failed failed");
    assert_eq!(
        fixture.text("SELECT DISTINCT error_class FROM vtq.q_attempts").await,
        "core::num::error::ParseIntError"
    );
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn database_error_is_recorded_with_its_code_and_cause() {
    let handler = handler_fn(|_, context: Context| async move {
        let tx = context.transaction().await?;
        tx.execute("SELECT 1 / 0", &[]).await?;
        Ok::<_, Failure>(())
    });

    let fixture = run_one(quick().max_attempts(1), value!(1), handler).await;

    assert_eq!(
        fixture
            .text("SELECT concat_ws(' | ', error_class, error_code, error_message) FROM vtq.q_attempts")
            .await,
        "tokio_postgres::error::Error | 22012 | db error: ERROR: division by zero"
    );
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn panic_is_a_failure_with_its_text() {
    let handler = handler_fn(|_, _| async {
        if std::hint::black_box(true) {
            panic!("out of luck")
        }
    });

    let fixture = run_one(quick(), value!(1), handler).await;

    assert_eq!(outcomes(&fixture).await, "panicked panicked panicked");
    assert_eq!(fixture.text("SELECT DISTINCT error_message FROM vtq.q_attempts").await, "out of luck");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn permanent_failure_is_dead_lettered_immediately() {
    let handler =
        handler_fn(|_, _| async { Err::<(), _>(Failure::permanent("no such order").code("E-404")) });

    let fixture = run_one(quick(), value!(1), handler).await;

    assert_eq!(dead_reason(&fixture).await, "permanent_failure");
    assert_eq!(
        fixture.text("SELECT headers #>> '{vtq_dead_letter,error_code}' FROM vtq.q_dlq").await,
        "E-404"
    );
}

#[tokio::test]
async fn deferral_uses_no_attempt() {
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    let handler = handler_fn(move |message: Message, _| {
        let run = counted.fetch_add(1, Ordering::SeqCst);
        async move {
            assert_eq!(message.attempt, 1);
            if run < 5 { Outcome::defer(Duration::from_millis(1)) } else { Outcome::Done }
        }
    });

    let fixture = run_one(quick(), value!(1), handler).await;

    assert_eq!(runs.load(Ordering::SeqCst), 6);
    assert_eq!(fixture.archived().await, 1);
    assert_eq!(outcomes(&fixture).await, "deferred deferred deferred deferred deferred");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn attempt_past_its_timeout_is_recorded_as_timed_out_whatever_it_returns() {
    let handler = handler_fn(|_, context: Context| async move {
        assert_eq!(context.until_cancelled().await, CancelCause::TimedOut);
        Outcome::Done
    });

    let fixture = run_one(quick().timeout(Duration::from_millis(50)), value!(1), handler).await;

    assert_eq!(outcomes(&fixture).await, "timed_out timed_out timed_out");
    assert_eq!(dead_reason(&fixture).await, "attempts_exhausted");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn handler_that_ignores_cancellation_is_dropped_after_the_grace_period() {
    let handler = handler_fn(|_, _| std::future::pending::<()>());

    let fixture =
        run_one(quick().max_attempts(1).timeout(Duration::from_millis(50)), value!(1), handler).await;

    assert_eq!(outcomes(&fixture).await, "timed_out");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn message_timeout_overrides_the_queue_timeout() {
    let fixture = Fixture::new(quick().timeout(None).max_attempts(1)).await;
    let options = SendOptions::new().timeout(Duration::from_millis(50));
    fixture.queue.send_with(&Outgoing::new(&1).unwrap(), &options).await.unwrap();

    let handler = handler_fn(|_, _| std::future::pending::<()>());
    let stopped =
        fixture.start(handler, |builder| builder.once().grace(Duration::from_millis(10))).ended().await;

    assert_eq!(stopped.dead, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn every_outcome_emits_one_event() {
    let fixture = Fixture::new(quick().max_attempts(1)).await;
    fixture.send_all(0..40).await;
    let handler =
        json(|n: u32, _| async move { if n.is_multiple_of(4) { Err(Failure::new("four")) } else { Ok(()) } });

    let worker = fixture.start(handler, |builder| builder.once());
    let events = worker.events.clone();
    let stopped = worker.ended().await;

    let told = |ending| {
        events.count(|event| matches!(event, WorkerEvent::Settled { ending: e, .. } if *e == ending))
    };
    assert_eq!((stopped.done, stopped.dead), (30, 10));
    assert_eq!((told(Ending::Done), told(Ending::Dead)), (30, 10));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn message_without_a_dead_letter_table_keeps_its_error_and_does_not_run_again() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.client.batch_execute("DROP TABLE vtq.q_dlq; SELECT vtq.send('q', '7')").await.unwrap();
    let never = handler_fn(async |_: Message, _| Err::<(), _>(Failure::permanent("no such order")));

    let worker = fixture.start(never, |builder| builder);
    let attempts =
        "SELECT count(*) FROM vtq.q_attempts WHERE outcome = 'permanent' AND error_message = 'no such order'";
    until("the failure to be on record", async || fixture.number(attempts).await == 1).await;
    // As if the wait were over.
    let due = "UPDATE vtq.q SET ready_at = clock_timestamp(), vt = ready_at";
    fixture
        .client
        .batch_execute(&format!("{due}; UPDATE vtq.q SET vt = ready_at; SELECT vtq.sweep('q')"))
        .await
        .unwrap();
    let is_told = |event: &WorkerEvent| matches!(event, WorkerEvent::Unburied { error, .. } if error.contains("no table vtq.q_dlq"));
    until("the worker to tell of it", async || worker.events.count(is_told) == 1).await;
    assert_eq!(worker.stop().await.retried, 1);
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q").await, 1, "it ran once");

    fixture
        .client
        .batch_execute(&format!("SELECT vtq.create_queue('q'); {due}; UPDATE vtq.q SET vt = ready_at"))
        .await
        .unwrap();
    fixture.client.batch_execute("SELECT vtq.sweep('q')").await.unwrap();

    assert_eq!(fixture.text("SELECT error_message FROM vtq.dlq_list('q')").await, "no such order");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn message_deferred_past_its_deadline_without_a_dead_letter_table_expires_later() {
    let fixture = Fixture::new(quick()).await;
    let send = "SELECT vtq.send('q', '1', expires_at => now() + interval '1 hour'); DROP TABLE vtq.q_dlq";
    fixture.client.batch_execute(send).await.unwrap();
    let tomorrow = handler_fn(async |_, _| Outcome::defer(Duration::from_secs(86_400)));

    let worker = fixture.start(tomorrow, |builder| builder);
    let is_told = |event: &WorkerEvent| matches!(event, WorkerEvent::Unburied { .. });
    until("the worker to tell of it", async || worker.events.count(is_told) == 1).await;
    worker.stop().await;
    let mend =
        "SELECT vtq.create_queue('q'); UPDATE vtq.q SET ready_at = now(), vt = now(); SELECT vtq.sweep('q')";
    fixture.client.batch_execute(mend).await.unwrap();

    assert_eq!(dead_reason(&fixture).await, "expired");
    assert_eq!(outcomes(&fixture).await, "expired");
}

/// A handler may pass on the Retry-After of some service, whatever that says.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn retry_delay_is_clamped_to_the_maximum() {
    let fixture = Fixture::new(quick()).await;
    fixture.send_all(["defer", "fail"]).await;
    let for_ever = json(async |verb: String, _| match verb.as_str() {
        "defer" => Outcome::defer(Duration::MAX),
        _ => Outcome::Failed(Failure::new("later").retry_after(Duration::MAX)),
    });

    let worker = fixture.start(for_ever, |builder| builder);
    let far_off =
        "SELECT count(*) FROM vtq.q WHERE round(extract(epoch FROM ready_at - now()) / 86400) = 36500";
    until("both to be on record", async || fixture.number(far_off).await == 2).await;

    let stopped = worker.stop().await;
    assert_eq!((stopped.given_back, stopped.retried), (1, 1));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn failures_that_a_trigger_rejects_block_no_other_and_are_recorded_later() {
    let fixture = Fixture::new(quick()).await;
    fixture.send_all(1..=100).await;
    let guard = "CREATE FUNCTION public.guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not this one'; END $$;
        CREATE TRIGGER guard BEFORE UPDATE OF ready_at ON vtq.q
        FOR EACH ROW WHEN (NEW.msg_id <= 40) EXECUTE FUNCTION guard()";
    fixture.client.batch_execute(guard).await.unwrap();
    let later = handler_fn(async |_, _| Outcome::defer(Duration::from_secs(3600)));
    let put_off =
        async || fixture.number("SELECT count(*) FROM vtq.q_attempts WHERE outcome = 'deferred'").await;
    let is_told = |event: &WorkerEvent| matches!(event, WorkerEvent::QueueTrouble { error, .. } if error.contains("not this one"));

    let worker = fixture.start_with(later, 100, |builder| builder);
    until("the others to be put off", async || put_off().await == 60).await;
    until("the worker to tell of it", async || worker.events.count(is_told) > 0).await;
    fixture.client.batch_execute("DROP TRIGGER guard ON vtq.q").await.unwrap();
    until("all to be put off", async || put_off().await == 100).await;

    assert_eq!(worker.stop().await.given_back, 100);
}

/// The batch handler reports all 100 failures at once, which is too many for the database to single out the rejected one.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn large_batch_with_a_rejected_failure_is_split_and_the_others_are_recorded() {
    let fixture = Fixture::new(quick()).await;
    fixture.send_all(1..=100).await;
    fixture
        .client
        .batch_execute("ALTER TABLE vtq.q_attempts ADD CONSTRAINT guard CHECK (msg_id <> 70)")
        .await
        .unwrap();
    let later = batch_fn(100, Duration::from_secs(5), async |batch: Vec<(Message, Context)>| {
        batch.iter().map(|_| Outcome::defer(Duration::from_secs(3600))).collect::<Vec<_>>()
    });
    let recorded = async || fixture.number("SELECT count(*) FROM vtq.q_attempts").await;

    let worker = fixture.start_with(later, 100, |builder| builder);
    until("the others to be recorded", async || recorded().await == 99).await;
    fixture.client.batch_execute("ALTER TABLE vtq.q_attempts DROP CONSTRAINT guard").await.unwrap();
    until("all to be recorded", async || recorded().await == 100).await;

    assert_eq!(worker.stop().await.given_back, 100);
}
