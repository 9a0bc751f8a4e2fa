//! What became of messages, and what failed when.

use serde_json::json;

use super::maintain::add_day;
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Reads one message, and fails it with this error.
const FAIL: &str = "SELECT vtq.fail('q', r.msg_id, r.read_ct, '{\"class\": \"Timeout\", \"message\": \"no answer\"}', '0 s') \
                    FROM vtq.read('q') AS r";

async fn outcomes(s: &Session) -> Vec<String> {
    let rows = s.rows("SELECT o.outcome FROM vtq.outcomes('q', '{5, 4, 3, 2, 1}') AS o").await;
    rows.as_array().unwrap().iter().rev().map(|row| row["outcome"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn outcome_follows_a_message_from_send_to_completion() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send_batch('q', ARRAY['1', '2', '3', '4', '5']::jsonb[])").await;
    assert_eq!(outcomes(&s).await, ["waiting"; 5]);

    // 1 is done, 2 dies, 3 fails once, 4 is taken out, 5 runs.
    s.run("SELECT vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct]) FROM vtq.read('q') AS r").await;
    s.run(FAIL).await;
    s.run(FAIL).await;
    s.run("UPDATE vtq.q SET ready_at = ready_at - interval '1 h', vt = vt - interval '1 h' WHERE msg_id = 2")
        .await;
    s.run(FAIL).await;
    s.run("SELECT vtq.cancel('q', 4)").await;
    s.run("UPDATE vtq.q SET ready_at = ready_at + interval '1 h', vt = vt + interval '1 h' WHERE msg_id = 3")
        .await;
    s.run("SELECT count(*) FROM vtq.read('q')").await;

    assert_eq!(outcomes(&s).await, ["done", "dead", "failed", "removed", "running"]);
    let told = s
        .rows(
            "SELECT o.msg_id, o.took IS NOT NULL AS is_timed, o.error_class, o.error_message
            FROM vtq.outcomes('q', '{1, 2}') AS o",
        )
        .await;
    assert_eq!(
        told,
        json!([
            {"msg_id": 1, "is_timed": true, "error_class": null, "error_message": null},
            {"msg_id": 2, "is_timed": false, "error_class": "Timeout", "error_message": "no answer"},
        ])
    );
}

#[tokio::test]
async fn failures_from_before_a_redrive_are_ignored() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1')").await;
    s.run(FAIL).await;

    let back: Vec<i64> = s.value("SELECT ARRAY(SELECT vtq.redrive_batch('q'))").await;

    assert_eq!(back, [1]);
    let waits = json!([{"outcome": "waiting", "error_class": null}]);
    let tell = "SELECT o.outcome, o.error_class FROM vtq.outcomes('q', '{1}') AS o";
    assert_eq!(s.rows(tell).await, waits);
    s.run(FAIL).await;
    assert_eq!(s.rows(tell).await, json!([{"outcome": "dead", "error_class": "Timeout"}]));
}

#[tokio::test]
async fn failures_are_counted_by_minute_and_by_whether_they_were_final() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send_batch('q', ARRAY['1', '2']::jsonb[])").await;
    for _ in 0..3 {
        s.run(FAIL).await;
    }
    s.run("SELECT vtq.send('q', '3'); SELECT vtq.create_queue('calm')").await;
    // Given back and moved by hand: neither is a failure.
    s.run("SELECT vtq.defer('q', r.msg_id, r.read_ct, '1 h') FROM vtq.read('q') AS r WHERE r.msg_id = 3")
        .await;
    s.run("UPDATE vtq.q_attempts SET ended_at = date_trunc('minute', now())").await;

    let told = s
        .rows("SELECT f.queue_name, f.retried, f.died, f.minute > now() - interval '2 min' AS is_now FROM vtq.failures() AS f")
        .await;

    assert_eq!(told, json!([{"queue_name": "q", "retried": 2, "died": 1, "is_now": true}]));
    assert_eq!(s.rows("SELECT * FROM vtq.failures('{calm}')").await, json!([]));
    assert_eq!(s.code("SELECT * FROM vtq.failures('{qq}')").await, "VT001");
}

