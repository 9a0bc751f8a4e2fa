//! Changing when a queued message is due.

use std::time::Duration;

use vtq::schedule::RescheduleOutcome::{Missing, Rescheduled, Running, Suspended};

use crate::sql::session::Session;

#[tokio::test]
async fn only_a_waiting_message_is_rescheduled_and_it_keeps_its_attempts_and_key() {
    let s = Session::with_queue("{}").await;
    let queue = vtq::Vtq::connect(s.url()).await.unwrap().queue("q").unwrap();
    s.run(
        "SELECT vtq.send('q', '1', unique_key => n::text) FROM generate_series(1, 3) AS n; SELECT vtq.read('q', '1 h', 3);
        SELECT vtq.fail('q', 1, 1, 'no', '0'), vtq.suspend('q', 3, 1, 'nap', 'sleep', '1 day')",
    )
    .await;

    for (id, outcome) in [(1, Rescheduled), (2, Running), (3, Suspended), (4, Missing)] {
        assert_eq!(queue.reschedule(id, Duration::from_secs(3600)).await.unwrap(), outcome);
    }

    assert!(s.read(9).await.is_empty());
    assert_eq!(s.value::<i64>("SELECT vtq.send('q', '1', unique_key => '1')").await, 1);
    queue.reschedule(1, vtq::schedule::DueTime::At(std::time::UNIX_EPOCH.into())).await.unwrap();
    assert_eq!(s.values::<i32>("SELECT attempt FROM vtq.read('q', qty => 9)").await, [2]);
}

#[tokio::test]
async fn postponed_messages_do_not_block_their_key() {
    for key in ["group_key", "exclusive_key"] {
        let s = Session::with_queue("{}").await;
        s.run(&format!("SELECT vtq.send('q', '1', {key} => 'k') FROM generate_series(1, 4)")).await;
        s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;

        s.run("SELECT vtq.reschedule('q', 3, '1 h'), vtq.reschedule('q', 2, '1 h')").await;

        assert_eq!(s.read(9).await, [4]);
        s.run("SELECT vtq.ack_one('q', 4, 1), vtq.reschedule('q', 3, '0')").await;
        assert_eq!(s.read(9).await, [3]);
    }
}

#[tokio::test]
async fn invalid_times_are_rejected() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', expires_at => now() + interval '1 h')").await;

    for time in ["NULL", "'-1 s'", "'1 s', now()", "NULL, 'infinity'", "'2 h'"] {
        assert_eq!(s.code(&format!("SELECT vtq.reschedule('q', 1, {time})")).await, "22023", "{time}");
    }
}
