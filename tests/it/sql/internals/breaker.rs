//! A failure while the queue rests: an outage costs a message one attempt at the most.

use serde_json::json;

use crate::sql::session::Session;

/// Reads message 1, and has it fail as a worker does that lets the queue rest.
async fn fail_resting(s: &Session, read_ct: i32) -> serde_json::Value {
    s.make_visible(1).await;
    s.read(1).await;
    s.row(&format!("SELECT outcome FROM vtq._fail_resting('q', 1, {read_ct}, '\"down\"', NULL, NULL)")).await
}

#[tokio::test]
async fn only_the_first_run_counts_while_the_queue_rests() {
    let s = Session::with_queue(r#"{"max_attempts": 2, "backoff": {"base": 5, "jitter": "none"}}"#).await;
    s.send().await;

    for read_ct in 1..=4 {
        assert_eq!(fail_resting(&s, read_ct).await, json!({"outcome": "retry"}));
    }

    let row = "SELECT read_ct, read_ct - refunded_ct AS attempts, vt <= now() + interval '5 s' AS is_soon FROM vtq.q";
    assert_eq!(s.row(row).await, json!({"read_ct": 4, "attempts": 1, "is_soon": true}));
    let history =
        "SELECT attempt, outcome, error_message AS error, reason FROM vtq.attempts('q', 1) OFFSET 0 LIMIT 2";
    let first = "the queue rests";
    let second = "the queue rests, so this is no attempt";
    assert_eq!(
        s.rows(history).await,
        json!([{"attempt": 1, "outcome": "failed", "error": "down", "reason": first},
            {"attempt": 2, "outcome": "failed", "error": "down", "reason": second}])
    );
    let errors = s.row("SELECT error_message AS error, delivery_ct AS times FROM vtq.errors('q')").await;
    assert_eq!(errors, json!({"error": "down", "times": 4}));
}

#[tokio::test]
async fn what_may_run_only_once_dies_while_the_queue_rests() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', max_attempts => 1)").await;

    assert_eq!(fail_resting(&s, 1).await, json!({"outcome": "dead"}));

    assert_eq!(s.count("vtq.q_dlq").await, 1);
}

#[tokio::test]
async fn deadlines_hold_while_the_queue_rests() {
    let s = Session::with_queue(r#"{"backoff": {"base": 5, "jitter": "none"}}"#).await;
    s.run("SELECT vtq.send('q', '1', retry_until => clock_timestamp() + interval '7 s')").await;
    assert_eq!(fail_resting(&s, 1).await, json!({"outcome": "retry"}));
    s.run("UPDATE vtq.q SET retry_until = clock_timestamp() + interval '3 s'").await;

    assert_eq!(fail_resting(&s, 2).await, json!({"outcome": "dead"}));

    let letter = s.row("SELECT headers #>> '{vtq_dead_letter,reason}' AS reason FROM vtq.q_dlq").await;
    assert_eq!(letter, json!({"reason": "expired"}));
}

#[tokio::test]
async fn stale_or_repeated_failure_of_a_resting_queue_changes_nothing() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    fail_resting(&s, 1).await;
    fail_resting(&s, 2).await;
    let state = "SELECT (SELECT to_jsonb(m) FROM vtq.q AS m) AS live, jsonb_agg(a) AS history FROM vtq.q_attempts AS a";
    let before = s.row(state).await;

    let again = "SELECT outcome FROM vtq._fail_resting('q', 1, 2, '\"other\"', NULL, NULL)";
    assert_eq!(s.row(again).await, json!({"outcome": "retry"}));
    let stale = "SELECT outcome FROM vtq._fail_resting('q', 1, 9, '\"other\"', NULL, NULL)";
    assert_eq!(s.row(stale).await, json!({"outcome": "stale"}));

    assert_eq!(s.row(state).await, before);
}

#[tokio::test]
async fn what_has_never_run_is_found_behind_what_has_failed() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}')").await;
    s.run("SELECT vtq.fail('q', r.msg_id, 1, '\"x\"', '0') FROM vtq.read('q', qty => 2) AS r").await;

    let found = "SELECT u[1] > m.ready_at AS passes_the_first_level, u[2] = m.ready_at AS is_there
        FROM vtq._untried('q') AS u, vtq.q AS m WHERE m.msg_id = 3";
    assert_eq!(s.row(found).await, json!({"passes_the_first_level": true, "is_there": true}));

    s.read(10).await;
    assert_eq!(s.row("SELECT vtq._untried('q') AS places").await, json!({"places": null}));
}

#[tokio::test]
async fn explanation_of_a_ready_message_says_that_its_queue_rested() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    fail_resting(&s, 1).await;

    let why: String = s.value("SELECT vtq.explain('q', 2) ->> 'why'").await;

    assert!(why.contains("its queue rested: everything failed"), "{why}");
}
