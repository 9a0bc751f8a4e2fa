//! Under an old snapshot, floors let searches skip the dead rows of keyed messages, and never reorder a group.

use std::time::Duration;

use vtq::Vtq;
use vtq_tests::wait_until;

use crate::sql::history::{ACK_NEXT, UNDO_LAST, drain};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Leaves the dead rows of 2,000 jobs in each of the lanes `g` and `x`, which all have the same time.
const ADD_DEAD_ROWS: &str = "
    ALTER TABLE vtq.q SET (autovacuum_enabled = false);
    INSERT INTO vtq.q (message, lane, arrives_at, ready_at, vt)
    SELECT '0', lane, now() - interval '1 h', 'infinity', 'infinity'
    FROM unnest('{g:g,x:x}'::text[]) AS lane, generate_series(1, 2000);
    UPDATE vtq.q SET lane_place = vtq._position_at(arrives_at), arrives_at = NULL, is_key_free = true;
    DELETE FROM vtq.q";
const SEND_KEYED: &str =
    "SELECT vtq.send('q', '0', group_key => 'g'), vtq.send('q', '0', exclusive_key => 'x')";
const SEND_SECOND: &str = "SELECT vtq.send('q', '2', group_key => 'g')";
const HAS_FLOORS: &str = "SELECT EXISTS (SELECT FROM vtq._low_water WHERE floor_series IS NOT NULL)";

/// Gives queue `q` dead rows and floors, and returns the session whose snapshot keeps the rows. The mark has no margin
/// and no audit, and advances only when a test says so.
async fn add_floors(s: &Session) -> Session {
    s.rewrite("_mark_limit", "'20 ms'", "'0'").await;
    s.rewrite("_mark_limit", "'1 s'", "'0'").await;
    s.rewrite("_advance_low_water", "least(1000,", "least(0,").await;
    s.rewrite("_is_fresh_mark", "'100 ms'", "'1 h'").await;
    let holder = s.another().await;
    holder.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run(ADD_DEAD_ROWS).await;
    for _ in 0..2 {
        s.run(SEND_KEYED).await;
        assert_eq!(drain(s, "q").await, "0 0");
        advance(s).await;
    }
    holder
}

async fn advance(s: &Session) {
    for _ in 0..2 {
        s.run("SELECT vtq._advance_low_water(queue, priorities) FROM vtq._queue WHERE queue = 'q'").await;
    }
}

/// How many entries of the indexes of queue `q` some statements scan.
async fn scanned(s: &Session, statements: &str) -> i64 {
    let count = "SELECT sum(pg_stat_get_xact_tuples_returned(indexrelid))::bigint FROM pg_index WHERE indrelid = 'vtq.q'::regclass";
    s.run("BEGIN").await;
    let before: i64 = s.value(count).await;
    s.run(statements).await;
    let after: i64 = s.value(count).await;
    s.run("COMMIT").await;
    after - before
}

