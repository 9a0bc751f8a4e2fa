//! A worker's failures in one call: each goes to its verb, and one that is refused stops no other.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// A queue with three messages in flight.
async fn in_flight() -> Session {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.read('q', qty => 3)").await;
    s
}

/// Puts off message 3, sets aside 1 and fails 2; returns the outcome and the refusal's code of each.
async fn settle(s: &Session) -> Value {
    s.value(
        r#"SELECT jsonb_agg(jsonb_build_array(outcome, refusal_code) ORDER BY place) FROM vtq._fail_many('q', '[
            {"msg_id": 3, "read_ct": 1, "verb": "defer", "wait": 60},
            {"msg_id": 1, "read_ct": 1, "verb": "dead_letter", "reason": "permanent_failure"},
            {"msg_id": 2, "read_ct": 1, "verb": "fail"}
        ]', false, NULL)"#,
    )
    .await
}

#[tokio::test]
async fn results_are_in_input_order_and_a_repeated_call_returns_the_same() {
    let s = in_flight().await;
    let expected = json!([["deferred", null], ["dead", null], ["retry", null]]);

    assert_eq!(settle(&s).await, expected);
    assert_eq!(settle(&s).await, expected);
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q_attempts").await, 3);
}

#[tokio::test]
async fn message_that_cannot_be_dead_lettered_or_retried_blocks_no_other() {
    let s = in_flight().await;
    s.run(
        "CREATE FUNCTION public.guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not this one'; END $$;
        CREATE TRIGGER guard BEFORE UPDATE OR DELETE ON vtq.q FOR EACH ROW WHEN (OLD.msg_id = 1) EXECUTE FUNCTION guard()",
    )
    .await;

    assert_eq!(settle(&s).await, json!([["deferred", null], [null, "VT004"], ["retry", null]]));
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q_attempts WHERE msg_id = 1").await, 0);
}

/// As from a row security policy, or for a role without the right to add dead letters.
#[tokio::test]
async fn missing_dead_letter_privilege_blocks_no_other_failure() {
    let s = in_flight().await;
    s.run(
        "CREATE FUNCTION public.deny() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE insufficient_privilege; END $$;
        CREATE TRIGGER deny BEFORE INSERT ON vtq.q_dlq FOR EACH ROW EXECUTE FUNCTION deny()",
    )
    .await;

    assert_eq!(settle(&s).await, json!([["deferred", null], [null, "42501"], ["retry", null]]));
}

/// Fails the messages 1 to `count` in one call, and returns their outcomes.
async fn fail_all(s: &Session, count: usize) -> Vec<String> {
    s.values(&format!(
        "SELECT outcome FROM vtq._fail_many('q', (
            SELECT jsonb_agg(jsonb_build_object('msg_id', n, 'read_ct', 1, 'verb', 'fail', 'error', 'error ' || n))
            FROM generate_series(1, {count}) AS n
        ), false, NULL) ORDER BY place"
    ))
    .await
}

