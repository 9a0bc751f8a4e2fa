//! Every verb, with secrets in whatever it takes.

use std::time::Duration;

use vtq::admin::{Exact, Purge, RedriveFilter};
use vtq::schedule::Schedule;
use vtq::worker::Outcome;
use vtq::{Failure, Lease, QueueOptions, ReadOptions, Reason};

use super::{Fixture, MARKER, body, options, outgoing};

const SECOND: Duration = Duration::from_secs(1);

fn failure() -> Failure {
    Failure::new(MARKER).detail(MARKER)
}

/// Reads one message, which is shown.
async fn read(fixture: &Fixture) -> Lease {
    let messages = fixture.queue.read(&ReadOptions::new()).await.unwrap();
    fixture.show("read", &messages);
    messages[0].lease
}

#[tokio::test]
async fn no_call_reveals_a_payload() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let queue = &fixture.queue;
    for value in [outgoing(), outgoing()] {
        fixture.show("outgoing", &value);
    }
    fixture.show("send options", &options());
    queue.send(&body()).await.unwrap();
    queue.send_with(&outgoing(), &options()).await.unwrap();
    queue.send_batch(&[outgoing(), outgoing(), outgoing()], &options()).await.unwrap();
    fixture.show("peek", &queue.peek(10).await.unwrap());

    let lease = read(&fixture).await;
    fixture.show("extend", &queue.extend(&[lease], Some(SECOND)).await.unwrap());
    fixture.show("release", &queue.release(&[lease], Some(MARKER)).await.unwrap());
    let lease = read(&fixture).await;
    fixture.show("fail", &queue.fail(lease, &failure().retry_after(SECOND)).await.unwrap());
    fixture.show("run_now", &queue.run_now(lease.id).await.unwrap());
    fixture.show("attempts", &queue.attempts(lease.id).await.unwrap());
    let lease = read(&fixture).await;
    fixture.show("defer", &queue.defer(lease, SECOND, Some(MARKER)).await.unwrap());
    fixture.show("cancel", &queue.cancel(lease.id).await.unwrap());
    let lease = read(&fixture).await;
    fixture.show("ack", &queue.ack(lease).await.unwrap());
    fixture.show("stale ack", &queue.ack_batch(&[lease]).await.unwrap());
    queue.explain(lease.id).await.unwrap();

    fixture.show("sweep", &queue.sweep(10).await.unwrap());
    fixture.show("maintain", &queue.maintain().await.unwrap());
    fixture.show("metrics", &queue.metrics(Exact::Yes).await.unwrap());
    fixture.show("all metrics", &fixture.vtq.metrics_all(Exact::No).await.unwrap());
    fixture.show("queue", queue);
    fixture.assert_no_secret();
}

#[tokio::test]
async fn no_schedule_reveals_its_payload() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let headers = serde_json::Map::from_iter([("secret".to_owned(), MARKER.into())]);
    let schedule =
        Schedule::new("s", "* * * * * *", fixture.queue.name().as_str(), outgoing()).headers(headers);
    fixture.show("schedule", &schedule);

    fixture.vtq.schedule_add(&schedule).await.unwrap();
    fixture.vtq.schedule_run("s").await.unwrap();

    fixture.show("schedules", &fixture.vtq.schedules().await.unwrap());
    fixture.queue.drop_queue().await.unwrap();
    fixture.show("refusal", &fixture.vtq.schedule_run("s").await.unwrap_err());
    fixture.assert_no_secret();
}

#[tokio::test]
async fn no_dead_letter_reveals_its_payload() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let queue = &fixture.queue;
    queue.send_batch(&[outgoing(), outgoing()], &options()).await.unwrap();

    for _ in 0..2 {
        let lease = read(&fixture).await;
        let dead = queue.dead_letter(lease, Reason::Undecodable, Some(&failure())).await.unwrap();
        fixture.show("dead_letter", &dead);
        fixture.show("attempts", &queue.attempts(lease.id).await.unwrap());
        fixture.show("dlq_show", &queue.dlq_show(lease.id).await.unwrap());
    }

    fixture.show("dlq_list", &queue.dlq_list(10, None).await.unwrap());
    fixture.show("redrive", &queue.redrive(1, None).await.unwrap());
    fixture.show("redrive_all", &queue.redrive_all(10, &RedriveFilter::new()).await.unwrap());
    fixture.show("dlq_purge", &queue.dlq_purge(Purge::OlderThan(Duration::ZERO), 10).await.unwrap());
    fixture.assert_no_secret();
}

#[tokio::test]
async fn no_transaction_of_the_caller_reveals_a_payload() {
    let mut fixture = Fixture::new(QueueOptions::new()).await;
    let tx = fixture.client.transaction().await.unwrap();
    let on = fixture.queue.on(&tx);

    on.send(&body()).await.unwrap();
    on.send_batch(&[outgoing(), outgoing(), outgoing()], &options()).await.unwrap();
    let read = on.read(&ReadOptions::new().qty(3)).await.unwrap();
    let fate = on.fail(read[0].lease, &failure()).await.unwrap();
    let deferred = on.defer(read[1].lease, SECOND, Some(MARKER)).await.unwrap();
    let dead = on.dead_letter(read[2].lease, Reason::ByOperator, Some(&failure())).await.unwrap();
    tx.commit().await.unwrap();

    fixture.show("in a transaction", &(read, fate, deferred, dead));
    fixture.assert_no_secret();
}

#[test]
fn no_outcome_reveals_its_text() {
    let outcomes = [
        Outcome::Failed(failure()),
        Outcome::Deferred { delay: SECOND, reason: Some(MARKER.into()) },
        Outcome::Released { reason: Some(MARKER.into()) },
    ];

    assert!(!format!("{outcomes:?}").contains(MARKER));
}
