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

#[tokio::test]
async fn a_key_names_its_newest_queued_copy_before_any_that_has_ended() {
    const SEND: &str = "SELECT vtq.send('q', '1', unique_key => 'k', unique_until => 'started')";
    let s = Session::with_queue("{}").await;
    let queue = vtq::Vtq::connect(s.url()).await.unwrap().queue("q").unwrap();

    for (change, found, rescheduled) in [
        ("SELECT", None, (Missing, None)),
        (SEND, Some(1), (Rescheduled, Some(1))),
        ("SELECT vtq.read('q', '1 h')", Some(1), (Running, Some(1))),
        (SEND, Some(2), (Rescheduled, Some(2))),
        ("SELECT vtq.ack_one('q', 1, 1); SELECT vtq.read('q', '1 h')", Some(2), (Running, Some(2))),
        ("SELECT vtq.dead_letter('q', 2, 1)", Some(2), (Missing, None)),
        (SEND, Some(3), (Rescheduled, Some(3))),
        ("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')", Some(3), (Missing, None)),
        ("SELECT vtq.redrive('q', 2)", Some(2), (Rescheduled, Some(2))),
    ] {
        s.run(change).await;

        assert_eq!(queue.lookup_by_key("k").await.unwrap(), found, "{change}");
        assert_eq!(queue.reschedule_by_key("k", Duration::ZERO).await.unwrap(), rescheduled, "{change}");
    }
    for call in
        ["lookup_by_key('q', NULL)", "reschedule_by_key('q', NULL, '1 h')", "reschedule_by_key('q', 'other')"]
    {
        assert_eq!(s.code(&format!("SELECT vtq.{call}")).await, "22023", "{call}");
    }
}

#[tokio::test]
async fn a_reader_looks_up_a_key_and_only_an_operator_reschedules_it() {
    const RESCHEDULE: &str = "SELECT outcome FROM vtq.reschedule_by_key('q', 'k', '1 h')";
    let s = Session::with_queue("{}").await;
    let role = format!("{}_staff", s.database());
    s.run("SELECT vtq.send('q', '1', unique_key => 'k')").await;

    s.run(&format!("CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'read'); SET ROLE {role}")).await;
    let ids = "SELECT vtq.lookup_by_key('q', key) FROM unnest('{k,other}'::text[]) AS key";
    assert_eq!(s.values::<Option<i64>>(ids).await, [Some(1), None]);
    assert_eq!(s.code(RESCHEDULE).await, "42501");

    s.run(&format!("RESET ROLE; SELECT vtq.grant('q', '{role}', 'operate'); SET ROLE {role}")).await;
    assert_eq!(s.value::<String>(RESCHEDULE).await, "rescheduled");
}
