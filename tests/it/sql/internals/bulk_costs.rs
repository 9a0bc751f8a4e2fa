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
