//! Handlers of batches: every message of one is settled on its own.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use vtq::worker::{Outcome, batch_fn};
use vtq::{Backoff, Failure, QueueOptions};

use super::{Fixture, until};

const LINGER: Duration = Duration::from_millis(200);
/// A linger that no test waits for: the batch starts when it is full.
const UNTIL_FULL: Duration = Duration::from_secs(3600);

/// A queue with messages 1 to `count`, whose failed runs wait for an hour.
async fn with_messages(count: i64) -> Fixture {
    let hour = Backoff::fixed(Duration::from_secs(3600));
    let fixture = Fixture::new(QueueOptions::new().backoff(&hour)).await;
    fixture.send_all(1..=count).await;
    fixture
}

/// Elsewhere one failure retries the whole batch, and the other nine run twice.
#[tokio::test(flavor = "multi_thread")]
async fn only_failed_messages_of_a_batch_are_retried_each_with_its_error() {
    let fixture = with_messages(10).await;
    let sizes = Arc::new(Mutex::new(Vec::new()));
    let seen = sizes.clone();
    let handler = batch_fn(10, Duration::from_secs(5), move |batch| {
        seen.lock().unwrap().push(batch.len());
        async move {
            let outcome = |id: i64| match id {
                3 => Outcome::Failed(Failure::new("three").class("Three")),
                7 => {
                    Outcome::Failed(Failure::new("seven").class("Seven").retry_after(Duration::from_secs(60)))
                }
                _ => Outcome::Done,
            };
            batch.iter().map(|(message, _)| outcome(message.id())).collect()
        }
    });

    let worker = fixture.start_with(handler, 10, |builder| builder);
    until("eight to be archived and two to be retried", async || {
        fixture.archived().await == 8 && fixture.number("SELECT count(*) FROM vtq.q_attempts").await == 2
    })
    .await;
    worker.stop().await;

    assert_eq!(*sizes.lock().unwrap(), [10]);
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_archive").await, 1);
    let classes = "SELECT string_agg(msg_id || ' ' || error_class, ', ' ORDER BY msg_id) FROM vtq.q_attempts";
    assert_eq!(fixture.text(classes).await, "3 Three, 7 Seven");
    let own_wait =
        "SELECT count(*) FROM vtq.q WHERE msg_id = 7 AND ready_at < clock_timestamp() + interval '5 min'";
    assert_eq!(fixture.number(own_wait).await, 1);
    let others =
        "SELECT count(*) FROM vtq.q WHERE msg_id = 3 AND ready_at > clock_timestamp() + interval '5 min'";
    assert_eq!(fixture.number(others).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_does_not_fill_starts_after_its_linger() {
    let fixture = with_messages(3).await;
    let handler = batch_fn(100, LINGER, |batch| async move { batch.iter().map(|_| Outcome::Done).collect() });

    let worker = fixture.start_with(handler, 100, |builder| builder);

    until("all to be archived", async || fixture.archived().await == 3).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_and_a_wrong_number_of_outcomes_fail_every_message_of_the_batch() {
    let panics = batch_fn(2, UNTIL_FULL, |batch| async move {
        assert!(batch.is_empty(), "no luck with {}", batch.len());
        Vec::new()
    });
    let forgets = batch_fn(2, UNTIL_FULL, |_| async { vec![Outcome::Done] });

    let fixture = with_messages(2).await;
    let worker = fixture.start_with(panics, 2, |builder| builder);
    recorded(&fixture, "panicked", "no luck with 2").await;
    worker.stop().await;
    let fixture = with_messages(2).await;
    let worker = fixture.start_with(forgets, 2, |builder| builder);
    recorded(&fixture, "failed", "the batch handler returned 1 outcomes for 2 messages").await;
    worker.stop().await;
}

async fn recorded(fixture: &Fixture, outcome: &str, message: &str) {
    until("both to be recorded", async || fixture.number("SELECT count(*) FROM vtq.q_attempts").await == 2)
        .await;
    let found = format!(
        "SELECT count(*) FROM vtq.q_attempts WHERE outcome = '{outcome}' AND error_message = '{message}'"
    );
    assert_eq!(fixture.number(&found).await, 2, "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_panics_its_batch_is_the_only_dead_letter() {
    let options = QueueOptions::new().max_attempts(2).backoff(&Backoff::fixed(Duration::from_millis(1)));
    let fixture = Fixture::new(options).await;
    fixture.send_all(1..=3).await;
    let handler = batch_fn(3, UNTIL_FULL, |batch| async move {
        assert!(batch.iter().all(|(message, _)| message.id() != 2), "poison");
        batch.iter().map(|_| Outcome::Done).collect()
    });

    let worker = fixture.start_with(handler, 3, |builder| builder);
    until("the queue to be empty", async || fixture.live().await == 0).await;
    worker.stop().await;

    assert_eq!((fixture.archived().await, fixture.dead().await), (2, 1));
}
