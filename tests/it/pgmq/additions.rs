//! When the copies of a table's triggers and indexes are updated, and what else an application sets up by hand.

use std::time::Duration;

use tokio_postgres::AsyncMessage;

use super::{read, send, with_queue};
use crate::sql::role::Role;

const INDEX: &str = "CREATE UNIQUE INDEX once ON pgmq.q_q (message)";
const SEND: &str = "SELECT pgmq.send('q', '1')";

#[tokio::test]
async fn session_that_has_sent_notices_a_change_by_another() {
    for isolation in ["read committed", "repeatable read"] {
        let s = with_queue().await;
        let app = s.another().await;
        app.run(&format!("SET default_transaction_isolation = '{isolation}'")).await;
        app.run(SEND).await;

        s.run(INDEX).await;
        assert_eq!(app.code(SEND).await, "23505");
        app.run("SELECT pgmq.send('q', '2')").await;
        s.run("DROP INDEX pgmq.once").await;

        app.run(SEND).await;
    }
}

#[tokio::test]
async fn sender_that_cannot_copy_is_told_what_the_owner_must_run() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    s.run(&format!("GRANT USAGE ON SCHEMA pgmq TO {name}; SELECT vtq.grant('q', '{name}', 'send'); {INDEX}"))
        .await;
    let app = s.another().await;
    app.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    for call in [SEND, "SELECT pgmq.send('q', NULL)", "SELECT pgmq.send_batch('q', '{1}'::jsonb[])"] {
        let error = app.client.query(call, &[]).await.unwrap_err();
        assert_eq!(error.as_db_error().unwrap().hint(), Some("As the owner, run: SELECT pgmq.create('q');"));
    }
    assert_eq!(s.code("INSERT INTO pgmq.q_q (message) VALUES ('1')").await, "55000");
    s.run("SELECT pgmq.create('q')").await;

    app.run(SEND).await;
    assert_eq!(app.code(SEND).await, "23505");
    role.drop(&s).await;
}

#[tokio::test]
async fn upgrade_copies_a_trigger_in_place_of_one_with_its_name() {
    let s = with_queue().await;
    s.run(
        "CREATE TABLE heard (); CREATE FUNCTION hear() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public.heard DEFAULT VALUES; RETURN NULL; END';
        CREATE TRIGGER hear AFTER INSERT ON vtq.q EXECUTE FUNCTION hear();
        CREATE TRIGGER hear AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION hear();
        ALTER TABLE pgmq.q_q ADD UNIQUE (message), ADD CHECK (message > '0')",
    )
    .await;

    assert_eq!(s.count("vtq._rebuild_queue('q')").await, 0);

    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    assert_eq!(s.count("heard").await, 2);
    assert_eq!(s.count("vtq._doctor_changes('{q}')").await, 0);
}

#[tokio::test]
async fn message_parked_until_infinity_can_be_released() {
    let s = with_queue().await;
    send(&s, 1).await;

    s.run("SELECT pgmq.set_vt('q', 1, 'infinity'::timestamptz)").await;
    assert!(read(&s, 30, 1).await.is_empty());
    assert_eq!(s.code("SELECT pgmq.set_vt('q', 1, NULL::integer)").await, "23502");
    s.run("SELECT pgmq.set_vt('q', 1, 0)").await;

    assert_eq!(read(&s, 30, 1).await, [1]);
}

#[tokio::test]
async fn notifications_use_both_spellings_and_are_enabled_again_without_a_lock() {
    let s = with_queue().await;
    s.run("SELECT pgmq.create('Orders'); SELECT pgmq.enable_notify_insert('Orders', 5)").await;
    let (listener, mut heard) = s.overheard().await;
    listener.run(r#"LISTEN "pgmq.q_Orders.INSERT"; LISTEN "pgmq.q_orders.INSERT""#).await;
    let reader = s.another().await;
    reader.run("BEGIN; SELECT FROM pgmq.q_orders").await;

    s.run("SET lock_timeout = '5s'; SELECT pgmq.enable_notify_insert('Orders', 0); SELECT pgmq.send('Orders', '1')").await;

    assert_eq!(s.value::<i32>("SELECT throttle_interval_ms FROM pgmq.notify_insert_throttle").await, 0);
    for channel in ["pgmq.q_orders.INSERT", "pgmq.q_Orders.INSERT"] {
        let message = tokio::time::timeout(Duration::from_secs(30), heard.recv()).await.unwrap();
        assert!(matches!(message, Some(AsyncMessage::Notification(n)) if n.channel() == channel));
    }
}

#[tokio::test]
async fn installation_gives_existing_queues_the_functions_that_a_send_calls() {
    let s = with_queue().await;
    s.run(r#"DROP FUNCTION pgmq."q.send", pgmq."q.check" CASCADE"#).await;

    s.run("SELECT pgmq._create_missing_functions()").await;

    assert_eq!(s.value::<i64>(SEND).await, 1);
}

#[tokio::test]
async fn copy_stays_current_when_a_restore_changes_the_text_of_its_definition() {
    let s = with_queue().await;
    s.run(&format!("{INDEX} WHERE (message ->> 't')::varchar IN ('a', 'b'); SELECT pgmq.create('q')")).await;
    let dumped: String = s.value("SELECT pg_get_indexdef('pgmq.once'::regclass)").await;

    s.run(&format!("DROP INDEX pgmq.once; {dumped}")).await;

    assert_eq!(s.count("pgmq._copy_changes('pgmq.q_q')").await, 0);
}
