//! The private functions that vtq's worker calls when a lease has expired or ended.

use crate::sql::session::Session;

/// It was told to stop, as its lease was lost, and whatever it makes of that is no reason to throw the message away.
#[tokio::test]
async fn success_after_a_known_lease_loss_keeps_the_dead_letter() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q', '1 ms')").await;
    s.run("SELECT pg_sleep(0.01); SELECT vtq.sweep('q')").await;

    s.run("SELECT vtq._record_late('q', '{1}', '{1}', '{late_success}')").await;

    assert_eq!(s.count("vtq.q_dlq").await, 1);
    assert_eq!(s.values::<String>("SELECT outcome FROM vtq.q_attempts").await, ["late_success"]);
}

/// A worker of that number, which gave its last sign of life so long ago, holds a message whose lease is over for a second.
async fn with_expired_lease(heartbeat_age: &str) -> Session {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq._worker_heartbeat('host:1:a', 'host', 1, '1.0.0', '{q}', NULL, 0); SELECT vtq.send('q', '1')")
        .await;
    s.run("SELECT vtq.read('q', holder => worker_no) FROM vtq._worker").await;
    s.run("UPDATE vtq.q SET vt = clock_timestamp() - interval '1 s'").await;
    s.run(&format!("UPDATE vtq._worker SET heartbeat_at = clock_timestamp() - interval '{heartbeat_age}'"))
        .await;
    s
}

#[tokio::test]
async fn lease_that_expired_during_an_outage_is_renewed() {
    let s = with_expired_lease("15 s").await;

    assert_eq!(s.value::<i64>("SELECT vtq._renew_lapsed('q', '10 s', 7)").await, 1);

    assert_eq!(s.read(1).await, [] as [i64; 0]);
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await, [1]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn lease_of_a_worker_that_crashed_before_the_outage_is_not_renewed() {
    let s = with_expired_lease("31 s").await;

    assert_eq!(s.value::<i64>("SELECT vtq._renew_lapsed('q', '10 s', 7)").await, 0);

    assert_eq!(s.read(1).await, [1]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn lease_that_expired_before_the_outage_is_not_renewed() {
    let s = with_expired_lease("1 s").await;

    assert_eq!(s.value::<i64>("SELECT vtq._renew_lapsed('q', '0.5 s', 7)").await, 0);

    assert_eq!(s.read(1).await, [1]);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn fresh_lease_is_not_shortened_after_an_outage() {
    let s = with_expired_lease("1 s").await;
    s.run("UPDATE vtq.q SET vt = clock_timestamp() + interval '20 s'").await;

    assert_eq!(s.value::<i64>("SELECT vtq._renew_lapsed('q', '10 s', 7)").await, 0);
}

/// A worker asks this when a handler has settled its message itself.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn superseded_failure_is_not_counted_as_a_dead_letter() {
    let s = Session::with_queue("{}").await;
    let send = "SELECT vtq.send('q', '1', unique_key => 'k', unique_until => 'started')";
    s.run(send).await;
    s.read(1).await;
    s.run(send).await;

    s.run("SELECT vtq.fail('q', 1, 1); UPDATE vtq.q_attempts SET reason = upper(reason)").await;

    assert_eq!(s.value::<String>("SELECT ending FROM vtq._endings('q', '{1}', '{1}')").await, "superseded");
}
