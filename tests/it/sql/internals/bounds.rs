//! Each bounded scan reaches an item that can proceed, behind more than its bound of items that cannot.
//!
//! `recovery.rs` covers suspects, and `schedule_bursts.rs` schedules.

use crate::sql::role::Role;
use crate::sql::session::{Session, buffers, seed};

/// Sends `each` messages for each of the keys `PREFIX10001` and following.
fn send(prefix: &str, key_ct: u32, each: u32, arguments: &str) -> String {
    format!(
        "SELECT count(*) FROM generate_series(1, {each}) AS i, LATERAL (
            SELECT vtq.send_batch('q', array_agg(to_jsonb(i + n)), group_keys => array_agg('{prefix}' || 10000 + n){arguments})
            FROM generate_series(1, {key_ct}) AS n
        ) AS sent;"
    )
}

/// Returns whether one of this many reads delivers the message. They alternate between two sessions, as behind a pooler.
async fn is_read_within(s: &Session, read_ct: usize, id: i64) -> bool {
    let other = s.another().await;
    for session in [s, &other].into_iter().cycle().take(read_ct) {
        if session.values::<i64>("SELECT msg_id FROM vtq.read('q', '1 hour', 100)").await.contains(&id) {
            return true;
        }
    }
    false
}

async fn maintain(s: &Session) -> bool {
    let report: serde_json::Value = s.value("SELECT vtq.maintain('q')").await;
    assert_eq!(report.get("errors"), None);
    report.get("has_more").is_some()
}

#[tokio::test]
async fn admission_reaches_an_idle_key_behind_backlogs_and_delayed_keys() {
    let s = Session::with_queue("{}").await;
    s.run(&send("a", 100, 60, "")).await;
    let idle: i64 = s.value("SELECT vtq.send('q', '1', group_key => 'z')").await;
    s.run(&(send("b", 6000, 1, ", delay => '1 day'") + &send("c", 6000, 1, ", delay => '1 day'"))).await;

    assert!(is_read_within(&s, 5, idle).await);
}

#[tokio::test]
async fn admission_takes_old_keys_wherever_its_cursor_is() {
    for cursor in ["", "SELECT vtq._move_cursor('q', 'lanes', 500)"] {
        let s = Session::with_queue("{}").await;
        s.run(&(send("a", 2000, 1, "") + cursor)).await;

        assert!(is_read_within(&s, if cursor.is_empty() { 3 } else { 5 }, 100).await, "{cursor}");
    }
}

#[tokio::test]
async fn admission_takes_an_urgent_send_behind_routine_groups() {
    let s = Session::with_queue(r#"{"priorities": [10, 0]}"#).await;
    s.run(&send("a", 1000, 1, "")).await;
    let urgent: i64 = s.value("SELECT vtq.send('q', '1', priority => 10, group_key => 'm')").await;
    s.run(&send("z", 1000, 1, "")).await;

    assert_eq!(s.read(1).await, [urgent]);
}

#[tokio::test]
async fn admission_passes_lanes_whose_rows_are_locked() {
    for key_ct in [50, 300] {
        let s = Session::with_queue("{}").await;
        s.run(&send("a", key_ct, 1, "")).await;
        let idle: i64 = s.value("SELECT vtq.send('q', '1', group_key => 'm')").await;
        s.run(&send("z", 5, 1, "")).await;
        let locker = s.another().await;
        locker.run(&format!("BEGIN; SELECT FROM vtq.q WHERE msg_id <> {idle} FOR UPDATE")).await;

        // The oldest and the newest lanes keep their places, so the walk passes 16 others in each read.
        assert!(is_read_within(&s, 20, idle).await, "{key_ct}");
    }
}

#[tokio::test]
async fn admission_needs_neither_the_lock_nor_the_privileges_of_its_cursor() {
    let s = Session::with_queue("{}").await;
    s.run(&send("a", 1000, 1, "")).await;
    let (other, role) = (s.another().await, Role::create(&s, "worker").await);
    other.run("BEGIN; SELECT vtq.read('q')").await;

    assert_eq!(s.read(10).await.len(), 10);

    other.run("ROLLBACK").await;
    let name = role.name();
    s.run(&format!("SELECT vtq.grant('q', '{name}', 'work'); REVOKE ALL ON vtq._cursor FROM {name}")).await;
    other.run(&format!("SET ROLE {name}")).await;
    assert_eq!(other.read(60).await.len(), 60);
    role.drop(&s).await;
}

#[tokio::test]
async fn search_for_stalled_lanes_reaches_the_last_of_many_busy_ones() {
    let s = Session::with_queue("{}").await;
    seed(&s).await;
    s.run(&send("a", 600, 2, "")).await;
    s.run(&"SELECT vtq.read('q', '1 hour', 100);".repeat(20)).await;
    s.run("DELETE FROM vtq.q WHERE group_key = 'a10600' AND read_ct = 1").await;

    let freed: i64 = s.value(r#"SELECT sum(vtq."_q.free"(100)) FROM generate_series(1, 150)"#).await;

    assert_eq!(freed, 1);
}

#[tokio::test]
async fn sweep_reaches_an_exhausted_message_behind_messages_in_flight() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send_batch('q', array_fill('1'::jsonb, '{10000}')); SELECT vtq.read('q', '1 hour', 10000)").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q', '1 ms'); SELECT pg_sleep(0.002)").await;

    s.run("SELECT vtq.sweep('q')").await;

    assert_eq!(s.count("vtq.q_dlq").await, 1);
}

