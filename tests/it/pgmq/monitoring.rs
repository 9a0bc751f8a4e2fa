//! Health and statistics count PGMQ's consumers.

use serde_json::json;

use super::{send, with_queue};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Each way to consume one message. None leaves a lease or an archived message.
const CONSUMERS: [&str; 4] = [
    "SELECT pgmq.delete('q', msg_id) FROM pgmq.read('q', 30, 1)",
    "SELECT pgmq.delete('q', msg_id) FROM pgmq.read_with_poll('q', 30, 1, conditional => NULL)",
    "SELECT pgmq.delete('q', msg_id) FROM pgmq.read_grouped('q', 30, 1)",
    "SELECT pgmq.pop('q')",
];
const ARCHIVE: &str = "SELECT pgmq.archive('q', msg_id) FROM pgmq.read('q', 30, 3)";
const DONE: &str = "SELECT done_ct FROM vtq.throughput('{q}')";

async fn state(s: &Session) -> String {
    s.value("SELECT state FROM vtq.health('q')").await
}

#[tokio::test]
async fn consumer_without_a_name_counts_until_it_stops_reading_and_is_never_lost() {
    let s = with_queue().await;
    send(&s, 9).await;

    for consume in CONSUMERS {
        assert_eq!(state(&s).await, "no_worker");

        s.another().await.run(consume).await;

        assert_eq!(state(&s).await, "healthy", "{consume}");
        s.run("UPDATE vtq._pgmq_reader SET until = until - interval '2 min'").await;
    }
    assert_eq!(s.count("vtq.workers()").await, 0);
}

#[tokio::test]
async fn session_records_each_queue_once_per_period() {
    let s = with_queue().await;
    s.run("SELECT pgmq.create('Other.Queue')").await;
    let read_in = async |period: u32| {
        s.run(&format!(
            "CREATE OR REPLACE FUNCTION pgmq._period() RETURNS text LANGUAGE sql AS $$ SELECT '{period}:' $$;
            DELETE FROM vtq._pgmq_reader; SELECT pgmq.read('q', 30, 1), pgmq.read('Other.Queue', 30, 1)"
        ))
        .await;
        s.count("vtq._queue WHERE vtq._has_pgmq_reader(queue)").await
    };

    assert_eq!([read_in(1).await, read_in(1).await, read_in(2).await], [2, 0, 2]);
    s.run("SELECT pgmq.drop_queue('q'), pgmq.drop_queue('Other.Queue')").await;
    assert_eq!(s.count("vtq._pgmq_reader").await, 0);
}

#[tokio::test]
async fn reader_does_not_wait_for_the_open_transaction_of_another() {
    let s = with_queue().await;
    send(&s, 2).await;
    let other = s.another().await;
    other.run("BEGIN; SELECT pgmq.read('q', 30, 1)").await;

    s.run("SET lock_timeout = '1 s'").await;

    assert_eq!(s.count("pgmq.read('q', 30, 1)").await, 1);
}

#[tokio::test]
async fn consumer_with_a_name_is_a_worker() {
    let s = with_queue().await;
    send(&s, 9).await;
    s.run("SET vtq.worker = 'ann'").await;

    for call in CONSUMERS.into_iter().chain(["SELECT pgmq.set_vt('q', 9, 30)"]) {
        s.run(call).await;

        let health = s.row("SELECT state, worker_ct FROM vtq.health('q')").await;
        assert_eq!(health, json!({"state": "healthy", "worker_ct": 1}), "{call}");
        s.run("SELECT vtq.leave()").await;
    }
}

#[tokio::test]
async fn role_with_only_the_grants_of_pgmq_can_read_and_counts_by_its_archive() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    let name = app.name();
    send(&s, 9).await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT ALL ON pgmq.q_q, pgmq.a_q TO {name}; SET ROLE {name};
        {ARCHIVE}; SET vtq.worker = 'ann'; {ARCHIVE}; RESET ROLE"
    ))
    .await;

    assert_eq!(state(&s).await, "healthy");
    s.run("UPDATE pgmq.a_q SET archived_at = archived_at - interval '2 min'").await;
    assert_eq!((state(&s).await, s.value(DONE).await), ("no_worker".to_owned(), 0_i64));
    app.drop(&s).await;
}

#[tokio::test]
async fn statistics_add_up_both_archives() {
    let s = with_queue().await;
    send(&s, 9).await;

    s.run(&format!("{ARCHIVE}; SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')")).await;

    assert_eq!(s.value::<i64>(DONE).await, 4);
    assert_eq!(s.value::<i64>("SELECT sum(done_ct)::bigint FROM vtq.figures('q')").await, 4);
}

#[tokio::test]
async fn throughput_of_a_busy_archive_is_estimated() {
    let s = with_queue().await;
    s.run(
        "INSERT INTO pgmq.a_q (msg_id, vt, archived_at, last_read_at)
        SELECT 6000 - n, now(), now() - n * interval '1 ms', now() - n * interval '1 ms' - interval '2 s'
        FROM generate_series(1, 5999) AS n",
    )
    .await;

    let found =
        s.row("SELECT done_ct > 5000 AS is_scaled, run_p50, estimated FROM vtq.throughput('{q}')").await;

    assert_eq!(found, json!({"is_scaled": true, "run_p50": "00:00:02", "estimated": true}));
}

#[tokio::test]
async fn throughput_that_cannot_be_seen_is_unknown() {
    let s = with_queue().await;
    let viewer = Role::create(&s, "viewer").await;
    send(&s, 9).await;

    s.run(CONSUMERS[0]).await;
    assert_eq!(s.value::<Option<i64>>(DONE).await, None);

    s.run(&format!("{ARCHIVE}; SELECT vtq.grant('q', '{0}', 'read'); SET ROLE {0}", viewer.name())).await;
    assert_eq!((state(&s).await, s.value(DONE).await), ("healthy".to_owned(), None::<i64>));
    s.run("SELECT vtq.figures('q'); RESET ROLE").await;
    viewer.drop(&s).await;
}
