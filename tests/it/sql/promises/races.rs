//! Two at once: whoever comes second finds what the first has left, and nothing happens twice.

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::sql::session::Session;

/// Starts a query in a session of its own, which the first one's open transaction will block.
pub(super) async fn spawn_blocked(s: &Session, sql: &'static str) -> JoinHandle<Value> {
    spawn_blocked_in(s.another().await, async move |session| session.rows(sql).await).await
}

/// Starts work in a prepared session, and returns when it waits for a lock.
pub(super) async fn spawn_blocked_in<F>(
    session: Session,
    work: impl FnOnce(Session) -> F,
) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let pid: i32 = session.value("SELECT pg_backend_pid()").await;
    let watcher = session.another().await;
    let query = tokio::spawn(work(session));
    let blocked = format!("SELECT cardinality(pg_blocking_pids({pid})) > 0");
    vtq_tests::wait_until(std::time::Duration::from_secs(10), "the second to wait", async || {
        watcher.value::<bool>(&blocked).await
    })
    .await;
    query
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn concurrent_duplicate_failure_is_recorded_once_with_the_same_result() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    let call = "SELECT outcome, vt FROM vtq.fail('q', 1, 1, '\"x\"')";

    s.run("BEGIN").await;
    let first = s.rows(call).await;
    let second = spawn_blocked(&s, call).await;
    s.run("COMMIT").await;

    assert_eq!(second.await.unwrap(), first);
    assert_eq!(s.count("vtq.q_attempts").await, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn concurrent_duplicate_final_failure_creates_one_dead_letter() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    let call = "SELECT outcome, vt FROM vtq.fail('q', 1, 1, '\"x\"')";

    s.run("BEGIN").await;
    let first = s.rows(call).await;
    let second = spawn_blocked(&s, call).await;
    s.run("COMMIT").await;

    assert_eq!(first, json!([{"outcome": "dead", "vt": null}]));
    assert_eq!(second.await.unwrap(), first);
    assert_eq!(s.count("vtq.q_dlq").await, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn an_ack_that_waits_for_a_cancellation_is_stale() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    s.run("BEGIN; SELECT vtq.cancel('q', 1)").await;
    let ack = spawn_blocked(&s, "SELECT vtq.ack('q', '{1}', '{1}') AS id OFFSET 0").await;
    s.run("COMMIT").await;

    assert_eq!(ack.await.unwrap(), json!([]));
    assert_eq!(s.count("vtq.q_archive").await, 0);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_failure_that_waits_for_an_ack_is_stale() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    s.run("BEGIN; SELECT vtq.ack('q', '{1}', '{1}')").await;
    let failure = spawn_blocked(&s, "SELECT outcome FROM vtq.fail('q', 1, 1)").await;
    s.run("COMMIT").await;

    assert_eq!(failure.await.unwrap(), json!([{"outcome": "stale"}]));
    assert_eq!(s.count("vtq.q_attempts").await, 0);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn ack_succeeds_when_the_competing_transaction_rolls_back() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    s.run("BEGIN; SELECT vtq.cancel('q', 1)").await;
    let ack = spawn_blocked(&s, "SELECT vtq.ack('q', '{1}', '{1}') AS id OFFSET 0").await;
    s.run("ROLLBACK").await;

    assert_eq!(ack.await.unwrap(), json!([{"id": 1}]));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn only_one_of_two_concurrent_redrives_succeeds() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.dead_letter('q', 1, 1)").await;

    s.run("BEGIN; SELECT vtq.redrive('q', 1)").await;
    let second = spawn_blocked(&s, "SELECT vtq.redrive('q', 1) AS moved").await;
    s.run("COMMIT").await;

    assert_eq!(second.await.unwrap(), json!([{"moved": false}]));
    assert_eq!((s.count("vtq.q").await, s.count("vtq.q_dlq").await), (1, 0));
}

/// Runs a statement that answers a number in four sessions, each until it answers 0; returns the sum of the answers.
async fn four_concurrently(s: &Session, sql: &'static str) -> i64 {
    let mut sessions = Vec::new();
    for _ in 0..4 {
        let session = s.another().await;
        sessions.push(tokio::spawn(async move {
            let mut sum = 0;
            loop {
                match session.value::<i64>(sql).await {
                    0 => return sum,
                    n => sum += n,
                }
            }
        }));
    }
    let mut sum = 0;
    for session in sessions {
        sum += session.await.unwrap();
    }
    sum
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn concurrent_sweeps_redrives_and_purges_process_each_message_once() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send_batch('q', array_agg('1'::jsonb), expires_at => clock_timestamp() + interval '1 h')
        FROM generate_series(1, 600);
        UPDATE vtq.q SET expires_at = now()",
    )
    .await;

    assert_eq!(four_concurrently(&s, "SELECT dead FROM vtq.sweep('q', 7)").await, 600);
    assert_eq!(
        four_concurrently(&s, r#"SELECT vtq.redrive_all('q', 7, '{"reason": "expired"}')"#).await,
        600
    );
    assert_eq!(s.count("vtq.q").await, 600);
    s.run("SELECT vtq.dead_letter('q', r.msg_id, r.read_ct) FROM vtq.read('q', qty => 600) AS r").await;
    assert_eq!(four_concurrently(&s, "SELECT vtq.dlq_purge('q', older_than => '0', qty => 7)").await, 600);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn concurrent_create_and_drop_leave_a_complete_queue_or_none() {
    let s = Session::new().await;
    let mut sessions = Vec::new();
    for n in 0..6 {
        let session = s.another().await;
        sessions.push(tokio::spawn(async move {
            for _ in 0..5 {
                let verb = if n % 3 == 0 { "drop_queue" } else { "create_queue" };
                session.run(&format!("SELECT vtq.{verb}('q')")).await;
            }
        }));
    }
    for session in sessions {
        session.await.unwrap();
    }

    let row = s
        .row(
            "SELECT (SELECT count(*) FROM vtq._queue) * 4 AS expected, count(*) AS tables FROM pg_class
            WHERE relnamespace = 'vtq'::regnamespace AND relname IN ('q', 'q_dlq', 'q_archive', 'q_attempts')",
        )
        .await;
    assert_eq!(row["tables"], row["expected"]);
}

/// What a worker asks when it goes on from where it was. A quick claim locks no row that nobody has touched.
const CLAIM: &str = "SELECT msg_id FROM vtq.\"_q.claim_quickly\"('1 min', 3, '{-infinity}', '{0}', 1, NULL, NULL, NULL, NULL, NULL) ORDER BY 1";

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn claim_skips_messages_that_an_open_transaction_has_read() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4,5,6,7}'); SELECT vtq.read('q'); SELECT vtq.fail('q', 1, 1, NULL, '0 s')")
        .await;
    let other = s.another().await;
    other.run("BEGIN").await;
    // The one that had failed now lies behind the others.
    assert_eq!(other.values::<i64>("SELECT msg_id FROM vtq.read('q', '1 min', 2)").await, [2, 3]);

    assert_eq!(s.values::<i64>(CLAIM).await, [4, 5, 6]);
    other.run("ROLLBACK").await;

    assert_eq!(s.values::<i64>(CLAIM).await, [2, 3, 7]);
    assert_eq!(s.values::<i64>(CLAIM).await, [1]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn quick_claim_leases_like_a_plain_claim_and_locks_no_row() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,1,1,1}')").await;

    s.run(CLAIM).await;
    s.run("SET lock_timeout = '5 s'; SELECT vtq.read('q', '1 min', 1, '{-infinity}', '{0}', 1)").await;

    let shapes =
        "(SELECT DISTINCT to_jsonb(m) - '{msg_id,vt,last_read_at}'::text[] FROM vtq.q AS m) AS shapes";
    assert_eq!(s.count(shapes).await, 1);
    // A row that was locked before its update keeps the lock.
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q WHERE xmax <> 0").await, [4]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn concurrent_claims_and_reads_deliver_each_message_once() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', array_fill('1'::jsonb, ARRAY[6000]))").await;
    let read = "SELECT msg_id FROM vtq.read('q', '1 min', 20)";

    let mut readers = Vec::new();
    for sql in [CLAIM, CLAIM, read, read] {
        let session = s.another().await;
        readers.push(tokio::spawn(async move {
            let mut ids: Vec<i64> = Vec::new();
            loop {
                let more = session.values::<i64>(sql).await;
                if more.is_empty() {
                    return ids;
                }
                ids.extend(more);
            }
        }));
    }
    let mut ids = Vec::new();
    for reader in readers {
        ids.extend(reader.await.unwrap());
    }
    ids.sort_unstable();

    assert_eq!(ids, (1..=6000).collect::<Vec<i64>>());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn bulk_replace_takes_its_times_after_it_has_waited_for_a_lock() {
    let replace = "SELECT outcome FROM vtq.send_batch_report(
        'q', '{1,2}', delay => '1 h', unique_keys => '{a,b}', on_conflict => 'replace'
    )";
    for (expires_at, outcome) in [("NULL", "replaced"), ("clock_timestamp()", "sent")] {
        let s = Session::with_queue("{}").await;
        s.run(replace).await;
        s.run("BEGIN; SELECT FROM vtq.q WHERE unique_key = 'b' FOR UPDATE").await;
        let second = spawn_blocked(&s, replace).await;

        s.run(&format!("UPDATE vtq.q SET expires_at = {expires_at} WHERE unique_key = 'b'")).await;
        let unlocked_at: String = s.value("SELECT clock_timestamp()::text").await;
        s.run("COMMIT").await;

        assert_eq!(second.await.unwrap(), json!([{"outcome": "replaced"}, {"outcome": outcome}]));
        let early = format!("vtq.q WHERE msg_id = 1 AND ready_at - interval '1 h' < '{unlocked_at}'");
        assert_eq!(s.count(&early).await, 0, "the wait has used up a part of the delay");
    }
}
