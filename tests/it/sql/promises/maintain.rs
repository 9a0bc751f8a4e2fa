//! Maintenance: retention and partitions.

use serde_json::{Value, json};

use crate::sql::findings::{found, is_reported, only, remedy};
use crate::sql::role::Role;
use crate::sql::session::Session;

pub(in crate::sql) async fn maintained(s: &Session) -> Value {
    s.value("SELECT vtq.maintain('q')").await
}

/// The days of the archive's partitions, in days from today.
pub(in crate::sql) async fn days(s: &Session) -> Vec<i32> {
    s.values(
        "SELECT right(c.relname, 8)::date - (clock_timestamp() AT TIME ZONE 'UTC')::date FROM pg_inherits AS i
        JOIN pg_class AS c ON c.oid = i.inhrelid AND c.relname <> '_q.overflow' WHERE i.inhparent = 'vtq.q_archive'::regclass ORDER BY 1",
    )
    .await
}

/// Makes an archive partition of a day in the past, with one row.
pub(super) async fn add_day(s: &Session, days_ago: i32) {
    s.run(&format!(
        "SET timezone = 'UTC';
        DO $$
        DECLARE
            day date := clock_timestamp()::date - ({days_ago});
        BEGIN
            EXECUTE format('CREATE TABLE vtq.%I PARTITION OF vtq.q_archive FOR VALUES FROM (%L) TO (%L)',
                '_q.' || to_char(day, 'YYYYMMDD'), day, day + 1);
            INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
            VALUES ({days_ago}, day + interval '12 h', day, 1, 0, 0, '1');
        END $$"
    ))
    .await;
}

#[tokio::test]
async fn partitions_are_created_in_advance() {
    let s = Session::with_queue("{}").await;
    assert_eq!(days(&s).await, [0]);

    assert_eq!(maintained(&s).await["ran"], true);

    assert_eq!(days(&s).await, [0, 1]);
    assert!(
        s.value::<bool>("SELECT archive_until = (now() AT TIME ZONE 'UTC')::date + 2 FROM vtq._queue").await
    );
}

#[tokio::test]
async fn partitions_that_an_earlier_release_created_in_advance_are_used() {
    let s = Session::with_queue("{}").await;
    for days_ahead in 1..=7 {
        add_day(&s, -days_ahead).await;
    }

    assert_eq!(maintained(&s).await["errors"], Value::Null);

    assert_eq!(days(&s).await, (0..=7).collect::<Vec<i32>>());
    assert!(s.value::<bool>("SELECT archive_until = current_date + 8 FROM vtq._queue").await);
}

#[tokio::test]
async fn ack_after_a_long_idle_period_creates_its_partition() {
    let s = Session::with_queue("{}").await;
    s.run(
        "DO $$ DECLARE t regclass; BEGIN
        FOR t IN SELECT inhrelid::regclass FROM pg_inherits WHERE inhparent = 'vtq.q_archive'::regclass
        LOOP EXECUTE 'DROP TABLE ' || t; END LOOP;
        UPDATE vtq._queue SET archive_until = now() - interval '3 days'; END $$",
    )
    .await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await, [1]);

    assert_eq!(s.count("vtq.q_archive").await, 1);
}