#[tokio::test]
async fn common_fields_distinguish_dead_letters_from_other_messages() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(
        "SELECT vtq.send_batch('q', ARRAY(SELECT jsonb_build_object('event', 'push', 'org', 7, 'id', i) FROM generate_series(1, 20) AS i));
        SELECT vtq.ack('q', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('q', qty => 20) AS r;
        SELECT vtq.send_batch('q', ARRAY(SELECT jsonb_build_object('event', 'star', 'org', 7, 'id', i) FROM generate_series(1, 5) AS i))",
    )
    .await;
    for _ in 0..5 {
        s.run(FAIL).await;
    }

    let common = s.rows("SELECT * FROM vtq.dlq_common('q')").await;

    assert_eq!(
        common,
        json!([{"part": "message", "key": "event", "value": "star", "dead_ct": 5, "dead_of": 5, "done_ct": 0, "done_of": 20}])
    );
    let minutes = s.rows("SELECT sum(m.letter_ct) AS letters FROM vtq.dlq_minutes('q') AS m").await;
    assert_eq!(minutes, json!([{"letters": 5}]));
}

#[tokio::test]
async fn throughput_covers_the_last_minute() {
    let s = Session::with_queue("{}").await;
    // Two minutes ago may be yesterday.
    add_day(&s, 1).await;
    s.run(
        "SELECT vtq.create_queue('gone', '{\"on_ack\": \"delete\"}');
        SELECT vtq.send_batch('q', ARRAY(SELECT to_jsonb(i) FROM generate_series(1, 30) AS i));
        SELECT vtq.ack('q', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('q', qty => 30) AS r;
        UPDATE vtq.q_archive SET archived_at = archived_at - interval '2 min' WHERE msg_id <= 10",
    )
    .await;

    let told = s
        .rows(
            "SELECT t.queue_name, t.done_ct, t.last_done_at > now() - interval '1 min' AS is_now,
                t.run_p95 >= t.run_p50 AS is_timed, t.estimated FROM vtq.throughput() AS t",
        )
        .await;

    let nothing =
        json!({"queue_name": "gone", "done_ct": null, "is_now": null, "is_timed": null, "estimated": null});
    let done =
        json!({"queue_name": "q", "done_ct": 20, "is_now": true, "is_timed": true, "estimated": false});
    assert_eq!(told, json!([nothing, done]));
}

#[tokio::test]
async fn read_grant_is_enough_to_see_the_throughput() {
    let s = Session::with_queue("{}").await;
    let viewer = Role::create(&s, "viewer").await;
    s.send().await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;

    s.run(&format!("SELECT vtq.grant('q', '{0}', 'read'); SET ROLE {0}", viewer.name())).await;

    assert_eq!(s.values::<i64>("SELECT done_ct FROM vtq.throughput()").await, [1]);
    s.run("RESET ROLE").await;
    viewer.drop(&s).await;
}

#[tokio::test]
async fn throughput_after_midnight_includes_the_previous_day() {
    let s = Session::with_queue("{}").await;
    add_day(&s, 1).await;
    s.run(
        "DELETE FROM vtq.q_archive;
        SELECT vtq.send_batch('q', ARRAY(SELECT to_jsonb(i) FROM generate_series(1, 30) AS i));
        SELECT vtq.ack('q', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('q', qty => 30) AS r;
        UPDATE vtq.q_archive
        SET archived_at = date_trunc('day', now(), 'GMT') + CASE WHEN msg_id <= 20 THEN interval '-5 s' ELSE '5 s' END",
    )
    .await;
    let after_midnight = "at timestamptz := date_trunc('day', now(), 'GMT') + interval '10 s'";
    s.rewrite("throughput", "at timestamptz := clock_timestamp()", after_midnight).await;

    assert_eq!(s.rows("SELECT t.done_ct FROM vtq.throughput('{q}') AS t").await, json!([{"done_ct": 30}]));
}

#[tokio::test]
async fn errors_in_a_period_are_grouped_by_text() {
    let s = Session::with_queue(r#"{"max_attempts": 9}"#).await;
    s.run("SELECT vtq.send_batch('q', ARRAY['1', '2', '3']::jsonb[])").await;
    for error in ["no answer in 7 s", "no answer in 10 s", "card declined"] {
        s.run(&format!("SELECT vtq.fail('q', r.msg_id, r.read_ct, '{error}') FROM vtq.read('q') AS r")).await;
    }
    s.run("UPDATE vtq.q_attempts SET ended_at = ended_at - interval '2 h' WHERE msg_id = 3").await;

    let all = s
        .rows("SELECT e.error_message, e.delivery_ct FROM vtq.errors('q', now() - interval '3 h') AS e")
        .await;
    let of_hour = s.rows("SELECT e.error_message, e.delivery_ct FROM vtq.errors('q') AS e").await;

    let no_answer = json!({"error_message": "no answer in 10 s", "delivery_ct": 2});
    assert_eq!(all, json!([no_answer, {"error_message": "card declined", "delivery_ct": 1}]));
    assert_eq!(of_hour, json!([no_answer]));
}

#[tokio::test]
async fn an_id_that_was_never_sent_is_unknown() {
    for on_ack in ["archive", "delete"] {
        let s = Session::with_queue(&format!(r#"{{"on_ack": "{on_ack}"}}"#)).await;
        let ask = "SELECT outcome FROM vtq.outcomes('q', '{1, 2, 0, -1, NULL, 9223372036854775807}')";
        assert_eq!(s.values::<String>(ask).await, ["unknown"; 6], "{on_ack}");

        s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.ack_one('q', 1, 1)").await;

        let outcomes = s.values::<String>(ask).await;
        assert_eq!(outcomes, ["done", "unknown", "unknown", "unknown", "unknown", "unknown"], "{on_ack}");
    }
}

#[tokio::test]
async fn without_an_archive_a_removed_message_is_not_done() {
    let s = Session::with_queue(r#"{"on_ack": "delete"}"#).await;
    s.run(
        r#"SELECT vtq.create_queue('other'); SELECT vtq.send_batch('q', '{1,2,3,4,5}');
        SELECT vtq.cancel('q', 1);
        SELECT vtq.cancel_all('q', '{"message": 2}');
        SELECT vtq.move_all('q', 'other', '{"message": 3}');
        SELECT vtq.read('q', qty => 2); SELECT vtq.cancel('q', 4);
        SELECT vtq.cancel_all('q', '{"message": 5}')"#,
    )
    .await;
    assert_eq!(outcomes(&s).await, ["removed"; 5]);

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;
    s.run("SELECT vtq.ack_one('q', r.msg_id, r.read_ct) FROM vtq.read('q') AS r").await;

    assert_eq!(outcomes(&s).await, ["removed", "removed", "removed", "removed", "done"]);
}

#[tokio::test]
async fn a_role_that_may_send_sees_the_outcomes_of_its_queue_only() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.create_queue('other'); SELECT vtq.send_batch('q', '{1,2}')").await;
    s.run(FAIL).await;
    let ask =
        "SELECT concat_ws(' ', outcome, error_class, error_message) FROM vtq.outcomes('q', '{1, 2, 3}')";

    for (purpose, dead) in [
        ("send", "dead Timeout"),
        ("fire", "dead Timeout"),
        ("send_unique", "dead Timeout no answer"),
        ("work", "dead Timeout no answer"),
        ("read", "dead Timeout no answer"),
        ("operate", "dead Timeout no answer"),
    ] {
        let role = Role::create(&s, purpose).await;
        s.run(&format!(
            "SELECT vtq.grant('q', '{0}', '{purpose}'); SET SESSION AUTHORIZATION {0}",
            role.name()
        ))
        .await;

        s.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await;
        assert_eq!(s.values::<String>(ask).await, [dead, "waiting", "unknown"], "{purpose}");
        s.run("COMMIT").await;
        assert_eq!(s.code("SELECT vtq.outcomes('other', '{1}')").await, "42501", "{purpose}");
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn outcomes_do_not_bypass_row_level_security() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "sender").await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'send'); ALTER TABLE vtq.q ENABLE ROW LEVEL SECURITY; SET SESSION AUTHORIZATION {0}",
        role.name()
    ))
    .await;

    assert_eq!(s.code("SELECT vtq.outcomes('q', '{1}')").await, "42501");
    role.drop(&s).await;
}
