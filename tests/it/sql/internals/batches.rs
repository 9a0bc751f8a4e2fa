//! The retention of batches, their doctor findings, and the cost of checking them.

use crate::sql::findings::is_reported;
use crate::sql::session::{Session, buffers};

/// Moves all timestamps of batches into the past.
async fn pass(s: &Session, duration: &str) {
    s.run(&format!(
        "UPDATE vtq._batch SET created_at = created_at - interval '{duration}', sealed_at = sealed_at - interval '{duration}',
            kept_until = kept_until - interval '{duration}';
        UPDATE vtq._batch_count SET counted_at = counted_at - interval '{duration}'"
    ))
    .await;
}

async fn maintain(s: &Session) -> Vec<String> {
    assert!(!s.value::<bool>("SELECT vtq.maintain('q') ? 'errors'").await);
    s.values("SELECT name FROM vtq.batches() ORDER BY name").await
}

async fn apply_remedy(s: &Session, code: &str) {
    let remedy: String =
        s.value(&format!("SELECT remedy FROM vtq._diagnose(NULL) WHERE code = '{code}'")).await;
    s.run(&remedy[remedy.find("SELECT").unwrap()..]).await;
    assert!(!is_reported(s, code).await, "{code}");
}

#[tokio::test]
async fn a_batch_is_kept_while_a_member_is_queued_dead_or_restorable() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.batch_create('open'), vtq.fan_out('q', '{}', name => 'done'), vtq.fan_out('q', '{1}', name => 'dead');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.fan_out('q', '{1}', name => 'queued')",
    )
    .await;
    maintain(&s).await;

    pass(&s, "6 days").await;
    assert_eq!(maintain(&s).await, ["dead", "done", "open", "queued"]);
    pass(&s, "2 days").await;
    assert_eq!(maintain(&s).await, ["dead", "open", "queued"]);
    s.run("SELECT vtq.dlq_purge_all('q', '{}')").await;
    pass(&s, "2 days").await;
    assert_eq!(maintain(&s).await, ["dead", "open", "queued"]);
    pass(&s, "6 days").await;
    assert_eq!(maintain(&s).await, ["open", "queued"]);
    assert_eq!(s.count("vtq._batch_count").await, 1);
}

#[tokio::test]
async fn maintenance_merges_the_counts_of_single_sends() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.batch_create('a'); SELECT vtq.send('q', '1', '{"vtq_batch_id": "1"}') FROM generate_series(1, 300)"#).await;

    maintain(&s).await;

    assert_eq!(s.count("vtq._batch_count").await, 101);
    assert_eq!(s.value::<i64>("SELECT total FROM vtq.batch_status(1)").await, 300);
}

#[tokio::test]
async fn doctor_reports_batches_that_stay_open_or_are_not_finished() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.batch_create(), vtq.fan_out('q', '{1}'); DELETE FROM vtq.q").await;
    assert!(!is_reported(&s, "batch.open").await && !is_reported(&s, "batch.not_finished").await);

    pass(&s, "2 hours").await;

    apply_remedy(&s, "batch.not_finished").await;
    apply_remedy(&s, "batch.open").await;
    assert_eq!((s.count("vtq.batches('succeeded')").await, s.count("vtq.batches('ended')").await), (1, 1));
}

#[tokio::test]
async fn doctor_reports_a_batch_whose_members_make_no_progress() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.fan_out('q', '{1,2}'); SELECT vtq.read('q', '1 h')").await;
    pass(&s, "2 hours").await;
    assert!(!is_reported(&s, "batch.stalled").await);

    s.run("UPDATE vtq.q SET last_read_at = last_read_at - interval '2 h', ready_at = ready_at - interval '2 h', vt = vt - (read_ct = 0)::int * interval '2 h'").await;
    assert!(is_reported(&s, "batch.stalled").await);

    for progress in [
        "SELECT vtq.report_progress('q', 1, 1, 50)",
        "SELECT vtq._worker_heartbeat('w', 'host', 7, '1', '{q}', '0', 0)",
        "UPDATE vtq.q SET ready_at = now() + interval '1 h', vt = now() + interval '1 h' WHERE msg_id = 2",
    ] {
        s.run(&format!("BEGIN; {progress}")).await;
        assert!(!is_reported(&s, "batch.stalled").await, "{progress}");
        s.run("ROLLBACK").await;
    }
    s.run(&s.value::<String>("SELECT remedy FROM vtq.doctor() WHERE object = 'batch 1'").await).await;
    assert_eq!(s.read(1).await, [1]);
    assert!(!is_reported(&s, "batch.stalled").await);
}

#[tokio::test]
async fn a_follow_up_waits_for_its_dropped_queue() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.create_queue('next'), vtq.fan_out('q', '{1}', on_end => '{"queue": "next", "message": 1}')"#).await;
    s.run("SELECT vtq.drop_queue('next'); SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;

    assert!(s.read(1).await.is_empty());

    assert_eq!(
        s.value::<String>("SELECT error FROM vtq.batch_status(1)").await,
        r#"queue "next" does not exist"#
    );
    s.run("SELECT vtq.create_queue('next')").await;
    apply_remedy(&s, "batch.follow_up_failed").await;
    assert_eq!(s.count("vtq.next").await, 1);
}

#[tokio::test]
async fn checking_a_batch_does_not_scan_its_members_or_the_other_messages() {
    let s = Session::with_queue("{}").await;
    let plain = "SELECT count(*) FROM vtq.send_batch('q', array_fill('1'::jsonb, '{5000}'))";
    s.run(&format!(
        "{plain}; SELECT vtq.fan_out('q', array_fill('1'::jsonb, '{{5000}}')); {plain}; ANALYZE vtq.q"
    ))
    .await;
    s.run("SELECT vtq.batch_finish('{1}')").await;

    // Each call searches from the start or from the end, at random.
    let per_call =
        buffers(&s, "SELECT count(*) FROM generate_series(1, 50) AS n, vtq.batch_finish(ARRAY[1 + n * 0])")
            .await
            / 50;

    assert!(per_call < 40, "{per_call} buffers");
}

#[tokio::test]
async fn sweeps_reach_a_batch_behind_hundreds_of_unfinished_ones() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.fan_out('q', '{1}') FROM generate_series(1, 250); DELETE FROM vtq.q WHERE batch_id IN (150, 250)").await;

    s.run("SELECT vtq.sweep('q') FROM generate_series(1, 60)").await;

    assert_eq!(s.values::<i64>("SELECT batch_id FROM vtq.batches('ended')").await, [250, 150]);
}

#[tokio::test]
async fn batch_ids_continue_after_a_restore_without_the_sequence() {
    let s = Session::new().await;
    s.run("SELECT vtq.batch_create() FROM generate_series(1, 5); SELECT setval('vtq._batch_ids', 1, false)")
        .await;

    assert_eq!(s.value::<i64>("SELECT vtq.batch_create()").await, 6);
}
