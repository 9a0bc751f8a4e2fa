//! Batches stay below the 64 subtransactions that PostgreSQL caches per transaction.

use vtq::Vtq;
use vtq_tests::{connect, own_cluster};

/// Sends 100 messages to queue `q` and leases them for an hour.
const LEASE: &str = "SELECT vtq.send('q', to_jsonb(n)) FROM generate_series(1, 100) AS n;
    SELECT vtq.read('q', '1 h', 100)";
/// The same with unique keys that are free while the message runs.
const LEASE_WITH_KEYS: &str = "SELECT vtq.send('q', '1', unique_key => n::text, unique_until => 'started')
    FROM generate_series(1, 100) AS n; SELECT vtq.read('q', '1 h', 100)";
const REJECT_FIRST: &str = "ALTER TABLE vtq.q_dlq ADD CHECK (msg_id <> 1)";
/// Counts the dead letters if each has exactly one notice.
const DEAD: &str = "SELECT count(*) FROM vtq.q_dlq
    HAVING array_agg(msg_id ORDER BY msg_id) = ARRAY(SELECT (message -> 'msg_id')::bigint FROM vtq.alerts ORDER BY 1)";
const WITH_KEY: &str = "SELECT count(*) FROM vtq.q WHERE NOT is_key_free";

/// A worker's batch of 32 failures.
fn batch(verb: &str) -> String {
    format!(
        "SELECT vtq._fail_many('q', jsonb_agg(jsonb_build_object(
            'msg_id', n, 'read_ct', 1, 'verb', '{verb}', 'reason', 'permanent_failure'
        )), false, NULL) FROM generate_series(1, 32) AS n"
    )
}

/// Uses a dedicated server, where every running transaction id belongs to the transaction under test.
#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_fewer_than_64_subtransactions() {
    let cluster = own_cluster(|builder| builder.setting("autovacuum", "off"));
    Vtq::connect(&cluster.url()).await.unwrap().migrate_with_pgmq().await.unwrap();
    let client = connect(&cluster.url()).await;
    let run =
        async |sql: &str| client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let number = async |sql: &str| client.query_one(sql, &[]).await.unwrap().get::<_, i64>(0);
    let sweep = || "SELECT vtq.sweep('q')".to_owned();
    let lapse = "UPDATE vtq.q SET vt = ready_at + interval '1 us' WHERE read_ct > 0";
    let cases: [(&[&str], String, &str, i64); 8] = [
        (&[LEASE], batch("dead_letter"), DEAD, 32),
        (&[LEASE, REJECT_FIRST], batch("dead_letter"), DEAD, 31),
        (&[LEASE], "SELECT vtq.dead_letter('q', n, 1) FROM generate_series(1, 100) AS n".into(), DEAD, 100),
        (&[LEASE, REJECT_FIRST, lapse, "UPDATE vtq.q SET max_attempts = 1"], sweep(), DEAD, 99),
        (&[LEASE_WITH_KEYS], batch("fail"), WITH_KEY, 32),
        (
            &[LEASE_WITH_KEYS],
            "SELECT vtq.release('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.q".into(),
            WITH_KEY,
            100,
        ),
        (
            &[
                LEASE_WITH_KEYS,
                "SELECT vtq.send('q', '2', unique_key => n::text) FROM generate_series(1, 100) AS n",
                lapse,
            ],
            sweep(),
            "SELECT count(superseded_by) FROM vtq.q_archive",
            100,
        ),
        (
            &[
                "SELECT pgmq.create('p'); CREATE ROLE sender; SELECT vtq.grant('p', 'sender', 'send')",
                "GRANT USAGE ON SCHEMA pgmq TO sender; GRANT ALL ON ALL TABLES IN SCHEMA pgmq TO sender",
                "ALTER TABLE pgmq.q_p ENABLE ROW LEVEL SECURITY; CREATE POLICY everything ON pgmq.q_p USING (true)",
            ],
            "SET LOCAL ROLE sender; SELECT pgmq.send('p', '1') FROM generate_series(1, 100)".into(),
            "SELECT count(*) FROM vtq.p",
            100,
        ),
    ];

    for (setup, statement, result, expected) in cases {
        run(r#"SELECT vtq.create_queue('alerts'), vtq.create_queue('q', '{"on_dead": "alerts"}')"#).await;
        for sql in setup {
            run(sql).await;
        }
        run(&format!("BEGIN; {statement}")).await;

        // A new subtransaction writes a row to reveal the highest id.
        run("SAVEPOINT last; CREATE TEMPORARY TABLE marker ON COMMIT DROP AS SELECT 1").await;
        let kept = number(
            "SELECT count(*) FROM marker AS m,
                generate_series(pg_current_xact_id()::text::bigint + 1, m.xmin::text::bigint - 1) AS id
            WHERE pg_xact_status(id::text::xid8) = 'in progress'",
        )
        .await;
        run("COMMIT").await;

        assert!((1..64).contains(&kept), "{kept} subtransactions: {statement}");
        assert_eq!(number(result).await, expected, "{statement}");
        run("SELECT vtq.drop_queue('q'), vtq.drop_queue('alerts')").await;
    }
}
