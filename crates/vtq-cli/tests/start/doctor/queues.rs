//! Findings about the health of a queue and its messages.

use nix::sys::signal::Signal;

use super::Site;

/// Sends two messages that have been ready for an hour.
const OLD_BACKLOG: &str = "SELECT vtq.send_batch('q', '{1,2}');
    UPDATE vtq.q SET ready_at = now() - interval '1 h', vt = now() - interval '1 h'";
const FAILS_UNTIL_FIXED: &str =
    "vtq start --queues q --exec 'test -e fixed || { echo bank is down >&2; exit 1; }'";

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_queue_is_swept_and_resumed() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.pause('q'), vtq.send('q', '1'); UPDATE vtq.q SET expires_at = now()").await;

    site.fix("queue.not_swept").await;
    site.fix("queue.paused").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keyed_messages_without_a_worker_get_one() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1', group_key => 'a'), vtq.send('q', '2', exclusive_key => 'b')").await;

    let finding = site.finding("queue.no_worker").await;
    let _worker = site.start(&finding, "true");

    assert!(finding.text.contains("2 messages ready") && finding.severity != "note", "{finding:?}");
    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_of_an_interrupted_benchmark_is_dropped() {
    let site = Site::new("{}").await;
    site.sql("COMMENT ON TABLE vtq.q IS 'Made by vtq bench'; SELECT vtq.send('q', '1')").await;

    site.fix("queue.left_by_benchmark").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_breaker_and_failures_clear_when_the_cause_is_fixed() {
    for (code, has_breaker) in [("queue.breaker_open", true), ("queue.failing", false)] {
        let backoff = r#""max_attempts": 1000, "backoff": {"kind": "fixed", "base": 0.5}"#;
        let site = Site::new(&format!(r#"{{{backoff}, "circuit_breaker": {has_breaker}}}"#)).await;
        site.sql("SELECT vtq.send('q', '1') FROM generate_series(1, 30)").await;
        let _worker = site.shell(FAILS_UNTIL_FIXED);

        let finding = site.finding(code).await;
        site.apply(&finding.fix).await;
        std::fs::write(site.world.path("fixed"), "").unwrap();

        assert!(finding.text.contains(" since 2") && finding.text.contains("bank is down"), "{finding:?}");
        site.gone(&finding).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_falls_behind_gets_more_workers() {
    let site = Site::new("{}").await;
    site.sql(&format!("{OLD_BACKLOG}; SELECT vtq.read('q', '1 h')")).await;

    let finding = site.finding("queue.falling_behind").await;
    let _worker = site.start(&finding, "true");

    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_holds_messages_back_is_raised() {
    for (code, options) in [
        ("queue.in_flight_limited", r#"{"max_in_flight": 1}"#),
        ("queue.rate_limited", r#"{"rate": {"limit": 1, "interval": "1 h"}}"#),
    ] {
        let site = Site::new(options).await;
        site.sql(&format!("{OLD_BACKLOG}; SELECT vtq.read('q', '1 h')")).await;

        site.fix(code).await;

        assert_eq!(site.world.count("vtq.read('q')").await, 1, "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_stops_when_a_worker_keeps_up() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1'); UPDATE vtq.q SET expires_at = now()").await;

    let finding = site.finding("queue.expiring").await;
    let _worker = site.start(&finding, "true");
    site.until("EXISTS (SELECT FROM vtq.q_dlq)").await;
    site.wait(&site.url, &finding.code, true).await;
    site.sql("UPDATE vtq.q_dlq SET dead_lettered_at = now() - interval '5 min', expires_at = now() - interval '6 min'").await;

    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_redriven() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.dead_letter('q', 1, 1)").await;

    site.fix("queue.dead_letters").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_every_deployment_interrupts_gets_time_to_finish() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1')").await;
    let job = "'echo started >> starts; until test -e finish; do sleep 0.05; done'";
    for deployment in 1..=5 {
        let worker = site.shell(&format!("vtq start --queues q --drain-timeout 1ms --exec {job}"));
        site.world.wait_for_words("starts", deployment).await;
        worker.signal(Signal::SIGTERM);
        worker.ended().await;
    }

    let finding = site.finding("message.interrupted").await;
    let worker = site.start(&finding, job);
    site.world.wait_for_words("starts", 6).await;
    worker.signal(Signal::SIGTERM);
    std::fs::write(site.world.path("finish"), "").unwrap();

    assert!(finding.text.contains("message q/1: it was interrupted and released 5 times"), "{finding:?}");
    assert_eq!(finding.severity, "warning");
    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_deferred_indefinitely_is_cancelled() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1')").await;
    let defer = "SELECT vtq.defer('q', msg_id, read_ct, '0') FROM vtq.read('q');";
    site.sql(&defer.repeat(20)).await;
    assert_eq!(site.finding("message.deferred").await.severity, "note");
    site.sql("UPDATE vtq.q_attempts SET ended_at = ended_at - interval '2 days'").await;

    assert_eq!(site.fix("message.deferred").await.severity, "warning");
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_from_before_a_redrive_are_not_reported() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1')").await;
    site.sql(&"SELECT vtq.release('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q');".repeat(5)).await;
    let finding = site.finding("message.interrupted").await;

    site.sql("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q'); SELECT vtq.redrive('q', 1)")
        .await;

    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doubtful_options_get_a_value_that_resolves_them() {
    let site = Site::new("{}").await;
    for options in [
        r#"{"timeout": null}"#,
        r#"{"visibility_timeout": "1 h"}"#,
        r#"{"visibility_timeout": "1 s"}"#,
        r#"{"aging": "5 min"}"#,
        r#"{"backoff": {"kind": "fixed", "base": 7, "jitter": "none"}}"#,
        r#"{"max_attempts": 1}"#,
    ] {
        site.sql(&format!("SELECT vtq.set_queue('q', '{options}')")).await;

        site.fix("queue.options").await;
    }
}
