//! Installing the layer, keeping it up to date, and leaving the real PGMQ alone.

use vtq::admin::SchemaState;
use vtq::{ErrorKind, Vtq};
use vtq_tests::TestDb;

use super::with_queue;
use crate::sql::session::Session;

#[tokio::test]
async fn later_migrations_keep_the_layer_up_to_date() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    assert!(vtq.migrate_with_pgmq().await.unwrap().installed_pgmq);
    assert!(!vtq.migrate_with_pgmq().await.unwrap().installed_pgmq);
    let client = db.client().await;
    client
        .batch_execute(
            "SELECT pgmq.create('q'); DROP FUNCTION pgmq.\"q.remove\"; DROP FUNCTION pgmq.pop;
            UPDATE vtq._migration SET checksum = 'of before' WHERE version = -1",
        )
        .await
        .unwrap();
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Behind);

    let report = vtq.migrate().await.unwrap();

    assert!(report.installed_pgmq);
    assert_eq!(report.remarks, Vec::<String>::new());
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    client.batch_execute("SELECT pgmq.send('q', '1'); SELECT pgmq.pop('q')").await.unwrap();
}

#[tokio::test]
async fn layer_is_installed_only_on_request() {
    let db = TestDb::empty().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();

    assert!(!vtq.migrate().await.unwrap().installed_pgmq);

    let s = db.client().await;
    assert!(s.query_opt("SELECT FROM pg_namespace WHERE nspname = 'pgmq'", &[]).await.unwrap().is_none());
}

#[tokio::test]
async fn real_pgmq_is_not_modified() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let client = db.client().await;
    client
        .batch_execute(
            "CREATE SCHEMA pgmq;
            CREATE FUNCTION pgmq.send(queue_name text) RETURNS text LANGUAGE sql AS 'SELECT queue_name'",
        )
        .await
        .unwrap();

    let error = vtq.migrate_with_pgmq().await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::Refused);
    assert!(error.to_string().contains("PGMQ is installed in schema pgmq (function send"), "{error}");
    assert!(!vtq.migrate().await.unwrap().installed_pgmq);
    client.batch_execute("SELECT vtq.create_queue('q'); SELECT vtq.drop_queue('q')").await.unwrap();
}

#[tokio::test]
async fn dropped_layer_is_not_reinstalled() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    vtq.migrate_with_pgmq().await.unwrap();
    let client = db.client().await;
    client
        .batch_execute(
            "DROP SCHEMA pgmq CASCADE; UPDATE vtq._migration SET checksum = 'of before' WHERE version = -1",
        )
        .await
        .unwrap();

    assert!(!vtq.migrate().await.unwrap().installed_pgmq);

    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
}

#[tokio::test]
async fn printed_sql_installs_the_same_as_the_library() {
    let s = Session::empty().await;
    s.run(&Vtq::schema_sql()).await;
    s.run(&Vtq::pgmq_sql()).await;

    let vtq = Vtq::connect(s.url()).await.unwrap();

    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    assert!(!vtq.migrate().await.unwrap().installed_pgmq);
}

/// The Rust client installs each script of PGMQ that is newer than what this table has.
#[tokio::test]
async fn clients_that_install_pgmq_find_a_newer_one() {
    let s = with_queue().await;

    let newest: String = s.value("SELECT max(version) FROM pgmq.__pgmq_migrations").await;

    assert_eq!(newest, "999.0.0");
    assert_eq!(s.count("pg_tables WHERE schemaname = 'pgmq' AND tablename = 'meta'").await, 1);
}
