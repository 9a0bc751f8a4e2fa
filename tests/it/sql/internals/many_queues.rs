//! What a queue costs in relations and locks, and what changes in a database with many queues.

use serde_json::Value;
use vtq_dev::StopMode;
use vtq_tests::{connect, install, own_cluster};

use crate::sql::promises::maintain::{days, maintained};
use crate::sql::role::Role;
use crate::sql::session::Session;

const ACK: &str = "SELECT vtq.send('q', '1'); SELECT vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct]) FROM vtq.read('q') AS r";
const COMPRESSION: &str = "SELECT attcompression::text FROM pg_attribute WHERE attrelid = 'vtq.q'::regclass AND attname = 'message'";

/// A database with queue `q`, and with 200 more rows in the catalog. Their tables would take long to create.
async fn among_many_queues() -> Session {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq._apply_options('t' || n, '{}') FROM generate_series(1, 200) AS n; SET timezone = 'UTC'",
    )
    .await;
    s
}

#[tokio::test]
async fn new_queue_has_at_most_44_relations() {
    let s = Session::new().await;
    let before = s.count("pg_class").await;

    s.run("SELECT vtq.create_queue('q')").await;
    assert_eq!(s.count("pg_class").await - before, 40);

    // Maintenance adds the next archive partition.
    maintained(&s).await;
    assert_eq!(s.count("pg_class").await - before, 40 + 4);
}

#[tokio::test]
async fn small_archive_among_many_queues_gets_partitions_that_span_its_retention() {
    let s = among_many_queues().await;

    for _ in 0..2 {
        assert_eq!(maintained(&s).await["errors"], Value::Null);
    }

    assert_eq!(days(&s).await, [0, 7]);
    assert!(
        s.value::<bool>("SELECT archive_until = current_date + 8 FROM vtq._queue WHERE queue = 'q'").await
    );
    s.run(
        "INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        SELECT d, current_date + d, now(), 1, 0, 0, '1' FROM generate_series(0, 7) AS d",
    )
    .await;
}

#[tokio::test]
async fn partitions_of_several_days_keep_the_retention_and_the_statistics() {
    let s = among_many_queues().await;
    let role = Role::create(&s, "worker").await;
    s.run(&format!(
        "DO $$ BEGIN
            EXECUTE format('DROP TABLE %s', vtq._partition_name('q', current_date));
            PERFORM vtq._create_partition('q', vtq._partition_name('q', current_date + d + 6), current_date + d, current_date + d + 7)
            FROM unnest('{{-10,-3}}'::integer[]) AS d;
        END $$;
        INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        SELECT -d, current_date - d + interval '12 h', now(), 1, 0, 0, '1' FROM generate_series(6, 9) AS d;
        SELECT vtq.grant('q', '{}', 'work'); {ACK}",
        role.name()
    ))
    .await;
    assert_eq!(s.value::<i64>("SELECT done_ct FROM vtq.throughput('{q}')").await, 1);
    assert_eq!(s.count("vtq._diagnose('{q}') WHERE code = 'table.no_partition'").await, 0);
    let worker = s.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    assert_eq!(maintained(&worker).await["errors"], Value::Null);

    assert_eq!(days(&s).await, [-4, 3]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_archive ORDER BY 1").await, [-7, -6, 1]);
    role.drop(&s).await;
}

#[tokio::test]
async fn payloads_use_lz4_where_the_server_has_it_unless_the_owner_chose_a_method() {
    let s = Session::with_queue("{}").await;
    // This is the default before PostgreSQL 19.
    s.run("SET default_toast_compression = pglz").await;
    let has_lz4 = "SELECT 'lz4' = ANY (enumvals) FROM pg_settings WHERE name = 'default_toast_compression'";
    let expected = if s.value(has_lz4).await { "l" } else { "" };
    assert_eq!(s.value::<String>(COMPRESSION).await, expected);

    // A queue of an earlier release has the default method.
    for (method, expected) in [("default", expected), ("pglz", "p")] {
        s.run(&format!("ALTER TABLE vtq.q ALTER message SET COMPRESSION {method}")).await;
        // Maintenance does not wait for a lock, which autovacuum may have.
        let is_set = async || {
            assert_eq!(maintained(&s).await["errors"], Value::Null);
            s.value::<String>(COMPRESSION).await == expected
        };
        vtq_tests::wait_until(crate::sql::findings::LIMIT, "the method to be set", is_set).await;
    }
    assert_eq!(s.value::<String>("SHOW default_toast_compression").await, "pglz");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_warns_before_a_dump_overflows_the_lock_table() {
    let mut cluster = own_cluster(|builder| builder.setting("max_connections", "10"));
    install(&cluster.url()).await;
    let finding = "SELECT severity, remedy FROM vtq._diagnose(NULL) WHERE code = $1";
    let code = "setting.lock_table";
    let client = connect(&cluster.url()).await;
    let mut remedy = String::new();
    let mut severities = Vec::new();

    for batch in 0..40 {
        let create = format!(
            "DO $$ BEGIN FOR n IN 1..200 LOOP EXECUTE format('CREATE TABLE t{batch}_%s ()', n); END LOOP; END $$"
        );
        client.batch_execute(&create).await.unwrap();
        let row = client.query_opt(finding, &[&code]).await.unwrap();
        severities.push(row.as_ref().map_or(String::new(), |row| row.get(0)));
        if let Some(row) = row.filter(|row| row.get::<_, &str>(0) == "warning") {
            remedy = row.get(1);
            break;
        }
    }

    severities.dedup();
    assert_eq!(severities, ["", "note", "warning"]);
    // The locks of a dump still fit.
    let lock_all = "DO $$ BEGIN EXECUTE (
        SELECT format('LOCK %s IN ACCESS SHARE MODE', string_agg(oid::regclass::text, ', '))
        FROM pg_class WHERE relkind = 'r' AND relnamespace IN ('public'::regnamespace, 'vtq'::regnamespace)
    ); END $$";
    client.batch_execute(lock_all).await.unwrap();
    client.batch_execute(remedy.split_once(": ").unwrap().1).await.unwrap();
    cluster.restart(StopMode::Fast).unwrap();
    assert!(connect(&cluster.url()).await.query_opt(finding, &[&code]).await.unwrap().is_none());
}
