//! A worker holds only the messages that can run.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use vtq::worker::{WorkerEvent, handler_fn};
use vtq::{Message, QueueOptions};

use super::{Fixture, LONG_LEASE, gated, until};

#[tokio::test(flavor = "multi_thread")]
async fn prefetched_messages_return_to_their_queue_while_a_long_job_has_the_slot() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    fixture.send_all(0..3000).await;
    let (gate, long_id) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    let (shared, client) = ((gate.clone(), long_id.clone()), Arc::new(fixture.db.client().await));
    // The first message with prefetched ones behind it becomes the long job.
    let handler = handler_fn(move |message: Message, _| {
        let ((gate, long_id), client) = (shared.clone(), client.clone());
        async move {
            let behind = "SELECT EXISTS (SELECT FROM vtq.q WHERE msg_id > $1 AND read_ct > 0)";
            if message.id() % 50 == 0 && client.query_one(behind, &[&message.id()]).await.unwrap().get(0) {
                long_id.store(message.id() as usize, Ordering::SeqCst);
                let _ = gate.acquire().await;
            }
        }
    });
    let worker = fixture.start_with(handler, 1, |builder| builder);
    until("the long job", async || long_id.load(Ordering::SeqCst) > 0).await;

    let leased = "SELECT count(*) FROM vtq.q WHERE vt > now()";
    until("the release", async || fixture.number(leased).await == 1).await;

    assert!(
        fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct > 0 AND read_ct = refunded_ct").await > 0
    );
    gate.close();
    worker.stop().await;
}

#[tokio::test]
async fn key_of_a_cancelled_message_waits_for_its_handler() {
    for key in ["exclusive_key => 'k'", "group_key => 'k'", "unique_key => 'k'"] {
        let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
        let send = format!("SELECT vtq.send('q', '1', {key})");
        let gate = Arc::new(Semaphore::new(0));
        let worker = fixture.start_with(gated(gate.clone()), 2, |builder| builder.grace(LONG_LEASE));
        let has_started = |id| {
            worker
                .events
                .count(|event| matches!(event, WorkerEvent::RunStarted { lease, .. } if lease.id == id))
                > 0
        };
        let first = fixture.number(&send).await;
        until("the first handler", async || has_started(first)).await;

        fixture.queue.cancel(first).await.unwrap();
        let second = fixture.number(&send).await;
        until("the read", async || fixture.number("SELECT sum(read_ct) FROM vtq.q").await == 1).await;
        let other = fixture.number("SELECT vtq.send('q', '1')").await;

        // The waiting message has given up its slot.
        until("a message without the key", async || has_started(other)).await;
        assert!(!has_started(second), "{key}");
        gate.add_permits(3);
        until("both messages", async || fixture.archived().await == 2).await;
        worker.stop().await;
    }
}
