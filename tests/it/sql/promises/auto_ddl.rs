//! The DDL that vtq runs by itself: none without an archive, and none while it is suspended.

use serde_json::Value;

use super::maintain::{add_day, days, maintained};
use crate::sql::findings::{found, is_reported, only, remedy};
use crate::sql::role::Role;
use crate::sql::session::Session;

const ACK: &str = "SELECT vtq.send('q', '1'); SELECT vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct]) FROM vtq.read('q') AS r";

/// Makes a newer copy supersede a failed message, which is archived even with `on_ack: delete`.
const SUPERSEDE: &str = "
    SELECT vtq.send('q', '1', unique_key => 'k', unique_until => 'started'); SELECT vtq.read('q');
    SELECT vtq.send('q', '2', unique_key => 'k', unique_until => 'started');
    SELECT vtq.fail('q', m.msg_id, m.read_ct) FROM vtq.q AS m WHERE m.read_ct > 0;
    SELECT vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct]) FROM vtq.read('q') AS r";

/// Makes every DDL statement fail.
const FORBID_DDL: &str = "
    CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'DDL: %', tg_tag; END $$;
    CREATE EVENT TRIGGER forbid ON ddl_command_start EXECUTE FUNCTION forbid()";

async fn with_new_queue(options: &str) -> Session {
    let s = Session::new().await;
    s.run(&format!("SELECT vtq.create_queue('q', '{options}')")).await;
    s
}

async fn maintain_without_errors(s: &Session) {
    assert_eq!(maintained(s).await["errors"], Value::Null);
}

