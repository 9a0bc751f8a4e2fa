//! A lock on a table takes no lease from a healthy worker.

use futures_util::future::join_all;
use vtq::QueueOptions;
use vtq::worker::{WorkerEvent, handler_fn};

use super::{Fixture, until};

/// Lets another worker's lease expire under a lock, which ends soon after this worker has met it.
async fn expire_under(lock: &str) {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let lease = "SELECT vtq._worker_heartbeat('host:1:a', 'host', 1, '1.0.0', '{q}', NULL, 1); SELECT vtq.send('q', '1');
        SELECT vtq.read('q', '1 h', holder => worker_no) FROM vtq._worker";
    fixture.client.batch_execute(lease).await.unwrap();
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    until("the worker to sleep", async || {
        worker.events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0
    })
    .await;

    let expire = format!(
        "BEGIN; SELECT vtq.extend('q', '{{1}}', '{{1}}', '3 s', holder => holder) FROM vtq.q; COMMIT;
        BEGIN; LOCK {lock} MODE"
    );
    fixture.client.batch_execute(&expire).await.unwrap();
    let has_met_lock =
        async || worker.events.count(|event| matches!(event, WorkerEvent::QueueTrouble { .. })) > 0;
    until("the worker to meet the lock", has_met_lock).await;
    fixture.client.batch_execute("COMMIT; SELECT vtq.send('q', '2')").await.unwrap();

    until("the next read", async || fixture.archived().await > 0).await;
    worker.stop().await;
    assert_eq!(
        fixture.number("SELECT count(*) FROM vtq.q WHERE msg_id = 1 AND read_ct = 1").await,
        1,
        "{lock}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_that_expires_under_a_lock_stays_with_its_worker() {
    let locks = ["vtq.q IN SHARE", "vtq.q IN ACCESS EXCLUSIVE", "vtq._queue IN ACCESS EXCLUSIVE"];

    join_all(locks.map(expire_under)).await;
}

#[tokio::test]
async fn probe_fails_under_exactly_the_locks_that_block_a_renewal() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let locker = fixture.db.client().await;
    let lease = "SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SET lock_timeout = '10ms'";
    fixture.client.batch_execute(lease).await.unwrap();
    let fails = async |sql| fixture.client.batch_execute(sql).await.is_err();
    let mut blocking_ct = 0;

    for table in ["q", "_queue"] {
        for mode in [
            "ROW EXCLUSIVE",
            "SHARE UPDATE EXCLUSIVE",
            "SHARE",
            "SHARE ROW EXCLUSIVE",
            "EXCLUSIVE",
            "ACCESS EXCLUSIVE",
        ] {
            locker.batch_execute(&format!("BEGIN; LOCK vtq.{table} IN {mode} MODE")).await.unwrap();
            let is_blocking = fails("SELECT vtq.extend('q', '{1}', '{1}')").await;
            assert_eq!(fails("SELECT vtq._probe_locks('q')").await, is_blocking, "{table}: {mode}");
            blocking_ct += u32::from(is_blocking);
            locker.batch_execute("ROLLBACK").await.unwrap();
        }
    }

    assert_eq!(blocking_ct, 5);
}

#[tokio::test]
async fn locked_archive_fails_no_renewal_beside_a_message_that_has_left_the_queue() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all(0..2).await;
    let leases = "SELECT vtq.read('q', qty => 2, holder => 7); SELECT vtq.ack('q', '{1}', '{1}'); SET lock_timeout = '10ms'";
    fixture.client.batch_execute(leases).await.unwrap();
    let renew = "SELECT string_agg(state, ' ' ORDER BY place) FROM vtq._renew('q', '{1,2}', '{1,1}', '1 h', '{t,t}', 7)";
    let locker = fixture.db.client().await;
    locker.batch_execute("BEGIN; LOCK vtq.q_archive, vtq.q_attempts, vtq.q_dlq").await.unwrap();

    assert_eq!(fixture.text(renew).await, "held held");

    locker.batch_execute("COMMIT").await.unwrap();
    assert_eq!(fixture.text(renew).await, "settled held");
}
