//! PGMQ allows a message to be SQL NULL. vtq's own interfaces present it as the JSON null.

use std::time::Duration;

use serde_json::{Value, json};
use vtq::worker::handler_fn;
use vtq::{QueueOptions, Vtq};

use super::with_queue;
use crate::sql::role::Role;
use crate::sql::session::Session;
use crate::worker::{Fixture, until};

const KIND: &str = "SELECT coalesce(jsonb_typeof(message), 'SQL NULL')";

#[tokio::test]
async fn pgmq_returns_sql_null_and_json_null_as_they_were_sent() {
    let s = with_queue().await;
    s.run(
        "SELECT pgmq.send('q', NULL); SELECT pgmq.send('q', 'null');
        SELECT pgmq.send_batch('q', ARRAY['1', NULL]::jsonb[], ARRAY['{\"h\": 1}', 'null']::jsonb[]);
        SELECT pgmq.bind_topic('#', 'q'); SELECT pgmq.send_batch_topic('a', ARRAY[NULL]::jsonb[]);
        INSERT INTO pgmq.q_q (vt) VALUES (now())",
    )
    .await;
    let expected = ["SQL NULL", "null", "number", "SQL NULL", "SQL NULL", "SQL NULL"];

    for source in [
        "pgmq.q_q",
        "pgmq.read('q', 30, 9)",
        "pgmq.read('q', 0, 9)",
        "pgmq.set_vt('q', '{1,2,3,4,5,6}'::bigint[], 9)",
        "pgmq.pop('q', 9)",
    ] {
        s.run("BEGIN").await;
        assert_eq!(
            s.values::<String>(&format!("{KIND} FROM {source} ORDER BY msg_id")).await,
            expected,
            "{source}"
        );
        s.run("ROLLBACK").await;
    }
    s.run("SELECT pgmq.archive('q', '{1,2,3,4,5,6}'::bigint[])").await;
    assert_eq!(s.values::<String>(&format!("{KIND} FROM pgmq.a_q ORDER BY msg_id")).await, expected);
    assert_eq!(
        s.value::<Value>("SELECT jsonb_agg(headers) FROM pgmq.a_q WHERE headers IS NOT NULL").await,
        json!([{"h": 1}])
    );
    assert_eq!(s.code("SELECT vtq.send('q', NULL)").await, "22023");
}

#[tokio::test]
async fn role_that_may_send_may_send_sql_null_with_a_delay() {
    let s = with_queue().await;
    let role = Role::create(&s, "sender").await;
    let name = role.name();
    s.run(&format!("SELECT vtq.grant('q', '{name}', 'send'); GRANT USAGE ON SCHEMA pgmq TO {name}")).await;

    s.run(&format!("SET ROLE {name}; SELECT pgmq.send('q', NULL, 3600); RESET ROLE")).await;

    assert_eq!(s.count("pgmq.q_q WHERE message IS NULL AND vt > now() + interval '50 min'").await, 1);
    role.drop(&s).await;
}

#[tokio::test]
async fn vtq_functions_return_and_store_it_as_json_null() {
    let s = with_queue().await;
    s.run("SELECT vtq.create_queue('other'); SELECT pgmq.send('q', NULL)").await;

    for (action, source) in [
        ("", "vtq.read('q')"),
        ("", "vtq.peek('q')"),
        ("", "vtq.find('q', '{}')"),
        ("", "vtq.show('q', 1)"),
        ("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')", "vtq.q_archive"),
        ("SELECT vtq.dead_letter('q', msg_id, read_ct, 'permanent_failure') FROM vtq.read('q')", "vtq.q_dlq"),
        ("SELECT vtq.move_all('q', 'other', '{}')", "vtq.other"),
        ("SELECT vtq.cancel_all('q', '{}'); SELECT vtq.undo('q', act) FROM vtq.acts('q')", "vtq.q"),
    ] {
        s.run(&format!("BEGIN; {action}")).await;
        assert_eq!(s.values::<String>(&format!("{KIND} FROM {source}")).await, ["null"], "{action} {source}");
        s.run("ROLLBACK").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_processes_it() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.migrate_with_pgmq().await.unwrap();
    fixture.client.batch_execute("SELECT pgmq.create('q'); SELECT pgmq.send('q', NULL)").await.unwrap();

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

    let done = "SELECT count(*) FROM vtq.q_archive WHERE message = 'null'";
    until("the message is acknowledged", async || fixture.number(done).await == 1).await;
    worker.stop().await;
}

#[tokio::test]
async fn import_and_its_undo_keep_it() {
    let s = Session::new().await;
    s.run(vtq_tests::pgmq_itself()).await;
    s.run("SELECT pgmq.create('q'); SELECT pgmq.send('q', NULL); SELECT pgmq.send('q', 'null')").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let stored = format!("{KIND} FROM pgmq.q_q ORDER BY msg_id");

    vtq.import_pgmq(Duration::from_secs(10), |_| ()).await.unwrap();
    let imported: Vec<String> = s.values(&stored).await;
    vtq.undo_import_pgmq(Duration::from_secs(10), |_| ()).await.unwrap();

    assert_eq!(imported, ["SQL NULL", "null"]);
    assert_eq!(s.another().await.values::<String>(&stored).await, imported);
}
