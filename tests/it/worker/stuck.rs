//! Handlers that block their thread beyond their timeout and grace period.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use tokio::sync::Semaphore;
use tower::ServiceExt;
use vtq::worker::{Condition, WorkerEvent, handler_fn};
use vtq::{ErrorKind, Message, QueueOptions};
use vtq_web::Page;

use super::{Fixture, Running, SHORT_LEASE, until};

const STUCK: &str = "SELECT count(*) FROM vtq.stuck_handlers()";

/// Blocks the handlers of the payload `true` until it is dropped.
struct Blocker(Arc<Semaphore>);

impl Drop for Blocker {
    fn drop(&mut self) {
        self.0.close();
    }
}

fn start(fixture: &Fixture, concurrency: usize) -> (Running, Blocker) {
    let gate = Arc::new(Semaphore::new(0));
    let blocker = Blocker(gate.clone());
    let handler = handler_fn(move |message: Message, _| {
        let gate = gate.clone();
        async move {
            // Otherwise Tokio could leave the task of the test's own connection waiting on this thread.
            tokio::task::block_in_place(|| {
                while message.decode::<bool>().unwrap() && !gate.is_closed() {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
    });
    (fixture.start_with(handler, concurrency, |builder| builder.grace(Duration::from_millis(100))), blocker)
}

async fn send(fixture: &Fixture, blocks: bool, key: &str) -> i64 {
    let policy = if blocks { r#"'{"timeout": 0.1}'"# } else { "NULL" };
    let headers = r#"'{"vtq_kind": "<report>"}'"#;
    let send =
        format!("SELECT vtq.send('q', '{blocks}', {headers}, policy => {policy}, exclusive_key => {key})");
    fixture.number(&send).await
}

async fn get(fixture: &Fixture, health: &vtq::worker::WorkerHealth, path: &str) -> (u16, String) {
    let request = Request::get(path).header("host", "localhost").body(Body::empty()).unwrap();
    let response = Page::new(&fixture.vtq).worker(health.clone()).router().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg(feature = "all-tests")]
async fn stuck_handler_is_reported_with_its_job_until_it_returns() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1)).await;
    send(&fixture, true, "NULL").await;
    let (worker, blocker) = start(&fixture, 2);

    until("the report", async || fixture.number(STUCK).await == 1 && fixture.dead().await == 1).await;

    assert_eq!(fixture.text("SELECT error_class FROM vtq.dlq_list('q')").await, "timed_out");
    assert_eq!(worker.events.count(|event| matches!(event, WorkerEvent::HandlerStuck { .. })), 1);
    assert_eq!(get(&fixture, &worker.health, "/livez").await.0, 200);
    let (_, metrics) = get(&fixture, &worker.health, "/metrics").await;
    assert!(metrics.contains(r#"vtq_stuck_handlers{queue="q",kind="report"} 1"#), "{metrics}");
    for path in ["/workers", "/q/q"] {
        let (_, page) = get(&fixture, &worker.health, path).await;
        assert!(
            ["Stuck handlers", r#"href="/q/q/1""#, "&lt;report&gt;"].iter().all(|text| page.contains(text)),
            "{page}"
        );
    }
    drop(blocker);
    until("the report to end", async || fixture.number(STUCK).await == 0).await;
    assert_eq!(worker.stop().await.dead, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn stuck_handler_keeps_its_key_beyond_the_visibility_timeout() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1).visibility_timeout(SHORT_LEASE)).await;
    send(&fixture, true, "'key'").await;
    send(&fixture, false, "'key'").await;
    let (worker, blocker) = start(&fixture, 2);
    let renewed = "SELECT count(*) FROM vtq.q WHERE msg_id = 1 AND vt > last_read_at + interval '10 s'";
    until("the report and a renewal", async || {
        fixture.number(STUCK).await + fixture.number(renewed).await == 2
    })
    .await;

    send(&fixture, false, "NULL").await;

    until("the message without a key", async || fixture.archived().await == 1).await;
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q WHERE msg_id = 2").await, 0);
    drop(blocker);
    until("the key to be passed on", async || fixture.live().await == 0).await;
    // The stuck handler has succeeded before the worker recorded its timeout.
    assert_eq!((worker.stop().await.done, fixture.dead().await), (3, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn worker_whose_slots_are_all_stuck_fails_without_reading_more() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1)).await;
    send(&fixture, true, "NULL").await;
    let (worker, _blocker) = start(&fixture, 1);
    until("the dead letter", async || fixture.dead().await == 1).await;
    send(&fixture, false, "NULL").await;

    let error =
        tokio::time::timeout(Duration::from_secs(60), worker.task).await.unwrap().unwrap().unwrap_err();

    assert_eq!((error.kind(), worker.health.condition()), (ErrorKind::Stuck, Condition::Stuck));
    assert!(error.to_string().contains("q/1"), "{error}");
    assert_eq!(get(&fixture, &worker.health, "/livez").await.0, 503);
    assert_eq!(fixture.number("SELECT read_ct::bigint FROM vtq.q").await, 0);
}
