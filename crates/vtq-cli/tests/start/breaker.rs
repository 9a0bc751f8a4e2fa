//! `vtq start` in an outage of what its commands need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::server::Server;
use crate::worker::{LIMIT, World};

#[tokio::test(flavor = "multi_thread")]
async fn log_reports_the_circuit_breaker_without_the_error_text() {
    let world = World::with_options(r#"{"backoff": {"base": 0.5}}"#).await;
    for _ in 0..12 {
        world.send("1").await;
    }
    let worker = world.start(&["--exec", "test -e up || { echo S3CRET >&2; exit 7; }", "--output", "hide"]);

    worker
        .says("circuit breaker opened for queue q; trying one message per second (last error: exit 7)")
        .await;
    std::fs::write(world.path("up"), "").unwrap();
    worker.says("circuit breaker closed for queue q after").await;

    let all_done = async || world.count("vtq.q_archive").await == 12;
    vtq_tests::wait_until(LIMIT, "all to be done", all_done).await;
    worker.signal(nix::sys::signal::Signal::SIGTERM);
    let ended = worker.ended().await;
    assert!(!ended.stderr.contains("S3CRET"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_429_opens_the_circuit_breaker_and_costs_no_job() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    world.client.batch_execute("SELECT vtq.send('q', '1') FROM generate_series(1, 12)").await.unwrap();
    let has_quota = Arc::new(AtomicBool::new(false));
    let quota = has_quota.clone();
    let server = Server::start(move |_| {
        let status = if quota.load(Ordering::Relaxed) { "200 OK" } else { "429 Too Many Requests" };
        Some((status.into(), String::new()))
    });
    let worker = world.start(&["--url", &server.url()]);

    worker
        .says("circuit breaker opened for queue q; trying one message per second (last error: HTTP 429)")
        .await;
    has_quota.store(true, Ordering::Relaxed);

    let all_done = async || {
        world
            .client
            .batch_execute("SELECT vtq.run_now('q', msg_id) FROM vtq.q WHERE vt > now()")
            .await
            .unwrap();
        world.count("vtq.q_archive").await == 12
    };
    vtq_tests::wait_until(LIMIT, "all to be done", all_done).await;
}
