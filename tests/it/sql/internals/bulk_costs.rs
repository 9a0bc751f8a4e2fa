//! Bulk calls plan no statement for each message, and write no row that they overwrite.

use tokio_postgres::AsyncMessage;

use crate::sql::session::{Session, buffers};

const COUNT: i64 = 1000;

/// Runs a statement, and checks how often the server has planned one.
async fn run_cheaply(s: &Session, sql: &str) {
    let (session, mut notices) = s.overheard().await;
    session
        .run("SET log_min_messages = panic; SET client_min_messages = log; SET log_planner_stats = on")
        .await;
    session.run(sql).await;
    let is_planning = |message: &AsyncMessage| matches!(message, AsyncMessage::Notice(notice) if notice.message() == "PLANNER STATISTICS");
    let planning_ct = std::iter::from_fn(|| notices.try_recv().ok()).filter(is_planning).count();
    assert!((1..500).contains(&planning_ct), "{planning_ct} plannings: {sql}");
}

/// A call of `vtq.enqueue` whose message `n` has the payload `n` and these keys.
fn enqueue(keys: &str, defaults: &str) -> String {
    format!(
        "vtq.enqueue((SELECT jsonb_agg(jsonb_build_object('payload', n, {keys})) FROM generate_series(1, {COUNT}) AS n), '{defaults}')"
    )
}