#[tokio::test]
async fn a_queue_without_an_archive_gets_no_partitions() {
    let s = with_new_queue(r#"{"on_ack": "delete"}"#).await;
    s.run(FORBID_DDL).await;

    s.run(ACK).await;
    maintain_without_errors(&s).await;

    assert_eq!(days(&s).await, Vec::<i32>::new());
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_queue_without_an_archive_gets_partitions_when_it_needs_them() {
    let s = with_new_queue(r#"{"on_ack": "delete"}"#).await;

    s.run(SUPERSEDE).await;
    maintain_without_errors(&s).await;
    assert_eq!((days(&s).await, s.count("vtq.q_archive").await), (vec![0], 1));

    s.run(r#"SELECT vtq.set_queue('q', '{"on_ack": "archive"}')"#).await;
    s.run(ACK).await;
    maintain_without_errors(&s).await;
    assert_eq!((days(&s).await, s.count("vtq.q_archive").await), (vec![0, 1], 2));
}

#[tokio::test]
async fn everything_is_archived_without_ddl_while_it_is_suspended() {
    let s = with_new_queue(r#"{"on_ack": "delete"}"#).await;
    let role = Role::create(&s, "worker").await;
    add_day(&s, 400).await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{}', p) FROM unnest('{{work,send_unique}}'::text[]) AS p",
        role.name()
    ))
    .await;
    s.run(r#"ALTER TABLE vtq.q RESET (vacuum_truncate); SELECT vtq.set_defaults('{"auto_ddl": false}')"#)
        .await;
    s.run(FORBID_DDL).await;
    let worker = s.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    worker.run(SUPERSEDE).await;
    s.run(r#"SELECT vtq.set_queue('q', '{"on_ack": "archive"}')"#).await;
    worker.run(ACK).await;
    maintain_without_errors(&worker).await;

    assert_eq!(s.count("vtq.q_archive").await, 3, "the expired day stays");
    assert_eq!(s.value::<i64>("SELECT done_ct FROM vtq.throughput()").await, 1);
    s.run("DROP EVENT TRIGGER forbid").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn a_short_suspension_leaves_no_trace() {
    let s = Session::with_queue(r#"{"auto_ddl": false}"#).await;
    s.run(ACK).await;
    let findings = found(&s).await;
    assert!(is_reported(&s, "maintenance.ddl_suspended").await);
    assert!(only(&findings).starts_with("note queue q: automatic DDL is suspended"), "{findings:?}");

    s.run(remedy(&findings[0])).await;
    maintain_without_errors(&s).await;

    assert_eq!(days(&s).await, [0, 1]);
    assert_eq!(s.count("vtq.q_archive").await, 1);
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn the_overflow_partition_becomes_a_daily_one_after_a_long_suspension() {
    let s = with_new_queue(r#"{"on_ack": "delete", "archive_retention": "30 days"}"#).await;
    // The overflow partition of a suspension that 0.7.0 began a month ago.
    s.run(
        r#"SET timezone = 'UTC';
        DROP TABLE vtq."_q.overflow";
        CREATE TABLE vtq."_q.overflow" PARTITION OF vtq.q_archive FOR VALUES FROM (current_date - 30) TO (MAXVALUE);
        INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        VALUES (0, current_date - 20, current_date - 20, 1, 0, 0, '1');
        SELECT vtq.set_queue('q', '{"auto_ddl": false, "on_ack": "archive"}')"#,
    )
    .await;
    let resume = r#"SELECT vtq.set_queue('q', '{"auto_ddl": true}')"#;
    let tomorrow = "INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        VALUES (0, current_date + 1, now(), 1, 0, 0, '1')";

    // Resuming takes two maintenance calls. Midnight or another suspension can come in between.
    for interruption in [
        format!("UPDATE vtq._queue SET archive_until = now(); {ACK}"),
        r#"SELECT vtq.set_queue('q', '{"auto_ddl": false}')"#.to_owned(),
    ] {
        s.run(resume).await;
        maintain_without_errors(&s).await;
        s.run(&interruption).await;
        s.run(&format!("BEGIN; {tomorrow}; ROLLBACK")).await;
    }
    s.run(resume).await;
    for _ in 0..2 {
        maintain_without_errors(&s).await;
        s.run(ACK).await;
    }
    // A call that waits over 100 ms for a lock leaves its work to the next one.
    let is_retired = async || {
        maintain_without_errors(&s).await;
        s.value(r#"SELECT NOT EXISTS (TABLE vtq."_q.overflow")"#).await
    };
    vtq_tests::wait_until(std::time::Duration::from_secs(30), "the overflow partition to go", is_retired)
        .await;

    assert_eq!(days(&s).await, [0, 1]);
    assert_eq!(s.count("vtq.q_archive").await, 4);
    s.run(r#"SELECT vtq.set_queue('q', '{"auto_ddl": false}')"#).await;
}

#[tokio::test]
async fn a_backup_postpones_dropping_partitions_for_a_day_at_most() {
    // The second is what pg_dump has done between taking its snapshot and locking the tables.
    for start in [
        "SET application_name = 'pg_dump'",
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM pg_extension",
    ] {
        let s = Session::with_queue("{}").await;
        add_day(&s, 400).await;
        let backup = s.another().await;
        backup.run(start).await;

        assert_eq!(maintained(&s).await["partitions_dropped"], 0, "{start}");

        s.run("UPDATE vtq._queue SET drop_postponed_at = drop_postponed_at - interval '1 day'").await;
        assert_eq!(maintained(&s).await["partitions_dropped"], 1, "{start}");
    }
}

/// Archives `count` messages, this many days from now.
async fn archive(s: &Session, count: i32, day: i32) {
    s.run(&format!(
        "INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        SELECT nextval('vtq._q_seq'), now() + '{day} days', now(), 1, 0, 0, '1' FROM generate_series(1, {count})"
    ))
    .await;
}

#[tokio::test]
async fn published_archive_gets_no_ddl_and_its_expired_rows_are_deleted() {
    let s = with_new_queue(r#"{"archive_retention": "7 days"}"#).await;
    let role = Role::create(&s, "worker").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
    let worker = s.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    let mut publications = vec!["ALL TABLES", "TABLE vtq.q_archive"];
    publications.extend((s.major().await >= 15).then_some("TABLES IN SCHEMA vtq"));

    for tables in publications {
        s.run(&format!("CREATE PUBLICATION p FOR {tables}; TRUNCATE vtq.q_archive; {FORBID_DDL}")).await;
        archive(&s, 10_001, -8).await;
        s.run(&format!("UPDATE vtq._queue SET archive_until = now(); {ACK}")).await;
        archive(&s, 1, 30).await;

        assert_eq!(maintained(&worker).await["has_more"], true, "{tables}");
        maintain_without_errors(&worker).await;

        assert_eq!(s.count("vtq.q_archive").await, 2, "{tables}");
        s.run("DROP EVENT TRIGGER forbid; DROP FUNCTION forbid; DROP PUBLICATION p").await;
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn daily_partitions_resume_when_the_publication_ends_or_ddl_is_allowed_explicitly() {
    for resume in [
        "DROP PUBLICATION p",
        r#"SELECT vtq.set_queue('q', '{"auto_ddl": true}')"#,
        r#"SELECT vtq.set_defaults('{"auto_ddl": true}')"#,
    ] {
        let s = Session::new().await;
        s.run("CREATE PUBLICATION p FOR ALL TABLES; SELECT vtq.create_queue('q')").await;
        archive(&s, 1, -2).await;
        s.run(ACK).await;
        assert_eq!(days(&s).await, [0; 0]);

        s.run(resume).await;

        let has_resumed = async || {
            maintain_without_errors(&s).await;
            days(&s).await == [0, 1]
        };
        vtq_tests::wait_until(std::time::Duration::from_secs(30), resume, has_resumed).await;
        s.run(ACK).await;
        assert_eq!((s.count("vtq.q_archive").await, s.count(r#"vtq."_q.overflow""#).await), (3, 0));
    }
}

#[tokio::test]
async fn reader_of_the_archive_delays_a_new_partition_but_no_acknowledgement() {
    let s = with_new_queue(r#"{"on_ack": "delete"}"#).await;
    let reader = s.another().await;
    reader.run("BEGIN; SELECT FROM vtq.q_archive").await;

    s.run(&format!(r#"SELECT vtq.set_queue('q', '{{"on_ack": "archive"}}'); {ACK}"#)).await;
    maintain_without_errors(&s).await;

    assert_eq!((days(&s).await, s.count("vtq.q_archive").await), (vec![], 1));
}
