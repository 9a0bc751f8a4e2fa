//! An idle worker with a long poll interval leaves the database alone, and still counts as running.

use std::time::Duration;

use vtq::QueueOptions;
use vtq::admin::WorkerState;
use vtq::worker::{Condition, WakeUp, WorkerEvent, handler_fn};

use super::{Fixture, Running, until};

const HOUR: Duration = Duration::from_secs(3600);
const OTHER_SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'";

async fn idle_worker(fixture: &Fixture) -> Running {
    let worker = fixture.start(handler_fn(|_, _| async {}), |b| b.wake_up(WakeUp::Poll).slowest_poll(HOUR));
    until("the worker to sleep", async || worker.events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0)
        .await;
    worker
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_worker_runs_no_statement_and_keeps_no_connection_between_polls() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = idle_worker(&fixture).await;
    let sessions = "SELECT sessions FROM pg_stat_database WHERE datname = current_database()";
    // The search for schedules is the shortest timer of an idle worker, at 20 s. Only waiting can show its absence.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (before, since) = (fixture.number(sessions).await, fixture.text("SELECT now()::text").await);

    tokio::time::sleep(Duration::from_secs(11)).await;

    let active = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
            AND backend_type = 'client backend' AND query_start > '{since}'"
    );
    assert_eq!((fixture.number(sessions).await - before, fixture.number(&active).await), (0, 0));
    until("the connections to close", async || fixture.number(OTHER_SESSIONS).await == 0).await;
    assert_eq!(worker.health.condition(), Condition::Working);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnected_worker_runs_a_delayed_message_and_reports_no_outage() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    // The worker closes its connections after 11 s.
    fixture.number("SELECT vtq.send('q', '1', delay => '14 s')").await;
    let worker = idle_worker(&fixture).await;

    until("the message to run", async || fixture.archived().await == 1).await;

    let is_outage = |event: &WorkerEvent| {
        matches!(event, WorkerEvent::DatabaseLost { .. } | WorkerEvent::ConnectionCut { .. })
    };
    assert_eq!(worker.events.count(is_outage), 0);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_worker_counts_as_running_until_it_misses_a_poll() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    idle_worker(&fixture).await.kill();
    let connected =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query ~ '_worke[r]'";
    until("the worker to disconnect", async || fixture.number(connected).await == 0).await;
    let state_after = async |silence: &str, in_flight: i32| {
        let age = format!(
            "UPDATE vtq._worker SET heartbeat_at = now() - interval '{silence}',
                last_claim_at = now() - interval '{silence}', in_flight = {in_flight}"
        );
        fixture.client.batch_execute(&age).await.unwrap();
        let findings = fixture.number("SELECT count(*) FROM vtq.doctor() WHERE object LIKE 'worker %'").await;
        (fixture.vtq.workers().await.unwrap()[0].state(), findings)
    };

    assert_eq!(state_after("61 min", 0).await, (WorkerState::Running, 0));
    assert_eq!(state_after("63 min", 0).await.0, WorkerState::Gone);
    assert_eq!(state_after("3 min", 1).await, (WorkerState::Gone, 1));
}
