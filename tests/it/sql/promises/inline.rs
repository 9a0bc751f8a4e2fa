//! `vtq.inline_read` and `vtq.inline_settle`. The conformance suite compares them with a worker.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// Completes jobs until none can run, and returns their queues and payloads.
async fn run_all(s: &Session, queues: &Value, skip_delays: bool) -> Vec<String> {
    let mut ran = Vec::new();
    loop {
        let frames: Value = s.value(&format!("SELECT vtq.inline_read('{queues}', {skip_delays})")).await;
        let Some(job) = frames.get(0) else { return ran };
        s.run(&format!(r#"SELECT vtq.inline_settle('{job}', '{{"outcome": "done"}}')"#)).await;
        ran.push(format!("{} {}", job["queue"].as_str().unwrap(), job["payload"].as_str().unwrap()));
    }
}

#[tokio::test]
async fn skipped_delays_keep_their_order_across_queues_and_groups() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue(name) FROM unnest('{t_1,t1}'::text[]) AS name; BEGIN").await;
    let messages = json!([
        {"queue": "q", "payload": 4, "delay": "4h"},
        {"queue": "t_1", "payload": 2, "delay": "2h", "group_key": "g"},
        {"queue": "q", "payload": 3, "delay": "3h", "group_key": "g"},
        {"queue": "t_1", "payload": 1},
        {"queue": "t1", "payload": 0},
    ]);
    s.run(&format!("SELECT vtq.enqueue('{messages}')")).await;
    let queues =
        json!([{"name": "q", "kinds": ["a"]}, {"name": "t_*", "kinds": ["a"]}, {"name": "t1", "kinds": []}]);

    assert_eq!(run_all(&s, &queues, false).await, ["t_1 1"]);
    assert_eq!(run_all(&s, &queues, true).await, ["t_1 2", "q 3", "q 4"]);
}

#[tokio::test]
async fn job_that_becomes_due_during_the_call_is_not_missed() {
    let s = Session::with_queue("{}").await;
    // Some of these delays end between the call's last read and its search for delayed jobs.
    for microseconds in (0..60).map(|step| (500.0 * 1.1_f64.powi(step)) as u32) {
        s.run(&format!("SELECT vtq.send('q', '1', delay => '{microseconds} microseconds')")).await;

        let ran = run_all(&s, &json!([{"name": "q", "kinds": ["a"]}]), true).await;

        assert_eq!(ran, ["q 1"], "with a delay of {microseconds} µs");
    }
}

#[tokio::test]
async fn unknown_kind_stays_queued_and_uses_no_attempt() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(r#"SELECT vtq.enqueue('[{"kind": "new", "payload": 1}, {"kind": "a", "payload": 2}]', '{"queue": "q"}')"#).await;

    assert_eq!(run_all(&s, &json!([{"name": "q", "kinds": ["a"]}]), true).await, ["q 2"]);
    assert_eq!(run_all(&s, &json!([{"name": "q", "kinds": ["new"]}]), true).await, ["q 1"]);
}

#[tokio::test]
async fn paused_queue_runs_nothing_and_a_missing_queue_is_an_error() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', delay => '1 h'), vtq.pause('q')").await;

    assert_eq!(run_all(&s, &json!([{"name": "q", "kinds": ["a"]}]), true).await, [""; 0]);
    assert_eq!(s.code(r#"SELECT vtq.inline_read('[{"name": "typo", "kinds": ["a"]}]')"#).await, "VT001");

    s.run("SELECT vtq.resume('q'), vtq.send('q', '2')").await;
    let second =
        r#"SELECT vtq.inline_read('[{"name": "q", "kinds": ["a"]}, {"name": "typo", "kinds": ["a"]}]')"#;
    assert_eq!(s.code(second).await, "VT001");
}

#[tokio::test]
async fn job_that_has_acknowledged_itself_is_done_even_if_it_then_fails() {
    let s = Session::with_queue("{}").await;
    let id = s.send().await;
    let job: Value = s.value(r#"SELECT vtq.inline_read('[{"name": "q", "kinds": ["a"]}]') -> 0"#).await;
    s.run(&format!("SELECT vtq.ack_one('q', {id}, 1)")).await;

    let failed = json!({"outcome": "retry", "error": {"class": "Late", "message": "after the ack"}});
    let outcome: Value = s.value(&format!("SELECT vtq.inline_settle('{job}', '{failed}')")).await;

    assert_eq!(outcome, json!({"outcome": "done", "error": null}));
}

#[tokio::test]
async fn follow_up_runs_after_the_last_member() {
    let s = Session::with_queue("{}").await;
    s.run(r#"BEGIN; SELECT vtq.fan_out('q', '{1,2}', on_success => '{"queue": "q", "payload": 3}')"#).await;

    assert_eq!(run_all(&s, &json!([{"name": "q", "kinds": ["a"]}]), false).await, ["q 1", "q 2", "q 3"]);
}

#[tokio::test]
async fn outcome_after_a_timeout_counts_only_if_the_handler_has_not_seen_it() {
    let s = Session::with_queue("{}").await;
    for (requested, overrides_timeout, outcome, class) in [
        ("done", true, "done", None),
        ("done", false, "retry", Some("timed_out")),
        ("defer", true, "released", None),
        ("defer", false, "retry", Some("timed_out")),
        ("permanent", true, "retry", Some("timed_out")),
    ] {
        s.run("SELECT vtq.cancel('q', msg_id) FROM vtq.q").await;
        s.send().await;
        let job: Value = s.value(r#"SELECT vtq.inline_read('[{"name": "q", "kinds": ["a"]}]') -> 0"#).await;

        let result = json!({"outcome": requested, "timed_out": true, "overrides_timeout": overrides_timeout});
        let settled: Value = s.value(&format!("SELECT vtq.inline_settle('{job}', '{result}')")).await;

        assert_eq!(
            (&settled["outcome"], settled["error"]["class"].as_str()),
            (&json!(outcome), class),
            "{result}"
        );
    }
}
