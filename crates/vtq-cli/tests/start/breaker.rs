//! `vtq start` in an outage of what its commands need.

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