#[tokio::test]
async fn calls_for_keyed_messages_skip_the_dead_rows() {
    let s = Session::with_queue(r#"{"exclusive_limit": 2, "priorities": [1, 0]}"#).await;
    s.run(&Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    let _holder = add_floors(&s).await;
    // Only the first search for stalled lanes is due during the test.
    s.rewrite("_free_sparingly", "least((ended - started) * 40, max_pause)", "interval '1 h'").await;
    s.rewrite("_free_sparingly", "'10 s'", "'2 h'").await;
    s.run("DELETE FROM vtq._cursor").await;
    s.read(1).await;
    let calls = [
        ACK_NEXT,
        "SELECT vtq.fail('q', msg_id, read_ct, retry_after => '0') FROM vtq.read('q', qty => 10)",
        r#"SELECT FROM vtq."_q.claim_quickly"('30 s', 10, ARRAY[now(), now()], '{0, 0}', 1, NULL, NULL, NULL, NULL, NULL)"#,
        "SELECT pgmq.pop('q', 10)",
        "SELECT vtq.cancel('q', vtq.send('q', '0', group_key => 'g'))",
        "SELECT vtq.send('q', '0', unique_key => 'k', unique_until => 'started');
        SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 10)",
        "SELECT vtq._worker_sleeps('{q}', 'w', '1 min')",
        "SELECT vtq._probe_queue('q')",
        "SELECT vtq._admit_arrivals('q')",
    ];

    for call in calls {
        s.run(&[SEND_KEYED; 3].join(";")).await;
        let entries = scanned(&s, call).await;

        assert!(entries < 1000, "{call} scanned {entries} entries");
        s.run("DELETE FROM vtq.q").await;
    }
    s.run(&format!("DELETE FROM vtq._lane_floor; {SEND_KEYED}")).await;
    assert!(scanned(&s, ACK_NEXT).await >= 4000);
}

#[tokio::test]
async fn a_send_that_has_read_the_clock_early_is_not_overtaken() {
    let early = "SELECT vtq.send('q', '1', group_key => 'g');
        UPDATE vtq.q SET enqueued_at = enqueued_at - interval '2 h', arrives_at = arrives_at - interval '2 h'";
    for advances in [false, true] {
        let s = Session::with_queue("{}").await;
        let _holder = add_floors(&s).await;
        s.run(&format!("{early}; {SEND_SECOND}")).await;
        if advances {
            advance(&s).await;
        }

        assert_eq!(drain(&s, "q").await, "1 2", "{advances}");
    }
}

#[tokio::test]
async fn a_message_that_is_made_due_while_the_clock_is_set_back_is_not_overtaken() {
    let replace = "vtq.send_report('q', '1', group_key => 'g', unique_key => 'k', on_conflict => 'replace', delay => '1 min')";
    let cases = [
        ("_take_unique", "send_unique", replace),
        ("_run_now", "operate", "vtq.run_now('q', (SELECT min(msg_id) FROM vtq.q))"),
        ("reschedule", "operate", "vtq.reschedule('q', (SELECT min(msg_id) FROM vtq.q), '1 min')"),
    ];
    for (function, purpose, call) in cases {
        let s = Session::with_queue("{}").await;
        let role = Role::create(&s, "caller").await;
        s.run(&format!("SELECT vtq.grant('q', '{}', '{purpose}')", role.name())).await;
        let holder = add_floors(&s).await;
        s.run("SELECT vtq.send('q', '1', group_key => 'g', unique_key => 'k', delay => '1 day')").await;
        advance(&s).await;
        assert!(s.value::<bool>(HAS_FLOORS).await, "{call}");
        s.rewrite(function, "clock_timestamp()", "clock_timestamp() - interval '2 h'").await;

        s.run(&format!("SET ROLE {}; SELECT {call}; RESET ROLE; {SEND_SECOND}", role.name())).await;

        assert_eq!(drain(&s, "q").await, "1 2", "{call}");
        holder.run("COMMIT").await;
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn an_uncommitted_mark_does_not_hide_a_message_that_is_made_due() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g', delay => '1 day')").await;
    advance(&s).await;
    let between_marks: String = s.value("SELECT format('%L::timestamptz', clock_timestamp())").await;
    s.rewrite("_run_now", "clock_timestamp()", &between_marks).await;
    let reader = s.another().await;
    reader.run("BEGIN; SELECT vtq._lock_low_water('q')").await;
    advance(&reader).await;

    s.run("SELECT vtq.run_now('q', msg_id) FROM vtq.q").await;
    reader.run("COMMIT").await;

    s.run(SEND_SECOND).await;
    assert_eq!(drain(&s, "q").await, "1 2");
}

#[tokio::test]
async fn a_message_that_is_made_due_with_a_steady_clock_leaves_no_request() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;

    s.run("SELECT vtq.run_now('q', vtq.send('q', '1', group_key => 'g', delay => '1 day'))").await;

    assert_eq!(s.count("vtq._low_water").await, 1);
    assert_eq!(drain(&s, "q").await, "1");
}

#[tokio::test]
async fn a_started_head_stays_first_when_a_message_returns_before_the_floor() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;
    s.rewrite("_tolerated_dead_rows", "2000", "0").await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g'); SELECT vtq.cancel_all('q', '{}')").await;
    s.run(SEND_SECOND).await;
    s.run("SELECT vtq.fail('q', msg_id, read_ct, retry_after => '1 h') FROM vtq.read('q')").await;
    s.run("SELECT vtq.send('q', '3', group_key => 'g'), vtq.read('q')").await;

    s.run(UNDO_LAST).await;

    assert_eq!(drain(&s, "q").await, "");
    s.run("SELECT vtq.run_now('q', msg_id) FROM vtq.q WHERE message = '2'").await;
    assert_eq!(drain(&s, "q").await, "2 1 3");
}

