//! Members that were lost with a table or with its rows never count as succeeded. `library/backup.rs` uses real dumps.

use serde_json::json;

use super::batches::{add, create, fan_out, finish, follow_ups, session, status, work};
use super::steps::{complete, parent, resume};
use crate::sql::findings::{found, is_reported, only};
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

#[tokio::test]
async fn members_of_a_lost_table_are_dropped_when_it_is_recreated_or_its_queue_is_dropped() {
    let s = session("{}").await;
    for (tables, repair, expected) in [
        ("vtq.q", "create_queue", "ended 0 1 1 2"),
        ("vtq.q_dlq", "create_queue", "ended 0 3 0 1"),
        ("vtq.q, vtq.q_dlq, vtq.q_archive", "create_queue", "ended 0 1 0 3"),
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
async fn batch_with_missing_members_waits_for_the_operator() {
    let s = session(r#"{"on_ack": "delete"}"#).await;
    for (tables, waiting, decision, decided) in [
        ("vtq.q", "sealed 0 1 1 2", "batch_resolve($1, 'dropped')", "ended 0 1 1 2"),
        ("vtq.q_dlq", "sealed 0 3 0 1", "batch_cancel($1)", "ended 0 3 0 1"),
        ("vtq.q, vtq.q_dlq", "sealed 0 1 0 3", "batch_resolve($1, 'succeeded')", "succeeded 0 4 0 0"),
    ] {
        let batch = running_batch(&s).await;
        // A later message does not hide the loss.
        s.run(&format!("TRUNCATE {tables}, vtq.next; SELECT vtq.send('q', '1')")).await;

        work(&s, "q").await;

        assert_eq!((status(&s, batch).await.as_str(), follow_ups(&s).await), (waiting, vec![]), "{tables}");
        let findings: Vec<_> = found(&s).await.into_iter().filter(|one| one.contains("batch")).collect();
        assert!(
            only(&findings).ends_with(&format!("SELECT vtq.batch_resolve({batch}, 'dropped');")),
            "{findings:?}"
        );
        s.run(&format!("SELECT vtq.{}", decision.replace("$1", &batch.to_string()))).await;
        assert_eq!(status(&s, batch).await, decided, "{tables}");
        assert!(!is_reported(&s, "batch.members_missing").await);
        s.run("SELECT vtq.dlq_purge('q', older_than => '0')").await;
    }
    assert_eq!(follow_ups(&s).await, ["end", "success"]);
}

#[tokio::test]
async fn batch_continues_when_its_missing_rows_are_restored() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    s.run("CREATE TABLE saved AS TABLE vtq.q; TRUNCATE vtq.q").await;
    assert_eq!(finish(&s).await, [0; 0]);

    s.run("INSERT INTO vtq.q OVERRIDING SYSTEM VALUE TABLE saved").await;

    work(&s, "q").await;
    assert_eq!(status(&s, batch).await, "succeeded 0 2 0 0");
}

#[tokio::test]
async fn missing_members_stay_missing_through_merges_renames_and_drops() {
    let s = session("{}").await;
    let batch = create(&s).await;
    s.run(&format!("{}; TRUNCATE vtq.q; {} FROM generate_series(1, 150)", add(batch, ""), add(batch, "")))
        .await;
    s.run(
        "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 150); SELECT vtq.maintain('q')",
    )
    .await;
    assert_eq!(s.count("vtq._batch_success").await, 1);

    s.run(&format!("SELECT vtq.rename_queue('q', 'r'), vtq.drop_queue('r'), vtq.batch_seal({batch})")).await;

    assert_eq!(status(&s, batch).await, "sealed 0 150 0 1");
}

#[tokio::test]
async fn ended_batch_does_not_succeed_because_its_dead_letters_are_missing() {
    let s = session("{}").await;
    let batch = running_batch(&s).await;
    work(&s, "q").await;
    s.run("TRUNCATE vtq.q_dlq").await;

    s.run(&format!("SELECT vtq.batch_finish('{{{batch}}}')")).await;

    assert_eq!(
        (status(&s, batch).await.as_str(), follow_ups(&s).await),
        ("ended 0 3 0 1", vec!["end".to_owned()])
    );
    assert!(is_reported(&s, "batch.members_missing").await);
}

#[tokio::test]
async fn sealed_batch_without_its_counts_does_not_succeed() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    s.run("TRUNCATE vtq._batch_count").await;

    s.run(&format!("SELECT vtq.batch_finish('{{{batch}}}')")).await;

    assert!(follow_ups(&s).await.is_empty() && is_reported(&s, "batch.counts_missing").await);
    s.run(&format!("SELECT vtq.batch_cancel({batch})")).await;
    assert!(follow_ups(&s).await == ["end"] && !is_reported(&s, "batch.counts_missing").await);
}

#[tokio::test]
async fn worker_and_operator_need_only_their_grants_after_a_restore() {
    let s = session(r#"{"on_ack": "delete"}"#).await;
    let (whole, damaged) = (fan_out(&s, 1).await, fan_out(&s, 1).await);
    let (worker, operator) = (Role::create(&s, "worker").await, Role::create(&s, "operator").await);
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'work'), vtq.grant('q', '{0}', 'batch'), vtq.grant('next', '{0}', 'batch'),
            vtq.grant('q', '{1}', 'operate');
        SET ROLE {0}; SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q');
        RESET ROLE; TRUNCATE vtq.q; SET ROLE {0}",
        worker.name(),
        operator.name()
    ))
    .await;
    assert_eq!(finish(&s).await, [whole]);

    s.run(&format!("SET ROLE {}", operator.name())).await;
    assert_eq!(s.code(&format!("SELECT vtq.batch_resolve({damaged}, 'done')")).await, "22023");
    assert_eq!(s.code("SELECT vtq.batch_resolve(99, 'dropped')").await, "VT009");
    assert_eq!(s.value::<i64>(&format!("SELECT vtq.batch_resolve({damaged}, 'dropped')")).await, 1);

    s.run("RESET ROLE").await;
    assert_eq!(s.value::<String>(&format!("SELECT state FROM vtq.batch_status({damaged})")).await, "ended");
    worker.drop(&s).await;
    operator.drop(&s).await;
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