#[tokio::test]
async fn a_batch_writes_each_table_once_and_keeps_each_error_and_policy() {
    let s = Session::with_queue(r#"{"backoff": {"kind": "fixed", "base": 60, "jitter": "none"}}"#).await;
    s.run(
        r#"SELECT vtq.send('q', to_jsonb(n), max_attempts => CASE WHEN n % 4 = 0 THEN 1 END,
            policy => CASE WHEN n % 4 = 1 THEN '{"backoff": {"base": 600}}'::jsonb END) FROM generate_series(1, 100) AS n;
        SELECT vtq.read('q', qty => 100);
        CREATE TABLE public.statement (name text);
        CREATE FUNCTION public.log() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO public.statement VALUES (TG_TABLE_NAME || ' ' || TG_OP); RETURN NULL; END $$;
        CREATE TRIGGER log AFTER UPDATE OR DELETE ON vtq.q EXECUTE FUNCTION public.log();
        CREATE TRIGGER log AFTER INSERT ON vtq.q_attempts EXECUTE FUNCTION public.log();
        CREATE TRIGGER log AFTER INSERT ON vtq.q_dlq EXECUTE FUNCTION public.log()"#,
    )
    .await;

    assert_eq!(fail_all(&s, 100).await, ["retry", "retry", "retry", "dead"].repeat(25));

    assert_eq!(
        s.values::<String>(r#"SELECT name FROM public.statement ORDER BY name COLLATE "C""#).await,
        ["q DELETE", "q UPDATE", "q_attempts INSERT", "q_dlq INSERT"]
    );
    let as_expected = "SELECT count(*) FROM vtq.q_attempts WHERE error_message = 'error ' || msg_id
        AND vt - ended_at IS NOT DISTINCT FROM (ARRAY[NULL, '10 min', '1 min', '1 min']::interval[])[msg_id % 4 + 1]";
    assert_eq!(s.value::<i64>(as_expected).await, 100);
}

#[tokio::test]
async fn a_large_batch_with_a_rejected_failure_changes_nothing() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', to_jsonb(n)) FROM generate_series(1, 33) AS n; SELECT vtq.read('q', qty => 33);
        ALTER TABLE vtq.q_attempts ADD CHECK (msg_id <> 7)",
    )
    .await;

    assert_eq!(fail_all(&s, 33).await, Vec::<String>::new());
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q_attempts").await, 0);
}

#[tokio::test]
async fn back_off_waits_for_the_longer_delay_but_leaves_time_before_a_deadline() {
    let options = r#"{"max_attempts": 2, "backoff": {"kind": "fixed", "base": 600, "jitter": "none"}}"#;
    let s = Session::with_queue(options).await;
    s.run(
        "SELECT vtq.send_batch('q', '{1,2}');
        SELECT vtq.send('q', '0', expires_at => now() + '601 s') FROM generate_series(3, 4);
        SELECT vtq.send('q', '5', max_attempts => 1);
        SELECT vtq.read('q', qty => 5)",
    )
    .await;
    let deliveries: Value = (1..)
        .zip([60, 3600, 90, 700, 60])
        .map(|(id, wait)| json!({"msg_id": id, "read_ct": 1, "verb": "back_off", "wait": wait, "error": "busy"}))
        .collect();
    let back_off = format!(
        "SELECT concat_ws(' ', f.outcome, a.vt - a.ended_at)
        FROM vtq._fail_many('q', '{deliveries}', false, NULL) AS f
        LEFT JOIN vtq.q_attempts AS a ON a.msg_id = f.place
        ORDER BY f.place"
    );

    assert_eq!(s.values::<String>(&back_off).await, ["retry", "retry", "retry", "dead", "dead"]);

    let repeated = s.values::<String>(&back_off).await;
    assert_eq!(repeated, ["retry 00:10:00", "retry 01:00:00", "retry 00:01:30", "dead", "dead"]);
}

/// Throttles every message that is in flight, with the wait in its payload. Returns the outcomes.
async fn throttle_all(s: &Session) -> Vec<String> {
    s.values(
        "SELECT f.outcome
        FROM vtq._fail_many('q', (
            SELECT jsonb_agg(jsonb_build_object(
                'msg_id', msg_id, 'read_ct', read_ct, 'verb', 'throttle', 'wait', message,
                'error', jsonb_build_object('class', 'HTTP 429', 'message', 'slow down')
            ) ORDER BY msg_id)
            FROM vtq.q
        ), false, NULL) AS f
        ORDER BY f.place",
    )
    .await
}

