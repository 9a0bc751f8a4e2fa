//! Middleware runs around every kind of handler.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vtq::worker::{Next, Outcome, batch_fn, handler_fn};
use vtq::{Context, Failure, Job, Message, QueueOptions};

use super::Fixture;

/// Completes a message that has failed with a division by zero, and dead-letters one with any other error.
async fn triage(message: Message, context: Context, next: Next) -> Outcome {
    match next.run(message, context).await {
        Outcome::Failed(failure) if failure.error_code() == Some("22012") => Outcome::Done,
        Outcome::Failed(failure) => Outcome::Failed(failure.into_permanent()),
        outcome => outcome,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_middleware_is_outermost_and_can_skip_the_handler() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all([1, 2]).await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let layer = |name: &'static str| {
        let calls = calls.clone();
        move |message: Message, context: Context, next: Next| {
            let calls = calls.clone();
            async move {
                if message.id() == 2 {
                    return Outcome::defer(Duration::from_secs(3600));
                }
                calls.lock().unwrap().push(format!("enter {name}"));
                let outcome = next.run(message, context).await;
                calls.lock().unwrap().push(format!("leave {name}"));
                outcome
            }
        }
    };

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| {
        builder.middleware(layer("a")).middleware(layer("b")).once()
    });

    assert_eq!((worker.ended().await.done, fixture.live().await), (1, 1));
    assert_eq!(*calls.lock().unwrap(), ["enter a", "enter b", "leave b", "leave a"]);
}

#[derive(Serialize, Deserialize)]
struct Divide(i32);

impl Job for Divide {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("divide");
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let tx = context.transaction().await?;
        tx.execute("SELECT 1 / $1::integer", &[&self.0]).await?;
        tx.done().await?;
        Err(Failure::new("too late to fail"))
    }
}

#[derive(Serialize, Deserialize)]
struct Decline(bool);

impl Job for Decline {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("decline");
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        Err(if self.0 { Failure::new("declined") } else { Failure::defer(Duration::from_secs(3600)) })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_job_kinds_and_transactions_become_outcomes() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    for divisor in [0, 1] {
        fixture.vtq.enqueue(&Divide(divisor)).await.unwrap();
    }
    for is_error in [true, false] {
        fixture.vtq.enqueue(&Decline(is_error)).await.unwrap();
    }

    let worker = fixture
        .start_custom(|builder| builder.job::<Divide>(()).middleware(triage).job::<Decline>(()).once());
    worker.ended().await;

    assert_eq!((fixture.archived().await, fixture.dead().await, fixture.live().await), (2, 1, 1));
    let outcomes = "SELECT string_agg(msg_id || ' ' || outcome, ', ' ORDER BY msg_id) FROM vtq.q_attempts";
    assert_eq!(fixture.text(outcomes).await, "3 permanent, 4 deferred");
}

#[tokio::test(flavor = "multi_thread")]
async fn middleware_runs_for_each_message_of_a_batch_handler() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all(["22012", "other"]).await;
    let handler = batch_fn(2, Duration::from_secs(3600), |batch| async move {
        let fail =
            |message: &Message| Outcome::Failed(Failure::new("no").code(message.decode::<String>().unwrap()));
        batch.iter().map(|(message, _)| fail(message)).collect()
    });

    let stopped = fixture.start(handler, |builder| builder.middleware(triage).once()).ended().await;

    assert_eq!((stopped.done, stopped.dead), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_middleware_fails_only_the_attempt() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1)).await;
    fixture.send_all([1, 2]).await;
    let picky = |message: Message, context: Context, next: Next| {
        assert_ne!(message.id(), 1);
        next.run(message, context)
    };

    let stopped =
        fixture.start(handler_fn(|_, _| async {}), |builder| builder.middleware(picky).once()).ended().await;

    assert_eq!((stopped.done, stopped.dead), (1, 1));
    assert_eq!(fixture.text("SELECT outcome FROM vtq.q_attempts").await, "panicked");
}