#[tokio::test]
async fn deleted_child_fails_the_step_of_its_parent() {
    for removal in [
        "DELETE FROM vtq.kids WHERE msg_id = 1",
        "SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids'); DELETE FROM vtq.kids_dlq",
        "SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids', qty => 2); SELECT vtq.batch_finish();
        DELETE FROM vtq.kids_dlq WHERE msg_id = 1; SELECT vtq.redrive('kids', 2)",
    ] {
        let s = parent().await;
        s.run(removal).await;

        complete(&s, "kids").await;
        s.run("SELECT vtq.batch_finish('{1}')").await;

        assert_eq!(resume(&s, "q").await["labels"], "failed", "{removal}");
        assert_eq!(status(&s, 1).await, "ended 0 1 0 1", "{removal}");
    }
}

#[tokio::test]
async fn acknowledged_child_with_incomplete_records_is_not_taken_for_deleted() {
    for loss in [
        "DELETE FROM vtq._batch_success",
        "UPDATE vtq._step SET state = 'open' WHERE kind = 'child'",
        // Release 0.2.0 recorded none of these.
        "DELETE FROM vtq._batch_success; UPDATE vtq._step SET state = 'open' WHERE kind = 'child';
        UPDATE vtq._batch_count SET storage = NULL",
    ] {
        let s = parent().await;
        s.run(&format!("SELECT vtq.ack_one('kids', msg_id, read_ct) FROM vtq.read('kids'); {loss}")).await;

        complete(&s, "kids").await;

        assert_eq!(resume(&s, "q").await["labels"], json!([null, 20]), "{loss}");
    }
}

#[tokio::test]
async fn deleted_members_and_dead_letters_are_dropped() {
    let s = session("{}").await;
    let purge_and_undo =
        "SELECT vtq.dlq_purge_all('q', '{}'); SELECT vtq.undo('q', (SELECT max(act) FROM vtq.acts('q')))";
    for (statements, expected) in [
        ("DELETE FROM vtq.q_dlq".to_owned(), "ended 0 3 0 1"),
        ("DELETE FROM vtq.q_dlq; DELETE FROM vtq.q".to_owned(), "ended 0 1 0 3"),
        ("DELETE FROM vtq.q; SELECT vtq.batch_finish(); DELETE FROM vtq.q_dlq".to_owned(), "ended 0 1 0 3"),
        ("SELECT vtq.dlq_purge('q', older_than => '0'); DELETE FROM vtq.q".to_owned(), "ended 0 1 0 3"),
        (format!("{purge_and_undo}; DELETE FROM vtq.q_dlq"), "ended 0 3 0 1"),
        ("DELETE FROM vtq.q; SELECT vtq.drop_queue('q'), vtq.create_queue('q')".to_owned(), "ended 0 1 0 3"),
        (
            "DELETE FROM vtq.q_dlq; SELECT vtq.drop_queue('q'), vtq.create_queue('q')".to_owned(),
            "ended 0 1 0 3",
        ),
        ("SELECT vtq.redrive_all('q'); DELETE FROM vtq.q".to_owned(), "ended 0 1 0 3"),
    ] {
        assert!(!follow_ups(&s).await.contains(&"success".to_owned()));
        let batch = running_batch(&s).await;

        s.run(&statements).await;
        work(&s, "q").await;

        assert_eq!(status(&s, batch).await, expected, "{statements}");
    }
}
