//! Only runs that started count; what kills its worker ends in the dead letters, and its neighbours do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{Handler, WorkerEvent, handler_fn};
use vtq::{Message, QueueOptions};

use super::{Fixture, LONG_LEASE, Running, gated, until};

async fn fixture(max_attempts: u16, count: usize) -> Fixture {
    let options = QueueOptions::new().visibility_timeout(LONG_LEASE).max_attempts(max_attempts);
    let fixture = Fixture::new(options).await;
    fixture.send_all(0..count).await;
    fixture
}

async fn outcomes(fixture: &Fixture, id: i64) -> String {
    let sql = "SELECT coalesce(string_agg(outcome, ' ' ORDER BY read_ct), '') FROM vtq.q_attempts WHERE msg_id = $1 AND outcome <> 'released'";
    fixture.client.query_one(sql, &[&id]).await.unwrap().get(0)
}

async fn dead_reason(fixture: &Fixture, id: i64) -> Option<String> {
    let sql = "SELECT headers #>> '{vtq_dead_letter,reason}' FROM vtq.q_dlq WHERE msg_id = $1";
    fixture.client.query_opt(sql, &[&id]).await.unwrap().map(|row| row.get(0))
}

/// Starts a worker after all earlier ones have crashed or stopped, and waits for a condition.
///
/// The earlier workers' leases are expired here, because short leases would also expire when the machine stalls. That is
/// repeated, because a statement of a crashed worker may still commit.
async fn restart(
    fixture: &Fixture,
    handler: impl Handler,
    what: &str,
    mut is_so: impl AsyncFnMut() -> bool,
) -> Running {
    let last = fixture.number("SELECT coalesce(max(holder), 0)::bigint FROM vtq.q").await;
    let expire = format!(
        "UPDATE vtq.q SET vt = now() WHERE msg_id IN (SELECT m.msg_id FROM vtq.q AS m \
         WHERE m.holder <= {last} AND vtq._is_leased(m) AND m.vt > now() FOR UPDATE SKIP LOCKED)"
    );
    fixture.client.batch_execute(&expire).await.unwrap();
    let worker = fixture.start(handler, |b| b.slowest_poll(Duration::from_millis(200)));
    until(what, async || {
        fixture.client.batch_execute(&expire).await.unwrap();
        is_so().await
    })
    .await;
    worker
}

/// Starts a worker whose handler dies with it the moment it meets message 1.
async fn crash_on_message_1(fixture: &Fixture, runs: &Arc<AtomicUsize>) {
    let met = Arc::new(AtomicBool::new(false));
    let (seen, counted) = (met.clone(), runs.clone());
    let handler = handler_fn(move |message: Message, _| {
        let is_poison = message.id() == 1;
        if is_poison {
            counted.fetch_add(1, Ordering::SeqCst);
            seen.store(true, Ordering::SeqCst);
        }
        async move {
            if is_poison {
                std::future::pending::<()>().await;
            }
        }
    });
    let gone = async || dead_reason(fixture, 1).await.is_some() || met.load(Ordering::SeqCst);
    let worker = restart(fixture, handler, "the poison to be met, or dead", gone).await;
    if met.load(Ordering::SeqCst) {
        worker.kill();
    } else {
        // It has dead-lettered the poison, and nothing kills it: its other messages are not to die with it.
        worker.stop().await;
    }
}

