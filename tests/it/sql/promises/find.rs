//! Live and archived messages, found and counted by a filter.

use serde_json::json;

use crate::sql::session::Session;

/// One message in each state: `message` says in which.
async fn one_in_each_state() -> Session {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run(
        r#"SELECT vtq.send('q', '"done"'), vtq.send('q', '"superseded"', unique_key => 'u', unique_until => 'started');
        SELECT vtq.ack_one('q', r.msg_id, r.read_ct) FROM vtq.read('q') AS r;
        SELECT outcome FROM vtq.read('q') AS r, vtq.fail('q', r.msg_id, r.read_ct, '"x"', '0');
        SELECT vtq.send('q', '"done"', unique_key => 'u');
        SELECT vtq.ack_one('q', r.msg_id, r.read_ct) FROM vtq.read('q', qty => 9) AS r;
        SELECT vtq.send('q', '"delayed"', delay => '1 h'), vtq.send('q', '"retrying"', headers => '{"tenant": "acme"}');
        SELECT outcome FROM vtq.read('q') AS r, vtq.fail('q', r.msg_id, r.read_ct, '{"class": "Timeout", "code": "T1"}', '1 h');
        SELECT vtq.send('q', '"exhausted"', max_attempts => 1);
        SELECT msg_id FROM vtq.read('q', '1 h');
        SELECT vtq.send('q', '"in_flight"', group_key => 'g');
        SELECT msg_id FROM vtq.read('q', '1 h');
        SELECT vtq.send('q', '"waiting"', group_key => 'g'), vtq.send('q', '"expired"'), vtq.send('q', '"ready"');
        UPDATE vtq.q SET vt = ready_at WHERE message = '"exhausted"';
        UPDATE vtq.q SET expires_at = ready_at WHERE message = '"expired"'"#,
    )
    .await;
    s
}

#[tokio::test]
async fn state_filter_matches_only_messages_in_that_state() {
    let s = one_in_each_state().await;

    for state in
        ["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "superseded"]
    {
        let found =
            s.rows(&format!(r#"SELECT state, message FROM vtq.find('q', '{{"state": "{state}"}}')"#)).await;
        assert_eq!(found, json!([{"state": state, "message": state}]));
    }
    let all = "ready expired waiting in_flight exhausted retrying delayed";
    let states = "SELECT string_agg(state, ' ') FROM vtq.find('q')";
    assert_eq!(s.value::<String>(states).await, all);
    let mixed =
        r#"SELECT string_agg(state, ' ') FROM vtq.find('q', '{"state": ["done", "ready", "delayed"]}')"#;
    assert_eq!(s.value::<String>(mixed).await, "ready delayed done done");
}

#[tokio::test]
async fn find_and_count_agree() {
    let s = one_in_each_state().await;
    s.run(r#"SELECT vtq.send('q', '{"customer": 7, "cents": 1}', unique_key => 'k', exclusive_key => 'x', delay => '1 h')"#)
        .await;

    for (filter, expected) in [
        (json!({"min_attempts": 1}), vec!["in_flight", "exhausted", "retrying"]),
        (json!({"error_class": "Timeout"}), vec!["retrying"]),
        (json!({"error_class": "Timeout", "error_code": "T2"}), vec![]),
        (json!({"error_code": "T1"}), vec!["retrying"]),
        (json!({"headers": {"tenant": "acme"}}), vec!["retrying"]),
        (json!({"message": {"customer": 7}}), vec!["waiting"]),
        (json!({"unique_key": "k"}), vec!["waiting"]),
        (json!({"exclusive_key": "x"}), vec!["waiting"]),
        (json!({"exclusive_key": "x", "state": "done"}), vec![]),
        (json!({"group_key": "g"}), vec!["waiting", "in_flight"]),
        (json!({"is_due": false}), vec!["waiting", "retrying", "delayed"]),
        (json!({"is_due": true, "state": ["delayed", "waiting"]}), vec!["waiting"]),
        (json!({"sent_before": "2020-01-01"}), vec![]),
        (json!({"msg_id": 1}), vec![]),
        (json!({"msg_id": [1, 4, 5], "state": ["done", "delayed"]}), vec!["delayed", "done"]),
        (json!({"sent_after": "2020-01-01", "state": "ready"}), vec!["ready"]),
        (json!({"unique_key": "u", "state": ["done", "superseded"]}), vec!["done", "superseded"]),
    ] {
        let found = format!("SELECT f.state FROM vtq.find('q', '{filter}') AS f");
        assert_eq!(s.values::<String>(&found).await, expected, "{filter}");
        let count = format!("SELECT vtq.count('q', '{filter}')");
        assert_eq!(s.value::<i64>(&count).await, expected.len() as i64, "{filter}");
    }
}

#[tokio::test]
async fn error_filter_ignores_errors_from_before_a_redrive() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.fail('q', r.msg_id, r.read_ct, '\"x\"') FROM vtq.read('q') AS r").await;

    s.run("SELECT vtq.redrive('q', 1)").await;

    let found = s.row("SELECT attempts, read_ct, error_message FROM vtq.find('q')").await;
    assert_eq!(found, json!({"attempts": 0, "read_ct": 1, "error_message": null}));
}

#[tokio::test]
async fn next_page_continues_after_the_last_message() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4,5}'); SELECT vtq.ack_one('q', r.msg_id, r.read_ct) FROM vtq.read('q', qty => 2) AS r")
        .await;

    let page = async |before: &str| -> Vec<i64> {
        let filter = r#"{"state": ["ready", "done"]}"#;
        s.values(&format!("SELECT f.msg_id FROM vtq.find('q', '{filter}', 2, {before}) AS f")).await
    };

    assert_eq!(page("NULL").await, [5, 4]);
    assert_eq!(page("4").await, [3, 2]);
    assert_eq!(page("2").await, [1]);
    assert_eq!(page("1").await, [0_i64; 0]);
}

#[tokio::test]
async fn selective_filter_does_not_scan_the_other_messages() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '0', delay => '1 h', unique_key => 'k') FROM vtq.send('q', '0', group_key => 'g');
        INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 30000);
        SELECT outcome FROM vtq.read('q') AS r, vtq.fail('q', r.msg_id, r.read_ct, '{\"class\": \"Rare\"}', '1 h')",
    )
    .await;
    let touched = "SELECT coalesce(sum(seq_tup_read + idx_tup_fetch), 0)::bigint FROM pg_stat_xact_user_tables WHERE relname = 'q'";

    for filter in [
        json!({}),
        json!({"state": "ready"}),
        json!({"state": "ready", "message": 1}),
        json!({"state": "retrying"}),
        json!({"state": ["delayed", "retrying", "waiting"]}),
        json!({"is_due": false}),
        json!({"unique_key": "k"}),
        json!({"group_key": "g"}),
        json!({"error_class": "Rare"}),
    ] {
        for statistics in ["", "ANALYZE vtq.q"] {
            s.run(statistics).await;
            s.run("BEGIN").await;
            // What earlier transactions have touched may not have been handed on yet.
            let before: i64 = s.value(touched).await;
            let found =
                s.values::<i64>(&format!("SELECT f.msg_id FROM vtq.find('q', '{filter}', 5) AS f")).await;
            assert!(!found.is_empty(), "{filter}");
            let touched = s.value::<i64>(touched).await - before;
            assert!(touched < 100, "{filter} {statistics}: {touched} rows");
            s.run("COMMIT").await;
        }
    }
}

