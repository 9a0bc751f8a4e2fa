//! What workers hand in, and what the figures make of it.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Workers that have done so many messages of `q`, and handed that in under these turns.
async fn flush(s: &Session, worker: &str, turn: i32, done: i64, counted_for: &str) {
    s.run(&format!(
        "SELECT vtq._hand_in('{worker}', {turn}, '{counted_for}', jsonb_build_array(jsonb_build_object(
            'queue', 'q', 'done_ct', {done}, 'failed_ct', 1, 'dead_ct', 0, 'waited', '{{0, {done}}}'::bigint[], 'waited_for', 0.5,
            'ran', array_fill(0, ARRAY[52]) || {done}, 'ran_for', {done}), '{{\"queue\": \"gone\", \"done_ct\": 1}}'::jsonb))"
    ))
    .await;
}

#[tokio::test]
async fn workers_add_to_one_row_and_a_repeated_flush_adds_nothing() {
    let s = Session::with_queue("{}").await;
    s.stay_within("1 h", "10 s").await;

    for (worker, turn, done) in [("a", 1, 3), ("b", 1, 4), ("a", 1, 3), ("a", 2, 5), ("a", 1, 3)] {
        flush(&s, worker, turn, done, "0 s").await;
    }

    let hour = "SELECT f.done_ct, f.failed_ct, f.dead_ct, f.run_p50 BETWEEN '0.9 s' AND '1 s' AS is_a_second, f.estimated
        FROM vtq.figures('q', step => '1 h') AS f";
    let told =
        json!([{"done_ct": 12, "failed_ct": 3, "dead_ct": 0, "is_a_second": true, "estimated": false}]);
    assert_eq!(s.rows(hour).await, told);
    let rows = "SELECT f.minutes, f.done_ct, f.ran_for, f.waited FROM vtq._figure AS f WHERE f.minutes <> 1 ORDER BY 1";
    let row = |minutes| json!({"minutes": minutes, "done_ct": 12, "ran_for": 12, "waited": [0, 12]});
    assert_eq!(s.rows(rows).await, json!([row(0), row(60)]));
}

#[tokio::test]
async fn idle_steps_are_listed_and_older_days_have_hourly_steps() {
    let s = Session::with_queue("{}").await;
    // Half of the time back lies the minute that it is about.
    for (turn, counted_for) in [(1, "0 s"), (2, "10 min"), (3, "5 days")] {
        flush(&s, "a", turn, 2, counted_for).await;
    }

    let sums = |question: &str| {
        format!("SELECT count(*) AS steps, sum(f.done_ct) AS done FROM vtq.figures('q'{question}) AS f")
    };
    assert_eq!(s.rows(&sums("")).await, json!([{"steps": 60, "done": 4}]));
    // A minute that begins between the caller's look at the clock and the function's adds a step.
    s.stay_within("1 min", "10 s").await;
    let day = ", clock_timestamp() - interval '1 day'";
    assert_eq!(s.rows(&sums(&format!("{day}, '30 min'"))).await, json!([{"steps": 48, "done": 4}]));
    let week = ", clock_timestamp() - interval '7 days'";
    assert_eq!(s.rows(&sums(&format!("{week}, '7 days'"))).await, json!([{"steps": 1, "done": 6}]));

    for (question, refusal) in [
        (
            format!("{week}, '90 min'"),
            "step 01:30:00 is not allowed: it must be a whole number of hours when since is more than a day ago",
        ),
        (", NULL, '90 s'".into(), "step 00:01:30 is not allowed: it must be a whole number of minutes"),
        (", NULL, '9 days'".into(), "step 9 days is not allowed: it must be from 00:01:00 to 8 days"),
    ] {
        assert_eq!(s.refusal(&sums(&question)).await, format!("22023 {refusal}"));
    }
    assert_eq!(s.code("SELECT * FROM vtq.figures('qq')").await, "VT001");
}

