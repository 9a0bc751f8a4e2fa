//! The details of an error that programs read without parsing its text.

use vtq::admin::RedriveFilter;
use vtq::{Error, ErrorKind, Outgoing, QueueOptions, ReadOptions, Reason, Vtq};

use super::queue;

#[track_caller]
fn assert_about_q(error: Error, kind: ErrorKind, condition: Option<&str>) {
    assert_eq!((error.kind(), error.condition()), (kind, condition), "{error}");
    assert_eq!(error.queues(), ["q"], "{error}");
}

#[tokio::test]
async fn error_about_a_queue_identifies_it() {
    use ErrorKind::{QueueExists, QueueNotFound, TableMissing};
    let (db, queue) = queue().await;
    let client = db.client().await;
    let run = async |sql: &str| client.batch_execute(sql).await.unwrap();
    let defaults = QueueOptions::new();

    assert_about_q(queue.create(&QueueOptions::new().max_attempts(2)).await.unwrap_err(), QueueExists, None);

    run("ALTER TABLE vtq.q_dlq SET SCHEMA public").await;
    assert_about_q(queue.create(&defaults).await.unwrap_err(), TableMissing, Some("table_moved"));

    run("DROP TABLE public.q_dlq").await;
    assert_about_q(queue.dlq_import(&[]).await.unwrap_err(), TableMissing, None);
    queue.send(&1).await.unwrap();
    let lease = queue.read(&ReadOptions::new()).await.unwrap()[0].lease;
    assert_about_q(queue.dead_letter(lease, Reason::ByOperator, None).await.unwrap_err(), TableMissing, None);

    queue.create(&defaults).await.unwrap();
    run("SELECT vtq.rename_queue('q', 'r')").await;
    assert_about_q(queue.send(&1).await.unwrap_err(), QueueNotFound, Some("queue_renamed"));

    run("SELECT vtq.drop_queue('r')").await;
    assert_about_q(queue.send(&1).await.unwrap_err(), QueueNotFound, None);
}

#[tokio::test]
async fn import_error_identifies_the_dead_letter() {
    let (db, queue) = queue().await;
    let prepare =
        "SELECT vtq.send('q', '1'); SELECT vtq.dead_letter('q', r.msg_id, r.read_ct) FROM vtq.read('q') AS r";
    db.client().await.batch_execute(prepare).await.unwrap();
    let exported = queue.dlq_export(&RedriveFilter::default(), 1, None).await.unwrap();
    let valid = serde_json::to_value(&exported[0].json).unwrap();
    let mut same_id = valid.clone();
    same_id["enqueued_at"] = "2020-01-01".into();

    for (second, kind) in [(1.into(), ErrorKind::InvalidArgument), (same_id, ErrorKind::KeyTaken)] {
        let batch = [Outgoing::new(&valid).unwrap(), Outgoing::new(&second).unwrap()];
        let error = queue.dlq_import(&batch).await.unwrap_err();
        assert_eq!((error.kind(), error.index()), (kind, Some(1)), "{error}");
    }
}

#[tokio::test]
async fn call_that_needs_one_shard_has_a_condition() {
    let (db, _) = queue().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();

    let error = Vtq::sharded([vtq.clone(), vtq]).unwrap().dedicated().await.map(drop).unwrap_err();

    assert_eq!((error.kind(), error.condition()), (ErrorKind::Refused, Some("one_shard_required")));
}
