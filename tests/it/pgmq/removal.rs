//! `delete`, `archive` and `set_vt`, which need no lease, and emptying a queue.

use serde_json::json;

use super::{read, send, with_queue};
use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test]
async fn delete_needs_no_read_and_returns_what_it_removed() {
    let s = with_queue().await;
    send(&s, 4).await;

    assert!(s.value::<bool>("SELECT pgmq.delete('q', 1)").await);
    assert!(!s.value::<bool>("SELECT pgmq.delete('q', 1)").await);
    assert_eq!(s.values::<i64>("SELECT pgmq.delete('q', '{4,9,2}'::bigint[])").await, [2, 4]);

    assert_eq!(read(&s, 30, 9).await, [3]);
}

#[tokio::test]
async fn archiving_keeps_the_message_for_clients() {
    let s = with_queue().await;
    send(&s, 3).await;
    read(&s, 30, 1).await;

    assert!(s.value::<bool>("SELECT pgmq.archive('q', 1)").await);
    assert!(!s.value::<bool>("SELECT pgmq.archive('q', 1)").await);
    assert_eq!(s.values::<i64>("SELECT pgmq.archive('q', '{3,9,2}'::bigint[])").await, [2, 3]);

    let archive = "SELECT msg_id, read_ct, message FROM pgmq.a_q ORDER BY msg_id";
    assert_eq!(
        s.rows(archive).await,
        json!([
            {"msg_id": 1, "read_ct": 1, "message": 1},
            {"msg_id": 2, "read_ct": 0, "message": 2},
            {"msg_id": 3, "read_ct": 0, "message": 3}
        ])
    );
    assert_eq!(s.count("vtq.q").await, 0);
}

/// Message 1 is cancelled in flight, and message 2 waits for its key.
async fn with_cancelled_message() -> Session {
    let s = with_queue().await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g') FROM generate_series(1, 2)").await;
    assert_eq!(read(&s, 3600, 9).await, [1]);
    s.run("SELECT vtq.cancel('q', 1)").await;
    s
}

#[tokio::test]
async fn cancelled_message_is_not_reported_and_its_removal_frees_its_key() {
    for verb in ["delete", "archive"] {
        let s = with_cancelled_message().await;
        assert_eq!(s.count("pgmq.set_vt('q', 1, 3600)").await, 0);
        assert_eq!(read(&s, 3600, 9).await, Vec::<i64>::new());

        assert!(!s.value::<bool>(&format!("SELECT pgmq.{verb}('q', 1)")).await, "{verb}");

        assert_eq!(s.count("pgmq.a_q").await, 0);
        assert_eq!(read(&s, 3600, 9).await, [2], "{verb}");
    }
}

#[tokio::test]
async fn set_vt_can_only_shorten_the_lease_of_a_cancelled_message() {
    let s = with_cancelled_message().await;
    let lease = "SELECT vt::text FROM vtq.q WHERE msg_id = 1";
    let before: String = s.value(lease).await;

    assert_eq!(s.count("pgmq.set_vt('q', 1, 7200)").await, 0);
    assert_eq!(s.value::<String>(lease).await, before);

    assert_eq!(s.count("pgmq.set_vt('q', 1, 0)").await, 0);
    // The first read sweeps the row, which frees the key.
    assert_eq!([read(&s, 3600, 9).await, read(&s, 3600, 9).await].concat(), [2]);
}

#[tokio::test]
async fn every_kind_of_read_frees_the_key_of_a_cancelled_message_whose_lease_has_expired() {
    for call in ["pop('q')", "read('q', 0, 1)", "read('q', 30, 1, '1')", "read_grouped('q', 30, 1)"] {
        let s = with_cancelled_message().await;
        s.run("UPDATE vtq.q SET vt = clock_timestamp() WHERE msg_id = 1").await;
        let query = format!("SELECT msg_id FROM pgmq.{call}");

        assert_eq!([s.values::<i64>(&query).await, s.values(&query).await].concat(), [2], "{call}");
    }
}

#[tokio::test]
async fn cancelled_message_does_not_block_a_grouped_read() {
    let s = with_queue().await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g')").await;
    assert_eq!(read(&s, 3600, 9).await, [1]);
    s.run("SELECT vtq.cancel('q', 1)").await;
    send(&s, 2).await;

    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.read_grouped('q', 30, 9)").await, [2, 3]);
}

#[tokio::test]
async fn role_with_only_the_grants_of_pgmq_never_gets_a_cancelled_message() {
    for verb in ["delete", "archive"] {
        let s = with_cancelled_message().await;
        let role = Role::create(&s, "app").await;
        let name = role.name();
        s.run(&format!("GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT ALL ON pgmq.q_q, pgmq.a_q TO {name}"))
            .await;
        let app = s.another().await;
        app.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

        for call in ["set_vt('q', 1, 0)", "read('q', 30, 9)", "read_grouped('q', 30, 9)", "pop('q', 9)"] {
            assert_eq!(app.count(&format!("pgmq.{call}")).await, 0, "{call}");
        }
        assert!(s.value::<bool>("SELECT vt <= now() FROM vtq.q WHERE msg_id = 1").await);
        assert!(!app.value::<bool>(&format!("SELECT pgmq.{verb}('q', 1)")).await, "{verb}");

        assert_eq!(s.count("pgmq.a_q").await, 0);
        assert_eq!(read(&s, 3600, 9).await, [2], "{verb}");
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn set_vt_delays_a_message_or_makes_it_due() {
    let s = with_queue().await;
    send(&s, 2).await;

    let sql = "SELECT msg_id FROM pgmq.set_vt('q', '{1,2,9}'::bigint[], 3600)";
    assert_eq!(s.values::<i64>(sql).await, [1, 2]);
    assert_eq!(read(&s, 30, 9).await, Vec::<i64>::new());
    assert_eq!(s.count("pgmq.set_vt('q', 9, 0)").await, 0);
    s.run("SELECT pgmq.set_vt('q', 2, 0)").await;
    assert_eq!(read(&s, 3600, 9).await, [2]);
    s.run("SELECT pgmq.set_vt('q', 2, now() - interval '1 s')").await;

    assert_eq!(
        s.row("SELECT msg_id, read_ct FROM pgmq.read('q', 30, 9)").await,
        json!({"msg_id": 2, "read_ct": 2})
    );
}

#[tokio::test]
async fn purging_counts_what_it_deletes() {
    let s = with_queue().await;
    send(&s, 3).await;
    read(&s, 30, 1).await;

    assert_eq!(s.value::<i64>("SELECT pgmq.purge_queue('q')").await, 3);
    assert_eq!(s.value::<i64>("SELECT pgmq.purge_queue('q')").await, 0);
}

#[tokio::test]
async fn metrics_are_counts() {
    let s = with_queue().await;
    send(&s, 3).await;
    read(&s, 30, 1).await;
    s.run("SELECT pgmq.delete('q', 2)").await;

    let columns = "queue_name, queue_length, queue_visible_length, total_messages,
        newest_msg_age_sec = extract(epoch FROM scrape_time - (SELECT max(enqueued_at) FROM vtq.q))::integer AS has_age";
    let expected = json!({"queue_name": "q", "queue_length": 2, "queue_visible_length": 1, "total_messages": 3, "has_age": true});

    assert_eq!(s.row(&format!("SELECT {columns} FROM pgmq.metrics('q')")).await, expected);
    assert_eq!(s.row(&format!("SELECT {columns} FROM pgmq.metrics_all()")).await, expected);
}