#[tokio::test]
async fn maintenance_removes_old_statistics_and_drop_queue_removes_all() {
    let s = Session::with_queue("{}").await;
    for (turn, counted_for) in [(1, "0 s"), (2, "50 h"), (3, "20 days")] {
        flush(&s, "a", turn, 2, counted_for).await;
    }
    assert_eq!(s.count("vtq._figure").await, 7);

    s.run("SELECT vtq.maintain('q')").await;

    let left = s
        .values::<String>("SELECT minutes || ' ' || done_ct FROM vtq._figure ORDER BY minutes, began_at")
        .await;
    assert_eq!(left, ["0 6", "1 2", "60 2", "60 2"]);
    s.run("SELECT vtq.drop_queue('q')").await;
    assert_eq!(s.count("vtq._figure").await, 0);
}

#[tokio::test]
async fn statistics_of_sql_workers_come_from_the_archive() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(
        "SELECT vtq.create_queue('gone', '{\"on_ack\": \"delete\"}');
        SELECT vtq.send_batch('q', ARRAY(SELECT to_jsonb(i) FROM generate_series(1, 30) AS i));
        SELECT vtq.ack('q', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('q', qty => 29) AS r;
        SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no') FROM vtq.read('q') AS r",
    )
    .await;

    let all =
        "SELECT sum(f.done_ct) AS done, sum(f.dead_ct) AS dead, count(f.run_p95) AS timed, count(*) AS steps
        FROM vtq.figures('q') AS f";
    let told = s.rows(all).await;

    assert_eq!((&told[0]["done"], &told[0]["dead"], &told[0]["steps"]), (&json!(29), &json!(1), &json!(60)));
    assert!(told[0]["timed"].as_i64() > Some(0), "{told}");
    assert_eq!(s.rows("SELECT * FROM vtq.figures('gone')").await, json!([]));
}

#[tokio::test]
async fn work_grant_allows_flushing_and_read_grant_allows_reading() {
    let s = Session::with_queue("{}").await;
    let (worker, reader) = (Role::create(&s, "worker").await, Role::create(&s, "reader").await);
    s.run(&format!(
        "SELECT vtq.grant('q', '{}', 'work'); SELECT vtq.grant('q', '{}', 'read')",
        worker.name(),
        reader.name()
    ))
    .await;
    let as_role = async |role: &Role| {
        let session = s.another().await;
        session.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
        session
    };

    flush(&as_role(&worker).await, "a", 1, 3, "0 s").await;

    let reading = as_role(&reader).await;
    assert_eq!(reading.value::<i64>("SELECT sum(done_ct)::bigint FROM vtq.figures('q')").await, 3);
    assert_eq!(reading.code("SELECT vtq._hand_in('b', 1, '0 s', '[]')").await, "42501");
    worker.drop(&s).await;
    reader.drop(&s).await;
}

#[tokio::test]
async fn frequent_failures_are_estimated_and_rare_ones_are_counted() {
    let s = Session::with_queue("{}").await;
    s.run(
        "INSERT INTO vtq.q_attempts (msg_id, read_ct, attempt, started_at, ended_at, outcome, error_message)
        SELECT n, 1, 1, at, at, 'failed', repeat('x', 100)
        FROM generate_series(1, 120000) AS n,
            LATERAL (SELECT now() - CASE WHEN n > 7 THEN interval '5 h' ELSE interval '5 min' END AS at) AS t",
    )
    .await;
    let within = async |length: &str| {
        let columns = "sum(f.dead_ct) AS dead, bool_and(f.estimated) AS estimated";
        s.row(&format!("SELECT {columns} FROM vtq.figures('q', now() - interval '{length}') AS f")).await
    };

    let (hour, day) = (within("1 h").await, within("1 day").await);

    assert_eq!(hour, json!({"dead": 7, "estimated": false}));
    assert_eq!(day["estimated"], true);
    assert!((100_000..140_000).contains(&day["dead"].as_i64().unwrap()), "{day}");
}