#[tokio::test]
async fn throttle_uses_no_attempt_and_waits_for_the_default_backoff_of_the_read_ct() {
    let s = Session::with_queue(r#"{"max_attempts": 1, "backoff": {"kind": "fixed", "base": 0.001}}"#).await;
    s.run(
        "SELECT vtq.send_batch('q', ARRAY['null', '1', 'null', '3600']::jsonb[]);
        UPDATE vtq.q SET read_ct = n, refunded_ct = n FROM (VALUES (2, 3), (3, 200)) AS v (id, n) WHERE msg_id = id;
        SELECT vtq.read('q', qty => 4)",
    )
    .await;

    for _repeated in [false, true] {
        assert_eq!(throttle_all(&s).await, ["retry"; 4]);
        assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q WHERE refunded_ct = read_ct").await, 4);
    }

    let delays = "SELECT extract(epoch FROM vt - ended_at)::float8 FROM vtq.q_attempts ORDER BY msg_id";
    let delays = s.values::<f64>(delays).await;
    let ranges = [4.25..=5.75, 34.0..=46.0, 255.0..=300.0, 3600.0..=3600.0];
    assert!(ranges.iter().enumerate().all(|(at, range)| range.contains(&delays[at])), "{delays:?}");
}

#[tokio::test]
async fn throttle_respects_both_deadlines() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '700', expires_at => now() + '600 s');
        SELECT vtq.send('q', '700', retry_until => now() + '600 s');
        SELECT vtq.send('q', '1', retry_until => now() + '200 s');
        SELECT vtq.send('q', 'null', expires_at => now() + '200 s');
        UPDATE vtq.q SET read_ct = 200, refunded_ct = 200 WHERE msg_id >= 3;
        SELECT vtq.read('q', qty => 4)",
    )
    .await;

    assert_eq!(throttle_all(&s).await, ["dead", "dead", "retry", "retry"]);

    let letters = "SELECT concat_ws(', ', headers #>> '{vtq_dead_letter,reason}', headers #>> '{vtq_dead_letter,error_class}')
        FROM vtq.q_dlq";
    assert_eq!(s.values::<String>(letters).await, ["expired, HTTP 429"; 2]);
}

#[tokio::test]
async fn retried_dead_letter_that_is_throttled_has_failed_again() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '600'); SELECT vtq.read('q'); SELECT vtq.dead_letter('q', 1, 1)").await;
    let outcome = "SELECT concat_ws(', ', outcome, error_class) FROM vtq._retry_outcomes('q', '{1}')";
    s.run("SELECT vtq.redrive('q', 1)").await;
    assert_eq!(s.value::<String>(outcome).await, "waiting");

    s.read(1).await;
    throttle_all(&s).await;

    assert_eq!(s.value::<String>(outcome).await, "failed, HTTP 429");
}

#[tokio::test]
async fn queue_whose_deliveries_are_all_throttled_is_failing() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '600') FROM generate_series(1, 50); SELECT vtq.read('q', qty => 50)").await;

    throttle_all(&s).await;

    assert_eq!(s.value::<String>("SELECT state FROM vtq.health('q')").await, "failing");
}

#[tokio::test]
async fn a_lease_that_is_listed_twice_is_recorded_once() {
    let s = in_flight().await;
    let delivery = r#"{"msg_id": 1, "read_ct": 1, "verb": "defer", "wait": 60}"#;

    let sql = format!("SELECT outcome FROM vtq._fail_many('q', '[{delivery}, {delivery}]', false, NULL)");

    assert_eq!(s.values::<String>(&sql).await, ["deferred", "deferred"]);
    assert_eq!(s.value::<i32>("SELECT refunded_ct FROM vtq.q WHERE msg_id = 1").await, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn unknown_kind_is_recognized_by_its_code_and_is_not_an_error() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    let deferral = r#"[{"msg_id": 1, "read_ct": 1, "verb": "defer", "wait": 60, "reason": "any", "lacks_handler": true}]"#;
    s.run(&format!("SELECT vtq._fail_many('q', '{deferral}', false, NULL)")).await;

    assert_eq!(
        s.count(r#"vtq.find('q', '{"wait_reason": "unknown_kind"}') WHERE error_code IS NULL"#).await,
        1
    );
    assert_eq!(s.count("vtq.metrics('q') WHERE last_error_class IS NULL").await, 1);
}
