//! A queue can declare a range of priorities.

use serde_json::{Value, json};

use crate::sql::history::{after, drain};
use crate::sql::session::Session;

const RANGE: &str = r#"{"priorities": "100..-100"}"#;

/// Sends one message for each priority from -100 to 100, in a mixed order. Its payload is its priority, `p`.
fn send_all(arguments: &str) -> String {
    format!(
        "SELECT vtq.send('q', to_jsonb(p), priority => p {arguments})
        FROM generate_series(0, 200) AS n, LATERAL (SELECT n * 37 % 201 - 100) AS mixed (p)"
    )
}

fn joined(numbers: impl Iterator<Item = i32>) -> String {
    numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}

async fn shown(s: &Session) -> Value {
    s.value("SELECT value FROM vtq.settings('q') WHERE option = 'priorities'").await
}

#[tokio::test]
async fn messages_run_in_the_order_of_the_range() {
    let retry_all = "SELECT vtq.fail('q', msg_id, read_ct, retry_after => '0') FROM vtq.read('q', qty => 1000) ORDER BY random()";
    // Each read admits only some of the groups.
    let admit = &["SELECT vtq.release('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q')"; 10].join(";");
    let descending = joined((-100..=100).rev());
    let cases = [
        (RANGE, "", "SELECT", &descending),
        (r#"{"priorities": "-100..100"}"#, "", "SELECT", &joined(-100..=100)),
        (RANGE, "", retry_all, &descending),
        (RANGE, ", group_key => p::text", admit, &descending),
        (RANGE, ", unique_key => p::text", "SELECT", &descending),
    ];
    for (options, arguments, step, expected) in cases {
        let s = after(options, &[&send_all(arguments), step]).await;

        assert_eq!(&drain(&s, "q").await, expected, "{options}{arguments}: {step}");
    }
}

#[tokio::test]
async fn aged_messages_of_a_range_run_first() {
    let age = "UPDATE vtq.q SET ready_at = now() + priority * interval '1 h', vt = now() + priority * interval '1 h'
        WHERE priority IN (-7, -90)";
    let s = after(RANGE, &[&send_all(""), age]).await;
    s.lead_with_aged().await;

    let others = (-100..=100).rev().filter(|p| ![-7, -90].contains(p));
    assert_eq!(drain(&s, "q").await, joined([-90, -7].into_iter().chain(others)));
}

#[tokio::test]
async fn a_range_keeps_its_order_under_an_old_snapshot() {
    let s = Session::with_queue(RANGE).await;
    let holder = s.another().await;
    holder.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run(
        "INSERT INTO vtq.q (message, priority) SELECT '0', n % 201 - 100 FROM generate_series(1, 10000) AS n",
    )
    .await;
    s.run("DELETE FROM vtq.q").await;
    s.read(1).await;
    assert_eq!(s.count("vtq._low_water").await, 1);

    s.run(&send_all("")).await;

    assert_eq!(
        s.value::<i64>("SELECT count(*) FROM vtq.metrics('q') WHERE oldest_ready_age IS NOT NULL").await,
        1
    );
    assert_eq!(drain(&s, "q").await, joined((-100..=100).rev()));
}

#[tokio::test]
async fn read_positions_keep_their_places_in_a_range() {
    let s = after(
        RANGE,
        &["SELECT vtq.send('q', '1', priority => p) FROM unnest('{7,7,0,-15,-15}'::int[]) AS p"],
    )
    .await;
    let read = "SELECT r.msg_id
        FROM (
            SELECT array_agg(m.ready_at ORDER BY p DESC) AS times, array_agg(m.msg_id ORDER BY p DESC) AS ids
            FROM generate_series(-100, 100) AS p LEFT JOIN vtq.q AS m ON m.priority = p AND m.msg_id IN (1, 4)
        ) AS positions,
        vtq.read('q', qty => 9, after_ready_at => times, after_msg_id => ids) AS r";

    assert_eq!(s.values::<i64>(read).await, [2, 3, 5]);
}

#[tokio::test]
async fn a_sweep_finds_expired_messages_and_stalled_lanes_in_a_range() {
    let s = after(
        RANGE,
        &[
            "SELECT vtq.send_batch('q', '{1,2}', group_keys => '{g,g}', priority => -33); SELECT vtq.read('q')",
            "SELECT vtq.send('q', '3', priority => 44); UPDATE vtq.q SET expires_at = now() WHERE priority = 44",
            "DELETE FROM vtq.q WHERE message = '1'",
        ],
    )
    .await;

    assert_eq!(s.value::<i64>("SELECT dead FROM vtq.sweep('q')").await, 1);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.peek('q')").await, [2]);
}

#[tokio::test]
async fn people_see_a_range_and_programs_get_a_list() {
    let levels = json!((-100..=100).rev().collect::<Vec<_>>());
    for declared in [json!("100..-100"), json!(" 100 .. -100 "), levels.clone()] {
        let s = Session::with_queue(&json!({"priorities": declared}).to_string()).await;

        assert_eq!(shown(&s).await, "100..-100");
        assert_eq!(s.value::<Value>("SELECT vtq.queue_options('q') -> 'priorities'").await, levels);
        assert!(!s.value::<bool>(&format!("SELECT vtq.create_queue('q', '{RANGE}')")).await);
        let conflict = s.refusal(r#"SELECT vtq.create_queue('q', '{"priorities": "0..99"}')"#).await;
        assert!(conflict.contains(r#"priorities is "100..-100", but "0..99" was requested"#), "{conflict}");
    }
}

#[tokio::test]
async fn a_range_has_up_to_256_consecutive_smallints() {
    let s = Session::with_queue("{}").await;
    let set = |value: &Value| format!("SELECT vtq.set_queue('q', '{}')", json!({"priorities": value}));
    let with_gap = json!((0..16).chain([17]).collect::<Vec<_>>());
    let invalid = ["0..256", "32767..32768", "1..", "1...5", "1..2..3", "a..b", "1.5..3", "", "999999..0"];

    for value in invalid.map(Value::from).iter().chain([&with_gap]) {
        let error = s.refusal(&set(value)).await;
        assert!(error.starts_with("22023 option priorities is "), "{value}: {error}");
    }
    for (value, expected) in [("0..255", json!("0..255")), ("2..0", json!([2, 1, 0])), ("7..7", json!([7]))] {
        s.run(&set(&json!(value))).await;
        assert_eq!(shown(&s).await, expected);
    }
}

#[tokio::test]
async fn the_error_for_an_undeclared_priority_has_a_statement_that_declares_it() {
    let cases = [
        (json!([0]), 7, json!("100..-100")),
        (json!([-10, 0, 10]), 15, json!("-100..100")),
        (json!("100..-100"), 120, json!("120..-100")),
        (json!([1000, 0]), 7, json!([1000, 7, 0])),
        (json!([0, 9, 5]), 7, json!([0, 9, 5, 7])),
    ];
    for (levels, priority, expected) in cases {
        let s = Session::with_queue(&json!({"priorities": levels}).to_string()).await;
        let send = format!("SELECT vtq.send('q', '1', priority => {priority})");
        let error = s.client.batch_execute(&send).await.unwrap_err();
        let hint = error.as_db_error().unwrap().hint().unwrap();

        s.run(&hint[hint.find("SELECT").unwrap()..]).await;

        s.run(&send).await;
        assert_eq!(shown(&s).await, expected);
    }
}
