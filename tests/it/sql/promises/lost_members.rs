//! Members that were lost with a table or in a restore never count as succeeded.

use serde_json::json;

use super::batches::{add, create, fan_out, finish, follow_ups, session, status, work};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// A sealed batch with one member that has succeeded, one dead and two queued.
async fn running_batch(s: &Session) -> i64 {
    let batch = fan_out(s, 4).await;
    s.run(
        "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')",
    )
    .await;
    batch
}

/// Leaves these tables as a restore without their data does: complete, but new and empty.
async fn restore_without(s: &Session, tables: &str) {
    s.run(&format!(
        "SET client_min_messages = error;
        CREATE TEMPORARY TABLE counts AS TABLE vtq._batch_count;
        DELETE FROM vtq._batch_count;
        DROP TABLE {tables} CASCADE;
        SELECT vtq.create_queue('q');
        INSERT INTO vtq._batch_count TABLE counts;
        DROP TABLE counts"
    ))
    .await;
}

#[tokio::test]
async fn members_of_a_lost_table_are_dropped_when_it_is_recreated_or_its_queue_is_dropped() {
    let s = session("{}").await;
    for (tables, repair, expected) in [
        ("vtq.q", "create_queue", "ended 0 1 1 2"),
        ("vtq.q_dlq", "create_queue", "ended 0 3 0 1"),
        ("vtq.q, vtq.q_dlq, vtq.q_archive", "create_queue", "ended 0 0 0 4"),
        ("vtq.q", "drop_queue", "ended 0 1 0 3"),
        ("vtq.q_dlq", "drop_queue", "ended 0 1 0 3"),
        ("vtq.q, vtq.q_dlq", "drop_queue", "ended 0 1 0 3"),
    ] {
        let batch = running_batch(&s).await;
        s.run(&format!("DROP TABLE {tables} CASCADE")).await;
        assert_eq!(finish(&s).await, [0; 0]);

        s.run(&format!("SELECT vtq.{repair}('q'); SELECT vtq.create_queue('q')")).await;

        work(&s, "q").await;
        assert_eq!(status(&s, batch).await, expected, "{repair} without {tables}");
    }
    assert_eq!(follow_ups(&s).await, ["end"; 6]);
}

#[tokio::test]
async fn members_that_a_restore_has_omitted_are_dropped() {
    let s = session("{}").await;
    for (tables, check, expected) in [
        ("vtq.q", "vtq.read('q')", "ended 0 1 1 2"),
        ("vtq.q, vtq.q_dlq", "vtq.maintain('q')", "ended 0 1 0 3"),
        ("vtq.q", "vtq.create_queue('q'), vtq.send('q', '1')", "ended 0 1 1 2"),
        ("vtq.q_dlq", "vtq.create_queue('q')", "ended 0 3 0 1"),
        ("vtq.q_dlq", "", "ended 0 3 0 1"),
    ] {
        let batch = running_batch(&s).await;
        restore_without(&s, tables).await;

        s.run(&format!("SELECT {check}")).await;

        work(&s, "q").await;
        assert_eq!(status(&s, batch).await, expected, "{check} without {tables}");
    }
    assert_eq!(follow_ups(&s).await, ["end"; 5]);
}

#[tokio::test]
async fn ended_batch_does_not_succeed_because_its_dead_letters_are_missing() {
    let s = session("{}").await;
    let batch = running_batch(&s).await;
    work(&s, "q").await;
    restore_without(&s, "vtq.q_dlq").await;

    s.run(&format!("SELECT vtq.batch_finish('{{{batch}}}')")).await;

    assert_eq!(follow_ups(&s).await, ["end"]);
}

#[tokio::test]
async fn worker_leaves_a_possible_loss_to_migrate_which_accepts_archived_members() {
    let s = session("{}").await;
    let batch = create(&s).await;
    s.run(&add(batch, "")).await;
    work(&s, "q").await;
    restore_without(&s, "vtq.q").await;
    let role = Role::create(&s, "worker").await;
    let worker = s.another().await;
    let name = role.name();
    worker
        .run(&format!(
            "SELECT vtq.grant('q', '{name}', 'work'), vtq.grant('q', '{name}', 'batch'), vtq.grant('next', '{name}', 'batch')"
        ))
        .await;

    worker.run(&format!("SET ROLE {name}; SELECT vtq.batch_seal({batch})")).await;
    let error: String = s.value(&format!("SELECT error FROM vtq.batch_status({batch})")).await;
    assert!(error.ends_with("Run vtq migrate"), "{error}");
    vtq::Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();

    assert_eq!(finish(&worker).await, [batch]);
    assert_eq!(follow_ups(&s).await, ["end", "success"]);
    role.drop(&s).await;
}

#[tokio::test]
async fn rewriting_an_empty_table_loses_no_success() {
    let s = session(r#"{"on_ack": "delete"}"#).await;
    let batch = create(&s).await;
    s.run(&add(batch, "")).await;
    work(&s, "q").await;

    s.run("VACUUM FULL vtq.q").await;
    s.run(&format!("SELECT vtq.create_queue('q'), vtq.batch_seal({batch})")).await;

    assert_eq!(status(&s, batch).await, "succeeded 0 1 0 0");
}

#[tokio::test]
async fn damaged_batch_hides_no_other_and_does_not_stop_their_expiry() {
    let s = session("{}").await;
    s.run("SELECT vtq.create_queue('other')").await;
    running_batch(&s).await;
    work(&s, "q").await;
    s.run("SELECT vtq.fan_out('other', '{}'); DROP TABLE vtq.q_dlq").await;

    assert_eq!(
        s.rows("SELECT batch_id, state, total, error FROM vtq.batches()").await,
        json!([
            {"batch_id": 2, "state": "succeeded", "total": 0, "error": null},
            {"batch_id": 1, "state": "ended", "total": 4, "error": "table vtq.q_dlq is missing"}
        ])
    );

    s.run("UPDATE vtq._batch SET kept_until = '2020-01-01'; UPDATE vtq._batch_count SET counted_at = '2020-01-01'").await;
    assert!(!s.value::<bool>("SELECT vtq.maintain('other') ? 'errors'").await);
    assert_eq!(s.values::<i64>("SELECT batch_id FROM vtq.batches()").await, [1]);
}

/// Release 0.1.0 could drop a queue without its members.
#[tokio::test]
async fn batch_whose_queue_has_vanished_ends_without_success() {
    let s = session("{}").await;
    for call in [
        "vtq.batch_finish()",
        "vtq.batch_cancel((SELECT max(batch_id) FROM vtq._batch))",
        "vtq.create_queue('q'), vtq.sweep('q')",
        "vtq.create_queue('r'), vtq.rename_queue('r', 'q'), vtq.sweep('q')",
    ] {
        s.run("SELECT vtq.create_queue('q')").await;
        let batch = fan_out(&s, 2).await;
        s.run(&format!(
            "UPDATE vtq._batch_count SET queue = 'hidden' WHERE batch_id = {batch}; SELECT vtq.drop_queue('q');
            UPDATE vtq._batch_count SET queue = 'q' WHERE batch_id = {batch}"
        ))
        .await;
        assert_eq!(status(&s, batch).await, "sealed 0 0 0 2");

        s.run(&format!("SELECT {call}")).await;

        assert_eq!(status(&s, batch).await, "ended 0 0 0 2", "{call}");
    }
    assert_eq!(follow_ups(&s).await, ["end"; 4]);
}
