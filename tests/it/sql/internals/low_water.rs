//! Under an old snapshot, a low-water mark lets reads skip dead rows, and hides no message.

use std::time::Duration;

use vtq::Vtq;
use vtq_tests::{connect, install, own_cluster, wait_until};

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Leaves 10,000 dead rows that were due an hour ago, in each priority of queue `q`.
const ADD_DEAD_ROWS: &str = "
    ALTER TABLE vtq.q SET (autovacuum_enabled = false);
    INSERT INTO vtq.q (message, priority, ready_at, vt)
    SELECT '0', p, now() - interval '1 h', now() - interval '1 h'
    FROM vtq._queue, unnest(priorities) AS p, generate_series(1, 10000);
    DELETE FROM vtq.q WHERE message = '0'";
const HOLD_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";

/// Gives queue `q` dead rows and a mark, and returns the session whose snapshot keeps the rows. The mark has no margin,
/// so that it passes a message without delay, and no audit, which would make up for other faults.
async fn mark(s: &Session) -> Session {
    mark_after(s, "SELECT vtq.send('q', '1')").await
}

/// As [`mark`], with the statement that precedes the read that creates the mark.
async fn mark_after(s: &Session, statement: &str) -> Session {
    s.rewrite("_mark_limit", "'20 ms'", "'0'").await;
    s.rewrite("_mark_limit", "'1 s'", "'0'").await;
    s.rewrite("_advance_low_water", "least(1000,", "least(0,").await;
    let holder = s.another().await;
    holder.run(HOLD_SNAPSHOT).await;
    s.run(ADD_DEAD_ROWS).await;
    s.run(statement).await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;
    assert_eq!(s.count("vtq._low_water").await, 1);
    advance(s).await;
    holder
}

async fn advance(s: &Session) {
    for _ in 0..3 {
        s.run("SELECT vtq._advance_low_water(queue, priorities) FROM vtq._queue WHERE queue = 'q'").await;
    }
}

/// How many entries of the index that orders queue `q` a call scans.
async fn scanned(s: &Session, call: &str) -> i64 {
    let count = "SELECT pg_stat_get_xact_tuples_returned('vtq._q_line'::regclass)";
    s.run("BEGIN").await;
    let before: i64 = s.value(count).await;
    s.run(&format!("SELECT * FROM {call}")).await;
    let after: i64 = s.value(count).await;
    s.run("COMMIT").await;
    after - before
}

#[tokio::test]
async fn reads_and_inspection_skip_the_dead_rows() {
    for options in ["{}", r#"{"priorities": [1, 0], "aging": "1 s", "max_in_flight": 100}"#] {
        let s = Session::with_queue(options).await;
        s.run(&Vtq::pgmq_sql()).await;
        s.run("SELECT pgmq.create('q')").await;
        let _holder = mark(&s).await;
        // A larger table, in which the metrics use the index.
        s.run("INSERT INTO vtq.q (message) SELECT to_jsonb(repeat('x', 1500)) FROM generate_series(1, 1200); DELETE FROM vtq.q")
            .await;
        advance(&s).await;
        let calls = [
            "vtq.read('q', qty => 10)",
            "vtq.read('q', qty => 10, holder => 1)",
            "vtq.read('q', qty => 10, after_ready_at => '{2000-01-01, NULL}', after_msg_id => '{1, 0}')",
            r#"vtq."_q.claim_quickly"('30 s', 10, '{NULL, NULL}', '{0, 0}', 1, NULL, NULL, NULL, NULL, NULL)"#,
            r#"vtq."_q.claim_quickly"('30 s', 10, '{2000-01-01, 2000-01-01}', '{NULL, NULL}', 1, NULL, NULL, NULL, NULL, NULL)"#,
            "pgmq.read('q', 30, 10)",
            "pgmq.pop('q')",
            "vtq.sweep('q')",
            "vtq.peek('q')",
            "vtq.metrics('q')",
            "vtq.health('q')",
            "vtq._worker_sleeps('{q}', 'w', '1 min')",
            "vtq._check_queues('{q}', 'w', '{q}')",
            "vtq._breaker_probe('q', 'w', '1 s', true, '10 min')",
            "vtq._overdue_v2('q', '10 min', 10, NULL, NULL)",
            "vtq._renew_lapsed('q', '1 min', 1)",
        ];

        for call in calls {
            s.send().await;
            let entries = scanned(&s, call).await;

            assert!(entries < 1000, "{options}: {call} scanned {entries} entries");
        }
        s.run("DELETE FROM vtq._low_water").await;
        assert!(scanned(&s, "vtq.sweep('q')").await >= 10_000);
    }
}