#[tokio::test]
async fn retention_reaches_attempts_behind_those_that_it_keeps() {
    let s = Session::with_queue(r#"{"attempts_retention": "1 hour"}"#).await;
    s.run(
        "SELECT vtq.send_batch('q', array_fill('1'::jsonb, '{5000}'));
        INSERT INTO vtq.q_attempts (msg_id, read_ct, attempt, outcome, started_at, ended_at)
        SELECT n, 1, 1, 'failed', t, t FROM generate_series(1, 5000) AS n, LATERAL (SELECT now() - (9000 - n) * interval '1 min') AS e (t)",
    )
    .await;
    let removal = "SELECT vtq._remove_attempts('q', '1 hour')";
    let first = buffers(&s, removal).await;
    assert!(buffers(&s, removal).await < first / 3);

    // An attempt that has just expired does not wait for the pages.
    s.run(
        "INSERT INTO vtq.q_attempts (msg_id, read_ct, attempt, outcome, started_at, ended_at)
        VALUES (9999, 1, 1, 'failed', now(), now() - interval '1 hour');
        DELETE FROM vtq.q WHERE msg_id IN (1, 5000)",
    )
    .await;
    assert_eq!(s.value::<i64>(removal).await, 1);
    s.run(&format!("{removal};").repeat(6)).await;
    assert_eq!(s.count("vtq.q_attempts").await, 4998);

    s.run("DELETE FROM vtq.q").await;
    s.run(&format!("{removal};").repeat(2)).await;
    assert_eq!(s.count("vtq.q_attempts").await, 0);
}

#[tokio::test]
async fn maintenance_finishes_a_batch_behind_unfinished_ones_and_expires_all_in_parts() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.fan_out('q', '{1}') FROM generate_series(1, 1100); SELECT vtq.read('q', '1 hour', 1100)",
    )
    .await;
    s.run("SELECT vtq.ack('q', '{1100}', '{1}')").await;
    let ended = "SELECT count(*) FROM vtq._batch WHERE kept_until IS NOT NULL";

    let report: serde_json::Value = s.value("SELECT vtq.maintain('q')").await;
    assert!(report["has_more"] == true && report["is_only_checking"] == true, "{report}");
    assert!(!maintain(&s).await);
    assert_eq!(s.value::<i64>(ended).await, 1);

    s.run("SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.q").await;
    maintain(&s).await;
    assert_eq!(s.value::<i64>(ended).await, 1100);

    s.run("UPDATE vtq._batch SET kept_until = '2000-01-01'; UPDATE vtq._batch_count SET counted_at = '2000-01-01'").await;
    assert_eq!([maintain(&s).await, maintain(&s).await], [true, false]);
    assert_eq!(s.count("vtq._batch").await, 0);
}

#[tokio::test]
async fn loop_over_queues_with_many_unfinished_batches_ends() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.create_queue('r');
        SELECT vtq.fan_out(queue, '{1}') FROM unnest('{q,r}'::text[]) AS queue, generate_series(1, 1100);
        SELECT vtq.maintain('q')",
    )
    .await;
    let round = "SELECT bool_or(vtq.maintain(queue) ? 'has_more') FROM unnest('{q,r}'::text[]) AS queue";

    assert_eq!([s.value::<bool>(round).await, s.value(round).await], [true, false]);

    s.run("UPDATE vtq._cursor SET place = place - 61000000 WHERE scan = 'batches checked'").await;
    assert!(s.value::<bool>(round).await);
}

#[tokio::test]
async fn maintenance_asks_for_another_call_while_expired_keys_are_left() {
    let s = Session::with_queue("{}").await;
    s.run(
        "INSERT INTO vtq._taken (queue, unique_key, msg_id, until, is_final)
        SELECT 'q', n, n, now() + sign(10001.5 - n) * interval '1 day', false FROM generate_series(1, 20002) AS n",
    )
    .await;

    assert_eq!([maintain(&s).await, maintain(&s).await], [true, false]);
    assert_eq!(s.count("vtq._taken").await, 10001);
}

#[tokio::test]
async fn retry_of_dead_letters_does_not_scan_the_queue() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', array_fill('1'::jsonb, '{5000}')); ANALYZE vtq.q").await;
    let condition: String = s.value("SELECT vtq._taken_condition('q', 'q')").await;

    let explain = format!(
        "EXPLAIN SELECT FROM (SELECT generate_series(1, 9999), random()::text, text 'k') AS d (msg_id, unique_key, unique_kind) WHERE NOT {condition}"
    );

    assert!(!s.values::<String>(&explain).await.concat().contains("hashed"));
}
