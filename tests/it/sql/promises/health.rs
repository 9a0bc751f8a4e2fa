//! `vtq.health`, and the metrics that it depends on.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::{Session, buffers};

const SEND_TEN: &str = "SELECT vtq.send_batch('q', array_fill('1'::jsonb, ARRAY[10]))";
const FAIL_TEN: &str = r#"SELECT vtq.fail('q', msg_id, read_ct, '{"class": "Timeout", "message": "card 4242"}', '1 h')
    FROM vtq.read('q', '1 h', 10)"#;
const ACK_ALL: &str =
    "SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '1 h', 100)";
const ADD_WORKER: &str = "SET vtq.worker = 'w'; SELECT vtq.wait('q'); RESET vtq.worker";

async fn state(s: &Session) -> String {
    s.value("SELECT state FROM vtq.health('q')").await
}

#[tokio::test]
async fn a_backlog_has_no_worker_until_one_runs_and_again_after_it_is_gone() {
    let s = Session::with_queue("{}").await;
    assert_eq!(state(&s).await, "healthy");

    s.run(SEND_TEN).await;
    assert_eq!(state(&s).await, "no_worker");

    s.run(ADD_WORKER).await;
    assert_eq!(state(&s).await, "healthy");

    // The lease of a crashed worker is not a sign of a consumer.
    s.run("SELECT vtq.read('q', '1 h', 1); UPDATE vtq.q SET holder = 1 WHERE read_ct = 1").await;
    s.run("UPDATE vtq._worker SET heartbeat_at = now() - interval '3 min'").await;
    let health = s.row("SELECT state, worker_ct, since <= now() AS has_since FROM vtq.health('q')").await;
    assert_eq!(health, json!({"state": "no_worker", "worker_ct": 0, "has_since": true}));

    // An idle worker with a long poll interval sends no heartbeat between two polls.
    s.run("UPDATE vtq._worker SET version = '0.8.0', poll_interval = '1 h'").await;
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn sql_consumers_count_as_workers_with_or_without_a_name() {
    for activity in [
        "SET vtq.worker = 'till'; SELECT vtq.release('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q')",
        "SELECT vtq.read('q', '1 h')",
        "SELECT vtq.ack('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q')",
        "BEGIN; SELECT vtq.read('q')",
    ] {
        let s = Session::with_queue("{}").await;
        s.run(SEND_TEN).await;
        let consumer = s.another().await;

        consumer.run(activity).await;

        assert_eq!(state(&s).await, "healthy", "{activity}");
    }
}

#[tokio::test]
async fn a_pause_is_reported_with_its_start_and_reason() {
    let s = Session::with_queue("{}").await;
    s.run(SEND_TEN).await;

    s.run("SELECT vtq.pause('q', 'migration')").await;

    let sql =
        "SELECT state, detail, since = (SELECT paused_at FROM vtq._queue) AS is_start FROM vtq.health('q')";
    assert_eq!(s.row(sql).await, json!({"state": "paused", "detail": "migration", "is_start": true}));
}

#[tokio::test]
async fn a_queue_of_sql_workers_is_failing_until_its_messages_succeed() {
    for options in ["{}", r#"{"on_ack": "delete"}"#] {
        let s = Session::with_queue(options).await;
        s.run(&format!("{SEND_TEN}; {FAIL_TEN}")).await;

        let health = s.row("SELECT state, detail, last_error_class, last_error FROM vtq.health('q')").await;
        let failing = json!({"state": "failing", "detail": "10 of the last 10 attempts failed",
            "last_error_class": "Timeout", "last_error": "Timeout: card 4242"});
        assert_eq!(health, failing, "{options}");

        s.run(&format!("SELECT vtq.run_now('q', msg_id) FROM vtq.q; {ACK_ALL}")).await;
        assert_eq!(state(&s).await, "healthy", "{options}");
    }
}

#[tokio::test]
async fn failures_among_more_successes_are_healthy() {
    for options in ["{}", r#"{"on_ack": "delete"}"#] {
        let s = Session::with_queue(options).await;

        s.run(&format!("{SEND_TEN}; {FAIL_TEN}; {SEND_TEN}; {SEND_TEN}")).await;
        s.run(ACK_ALL).await;

        assert_eq!(state(&s).await, "healthy", "{options}");
    }
}

#[tokio::test]
async fn successes_in_the_overflow_partition_count() {
    let s = Session::new().await;
    s.run(r#"SELECT vtq.create_queue('q', '{"auto_ddl": false}')"#).await;

    s.run(&format!("{SEND_TEN}; {FAIL_TEN}; {SEND_TEN}; {SEND_TEN}")).await;
    s.run(ACK_ALL).await;

    assert_eq!(s.count(r#"vtq."_q.overflow""#).await, 20);
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn old_successes_do_not_hide_the_failures_that_workers_report() {
    let s = Session::with_queue(r#"{"on_ack": "delete"}"#).await;
    s.run(&format!("{SEND_TEN}; {FAIL_TEN}; {SEND_TEN}; {SEND_TEN}")).await;
    s.run(ACK_ALL).await;

    s.run(
        "INSERT INTO vtq._figure VALUES
            ('q', 1, date_trunc('minute', now()) - interval '1 hour', 20, 0, 0, '{}', 0, '{}', 0),
            ('q', 1, date_trunc('minute', now()), 0, 10, 0, '{}', 0, '{}', 0)",
    )
    .await;

    assert_eq!(state(&s).await, "failing");
}

#[tokio::test]
async fn a_long_outage_is_failing_since_its_first_failure() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{SEND_TEN}; {FAIL_TEN}; {SEND_TEN}; {FAIL_TEN}")).await;

    s.run("UPDATE vtq.q_attempts SET ended_at = now() - msg_id * interval '3 min' WHERE msg_id <= 10").await;

    let sql = "SELECT since = (SELECT min(ended_at) FROM vtq.q_attempts) FROM vtq.health('q')";
    assert!(s.value::<bool>(sql).await);
}

#[tokio::test]
async fn an_open_breaker_is_reported_with_its_start_and_the_last_error() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{SEND_TEN}; {FAIL_TEN}; {ADD_WORKER}")).await;

    s.run(r#"UPDATE vtq._worker SET open_breakers = '{"q": "2026-01-02T03:04:05Z"}'"#).await;

    let sql = "SELECT state, since = '2026-01-02T03:04:05Z' AS is_start, last_error FROM vtq.health('q')";
    let open = json!({"state": "breaker_open", "is_start": true, "last_error": "Timeout: card 4242"});
    assert_eq!(s.row(sql).await, open);

    s.run("SELECT vtq.send('q', '1'); SELECT vtq.dead_letter('q', msg_id, read_ct, 'by_operator') FROM vtq.read('q')").await;
    let finding: String =
        s.value("SELECT d::text FROM vtq.doctor() AS d WHERE remedy LIKE '%the breaker closes%'").await;
    assert!(
        finding.contains("being dead-lettered: 1 so far") && finding.contains("vtq pause q"),
        "{finding}"
    );
}

#[tokio::test]
async fn old_or_expiring_messages_mean_that_the_workers_are_falling_behind() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{SEND_TEN}; {ADD_WORKER}")).await;
    let health = async || s.row("SELECT state, expired_ct FROM vtq.health('q')").await;

    s.run("UPDATE vtq.q SET ready_at = now() - interval '6 min', vt = now() - interval '6 min'").await;
    assert_eq!(health().await, json!({"state": "falling_behind", "expired_ct": 0}));

    s.run("UPDATE vtq.q SET expires_at = now()").await;
    assert_eq!(health().await, json!({"state": "falling_behind", "expired_ct": 10}));

    s.run("SELECT vtq.sweep('q')").await;
    assert_eq!(health().await, json!({"state": "falling_behind", "expired_ct": 10}));

    s.run("UPDATE vtq.q_dlq SET dead_lettered_at = now() - interval '6 min', expires_at = now() - interval '7 min'").await;
    assert_eq!(health().await, json!({"state": "healthy", "expired_ct": 0}));
}

#[tokio::test]
async fn an_unreadable_queue_has_no_counts_and_hides_no_other_queue() {
    let s = Session::new().await;
    s.run("SELECT vtq.create_queue(q) FROM unnest('{a,b,c,d,e}'::text[]) AS q").await;
    s.run("SELECT vtq.pause('b'); DROP TABLE vtq.b_dlq; DROP TABLE vtq.c_archive").await;
    let locker = s.another().await;
    locker.run("BEGIN; LOCK TABLE vtq.d").await;

    let rows = s.rows("SELECT state, detail IS NOT NULL AS has_detail, worker_ct FROM vtq.health()").await;

    let healthy = json!({"state": "healthy", "has_detail": true, "worker_ct": 0});
    let unreadable = json!({"state": "unreadable", "has_detail": true, "worker_ct": null});
    assert_eq!(rows, json!([healthy, unreadable, unreadable, unreadable, healthy]));
    let paused = "SELECT queue_name FROM vtq.metrics_all() WHERE paused_until IS NOT NULL";
    assert_eq!(s.values::<String>(paused).await, ["b"]);
    assert_eq!(s.code("SELECT vtq.health('typo')").await, "VT001");
}

#[tokio::test]
async fn every_role_that_may_read_metrics_may_read_health() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{SEND_TEN}; {FAIL_TEN}")).await;
    for (purpose, expected) in
        [("read", "failing"), ("operate", "failing"), ("work", "failing"), ("send", "unreadable")]
    {
        let role = Role::create(&s, purpose).await;

        s.run(&format!(
            "SELECT vtq.grant('q', '{0}', '{purpose}'); SET SESSION AUTHORIZATION {0}",
            role.name()
        ))
        .await;

        assert_eq!(state(&s).await, expected, "{purpose}");
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn due_keyed_messages_are_ready_with_their_age_before_any_read() {
    for (keys, ready) in [
        ("group_key => 'g' || n", 6),
        ("group_key => 'g' || n % 2", 2),
        ("exclusive_key => 'x' || n % 2", 4),
        ("unique_key => 'u' || n", 6),
        ("unique_key => 'u' || n % 3, on_conflict => 'replace', group_key => 'g' || n % 3", 3),
        ("group_key => 'g' || n, delay => (n % 2) * interval '1 day'", 3),
    ] {
        let s = Session::with_queue(r#"{"exclusive_limit": 2}"#).await;
        s.run(&format!("SELECT vtq.send('q', '1', {keys}) FROM generate_series(1, 6) AS n")).await;
        s.run(
            "UPDATE vtq.q SET arrives_at = arrives_at - interval '1 h', ready_at = ready_at - interval '1 h',
                vt = vt - interval '1 h'",
        )
        .await;

        let sql = "SELECT ready, ready + waiting AS total, oldest_ready_age >= '1 h' AS is_old FROM vtq.metrics('q')";
        assert_eq!(
            s.row(sql).await,
            json!({"ready": ready, "total": s.count("vtq.q").await, "is_old": true}),
            "{keys}"
        );
        assert_eq!(state(&s).await, "no_worker", "{keys}");
        assert_eq!(s.read(100).await.len(), ready, "{keys}");
    }
}

#[tokio::test]
async fn a_keyed_message_is_ready_only_if_its_key_has_a_free_slot() {
    let s = Session::with_queue(r#"{"group_on_dead": "pause"}"#).await;
    let send =
        "SELECT vtq.send('q', '1', group_key => g) FROM unnest('{running,lapsed,paused}'::text[]) AS g";
    s.run(&format!("{send}; SELECT vtq.read('q', '1 h', 3); SELECT vtq.dead_letter('q', 3, 1); {send}"))
        .await;
    s.make_visible(2).await;

    let counts = s.row("SELECT ready, in_flight, waiting FROM vtq.metrics('q')").await;

    assert_eq!(counts, json!({"ready": 1, "in_flight": 1, "waiting": 3}));
}

#[tokio::test]
async fn expired_keyed_messages_are_counted_and_swept_before_any_read() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g'), vtq.send('q', '2', exclusive_key => 'x')").await;
    s.run("UPDATE vtq.q SET expires_at = now()").await;
    let counts = async || s.row("SELECT ready, expired, dead FROM vtq.metrics('q')").await;
    assert_eq!(counts().await, json!({"ready": 0, "expired": 2, "dead": 0}));

    s.run("SELECT vtq.sweep('q')").await;

    assert_eq!(counts().await, json!({"ready": 0, "expired": 0, "dead": 2}));
}

#[tokio::test]
async fn a_large_keyed_backlog_is_counted_without_reading_all_of_it() {
    let s = Session::with_queue("{}").await;
    let insert = |key: &str, count: u32| {
        format!(
            "INSERT INTO vtq.q (message, ready_at, vt, group_key, lane, arrives_at)
            SELECT '1', 'infinity', 'infinity', {key}, 'g:' || {key}, now() FROM generate_series(1, {count}) AS n"
        )
    };
    s.run(&insert("'big'", 15_000)).await;
    s.run(&insert("n", 3)).await;
    assert_eq!(s.value::<i64>("SELECT ready FROM vtq.metrics('q')").await, 4);
    let before = buffers(&s, "SELECT vtq.health('q')").await;

    s.run(&insert("'big'", 15_000)).await;
    let after = buffers(&s, "SELECT vtq.health('q')").await;
    assert!(after < before * 3 / 2, "{before} buffers, then {after} for twice the messages");

    s.run(&format!("TRUNCATE vtq.q; {}", insert("n", 20_000))).await;
    let estimate = s.value::<i64>("SELECT ready FROM vtq.metrics('q') WHERE estimated").await;
    assert!((15_000..25_000).contains(&estimate), "{estimate}");
}

#[tokio::test]
async fn pgmq_metrics_count_due_keyed_messages_as_visible() {
    let s = Session::with_queue("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;

    s.run("SELECT vtq.send('q', '1', group_key => 'g' || n % 2) FROM generate_series(1, 5) AS n").await;

    let counts = s.row("SELECT queue_length, queue_visible_length FROM pgmq.metrics_all()").await;
    assert_eq!(counts, json!({"queue_length": 5, "queue_visible_length": 2}));
    assert_eq!(s.count("pgmq.read('q', 30, 9)").await, 2);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn failures_count_only_until_their_jobs_advance() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send_batch('q', '{1,2,3,4,5,6}');
        SELECT vtq.step_save('q', msg_id, read_ct, 'first', '1'), vtq.fail('q', msg_id, read_ct, '429', '0') FROM vtq.read('q', qty => 6);
        SELECT vtq.read('q', '1 h', 6)",
    )
    .await;
    assert_eq!(s.value::<String>("SELECT state FROM vtq.health('q')").await, "failing");

    s.run("SELECT vtq.step_save('q', n, 2, 'second', '1') FROM generate_series(1, 6) AS n").await;

    assert_eq!(s.value::<String>("SELECT state FROM vtq.health('q')").await, "healthy");
}
