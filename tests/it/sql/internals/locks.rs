//! Functions that visit all queues release their locks as they go. The lock table of the server is limited.

use crate::sql::session::Session;

/// The number of queue tables, indexes and sequences that this session has locked.
async fn queue_locks(s: &Session) -> i64 {
    s.value(
        "SELECT count(*) FROM pg_locks AS l JOIN pg_class AS c ON c.oid = l.relation
        WHERE l.pid = pg_backend_pid() AND c.relname ~ '^_?(q_)?tenant'",
    )
    .await
}

#[tokio::test]
async fn functions_that_visit_all_queues_keep_no_locks_on_them() {
    let s = Session::new().await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run(
        "SELECT pgmq.create('tenant_' || n), vtq.send('tenant_' || n, '1') FROM generate_series(1, 3) AS n",
    )
    .await;

    for call in [
        "vtq.health()",
        "vtq.metrics_all()",
        "vtq.failures()",
        "vtq.throughput()",
        "vtq._dead_letter_counts()",
        "pgmq.metrics_all()",
        r#"vtq.set_defaults('{"key_rate": null}')"#,
        "vtq._worker_sleeps('{tenant_1,tenant_2,tenant_3}', 'w', '1 s')",
        "vtq._check_queues('{tenant_1,tenant_2,tenant_3}', 'w', '{}')",
        "vtq._keys_in_use()",
        "vtq._check_joining(0)",
    ] {
        s.run(&format!("BEGIN; SELECT * FROM {call}")).await;

        assert_eq!(queue_locks(&s).await, 0, "{call}");
        s.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn doctor_keeps_no_lock_on_queue_tables() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("ALTER DATABASE {} SET default_transaction_isolation = serializable", s.database())).await;
    // This part visits all queues by itself, so it has to release their locks as it goes.
    s.run("BEGIN; SELECT vtq.doctor(); SELECT vtq._doctor_isolation('{q}')").await;

    let locked: Vec<String> = s
        .values("SELECT relation::regclass::text FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text ~ '^vtq.q'")
        .await;

    assert_eq!(locked, Vec::<String>::new());
    s.run("ROLLBACK").await;
}

/// An upgrade rebuilds the functions of all queues in one transaction.
#[tokio::test]
async fn rebuilding_the_functions_of_a_queue_keeps_no_lock_on_them() {
    let s = Session::with_queue("{}").await;

    s.run("BEGIN; SELECT vtq._create_functions('q')").await;

    assert_eq!(s.count("pg_locks WHERE pid = pg_backend_pid() AND classid = 'pg_proc'::regclass").await, 0);
    s.run("ROLLBACK").await;
}
