//! Compaction: dead rows that vacuum may not remove are given back, live ones keep all they have.

use serde_json::{Value, json};

use super::races::spawn_blocked;
use crate::sql::session::Session;

/// Above the 16 MB from which a table is worth it, at two messages on a half-filled page.
const MANY: i32 = 4400;

/// A queue with [`MANY`] large messages, and no vacuum but ours.
async fn with_large_table() -> Session {
    let s = Session::with_queue(r#"{"on_ack": "delete", "compaction": true}"#).await;
    s.run("ALTER TABLE vtq.q SET (autovacuum_enabled = false)").await;
    s.run(&format!(
        "INSERT INTO vtq.q (message) SELECT to_jsonb(repeat('x', 1900)) FROM generate_series(1, {MANY})"
    ))
    .await;
    assert!(s.value::<i64>("SELECT pg_relation_size('vtq.q')").await > 16 << 20);
    s
}

async fn compaction(s: &Session) -> Value {
    s.value::<Value>("SELECT vtq.maintain('q')").await["compaction"].take()
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn an_old_snapshot_does_not_keep_a_table_large() {
    let s = with_large_table().await;
    let forgotten = s.another().await;
    forgotten.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run("DELETE FROM vtq.q WHERE msg_id % 400 <> 0").await;
    s.run("SELECT vtq.read('q', '1 h', 4); SELECT vtq.send('q', '1', '{\"a\": 1}', delay => '1 h')").await;
    s.run("VACUUM vtq.q").await;
    let live = s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await;
    assert!(s.value::<i64>("SELECT pg_relation_size('vtq.q')").await > 16 << 20, "vacuum could not help");

    assert_eq!(compaction(&s).await, "done");

    let bytes: i64 = s.value("SELECT pg_total_relation_size('vtq.q')").await;
    assert!(bytes < 1 << 20, "{bytes} bytes");
    assert_eq!(s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await, live);
    assert_eq!(live.as_array().map(Vec::len), Some(12));
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{400,800}', '{1,1}')").await, [400, 800], "leases hold");
    assert_eq!(s.send().await, i64::from(MANY) + 2, "ids go on");
    forgotten.run("COMMIT").await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn table_with_many_live_rows_is_not_compacted() {
    let s = with_large_table().await;

    assert_eq!(compaction(&s).await, "many live rows");

    assert_eq!(s.count("vtq.q").await, i64::from(MANY));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn table_in_use_is_skipped_without_a_long_wait() {
    let s = with_large_table().await;
    let user = s.another().await;
    s.run("DELETE FROM vtq.q WHERE msg_id > 5").await;
    user.run("BEGIN; SELECT vtq.read('q')").await;

    let during = compaction(&s).await;
    user.run("COMMIT").await;

    assert_eq!(during, "busy");
    let is_brief = "SELECT split_part(c, '=', 2)::interval < '1 s' FROM pg_proc, unnest(proconfig) AS c
        WHERE oid = 'vtq._compact'::regproc AND c LIKE 'lock_timeout=%'";
    assert!(s.value::<bool>(is_brief).await, "reads and sends queue up behind a waiting compaction");
    assert_eq!(compaction(&s).await, "done");
    assert_eq!(s.read(9).await, [2, 3, 4, 5]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn result_stays_pending_for_a_caller_that_waited_for_a_compaction() {
    let s = with_large_table().await;
    s.run("DELETE FROM vtq.q WHERE msg_id > 1; SELECT vtq.request_result('q', 1)").await;
    s.run("BEGIN").await;
    assert_eq!(compaction(&s).await, "done");

    let states = spawn_blocked(&s, "SELECT state FROM vtq.results('q', '{1}')").await;
    s.run("COMMIT").await;

    assert_eq!(states.await.unwrap(), json!([{"state": "pending"}]));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn small_table_is_not_compacted() {
    let s = Session::with_queue(r#"{"compaction": true}"#).await;

    let report: Value = s.value("SELECT vtq.maintain('q')").await;

    assert_eq!((&report["compacted"], &report["compaction"]), (&json!(false), &json!("small")));
}

#[tokio::test]
async fn senders_and_workers_lose_nothing_to_a_compaction() {
    let s = with_large_table().await;
    s.run("DELETE FROM vtq.q WHERE msg_id > 5").await;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let session = s.another().await;
        sessions.push(tokio::spawn(async move {
            let mut acked = 0;
            for _ in 0..150 {
                session.send().await;
                let ack = "SELECT vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct]) FROM vtq.read('q') AS r";
                acked += session.values::<i64>(ack).await.len();
            }
            acked
        }));
    }

    let mut compaction = compaction(&s).await;
    while compaction == "busy" {
        compaction = s.value::<Value>("SELECT vtq.maintain('q')").await["compaction"].take();
    }
    let mut acked = 0;
    for session in sessions {
        acked += session.await.unwrap();
    }

    assert_eq!(compaction, "done");
    assert_eq!(acked as i64 + s.count("vtq.q").await, 455);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q WHERE read_ct > 0").await, Vec::<i64>::new());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_transaction_that_cannot_see_every_message_does_not_compact() {
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let s = with_large_table().await;
        s.run("DELETE FROM vtq.q").await;
        let maintainer = s.another().await;
        maintainer.run(&format!("BEGIN ISOLATION LEVEL {level}; SELECT 1")).await;
        let id = s.send().await;

        assert_eq!(compaction(&maintainer).await, "old snapshot");

        maintainer.run("COMMIT").await;
        assert_eq!(s.read(9).await, [id]);
    }
}

/// The file of the live table, which TRUNCATE and every other rewrite replace.
async fn file(s: &Session) -> u32 {
    s.value("SELECT pg_relation_filenode('vtq.q')").await
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn by_default_an_older_snapshot_still_sees_the_live_messages() {
    let s = with_large_table().await;
    s.run(r#"SELECT vtq.set_queue('q', '{"compaction": "default"}'); DELETE FROM vtq.q WHERE msg_id > 10"#)
        .await;
    let backup = s.another().await;
    backup.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    let before = file(&s).await;

    assert_eq!(compaction(&s).await, "disabled");
    s.run(r#"SELECT vtq.set_queue('q', '{"compaction": true, "auto_ddl": false}')"#).await;
    assert_eq!(compaction(&s).await, "suspended");

    assert_eq!(file(&s).await, before);
    assert_eq!(backup.count("vtq.q").await, 10);
}

#[tokio::test]
async fn compaction_skips_a_table_that_other_objects_depend_on() {
    let s = with_large_table().await;
    s.run(
        "DELETE FROM vtq.q WHERE msg_id > 10;
        CREATE FUNCTION drop_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
    )
    .await;
    let before = file(&s).await;

    for (change, obstacle) in [
        (
            "CREATE TRIGGER once BEFORE INSERT ON vtq.q FOR EACH ROW EXECUTE FUNCTION drop_row()",
            "trigger once",
        ),
        ("CREATE TRIGGER audit AFTER TRUNCATE ON vtq.q EXECUTE FUNCTION drop_row()", "trigger audit"),
        ("CREATE RULE mute AS ON INSERT TO vtq.q DO INSTEAD NOTHING", "rule mute"),
        ("CREATE POLICY tenant ON vtq.q USING (false)", "policy tenant"),
        ("ALTER TABLE vtq.q ENABLE ROW LEVEL SECURITY", "row-level security"),
        (
            "CREATE TABLE export (id bigint CONSTRAINT source REFERENCES vtq.q)",
            "foreign key source of table public.export",
        ),
        ("CREATE TABLE child () INHERITS (vtq.q)", "child table public.child"),
        ("CREATE PUBLICATION one FOR TABLE vtq.q", "publication one"),
        ("CREATE PUBLICATION everything FOR ALL TABLES", "publication everything"),
    ] {
        s.run(&format!("BEGIN; {change}")).await;

        let report: Value = s.value("SELECT vtq.maintain('q')").await;

        assert_eq!((&report["compaction"], &report["errors"]), (&json!("unsafe"), &Value::Null), "{change}");
        assert_eq!((file(&s).await, s.count("vtq.q").await), (before, 10), "{change}");
        let note = format!("FROM vtq.doctor() WHERE says LIKE 'compaction % because of {obstacle}'");
        assert!(crate::sql::findings::is_reported(&s, "maintenance.compaction_skipped").await);
        s.run(&s.value::<String>(&format!("SELECT remedy {note}")).await).await;
        assert_eq!(s.value::<i64>(&format!("SELECT count(*) {note}")).await, 0, "{change}");
        s.run("ROLLBACK").await;
    }
    assert_eq!(compaction(&s).await, "done");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn compaction_keeps_the_values_of_added_columns() {
    let s = Session::with_queue(r#"{"compaction": true}"#).await;
    s.run(&format!(
        "ALTER TABLE vtq.q SET (autovacuum_enabled = false), ADD COLUMN dropped integer, ADD COLUMN \"Tag\" float8 DEFAULT random(),
            ADD COLUMN serial bigint GENERATED ALWAYS AS IDENTITY, ADD COLUMN twice bigint GENERATED ALWAYS AS (msg_id * 2) STORED;
        ALTER TABLE vtq.q DROP COLUMN dropped;
        INSERT INTO vtq.q (message) SELECT to_jsonb(repeat('x', 1800)) FROM generate_series(1, {MANY});
        DELETE FROM vtq.q WHERE msg_id % 400 <> 0"
    ))
    .await;
    let live = s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await;

    assert_eq!(compaction(&s).await, "done");

    assert_eq!(s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await, live);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn compaction_that_would_lose_a_row_is_rolled_back() {
    let s = with_large_table().await;
    // An event trigger is the one way to run code in the middle of a compaction.
    s.run(
        "DELETE FROM vtq.q WHERE msg_id > 10;
        CREATE FUNCTION lose_row() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM vtq.q WHERE msg_id = 1; END';
        CREATE EVENT TRIGGER lose_row ON sql_drop EXECUTE FUNCTION lose_row()",
    )
    .await;

    let report: Value = s.value("SELECT vtq.maintain('q')").await;

    assert_eq!(report["compaction"], "failed");
    assert_eq!(
        report["errors"]["compaction"],
        "compaction of table vtq.q was rolled back: it had 10 rows before and 9 after"
    );
    assert_eq!(s.count("vtq.q").await, 10);
}
