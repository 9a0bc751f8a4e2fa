//! The worker, with handlers that fail in every way and say what they have read.

use std::time::Duration;

use serde::Deserialize;
use tokio::sync::oneshot;
use vtq::worker::{Capsule, Handler, Outcome, WorkerEvent, handler_fn};
use vtq::{Backoff, Context, Failure, Message, QueueOptions, Worker};
use vtq_tests::wait_until;

use super::{Fixture, MARKER, options, outgoing};

fn quick() -> QueueOptions {
    QueueOptions::new().max_attempts(2).backoff(&Backoff::fixed(Duration::from_millis(10)))
}

/// Serves the queue until a query answers true, and shows every event.
async fn serve(fixture: &Fixture, handler: impl Handler, until: &str) {
    let shown = fixture.shown.clone();
    let (stop, stopped) = oneshot::channel::<()>();
    let worker = Worker::builder(&fixture.vtq)
        .capsule(Capsule::new(["q"], handler).concurrency(2))
        .grace(Duration::from_millis(100))
        .on_event(move |event: &WorkerEvent| super::show(&shown, "event", event))
        .build()
        .unwrap();
    fixture.show("worker", &worker);
    let task = tokio::spawn(worker.run(async move {
        let _ = stopped.await;
    }));
    wait_until(Duration::from_secs(30), until, async || {
        fixture.client.query_one(until, &[]).await.unwrap().get::<_, bool>(0)
    })
    .await;
    drop(stop);
    fixture.show("stopped", &task.await.unwrap().unwrap());
}

const ALL_DEAD: &str = "SELECT count(*) = 0 FROM vtq.q";

/// Ends each run in another way. What it has read is in all that it says but the text of an error, which is for the log.
async fn misbehave(message: Message, context: Context) -> Outcome {
    tracing::info!(?message, ?context, "got a message");
    let text = message.body.get().to_owned();
    let outcome = match message.lease.read_ct {
        1 => Outcome::Deferred { delay: Duration::ZERO, reason: Some(text) },
        2 => Outcome::Failed(Failure::new("card declined").detail(text)),
        // Without a hook of its own a panic tells standard error what it says; that is not vtq's to keep.
        _ => std::panic::resume_unwind(Box::new("no card left")),
    };
    tracing::info!(?outcome, "done");
    outcome
}

#[tokio::test]
async fn handler_errors_are_not_logged() {
    let fixture = Fixture::new(quick()).await;
    fixture.queue.send_batch(&[outgoing(), outgoing()], &options()).await.unwrap();

    serve(&fixture, handler_fn(misbehave), ALL_DEAD).await;

    fixture.show("dead letters", &fixture.queue.dlq_list(10, None).await.unwrap());
    let kept =
        "SELECT count(*) FROM vtq.q_attempts WHERE error_message LIKE '%card%' OR reason LIKE '%card%'";
    let kept: i64 = fixture.client.query_one(kept, &[]).await.unwrap().get(0);
    assert_eq!(kept, 6, "the database keeps what was said");
    for text in ["card declined", "no card left"] {
        assert!(fixture.log.text().contains(text), "the log does not say why runs failed: {text}");
    }
    fixture.assert_no_secret();
}

#[derive(Deserialize)]
struct Order {
    #[serde(rename = "card")]
    _card: u64,
}

#[tokio::test]
async fn decoding_error_is_stored_but_not_logged() {
    let fixture = Fixture::new(quick()).await;
    fixture.queue.send_with(&outgoing(), &options()).await.unwrap();

    serve(&fixture, vtq::worker::json(|_: Order, _| async {}), ALL_DEAD).await;

    let told = fixture.client.query_one("SELECT error_message FROM vtq.q_attempts", &[]).await.unwrap();
    assert!(told.get::<_, String>(0).contains(MARKER), "the whole reason is with the attempt");
    fixture.assert_no_secret();
}

#[tokio::test]
async fn database_errors_of_the_worker_reveal_no_payload() {
    let fixture = Fixture::new(quick()).await;
    // Whatever is to be recorded is refused at first, with the row in the DETAIL.
    let rule = "ALTER TABLE vtq.q_attempts ADD CONSTRAINT terse CHECK (length(error_message) < 3)";
    fixture.client.batch_execute(rule).await.unwrap();
    fixture.queue.send_with(&outgoing(), &options()).await.unwrap();

    let mended = async {
        wait_until(Duration::from_secs(30), "the worker to tell", async || {
            fixture.shown.lock().unwrap().contains("QueueTrouble")
        })
        .await;
        fixture.client.batch_execute("ALTER TABLE vtq.q_attempts DROP CONSTRAINT terse").await.unwrap();
    };
    let handler = handler_fn(|_, _| async { Outcome::Failed(Failure::new("declined").detail(MARKER)) });
    tokio::join!(serve(&fixture, handler, ALL_DEAD), mended);

    fixture.assert_no_secret();
}