#[tokio::test]
async fn a_queue_loses_its_floors_when_a_writer_may_not_request_a_lower_mark() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "writer").await;
    let holder = add_floors(&s).await;
    assert!(s.value::<bool>(HAS_FLOORS).await);

    s.run(&format!("GRANT UPDATE (arrives_at) ON vtq.q TO {}", role.name())).await;
    advance(&s).await;

    assert!(!s.value::<bool>(HAS_FLOORS).await);
    assert_eq!(s.count("vtq._low_water").await, 1);
    holder.run("COMMIT").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn a_reader_that_may_not_move_the_floors_of_lanes_discards_them() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "reader").await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'work'); REVOKE ALL ON vtq._lane_floor FROM {0}",
        role.name()
    ))
    .await;
    let holder = add_floors(&s).await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g'); UPDATE vtq.q SET arrives_at = arrives_at - interval '2 h'").await;
    advance(&s).await;
    s.run(&format!("SET ROLE {}", role.name())).await;
    assert_eq!(s.read(1).await.len(), 1);
    s.run("RESET ROLE").await;
    advance(&s).await;

    s.run(SEND_SECOND).await;

    assert_eq!(drain(&s, "q").await, "");
    holder.run("COMMIT").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn a_queue_with_outdated_functions_gets_no_floors() {
    let s = Session::with_queue("{}").await;
    s.run(r#"ALTER FUNCTION vtq."_q.advance" SET jit = on"#).await;

    let _holder = add_floors(&s).await;

    assert_eq!(s.count("vtq._low_water").await, 1);
    assert!(!s.value::<bool>(HAS_FLOORS).await);
}

#[tokio::test]
async fn a_reader_that_may_not_read_the_catalog_gets_a_mark_without_floors() {
    for (catalog, has_floors_first) in
        [("pg_proc", false), ("pg_description", false), ("pg_class", true), ("pg_attribute", true)]
    {
        let s = Session::with_queue("{}").await;
        let role = Role::create(&s, "reader").await;
        s.run(&format!("SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
        let hide = format!("REVOKE SELECT ON {catalog} FROM PUBLIC; SET ROLE {}", role.name());
        let holder = add_floors(&s).await;
        if !has_floors_first {
            s.run("DELETE FROM vtq._low_water").await;
        }
        s.run(SEND_KEYED).await;
        s.run(&hide).await;

        assert_eq!(drain(&s, "q").await, "0 0", "{catalog}");
        advance(&s).await;

        s.run("RESET ROLE").await;
        assert_eq!(s.count("vtq._low_water").await, 1, "{catalog}");
        assert!(!s.value::<bool>(HAS_FLOORS).await, "{catalog}");
        holder.run("COMMIT").await;
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn a_reader_that_may_not_list_the_locks_reads_without_writing_a_mark() {
    const MARKS: &str = "SELECT coalesce(string_agg(id::text, ' '), '') FROM vtq._low_water";
    for privilege in [
        "SELECT ON pg_locks",
        "SELECT ON pg_database",
        "EXECUTE ON FUNCTION pg_lock_status",
        "SELECT ON ALL TABLES IN SCHEMA pg_catalog",
    ] {
        for has_mark_first in [false, true] {
            let s = Session::with_queue("{}").await;
            let role = Role::create(&s, "reader").await;
            s.run(&format!("SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
            let holder = add_floors(&s).await;
            if !has_mark_first {
                s.run("DELETE FROM vtq._low_water").await;
            }
            s.run(SEND_KEYED).await;
            s.rewrite("_is_fresh_mark", "'1 h'", "'0'").await;
            let marks: String = s.value(MARKS).await;
            s.run(&format!("REVOKE {privilege} FROM PUBLIC; SET ROLE {}", role.name())).await;

            assert_eq!(drain(&s, "q").await, "0 0", "{privilege}");

            s.run("RESET ROLE").await;
            assert_eq!(s.count("vtq.q").await, 0, "{privilege}");
            assert_eq!(s.value::<String>(MARKS).await, marks, "{privilege}");
            holder.run("COMMIT").await;
            role.drop(&s).await;
        }
    }
}

#[tokio::test]
async fn an_explicit_sweep_restarts_a_stalled_lane_immediately() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;
    s.run("SELECT vtq.send_batch('q', '{1,2}', group_keys => '{g,g}'); SELECT vtq.read('q', qty => 10)")
        .await;
    s.run("DELETE FROM vtq.q WHERE message = '1'").await;

    s.run("SELECT vtq.sweep('q')").await;

    assert_eq!(drain(&s, "q").await, "2");
}

#[tokio::test]
async fn reads_restart_an_exclusive_key_whose_next_message_was_locked() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;
    s.run("SELECT vtq.send_batch('q', '{1,2}', exclusive_keys => '{x,x}')").await;
    let head = s.read(10).await[0];
    let locker = s.another().await;
    locker.run("BEGIN; SELECT FROM vtq.q WHERE message = '2' FOR UPDATE").await;
    s.run(&format!("SELECT vtq.ack_one('q', {head}, 1)")).await;
    assert_eq!(drain(&s, "q").await, "");

    locker.run("COMMIT").await;

    wait_until(Duration::from_secs(60), "the key to resume", async || drain(&s, "q").await == "2").await;
}

#[tokio::test]
async fn floors_are_removed_with_their_mark() {
    let s = Session::with_queue("{}").await;
    let _holder = add_floors(&s).await;
    let is_announced = "SELECT pg_sequence_last_value('vtq._floors_until') > extract(epoch FROM now())";
    assert!(s.value::<bool>(is_announced).await);
    assert_eq!(s.count("(SELECT DISTINCT lane_digest FROM vtq._lane_floor) AS lanes").await, 2);

    s.run("UPDATE vtq._low_water SET checked_at = checked_at + '1 day'").await;
    advance(&s).await;

    assert!(!s.value::<bool>(is_announced).await);
    assert_eq!(s.count("vtq._lane_floor").await, 0);
}