#[tokio::test]
async fn messages_with_their_own_options_keep_them() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('odd')").await;
    let call =
        enqueue("'queue', ('{q,odd}'::text[])[n % 2 + 1], 'delay', n", r#"{"kind": "k", "max_attempts": 3}"#);

    run_cheaply(&s, &format!("CREATE TABLE sent AS SELECT * FROM {call}")).await;

    let right = "sent AS s JOIN (SELECT 0 AS parity, * FROM vtq.q UNION ALL SELECT 1, * FROM vtq.odd) AS m USING (msg_id)
        WHERE m.parity = s.place % 2 AND m.message = to_jsonb(s.place) AND m.ready_at - m.enqueued_at = s.place * interval '1 s'
            AND m.max_attempts = 3 AND m.headers ->> 'vtq_kind' = 'k' AND s.msg_id = (s.place + 1) / 2";
    assert_eq!(s.count(right).await, COUNT);
    let invalid =
        enqueue("'delay', CASE n WHEN 77 THEN '\"soon\"' ELSE to_jsonb(n) END", r#"{"queue": "q"}"#);
    assert!(s.refusal(&format!("SELECT {invalid}")).await.contains(r#"key "delay" of message 77"#));
}

#[tokio::test]
async fn results_are_requested_and_recorded_together() {
    let s = Session::with_queue("{}").await;
    let results = |state| {
        format!("vtq.results('q', ARRAY(SELECT generate_series(1, {COUNT}))) WHERE state = '{state}'")
    };

    run_cheaply(&s, &format!("SELECT {}", enqueue("'kind', 'k'", r#"{"queue": "q", "keep_result": true}"#)))
        .await;
    assert_eq!(s.count(&results("pending")).await, COUNT);

    run_cheaply(
        &s,
        "SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '1 min', 1000)",
    )
    .await;
    assert_eq!(s.count(&results("done")).await, COUNT);
}

#[tokio::test]
async fn unique_keys_are_checked_together() {
    let s = Session::with_queue("{}").await;
    let call = enqueue("'unique_key', n::text", r#"{"queue": "old", "kind": "k"}"#);
    s.run(&format!("SELECT vtq.create_queue('old'); SELECT {call}")).await;

    run_cheaply(&s, &format!("CREATE TABLE sent AS SELECT * FROM {call}")).await;
    assert_eq!(s.count("sent WHERE outcome = 'skipped' AND msg_id = place").await, COUNT);

    s.run("SELECT vtq.cancel_all('old', '{}', act => 0)").await;
    run_cheaply(&s, "SELECT vtq.undo('old', a.act, 1000) FROM vtq.acts('old') AS a").await;
    run_cheaply(&s, "SELECT vtq.move_all('old', 'q', '{}')").await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q', '1 min', 1000)").await;
    run_cheaply(&s, "SELECT vtq.redrive_all('q', 1000)").await;
    s.run("SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '1 min', 1000)")
        .await;
    run_cheaply(&s, "SELECT vtq.resend('q', ARRAY(SELECT msg_id FROM vtq.q_archive))").await;
    assert_eq!(s.count("vtq.q").await, COUNT);
}

#[tokio::test]
async fn repeated_key_writes_only_its_last_payload() {
    let s = Session::with_queue("{}").await;
    let call = enqueue("'unique_key', (n % 2)::text", r#"{"queue": "q", "on_conflict": "replace"}"#);
    let outcomes = format!(
        "{call} WHERE msg_id = 2 - place % 2 AND outcome = CASE WHEN place > 2 THEN 'replaced' ELSE 'sent' END"
    );

    assert_eq!(s.count(&outcomes).await, COUNT);

    assert_eq!(
        s.values::<i64>("SELECT message::bigint FROM vtq.q ORDER BY msg_id").await,
        [COUNT - 1, COUNT]
    );
    assert!(buffers(&s, &format!("SELECT * FROM {call}")).await < 500);
}

#[tokio::test]
async fn distinct_keys_are_replaced_together() {
    let s = Session::with_queue("{}").await;
    let options = r#"{"queue": "q", "kind": "k", "on_conflict": "replace", "delay": 60}"#;
    s.run(&format!("SELECT {}", enqueue("'unique_key', n::text, 'payload', 0", options))).await;

    run_cheaply(&s, &format!("SELECT {}", enqueue("'unique_key', n::text", options))).await;

    assert_eq!(s.count("vtq.q WHERE message = to_jsonb(msg_id)").await, COUNT);
}

#[tokio::test]
async fn replaced_messages_become_due_in_the_order_of_the_send() {
    let s = Session::with_queue("{}").await;
    for keys in ["{a,b,c}", "{c,b,a}"] {
        s.run(&format!(
            "SELECT vtq.send_batch('q', '{{1,2,3}}', delay => '1 h', unique_keys => '{keys}', on_conflict => 'replace')"
        ))
        .await;
    }

    let due = s.values::<String>("SELECT unique_key FROM vtq.q ORDER BY ready_at, msg_id").await;
    assert_eq!(due, ["c", "b", "a"]);
}

#[tokio::test]
async fn bulk_replace_stores_what_single_replaces_store() {
    let earlier = [
        "SELECT",
        "SELECT vtq.signal('Q', 2, 'go')",
        "SELECT vtq.run_now('Q', 2), vtq.read('Q')",
        "SELECT vtq.request_result('Q', 2)",
        "UPDATE vtq.Q SET expires_at = now() WHERE msg_id = 2",
    ];
    let options = [
        "{}",
        r#"{"delay": "5h", "headers": {"a": 1}}"#,
        r#"{"delay": "5h", "max_wait": "5h"}"#,
        r#"{"visible_at": "2000-01-01T00:00:00Z", "expires_at": "2100-01-01T00:00:00Z"}"#,
    ];
    let message = "jsonb_build_object('payload', n * 10, 'unique_key', n::text)";
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('bulk'), vtq.create_queue('single')").await;
    for (change, given) in earlier.into_iter().flat_map(|change| options.map(|given| (change, given))) {
        let mut stored = Vec::new();
        for (queue, part) in [("bulk", "0"), ("single", "n")] {
            let defaults =
                format!(r#"'{{"queue": "{queue}", "kind": "k", "on_conflict": "replace"}}'::jsonb"#);
            s.run(&format!(
                r#"BEGIN; ALTER SEQUENCE vtq._{queue}_seq RESTART;
                SELECT vtq.enqueue({message} || '{{"payload": 0, "delay": "1h"}}', {defaults}) FROM generate_series(1, 3) AS n"#
            ))
            .await;
            s.run(&change.replace('Q', queue)).await;
            let outcomes = format!(
                "SELECT e.outcome FROM (
                    SELECT jsonb_agg({message}) FROM generate_series(1, 4) AS n GROUP BY {part}::int ORDER BY min(n)
                ) AS p (messages), vtq.enqueue(p.messages, {defaults} || '{given}') AS e"
            );
            let rows = format!(
                "SELECT row(unique_key, message, headers, is_key_free, started_read_ct, expires_at > now(), debounce_until IS NULL,
                    round(extract(epoch FROM ready_at - now()) / 3600), round(extract(epoch FROM vt - now()) / 3600))::text
                FROM vtq.{queue} ORDER BY unique_key, msg_id"
            );
            stored.push((s.values::<String>(&outcomes).await, s.values::<String>(&rows).await));
            s.run("ROLLBACK").await;
        }
        assert_eq!(stored[0], stored[1], "{change}, {given}");
    }
}
