//! Handlers that are running while their queue is renamed.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{WorkerEvent, handler_fn};
use vtq::{Context, Failure, Message, QueueOptions};

use super::{Fixture, LONG_LEASE, until};

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_extended_and_outcomes_are_recorded_after_a_rename() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE).max_attempts(1)).await;
    fixture.send_all(1..=3).await;
    let gate = Arc::new(Semaphore::new(0));
    let permits = gate.clone();
    let handler = handler_fn(move |message: Message, context: Context| {
        let permits = permits.clone();
        async move {
            let _permit = permits.acquire().await.unwrap();
            match message.id() {
                1 => Ok(()),
                2 => Ok(context.transaction().await?.done().await?),
                _ => Err(Failure::new("declined")),
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder.heartbeat(Duration::from_millis(300)));
    let started = async || worker.events.count(|event| matches!(event, WorkerEvent::RunStarted { .. })) == 3;
    until("the handlers to start", started).await;

    fixture.client.batch_execute("SELECT vtq.rename_queue('q', 'r')").await.unwrap();
    let last_expiry = fixture.text("SELECT max(vt)::text FROM vtq.r").await;
    let extended = format!("SELECT count(*) FROM vtq.r WHERE vt > '{last_expiry}'");
    until("the leases to be extended", async || fixture.number(&extended).await == 3).await;
    gate.add_permits(3);
    let stopped = worker.stop().await;

    assert_eq!((stopped.done, stopped.dead, stopped.lost), (2, 1, 0));
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.r_archive").await, 2);
    assert_eq!(fixture.text("SELECT error_message FROM vtq.r_attempts").await, "declined");
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_of_the_caller_completes_a_message_after_a_rename() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all([1]).await;
    let lease = fixture.queue.read(&vtq::ReadOptions::new()).await.unwrap()[0].lease;
    fixture.client.batch_execute("SELECT vtq.rename_queue('q', 'r')").await.unwrap();

    let mut client = fixture.db.client().await;
    let transaction = client.transaction().await.unwrap();
    assert_eq!(fixture.queue.on(&transaction).ack(lease).await.unwrap(), vtq::Settled::Done);
    transaction.commit().await.unwrap();

    assert_eq!(fixture.number("SELECT count(*) FROM vtq.r_archive").await, 1);
}
