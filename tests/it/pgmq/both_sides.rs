//! A message is one message: what PGMQ's clients send, vtq's workers run, and the other way round.

use std::time::Duration;

use serde_json::json;
use vtq::worker::{Capsule, handler_fn};
use vtq::{Failure, Message, Vtq, Worker};

use super::{read, send, with_queue};

/// A worker runs them, with retries and dead letters as the queue says.
#[tokio::test(flavor = "multi_thread")]
async fn a_worker_runs_what_a_client_sent() {
    let s = with_queue().await;
    s.run("SELECT vtq.set_queue('q', '{\"max_attempts\": 2, \"backoff\": {\"base\": 0.01}}')").await;
    send(&s, 3).await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let handler = handler_fn(async |message: Message, _| match message.decode::<i32>() {
        Ok(2) => Err(Failure::new("no")),
        _ => Ok(()),
    });

    let worker = Worker::builder(&vtq).capsule(Capsule::new(["q"], handler)).build().unwrap();
    let work = tokio::spawn(worker.run(std::future::pending()));
    vtq_tests::wait_until(Duration::from_secs(30), "all ended", async || s.count("vtq.q").await == 0).await;
    work.abort();

    assert_eq!(s.count("vtq.attempts('q', 2)").await, 2);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_archive ORDER BY msg_id").await, [1, 3]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq").await, [2]);
    assert_eq!(s.count("pgmq.q_q").await, 0);
}

#[tokio::test]
async fn a_client_reads_what_vtq_sent() {
    let s = with_queue().await;
    s.run("SELECT vtq.send('q', '{\"a\": 1}', headers => '{\"h\": 1}')").await;

    let sql = "SELECT msg_id, read_ct, message, headers FROM pgmq.read('q', 30, 1)";
    let expected = json!({"msg_id": 1, "read_ct": 1, "message": {"a": 1}, "headers": {"h": 1}});

    assert_eq!(s.row(sql).await, expected);
    assert_eq!(s.read(9).await, Vec::<i64>::new());
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await, [1]);
}

/// A queue of vtq's is known to clients once they create it. It keeps its options and its messages.
#[tokio::test]
async fn existing_vtq_queue_can_be_registered_with_pgmq() {
    let s = with_queue().await;
    s.run("SELECT vtq.create_queue('mine', '{\"max_attempts\": 3}'); SELECT vtq.send('mine', '1')").await;

    s.run("SELECT pgmq.create('mine')").await;

    assert_eq!(s.count("pgmq.read('mine', 30, 1)").await, 1);
    assert_eq!(s.value::<i32>("SELECT (vtq.queue_options('mine') ->> 'max_attempts')::integer").await, 3);
}

/// PGMQ knows no leases: who deletes or hides a message takes it from its holder.
#[tokio::test]
async fn lease_is_stale_after_a_client_removes_the_message() {
    let s = with_queue().await;
    send(&s, 2).await;
    assert_eq!(s.read(2).await, [1, 2]);

    s.run("SELECT pgmq.delete('q', 1), pgmq.set_vt('q', 2, 0)").await;
    assert_eq!(read(&s, 30, 9).await, [2]);

    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1,2}', '{1,1}')").await, Vec::<i64>::new());
}

/// The next message of a group, and the next one with a key, go on as after an ack.
#[tokio::test]
async fn keys_are_freed_when_a_client_removes_their_message() {
    let s = with_queue().await;
    s.run("SELECT vtq.send('q', '1', group_key => 'g'), vtq.send('q', '2', group_key => 'g')").await;
    s.run("SELECT vtq.send('q', '3', unique_key => 'u', unique_for => '1 h')").await;

    assert_eq!(s.count("pgmq.set_vt('q', 2, 0) WHERE isfinite(vt)").await, 1);
    // A message of a group is due from the read on that finds its turn has come.
    assert_eq!(read(&s, 30, 9).await, [3, 1]);
    s.run("SELECT pgmq.delete('q', '{1,3}'::bigint[])").await;

    assert_eq!(read(&s, 0, 9).await, [2]);
    assert_eq!(s.value::<i64>("SELECT vtq.send('q', '4', unique_key => 'u')").await, 3);
}

/// `sql/per_queue/claim.sql` and `sql/pgmq/per_queue/lease.sql` each assign the columns of a lease.
#[tokio::test]
async fn a_conditional_read_writes_the_same_row_as_a_plain_read() {
    let mut rows = Vec::new();
    for read in ["SELECT vtq.read('q', '30 s', 9)", r#"SELECT pgmq.read('q', 30, 9, '{"n": 1}')"#] {
        let s = with_queue().await;
        let send = r#"SELECT vtq.send('q', '{"n": 1}', unique_key => n::text, unique_until => 'started') FROM generate_series"#;
        // The lease of message 1 lapses after its start, and that of message 2 before it. Message 3 is new.
        s.run(&format!(
            "{send}(1, 2) AS n; SELECT vtq.read('q'), vtq.read('q', holder => 7); {send}(3, 3) AS n"
        ))
        .await;
        s.make_visible(1).await;
        s.make_visible(2).await;

        s.run(read).await;

        let row = "SELECT to_jsonb(m) - '{ready_at,enqueued_at,vt,last_read_at}'::text[] AS row, (vt - last_read_at)::text AS lease";
        rows.push(s.rows(&format!("{row} FROM vtq.q AS m ORDER BY msg_id")).await);
    }

    assert_eq!(rows[0], rows[1]);
    assert_eq!((&rows[0][1]["row"]["unstarted_ct"], &rows[0][2]["lease"]), (&1.into(), &"00:00:30".into()));
}