#[tokio::test]
async fn archived_days_past_their_retention_are_dropped() {
    let s = Session::with_queue(r#"{"archive_retention": "7 days"}"#).await;
    for days_ago in [1, 7, 9, 400] {
        add_day(&s, days_ago).await;
    }

    let report = maintained(&s).await;

    assert_eq!(report["partitions_dropped"], 2);
    // Of the seventh day back, the evening is not yet seven days old.
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_archive ORDER BY 1").await, [1, 7]);
    assert_eq!(s.count("pg_class WHERE relkind = 'r' AND relname ~ '^_q\\.[0-9]'").await, 4);
}

#[tokio::test]
async fn partition_attached_by_a_user_is_kept() {
    let s = Session::with_queue("{}").await;
    s.run("CREATE TABLE legacy PARTITION OF vtq.q_archive FOR VALUES FROM ('1990-01-01') TO ('2000-01-01')")
        .await;
    // However the catalogue is joined, no other table's name is taken for a day.
    s.run("SET enable_nestloop = off; SET enable_indexscan = off; CREATE TABLE public.\"a.20269999\" ()")
        .await;
    add_day(&s, 400).await;

    assert_eq!(maintained(&s).await["partitions_dropped"], 1);

    assert_eq!(s.count("legacy").await, 0);
}

#[tokio::test]
async fn an_archive_without_retention_is_kept() {
    let s = Session::with_queue(r#"{"archive_retention": null}"#).await;
    add_day(&s, 4000).await;

    assert_eq!(maintained(&s).await["partitions_dropped"], 0);

    assert_eq!(s.count("vtq.q_archive").await, 1);
}

#[tokio::test]
async fn archive_in_use_is_skipped_until_the_next_maintenance() {
    let s = Session::with_queue("{}").await;
    let reader = s.another().await;
    add_day(&s, 400).await;
    reader.run("BEGIN; SELECT FROM vtq.q_archive").await;

    let during = maintained(&s).await;
    reader.run("COMMIT").await;

    assert_eq!((&during["ran"], &during["partitions_dropped"]), (&json!(true), &json!(0)));
    assert_eq!(maintained(&s).await["partitions_dropped"], 1);
}

#[tokio::test]
async fn old_attempts_are_removed_unless_their_message_is_queued_or_dead_lettered() {
    let s = Session::with_queue(r#"{"attempts_retention": "10 days"}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4}'); SELECT vtq.read('q', qty => 4)").await;
    s.run("SELECT vtq.fail('q', id, 1, NULL, '0') FROM generate_series(1, 4) AS id").await;
    s.run("SELECT vtq.read('q', qty => 4)").await;
    s.run("SELECT vtq.dead_letter('q', 2, 2); SELECT vtq.ack('q', '{3,4}', '{2,2}')").await;
    s.run("UPDATE vtq.q_attempts SET ended_at = now() - interval '11 days' WHERE msg_id <> 4").await;

    let report = maintained(&s).await;

    assert_eq!(report["attempts_removed"], 1);
    assert_eq!(s.values::<i64>("SELECT DISTINCT msg_id FROM vtq.q_attempts ORDER BY 1").await, [1, 2, 4]);
}

#[tokio::test]
async fn attempts_without_retention_are_kept() {
    let s = Session::with_queue(r#"{"attempts_retention": null}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    s.run("SELECT vtq.release('q', '{1}', '{1}'); SELECT vtq.cancel('q', 1)").await;
    s.run("UPDATE vtq.q_attempts SET ended_at = '2001-01-01'").await;

    assert_eq!(maintained(&s).await["attempts_removed"], 0);

    assert_eq!(s.count("vtq.q_attempts").await, 1);
}

#[tokio::test]
async fn dead_letters_have_a_separate_retention() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    s.run("SELECT vtq.dead_letter('q', r.msg_id, 1) FROM vtq.read('q', qty => 2) AS r").await;
    s.run("UPDATE vtq.q_dlq SET dead_lettered_at = '2001-01-01' WHERE msg_id = 1").await;
    assert_eq!(maintained(&s).await["dead_removed"], 0, "by default they are kept for ever");
    s.run(r#"SELECT vtq.set_queue('q', '{"dlq_retention": "14 days"}')"#).await;

    assert_eq!(maintained(&s).await["dead_removed"], 1);

    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq").await, [2]);
}

#[tokio::test]
async fn one_session_at_a_time_maintains_a_queue() {
    let a = Session::with_queue("{}").await;
    let b = a.another().await;
    a.run("BEGIN; SELECT vtq.maintain('q')").await;

    assert_eq!(maintained(&b).await, json!({"ran": false}));
    a.run("COMMIT").await;

    assert_eq!(maintained(&b).await["ran"], true);
}

#[tokio::test]
async fn messages_with_an_unknown_priority_get_the_lowest_one() {
    let s = Session::with_queue(r#"{"priorities": [5, 0]}"#).await;
    s.run("INSERT INTO vtq.q (message, priority) SELECT '1', unnest('{7,3,-32768,32767,5}'::smallint[])")
        .await;
    assert_eq!(s.read(9).await, [5]);

    maintained(&s).await;

    assert_eq!(s.read(9).await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn queue_without_a_dead_letter_table_is_partly_maintained() {
    let s = Session::with_queue(r#"{"dlq_retention": "14 days"}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    s.run("SELECT vtq.release('q', '{1}', '{1}'); SELECT vtq.cancel('q', 1)").await;
    s.run("UPDATE vtq.q_attempts SET ended_at = '2001-01-01'; DROP TABLE vtq.q_dlq").await;
    add_day(&s, 400).await;

    let report = maintained(&s).await;

    assert_eq!((&report["ran"], &report["partitions_dropped"]), (&json!(true), &json!(1)));
    // Whose they are cannot be told.
    assert_eq!(s.count("vtq.q_attempts").await, 1);
}

/// Gives the queue an expired attempt, an expired dead letter and an expired archive partition.
async fn with_expired_rows() -> Session {
    let s = Session::with_queue(r#"{"dlq_retention": "1 day", "compaction": true}"#).await;
    s.run(
        "SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.dead_letter('q', 1, 1);
        SELECT vtq.send('q', '2'); SELECT vtq.read('q'); SELECT vtq.cancel('q', 2);
        UPDATE vtq.q_dlq SET dead_lettered_at = '2001-01-01'; UPDATE vtq.q_attempts SET ended_at = '2001-01-01' WHERE msg_id = 2",
    )
    .await;
    add_day(&s, 400).await;
    s.run("SELECT setval('vtq._q_seq', 400)").await;
    s
}

/// The numbers of removed attempts, dead letters and partitions.
fn removed(report: &Value) -> [Option<u64>; 3] {
    ["attempts_removed", "dead_removed", "partitions_dropped"].map(|key| report[key].as_u64())
}

#[tokio::test]
async fn a_foreign_key_to_the_queue_does_not_stop_retention() {
    for is_worker in [false, true] {
        let s = with_expired_rows().await;
        let role = Role::create(&s, "worker").await;
        s.run("CREATE TABLE export (msg_id bigint REFERENCES vtq.q ON DELETE SET NULL)").await;
        if is_worker {
            s.run(&format!(
                "SELECT vtq.grant('q', '{0}', 'work'); SET SESSION AUTHORIZATION {0}",
                role.name()
            ))
            .await;
        }

        let report = maintained(&s).await;

        assert_eq!((removed(&report), &report["errors"]), ([Some(1); 3], &Value::Null), "{report}");
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn a_failing_step_does_not_undo_the_others_and_doctor_reports_it() {
    let veto =
        |table| format!("CREATE TRIGGER veto BEFORE DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION veto()");
    let view = "DO $$ BEGIN EXECUTE format('CREATE VIEW report AS TABLE %s', (SELECT tableoid::regclass FROM vtq.q_archive)); END $$";
    for (step, change, expected) in [
        ("attempts_retention", veto("vtq.q_attempts"), [0, 1, 1]),
        ("dlq_retention", veto("vtq.q_dlq"), [1, 0, 1]),
        ("archive_retention", view.to_owned(), [1, 1, 0]),
    ] {
        for is_worker in [false, true] {
            let s = with_expired_rows().await;
            let role = Role::create(&s, "worker").await;
            s.run(
                "CREATE FUNCTION veto() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'vetoed'; END $$",
            )
            .await;
            s.run(&format!("{change}; SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
            let caller = s.another().await;
            if is_worker {
                caller.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
            }

            let report = maintained(&caller).await;

            assert_eq!(removed(&report), expected.map(Some), "{report}");
            let error = report["errors"][step].as_str().unwrap();
            s.run("DROP FUNCTION veto CASCADE; DROP VIEW IF EXISTS report").await;
            let findings = found(&s).await;
            let line = only(&findings);
            assert!(line.starts_with(&format!("warning queue q: maintenance step {step} failed ")), "{line}");
            assert!(is_reported(&s, "maintenance.step_failed").await);
            assert!(line.contains(error), "{line}");
            s.run(remedy(line)).await;
            assert_eq!(found(&s).await, Vec::<String>::new());
            role.drop(&s).await;
        }
    }
}

#[tokio::test]
async fn a_locked_table_fails_only_its_own_step() {
    let s = with_expired_rows().await;
    let holder = s.another().await;
    holder.run("BEGIN; LOCK TABLE vtq._q_removed").await;

    let report = maintained(&s).await;

    assert_eq!(removed(&report), [Some(1); 3], "{report}");
    assert_eq!(report["errors"].as_object().unwrap().keys().collect::<Vec<_>>(), ["undo_retention"]);
}

#[tokio::test]
async fn doctor_reports_a_queue_whose_workers_cannot_maintain_it() {
    let s = Session::with_queue("{}").await;
    s.run(
        "UPDATE vtq._queue SET maintained_at = now() - interval '3 hours';
        INSERT INTO vtq._worker (worker_id, host, pid, version, queues, last_claim_at, wake_up, started_at)
        VALUES ('w', 'h', 1, '99.0.0', '{q}', now(), 'listening', now() - interval '3 hours')",
    )
    .await;

    let findings = found(&s).await;

    assert!(is_reported(&s, "maintenance.overdue").await);
    assert!(only(&findings).contains("their log has the reason"), "{findings:?}");
    s.run(remedy(&findings[0])).await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn maintenance_disables_vacuum_truncation_unless_the_user_has_set_it() {
    let s = Session::with_queue("{}").await;
    s.run("ALTER TABLE vtq.q RESET (vacuum_truncate); ALTER TABLE vtq.q_dlq SET (vacuum_truncate = true)")
        .await;

    maintained(&s).await;

    let truncated =
        "SELECT relname::text FROM pg_class WHERE relnamespace = 'vtq'::regnamespace AND relkind = 'r'
        AND relname ~ '^_?q' AND ('vacuum_truncate=false' = ANY (reloptions)) IS NOT TRUE";
    assert_eq!(s.values::<String>(truncated).await, ["q_dlq"]);
}