#[tokio::test]
async fn mark_stays_before_an_uncommitted_send() {
    let s = Session::with_queue("{}").await;
    let _holder = mark(&s).await;
    let sender = s.another().await;
    sender.run("BEGIN").await;
    let late = sender.send().await;
    s.send().await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;
    advance(&s).await;

    sender.run("COMMIT").await;

    // A peek does not advance the mark.
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.peek('q')").await, [late]);
    assert_eq!(s.read(10).await, [late]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn mark_stays_before_a_lease_and_a_delayed_message() {
    let s = Session::with_queue("{}").await;
    let _holder = mark(&s).await;
    let leased = s.send().await;
    let delayed: i64 = s.value("SELECT vtq.send('q', '1', delay => '1 h')").await;
    s.read(1).await;
    advance(&s).await;

    s.run(&format!("SELECT vtq.release('q', '{{{leased}}}', '{{1}}'), vtq.run_now('q', {delayed})")).await;

    assert_eq!(s.read(10).await, [leased, delayed]);
}

#[tokio::test]
async fn messages_that_return_to_an_old_position_are_read_immediately() {
    let cases = [
        ("SELECT vtq.cancel_all('q', '{}')", "SELECT vtq.undo('q', (SELECT max(act) FROM vtq.acts('q')))"),
        ("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')", "SELECT vtq.redrive('q', 1)"),
        ("SELECT pgmq.set_vt('q', 1, 3600)", "SELECT pgmq.set_vt('q', 1, -86400)"),
        ("UPDATE vtq.q SET priority = 7", "SELECT vtq.maintain('q')"),
    ];
    let s = Session::with_queue("{}").await;
    s.run(&Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    let _holder = mark(&s).await;
    for (leave, come_back) in cases {
        s.run("INSERT INTO vtq.q (msg_id, message) OVERRIDING SYSTEM VALUE VALUES (1, '1')").await;
        s.run(leave).await;
        advance(&s).await;

        s.run(come_back).await;

        assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.peek('q')").await, [1], "{come_back}");
        advance(&s).await;
        assert_eq!(s.read(10).await, [1], "{come_back}");
        assert_eq!(s.count("vtq._low_water").await, 1, "{come_back}");
        s.run("DELETE FROM vtq.q; DELETE FROM vtq.q_attempts").await;
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn next_mark_finds_an_insert_with_an_old_ready_at() {
    // In the second case, the mark has never seen a message.
    for statement in ["SELECT vtq.send('q', '1')", "SELECT"] {
        let s = Session::with_queue("{}").await;
        let _holder = mark_after(&s, statement).await;
        let insert = "INSERT INTO vtq.q (message, ready_at, vt) VALUES ('1', '2001-01-01', '2001-01-01') RETURNING msg_id";
        let id: i64 = s.value(insert).await;

        advance(&s).await;

        assert_eq!(s.read(10).await, [id], "{statement}");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn audit_finds_a_message_that_was_moved_back_by_hand() {
    let s = Session::with_queue("{}").await;
    let _holder = mark(&s).await;
    let id: i64 = s.value("SELECT vtq.send('q', '1', delay => '1 h')").await;
    advance(&s).await;
    s.run("UPDATE vtq.q SET ready_at = '2001-01-01', vt = '2001-01-01'").await;
    advance(&s).await;
    assert_eq!(s.read(10).await, Vec::<i64>::new());

    s.rewrite("_advance_low_water", "least(0,", "least(1000,").await;

    wait_until(Duration::from_secs(60), "the audit", async || s.read(10).await == [id]).await;
}

/// `pg_dump` has such a snapshot.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn snapshot_sees_a_mark_that_matches_its_messages() {
    let s = Session::with_queue("{}").await;
    let _holder = mark(&s).await;
    let id = s.send().await;
    let dump = s.another().await;
    dump.run(HOLD_SNAPSHOT).await;

    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;
    advance(&s).await;

    assert_eq!(dump.values::<i64>("SELECT msg_id FROM vtq.peek('q')").await, [id]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn mark_from_the_future_is_discarded() {
    let s = Session::with_queue("{}").await;
    let _holder = mark(&s).await;
    s.run("UPDATE vtq._low_water SET checked_at = checked_at + '1 day', settled_at = settled_at + '1 day'")
        .await;
    let id = s.send().await;

    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.peek('q')").await, [id]);
    assert_eq!(s.read(10).await, [id]);
    assert_eq!(s.count("vtq._low_water WHERE checked_at > clock_timestamp()").await, 0);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn worker_role_keeps_a_mark_and_other_roles_read_without_it() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    let name = role.name();
    s.run(&format!("SELECT vtq.grant('q', '{name}', 'work')")).await;
    let holder = mark(&s).await;

    for (revoked, mark_ct) in [("UPDATE", 1), ("DELETE", 0), ("ALL", 0)] {
        s.run(&format!("DELETE FROM vtq._low_water; REVOKE {revoked} ON vtq._low_water FROM {name}")).await;
        let id = s.send().await;
        s.run(&format!("SET ROLE {name}")).await;
        assert_eq!(s.read(10).await, [id], "{revoked}");
        s.run("RESET ROLE").await;

        assert_eq!(s.count("vtq._low_water").await, mark_ct, "{revoked}");
    }
    holder.run("COMMIT").await;
    role.drop(&s).await;
}

/// In a shared cluster, the transactions of other tests would keep the dead rows.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn queue_has_a_mark_only_while_a_snapshot_keeps_its_dead_rows() {
    let cluster = own_cluster(|cluster| cluster.setting("autovacuum", "off"));
    let url = cluster.socket_url_for("postgres");
    install(&url).await;
    let (client, holder) = (connect(&url).await, connect(&url).await);
    let has_mark_after_read = async || {
        client.batch_execute("SELECT vtq.read('q')").await.unwrap();
        client.query_one("SELECT EXISTS (SELECT FROM vtq._low_water)", &[]).await.unwrap().get::<_, bool>(0)
    };
    client.batch_execute("SELECT vtq.create_queue('q')").await.unwrap();
    client.batch_execute(ADD_DEAD_ROWS).await.unwrap();
    assert!(!has_mark_after_read().await);

    holder.batch_execute(HOLD_SNAPSHOT).await.unwrap();
    client.batch_execute(ADD_DEAD_ROWS).await.unwrap();
    assert!(has_mark_after_read().await);

    holder.batch_execute("COMMIT").await.unwrap();
    wait_until(Duration::from_secs(60), "the mark to expire", async || !has_mark_after_read().await).await;
}
