//! The indexes whose predicate is always true are never used to find a message by its ID.

use vtq::Vtq;
use vtq_tests::{explain, install};

use crate::sql::session::Session;

/// Fills the queue and the table of results, whose statistics then say that they are empty.
async fn assert_primary_keys_are_used(s: &Session) {
    s.run("SELECT vtq.request_result('q', vtq.send('q', '1')); DELETE FROM vtq.q; DELETE FROM vtq._result")
        .await;
    s.run("VACUUM ANALYZE vtq.q, vtq._result").await;
    s.run(
        "INSERT INTO vtq.q (message, ready_at) SELECT '1', clock_timestamp() FROM generate_series(1, 10000);
        INSERT INTO vtq._result (queue, msg_id, keep, expires_at) SELECT 'q', msg_id, '1 h', ready_at FROM vtq.q",
    )
    .await;

    for (query, index) in [
        ("SELECT * FROM vtq.q WHERE msg_id = 500", "_q_pkey"),
        ("SELECT * FROM vtq._result WHERE queue = 'q' AND msg_id = 500", "_result_pk"),
    ] {
        assert_eq!(explain(&s.client, query, &[]).await["Plan"]["Index Name"], index, "{query}");
    }
    assert_eq!(s.code("UPDATE vtq.q SET priority = NULL").await, "23502");
    assert_eq!(s.code("UPDATE vtq._result SET expires_at = NULL").await, "23502");
}

#[tokio::test]
async fn new_installation_finds_a_message_by_its_primary_key() {
    let s = Session::empty().await;

    s.run(&Vtq::schema_sql()).await;
    s.run("SELECT vtq.create_queue('q')").await;

    assert_primary_keys_are_used(&s).await;
}

#[tokio::test]
async fn migration_adapts_the_tables_of_an_older_server() {
    let s = Session::with_queue("{}").await;
    s.run("ALTER TABLE vtq.q ALTER priority SET NOT NULL; ALTER TABLE vtq._result ALTER expires_at SET NOT NULL").await;

    install(s.url()).await;

    assert_primary_keys_are_used(&s).await;
}