/// A supervisor that starts a new worker whenever one has died.
async fn restart_until_settled(fixture: &Fixture, runs: &Arc<AtomicUsize>) {
    for _ in 0..8 {
        if dead_reason(fixture, 1).await.is_some() {
            break;
        }
        crash_on_message_1(fixture, runs).await;
    }
    let is_empty = async || fixture.live().await == 0;
    restart(fixture, handler_fn(|_, _| async {}), "the queue to be empty", is_empty).await.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_crashes_its_worker_is_dead_lettered_after_max_attempts() {
    let fixture = fixture(3, 5).await;
    let runs = Arc::new(AtomicUsize::new(0));

    restart_until_settled(&fixture, &runs).await;

    assert_eq!(dead_reason(&fixture, 1).await.as_deref(), Some("worker_died"));
    assert_eq!(runs.load(Ordering::SeqCst), 3);
    // A heartbeat may or may not have told of the first start; the later ones are marked before they begin.
    let told = outcomes(&fixture, 1).await;
    assert!(
        ["never_started abandoned abandoned", "abandoned abandoned abandoned"].contains(&&*told),
        "{told}"
    );
    assert_eq!(fixture.archived().await, 4);
    assert_eq!(fixture.dead().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn started_attempt_counts_when_its_worker_crashes() {
    let fixture = fixture(1, 1).await;
    let worker = fixture.start(handler_fn(|_, _| std::future::pending::<()>()), |b| b);
    let marked = async || fixture.number("SELECT started_read_ct::bigint FROM vtq.q").await == 1;
    until("the start to be recorded", marked).await;

    worker.kill();
    let is_dead = async || dead_reason(&fixture, 1).await.is_some();
    let heir = restart(&fixture, handler_fn(|_, _| async {}), "it to be dead", is_dead).await;

    assert_eq!(dead_reason(&fixture, 1).await.as_deref(), Some("worker_died"));
    assert_eq!(outcomes(&fixture, 1).await, "abandoned");
    heir.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn suspect_runs_in_isolation_on_its_last_attempt() {
    let fixture = fixture(2, 1).await;
    fixture.queue.read(&vtq::ReadOptions::new().visibility_timeout(Duration::from_millis(1))).await.unwrap();
    fixture.send_all(0..20).await;
    let (running, beside_suspect) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (count, most) = (running.clone(), beside_suspect.clone());
    let handler = handler_fn(move |message: Message, _| {
        let (count, most) = (count.clone(), most.clone());
        async move {
            count.fetch_add(1, Ordering::SeqCst);
            for _ in 0..10 {
                if message.is_suspect {
                    most.fetch_max(count.load(Ordering::SeqCst), Ordering::SeqCst);
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            count.fetch_sub(1, Ordering::SeqCst);
        }
    });

    let stopped = fixture.start(handler, |b| b.visibility_timeout(LONG_LEASE).once()).ended().await;

    assert_eq!(stopped.done, 21);
    assert_eq!(beside_suspect.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn success_after_a_lost_lease_is_recorded() {
    let fixture = fixture(3, 1).await;
    let gate = Arc::new(Semaphore::new(0));
    // Without a slot for it the worker does not look for the message itself.
    let worker = fixture.start_with(gated(gate.clone()), 1, |b| b.heartbeat(Duration::from_millis(300)));
    let events = worker.events.clone();
    until("the run to start", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1)
        .await;
    fixture.take_over(1).await;

    gate.add_permits(1);
    until("the late run to be written down", async || outcomes(&fixture, 1).await == "late_success").await;

    let stopped = worker.stop().await;
    assert_eq!((stopped.late, stopped.lost, stopped.done), (1, 1, 0));
}

/// Neighbours that wait for a slot while the poison runs must not lapse with it, time after time.
#[tokio::test(flavor = "multi_thread")]
async fn messages_read_with_a_poison_message_all_complete() {
    let fixture = fixture(3, 40).await;
    fixture
        .client
        .batch_execute("UPDATE vtq.q SET message = '\"x\"' WHERE msg_id BETWEEN 2 AND 40")
        .await
        .unwrap();
    let runs = Arc::new(AtomicUsize::new(0));

    restart_until_settled(&fixture, &runs).await;

    assert_eq!(fixture.archived().await, 39);
    assert_eq!(runs.load(Ordering::SeqCst), 3);
    let most = "SELECT coalesce(max(ct), 0) FROM (SELECT count(*) AS ct FROM vtq.q_attempts \
                WHERE msg_id <> 1 AND outcome <> 'released' GROUP BY msg_id) AS per_message";
    assert!(fixture.number(most).await <= 2, "a neighbour has died with the poison more than twice");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn immediate_retries_lose_no_lease() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.number("SELECT count(*) FROM vtq.send_batch('q', array_fill('1'::jsonb, '{200}'))").await;
    let handler = handler_fn(|message: Message, _| async move {
        match message.attempt {
            1..4 => Err(vtq::Failure::new("not yet").retry_after(Duration::ZERO)),
            _ => Ok(()),
        }
    });

    let stopped = fixture.start(handler, |builder| builder.once()).ended().await;

    assert_eq!((stopped.done, stopped.retried, stopped.lost), (200, 600, 0));
}
