//! A worker's periodic tasks reuse a connection. The server counts the sessions.

use std::time::Duration;

use vtq::schedule::Schedule;
use vtq::worker::{WorkerEvent, handler_fn};
use vtq::{Outgoing, QueueOptions};

use super::{Fixture, Running, until};

const SESSIONS: &str = "SELECT sessions FROM pg_stat_database WHERE datname = current_database()";

async fn idle_worker(fixture: &Fixture) -> Running {
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    until("the worker to sleep", async || worker.events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0)
        .await;
    worker
}

/// Returns how many sessions `rounds` calls open. One call before them lets the worker finish its start.
async fn sessions_opened(fixture: &Fixture, rounds: i64, round: impl AsyncFn()) -> i64 {
    round().await;
    let before = fixture.number(SESSIONS).await;
    for _ in 0..rounds {
        round().await;
    }
    fixture.number(SESSIONS).await - before
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_opens_no_session() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = idle_worker(&fixture).await;
    let maintained_at = "SELECT coalesce(maintained_at::text, '') FROM vtq._queue WHERE queue = 'q'";
    let maintain = async || {
        let age = "UPDATE vtq._queue SET maintained_at = now() - interval '1 h'";
        fixture.client.batch_execute(age).await.unwrap();
        let last = fixture.text(maintained_at).await;
        // An idle queue would be maintained only after minutes.
        let is_maintained = async || {
            fixture.number("SELECT vtq.send('q', '1')").await;
            fixture.text(maintained_at).await != last
        };
        until("the queue to be maintained", is_maintained).await;
    };

    assert_eq!(sessions_opened(&fixture, 2, maintain).await, 0);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_for_schedules_opens_no_session() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    // No worker serves this queue, so its messages cause no maintenance.
    fixture.vtq.queue("other").unwrap().create(&QueueOptions::new()).await.unwrap();
    let yearly = Schedule::new("s", "0 0 1 1 *", "other", Outgoing::new(&1).unwrap());
    fixture.vtq.schedule_add(&yearly).await.unwrap();
    let worker = idle_worker(&fixture).await;
    let search = async || {
        let set_back = "
            UPDATE vtq._schedule SET next_at = next_at - interval '1 year', due_at = next_at - interval '1 year';
            NOTIFY vtq__schedule";
        fixture.client.batch_execute(set_back).await.unwrap();
        let due = "SELECT count(*) FROM vtq._schedule WHERE due_at <= now()";
        until("the schedule to advance", async || fixture.number(due).await == 0).await;
    };

    assert_eq!(sessions_opened(&fixture, 3, search).await, 0);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_of_the_listener_reuses_a_session() {
    const ROUNDS: i64 = 6;
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = idle_worker(&fixture).await;
    let listener = "
        SELECT coalesce(max(pid), 0)::bigint FROM pg_stat_activity
        WHERE datname = current_database() AND query LIKE 'LISTEN%' AND state = 'idle'";
    // A worker tests each new listener, as it does a quiet one every 90 s.
    let replace_listener = async || {
        until("a listener", async || fixture.number(listener).await != 0).await;
        let old = fixture.number(listener).await;
        fixture.client.batch_execute(&format!("SELECT pg_terminate_backend({old})")).await.unwrap();
        until("a new listener", async || ![0, old].contains(&fixture.number(listener).await)).await;
    };

    // Each listener is a new session. A test needs another one only if it coincides with a search for schedules.
    let for_tests = sessions_opened(&fixture, ROUNDS, replace_listener).await - ROUNDS;
    assert!(for_tests < ROUNDS / 2, "{ROUNDS} tests opened {for_tests} sessions");
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_keeps_three_connections_and_a_lock_wait_of_maintenance_stops_no_job() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let block = "
        DROP FUNCTION vtq.maintain(text);
        CREATE FUNCTION vtq.maintain(queue text) RETURNS jsonb LANGUAGE plpgsql SET lock_timeout = 0
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN ''{}''; END';
        SELECT pg_advisory_lock(1), vtq.send('q', '1')";
    fixture.client.batch_execute(block).await.unwrap();
    fixture.vtq.close_idle_connections(Duration::ZERO);
    let others = "
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let blocked = format!("{others} AND wait_event = 'advisory'");
    let worker = idle_worker(&fixture).await;
    until("maintenance to wait", async || fixture.number(&blocked).await == 1).await;

    fixture.number("SELECT vtq.send('q', '2')").await;

    until("the job to run", async || fixture.archived().await == 2).await;
    assert_eq!(fixture.number(&blocked).await, 1);
    fixture.client.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    until("three connections", async || fixture.number(others).await == 3).await;
    worker.stop().await;
}