#[tokio::test]
async fn invalid_filter_is_rejected() {
    let s = Session::with_queue("{}").await;
    let states = "one of ready, in_flight, delayed, retrying, waiting, exhausted, expired, done, superseded, or an array of them; \
        for dead letters, use vtq.dlq_find";

    for (filter, refusal) in [
        ("NULL", "filter null is not allowed: it must be an object such as {\"state\": \"retrying\"}".to_owned()),
        (
            r#"'{"body": 1}'"#,
            "filter key \"body\" is not known: the valid keys are state, msg_id, batch_id, is_due, min_attempts, sent_before, sent_after, unique_key, \
                group_key, exclusive_key, error_class, error_code, error_contains, headers, message, wait_reason, step, search"
                .into(),
        ),
        (r#"'{"state": "dead"}'"#, format!("filter key \"state\" is \"dead\", but must be {states}")),
        (r#"'{"state": []}'"#, format!("filter key \"state\" is [], but must be {states}")),
        (r#"'{"state": null}'"#, format!("filter key \"state\" is null, but must be {states}")),
        (
            r#"'{"msg_id": []}'"#,
            "filter key \"msg_id\" is [], but must be a message ID, or an array of them".into(),
        ),
        (
            r#"'{"msg_id": "q/7"}'"#,
            "filter key \"msg_id\" is \"q/7\", but must be a message ID, or an array of them".into(),
        ),
        (
            r#"'{"msg_id": [1, 9223372036854775808]}'"#,
            "filter key \"msg_id\" is [1, 9223372036854775808], but must be a message ID, or an array of them"
                .into(),
        ),
        (r#"'{"group_key": 7}'"#, "filter key \"group_key\" is 7, but must be a string".into()),
        (r#"'{"is_due": "no"}'"#, "filter key \"is_due\" is \"no\", but must be true or false".into()),
        (r#"'{"sent_after": "soon"}'"#, "filter key \"sent_after\" is \"soon\", which is not a timestamp".into()),
        (
            r#"'{"min_attempts": -1}'"#,
            "filter key \"min_attempts\" is -1, but must be a number from 0 to 2147483647".into(),
        ),
    ] {
        for call in ["find", "count"] {
            let said = s.refusal(&format!("SELECT vtq.{call}('q', {filter})")).await;
            assert_eq!(said, format!("22023 {refusal}"));
        }
    }
    assert_eq!(s.code("SELECT vtq.count('nowhere')").await, "VT001");
}
