//! Groups and exclusive keys under REPEATABLE READ and SERIALIZABLE, where a transaction does not see what arrives while it
//! runs.

use serde_json::json;
use vtq_tests::wait_until;

use super::races::spawn_blocked;
use crate::sql::findings::LIMIT;
use crate::sql::session::Session;

/// The levels whose transactions see the database as it was when they began.
const STALE: [&str; 2] = ["REPEATABLE READ", "SERIALIZABLE"];

/// Queue `q`, whose first message is held, and a transaction that began before the second one came to wait behind it.
async fn with_a_stale_transaction(options: &str, argument: &str, level: &str) -> (Session, Session) {
    let s = Session::with_queue(options).await;
    let stale = s.another().await;
    s.run(&format!("SELECT vtq.send('q', '1', {argument} => 'a'); SELECT * FROM vtq.read('q')")).await;
    stale.run(&format!("BEGIN ISOLATION LEVEL {level}; SELECT 1")).await;
    s.run(&format!("SELECT vtq.send('q', '2', {argument} => 'a')")).await;
    assert_eq!(s.read(10).await, Vec::<i64>::new(), "{argument}: the second waits");
    (s, stale)
}

#[tokio::test]
async fn outcome_with_a_stale_snapshot_is_rejected_and_succeeds_on_retry() {
    let ends = [
        "SELECT vtq.ack('q', '{1}', '{1}')",
        "SELECT vtq.fail('q', 1, 1)",
        "SELECT vtq.dead_letter('q', 1, 1)",
        "SELECT vtq.cancel('q', 1), vtq.release('q', '{1}', '{1}')",
    ];
    for (end, level) in ends.into_iter().zip(STALE.into_iter().cycle()) {
        for argument in ["group_key", "exclusive_key"] {
            let (s, stale) = with_a_stale_transaction(r#"{"max_attempts": 1}"#, argument, level).await;

            assert_eq!(stale.code(end).await, "40001", "{end}, {argument}, {level}");
            stale.run("ROLLBACK").await;
            assert_eq!(s.read(10).await, Vec::<i64>::new(), "{end}, {argument}: the first is held still");
            stale.run(&format!("BEGIN ISOLATION LEVEL {level}; {end}; COMMIT")).await;

            assert_eq!(s.read(10).await, [2], "{end}, {argument}, {level}");
        }
    }
}

#[tokio::test]
async fn freeing_an_exclusive_key_detects_waiting_messages() {
    for end in ["SELECT vtq.fail('q', 1, 1, NULL, '1 h')", "SELECT vtq.defer('q', 1, 1, '1 h')"] {
        let (s, stale) = with_a_stale_transaction("{}", "exclusive_key", "REPEATABLE READ").await;

        assert_eq!(stale.code(end).await, "40001", "{end}");
        stale.run(&format!("ROLLBACK; {end}")).await;

        assert_eq!(s.read(10).await, [2], "{end}");
    }
}

#[tokio::test]
async fn every_slot_of_an_exclusive_key_detects_new_waiting_messages() {
    let s = Session::with_queue(r#"{"exclusive_limit": 2}"#).await;
    let stale = s.another().await;
    let send = "SELECT vtq.send('q', '1', exclusive_key => 'a')";
    s.run(&format!("{send}; {send}; SELECT * FROM vtq.read('q', qty => 2)")).await;
    stale.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run(&format!("{send}; SELECT * FROM vtq.read('q')")).await;

    assert_eq!(stale.code("SELECT vtq.ack('q', '{2}', '{1}')").await, "40001");
}

#[tokio::test]
async fn outcome_is_not_rejected_for_visible_or_later_arrivals() {
    for argument in ["group_key", "exclusive_key"] {
        let s = Session::with_queue("{}").await;
        let payment = s.another().await;
        let send = format!("SELECT vtq.send('q', '1', {argument} => 'a')");
        s.run(&format!("{send}; {send}; SELECT * FROM vtq.read('q')")).await;
        payment.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        s.run(&format!("{send}; SELECT vtq.send('q', '1', {argument} => 'b'); SELECT * FROM vtq.read('q')"))
            .await;

        payment.run("SELECT vtq.ack('q', '{1}', '{1}'); COMMIT").await;

        assert_eq!(s.read(10).await, [2], "{argument}");
    }
}

/// Under READ COMMITTED an end waits for an admission that is under way, and then sees what it has admitted.
#[tokio::test]
async fn outcome_that_waited_for_an_admission_unblocks_the_admitted_message() {
    for argument in ["group_key", "exclusive_key"] {
        let s = Session::with_queue("{}").await;
        let reader = s.another().await;
        s.run(&format!("SELECT vtq.send('q', '1', {argument} => 'a'); SELECT * FROM vtq.read('q')")).await;
        s.run(&format!("SELECT vtq.send('q', '2', {argument} => 'a')")).await;
        reader.run("BEGIN; SELECT * FROM vtq.read('q')").await;

        let ack = spawn_blocked(&reader, "SELECT vtq.ack('q', '{1}', '{1}')").await;
        reader.run("COMMIT").await;

        assert_eq!(ack.await.unwrap(), json!([{"ack": 1}]), "{argument}");
        assert_eq!(s.read(10).await, [2], "{argument}");
    }
}

/// It is as long as nobody commits, in any database of the server, between its first look and its read: other tests do.
#[tokio::test]
async fn keyed_messages_are_delivered_at_every_isolation_level() {
    for level in STALE {
        let s = Session::with_queue("{}").await;
        let reader = s.another().await;
        reader.run(&format!("SET default_transaction_isolation = '{level}'")).await;
        s.run(
            "SELECT vtq.send_batch('q', '{1,2}', group_keys => '{a,a}');
            SELECT vtq.send_batch('q', '{3,4}', exclusive_keys => '{a,a}')",
        )
        .await;

        wait_until(LIMIT, "the first of each", async || reader.read(10).await == [1, 3]).await;
        reader.run("SELECT vtq.ack('q', '{1,3}', '{1,1}')").await;
        wait_until(LIMIT, "the second of each", async || reader.read(10).await == [2, 4]).await;
    }
}

/// What others have admitted since may run already.
#[tokio::test]
async fn stale_reader_admits_nothing_to_a_lane_that_it_cannot_see() {
    let s = Session::with_queue("{}").await;
    let stale = s.another().await;
    s.run("SELECT vtq.send_batch('q', '{1,2}', group_keys => '{a,a}', delay => '1 ms')").await;
    stale.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep(0.01)").await;
    assert_eq!(s.read(1).await, [1]);

    assert_eq!(stale.read(10).await, Vec::<i64>::new());
    stale.run("COMMIT").await;

    assert_eq!(s.read(10).await, Vec::<i64>::new(), "the second waits for the first");
}
