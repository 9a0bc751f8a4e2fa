//! The SQL of the circuit breaker: which messages it reads, and the state that it publishes.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// The ids that a read returns at the positions of the next probe.
async fn probe(s: &Session, is_newest: bool) -> Value {
    s.rows(&format!(
        "SELECT r.msg_id FROM vtq._probe_position('q', {is_newest}) AS p,
            vtq.read('q', NULL, 1, p.after_ready_at, p.after_msg_id) AS r"
    ))
    .await
}

/// Registers the worker `w`, and publishes its open breaker.
async fn open_breaker(s: &Session) {
    s.run("SELECT vtq._worker_heartbeat('w', 'host', 1, '0', '{q}', NULL, 0)").await;
    s.run("SELECT vtq._breaker_probe('q', 'w', '1 min', false, '10 min')").await;
}

/// Workers from before migration 8 pass `is_resting`, which used to refund the attempt.
#[tokio::test]
async fn failure_counts_even_if_an_older_worker_reports_an_open_breaker() {
    let s = Session::with_queue(r#"{"max_attempts": 3}"#).await;
    s.send().await;

    for (read_ct, outcome) in [(1, "retry"), (2, "retry"), (3, "dead")] {
        s.make_visible(1).await;
        s.read(1).await;
        let failure = json!([{"msg_id": 1, "read_ct": read_ct, "verb": "fail", "error": "down"}]);
        let result =
            s.row(&format!("SELECT outcome FROM vtq._fail_many('q', '{failure}', true, NULL)")).await;
        assert_eq!(result, json!({"outcome": outcome}));
    }
}

#[tokio::test]
async fn probes_find_untried_messages_between_retries() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    let fail_next = "SELECT vtq.fail('q', r.msg_id, r.read_ct, 'x'::text, '0') FROM vtq.read('q') AS r";
    s.run("SELECT vtq.send('q', '1', priority => 1)").await;
    s.run(fail_next).await;
    s.run("SELECT vtq.send_batch('q', '{2,3,4}')").await;
    s.run(fail_next).await;

    assert_eq!(probe(&s, true).await, json!([{"msg_id": 4}]));
    assert_eq!(probe(&s, false).await, json!([{"msg_id": 2}]));
    assert_eq!(probe(&s, true).await, json!([{"msg_id": 3}]));

    assert_eq!(probe(&s, true).await, json!([{"msg_id": 1}]));
}

#[tokio::test]
async fn probes_find_a_new_message_between_those_that_have_used_no_attempt() {
    for is_newest in [false, true] {
        let s = Session::with_queue("{}").await;
        let defer_next = "SELECT vtq.defer('q', r.msg_id, r.read_ct, '0') FROM vtq.read('q') AS r";
        s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
        s.run(defer_next).await;
        s.send().await;
        s.run(defer_next).await;

        assert_eq!(probe(&s, is_newest).await, json!([{"msg_id": 3}]));
    }
}

#[tokio::test]
async fn newest_probe_takes_the_latest_retry_with_the_fewest_attempts() {
    let s = Session::with_queue("{}").await;
    let fail =
        |qty| format!("SELECT vtq.fail('q', msg_id, read_ct, 'x', '0') FROM vtq.read('q', qty => {qty})");
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4}')").await;
    s.run(&fail(4)).await;
    s.run(&fail(1)).await;

    assert_eq!(probe(&s, true).await, json!([{"msg_id": 4}]));
    assert_eq!(probe(&s, false).await, json!([{"msg_id": 2}]));
}

#[tokio::test]
async fn newest_probe_reaches_a_lower_priority() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2}', priority => 1)").await;
    s.send().await;

    assert_eq!(probe(&s, true).await, json!([{"msg_id": 3}]));
}

#[tokio::test]
async fn overdue_read_returns_only_overdue_messages() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    s.run("SELECT vtq.send('q', '1', priority => 1); SELECT vtq.send_batch('q', '{2,3,4}')").await;
    s.run("UPDATE vtq.q SET ready_at = now() - interval '11 min', vt = now() - interval '11 min' WHERE msg_id > 2").await;
    let read = "SELECT r.msg_id FROM vtq._overdue_v2('q', '10 min', 50, NULL, NULL) AS o,
        vtq.read('q', NULL, o.overdue_ct, o.after_ready_at) AS r";

    assert_eq!(s.rows(read).await, json!([{"msg_id": 3}, {"msg_id": 4}]));

    assert_eq!(s.count("vtq._overdue_v2('q', '10 min', 50, NULL, NULL)").await, 0);
}

#[tokio::test]
async fn explain_shows_an_open_breaker_and_the_last_error() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    s.run("SELECT vtq.fail('q', r.msg_id, 1, 'bank is down'::text) FROM vtq.read('q') AS r").await;
    open_breaker(&s).await;

    let explained: Value = s.value("SELECT vtq.explain('q', 2)").await;

    let why = explained["why"].as_str().unwrap();
    assert!(why.contains("circuit breaker has been open since") && why.contains("bank is down"), "{why}");
    assert_eq!(explained["circuit_breaker"]["workers"], 1);
    s.run("SELECT vtq._breaker_closed('q', 'w')").await;
    let explained: Value = s.value("SELECT vtq.explain('q', 2)").await;
    assert_eq!(explained.get("circuit_breaker"), None);
}

#[tokio::test]
async fn breaker_of_a_lost_worker_is_not_shown() {
    let s = Session::with_queue("{}").await;
    open_breaker(&s).await;
    assert_eq!(s.count("vtq._open_breaker('q')").await, 1);

    s.run("UPDATE vtq._worker SET heartbeat_at = now() - interval '1 hour'").await;

    assert_eq!(s.count("vtq._open_breaker('q')").await, 0);
}
