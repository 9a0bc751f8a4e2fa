//! Who is woken: only a sleeper, once a transaction, and never by what was rolled back.

use tokio::sync::mpsc::UnboundedReceiver;
use tokio_postgres::AsyncMessage;

use crate::sql::session::Session;

/// A session, and one that listens to queue `q`.
async fn listening() -> (Session, Session, UnboundedReceiver<AsyncMessage>) {
    let s = Session::with_queue("{}").await;
    let (listener, heard) = s.overheard().await;
    listener.run("LISTEN vtq_q; LISTEN mark").await;
    (s, listener, heard)
}

/// The channels that were notified so far.
async fn channels(s: &Session, heard: &mut UnboundedReceiver<AsyncMessage>) -> Vec<String> {
    // Notifications arrive in the order of the commits, so that this one is the last.
    s.run("NOTIFY mark").await;
    let mut channels = Vec::new();
    while let Some(message) = heard.recv().await {
        let AsyncMessage::Notification(notification) = message else { continue };
        if notification.channel() == "mark" {
            break;
        }
        assert_eq!(notification.payload(), "");
        channels.push(notification.channel().to_owned());
    }
    channels
}

#[tokio::test]
async fn queue_without_sleepers_sends_no_notification() {
    let (s, _listener, mut heard) = listening().await;

    s.run("SELECT vtq.send('q', '1'); SELECT vtq.send_batch('q', '{2,3}'); SELECT vtq.read('q')").await;
    s.run("SELECT vtq.fail('q', 1, 1)").await;

    assert_eq!(channels(&s, &mut heard).await, Vec::<String>::new());
}

#[tokio::test]
async fn every_call_that_makes_a_message_due_wakes_a_sleeper() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4}'); SELECT vtq.read('q', qty => 4)").await;
    s.run("SELECT vtq.dead_letter('q', 4, 1); SELECT vtq.send('q', '5', delay => '1 h')").await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min')").await;
    let calls = [
        "send('q', '1')",
        "send_batch('q', '{1}')",
        "fail('q', 1, 1)",
        "defer('q', 2, 1, '1 s')",
        "release('q', '{3}', '{1}')",
        "redrive('q', 4)",
        "run_now('q', 5)",
        "pause('q'), vtq.pause('q', until => now() + '1 min')",
        "resume('q')",
    ];

    for call in calls {
        s.run(&format!("SELECT vtq.{call}")).await;
        assert_eq!(channels(&s, &mut heard).await, ["vtq_q"], "{call}");
    }
}

#[tokio::test]
async fn a_transaction_notifies_once() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min')").await;

    s.run("BEGIN; SELECT vtq.send_batch('q', array_agg('1'::jsonb)) FROM generate_series(1, 10000)").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.send('q', '1'); COMMIT").await;

    assert_eq!(channels(&s, &mut heard).await, ["vtq_q"]);
}

#[tokio::test]
async fn rolled_back_send_wakes_no_sleeper() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min')").await;

    s.run("BEGIN; SELECT vtq.send('q', '1'); ROLLBACK").await;

    assert_eq!(channels(&s, &mut heard).await, Vec::<String>::new());
}

#[tokio::test]
async fn awake_or_expired_sleeper_is_not_notified() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min'); SELECT vtq._worker_wakes('w')").await;
    s.run("INSERT INTO vtq._sleeper (queue, worker_id, until) VALUES ('q', 'gone', now() - interval '1 s')")
        .await;

    s.send().await;

    assert_eq!(channels(&s, &mut heard).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_send_that_cannot_see_a_new_sleeper_notifies_anyway() {
    let (s, _listener, mut heard) = listening().await;
    let sleeper = s.another().await;
    s.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    sleeper.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min')").await;

    s.run("SELECT vtq.send('q', '1'); COMMIT").await;

    assert_eq!(channels(&s, &mut heard).await, ["vtq_q"]);
}

#[tokio::test]
async fn sleeper_detects_an_uncommitted_send() {
    let s = Session::with_queue("{}").await;
    let sender = s.another().await;
    let written = "SELECT is_written FROM vtq._worker_sleeps('{q}', 'w', '1 min')";
    assert!(!s.value::<bool>(written).await);

    sender.run("BEGIN; SELECT vtq.send('q', '1')").await;
    let during = s.value::<bool>(written).await;
    sender.run("COMMIT").await;

    assert!(during);
    assert!(!s.value::<bool>(written).await);
}

#[tokio::test]
async fn sleeper_gets_the_due_time_of_the_next_message() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    let due = "SELECT extract(epoch FROM due_in)::integer FROM vtq._worker_sleeps('{q}', 'w', '1 min')";
    assert_eq!(s.value::<Option<i32>>(due).await, None);
    s.run("SELECT vtq.send('q', '1', delay => '100 s')").await;
    let delayed = s.value::<i32>(due).await;
    s.run("SELECT vtq.send('q', '1', priority => 1); SELECT vtq.read('q', '50 s')").await;

    let leased = s.value::<i32>(due).await;

    assert!((99..=100).contains(&delayed), "{delayed}");
    assert!((49..=50).contains(&leased), "{leased}");
}

/// PostgreSQL refuses to prepare a transaction that has notified.
#[tokio::test]
async fn transaction_without_a_notification_can_be_prepared() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min'); SELECT vtq.send('q', '0', group_key => 'a'); SELECT vtq.read('q')")
        .await;
    channels(&s, &mut heard).await;
    let gid = s.database();

    for level in ["READ COMMITTED", "REPEATABLE READ"] {
        s.run(&format!("BEGIN ISOLATION LEVEL {level}; SET LOCAL vtq.notify = off")).await;
        s.run("SELECT vtq.send('q', '1'), vtq.send('q', '2', group_key => 'b'); SELECT vtq.run_now('q', 1)")
            .await;
        s.run(&format!("PREPARE TRANSACTION '{gid}'")).await;
        s.run(&format!("COMMIT PREPARED '{gid}'")).await;
    }

    assert_eq!(channels(&s, &mut heard).await, Vec::<String>::new());
    assert_eq!(s.count("vtq.q").await, 5);
    s.send().await;
    assert_eq!(channels(&s, &mut heard).await, ["vtq_q"], "the next transaction notifies again");
}

#[tokio::test]
async fn sleeper_detects_a_prepared_send() {
    let s = Session::with_queue("{}").await;
    let gid = s.database();
    let written = "SELECT is_written FROM vtq._worker_sleeps('{q}', 'w', '1 min')";
    s.run(&format!("BEGIN; SELECT vtq.send('q', '1'); PREPARE TRANSACTION '{gid}'")).await;

    let during = s.value::<bool>(written).await;
    s.run(&format!("COMMIT PREPARED '{gid}'")).await;

    assert!(during);
    assert!(!s.value::<bool>(written).await);
}

#[tokio::test]
async fn a_send_in_a_copy_of_the_database_keeps_no_sleeper_awake() {
    let s = Session::with_queue("{}").await;
    let copy = format!("{}_copy", s.database());
    s.run(&format!("CREATE DATABASE {copy} TEMPLATE {}", s.database())).await;
    let sender = vtq_tests::connect(&s.url().replace(s.database(), &copy)).await;
    sender.batch_execute("BEGIN; SELECT vtq.send('q', '1')").await.unwrap();

    let is_written: bool = s.value("SELECT is_written FROM vtq._worker_sleeps('{q}', 'w', '1 min')").await;

    s.run(&format!("DROP DATABASE {copy} WITH (FORCE)")).await;
    assert!(!is_written);
}

#[tokio::test]
async fn sleeper_gets_the_time_of_the_next_token() {
    let s = Session::with_queue(r#"{"rate": {"limit": 2, "interval": "1 h"}}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.read('q', '12 h', 10)").await;

    let due = "SELECT due_in BETWEEN '29 min' AND '30 min' FROM vtq._worker_sleeps('{q}', 'w', '1 h')";

    assert!(s.value::<bool>(due).await);
}

#[tokio::test]
async fn check_reports_what_a_read_would_find() {
    let s = Session::new().await;
    let three = "SELECT vtq.send_batch('Q', '{1,2,3}')";
    let one_read = format!("{three}; SELECT vtq.read('Q', '5 min')");
    let many_read =
        "SELECT vtq.send_batch('Q', array_fill('1'::jsonb, '{1102}')); SELECT vtq.read('Q', '5 min', 1100)";
    let lane = "SELECT vtq.send('Q', '1', group_key => 'g'), vtq.send('Q', '2', group_key => 'g')";
    // The options, the statements, and then the ready messages, the minutes until the next, and whether any is blocked.
    let cases = [
        ("{}", "", "(0,,f)"),
        ("{}", "SELECT vtq.cancel('Q', vtq.send('Q', '1'))", "(0,,f)"),
        ("{}", three, "(3,,f)"),
        ("{}", &one_read, "(2,5,f)"),
        ("{}", many_read, "(2,5,f)"),
        ("{}", "SELECT vtq.send('Q', '1', delay => '7 min')", "(0,7,f)"),
        ("{}", "SELECT vtq.send('Q', '1', delay => '7 min', group_key => 'g')", "(0,7,f)"),
        ("{}", lane, "(1,,f)"),
        ("{}", &format!("{lane}; SELECT vtq.read('Q', '5 min')"), "(0,5,t)"),
        ("{}", &format!("{three}; SELECT vtq.pause('Q')"), "(0,,t)"),
        (r#"{"max_in_flight": 1}"#, &one_read, "(0,5,t)"),
        (r#"{"max_in_flight": 2}"#, &one_read, "(1,5,f)"),
        (r#"{"rate": {"limit": 1, "interval": "9 min"}}"#, &one_read, "(0,9,t)"),
        ("{}", "ALTER TABLE vtq.Q RENAME TO away", "(1,,f)"),
    ];
    for (number, (options, statements, expected)) in cases.into_iter().enumerate() {
        let queue = format!("q{number}");
        s.run(&format!("SELECT vtq.create_queue('{queue}', '{options}')")).await;
        s.run(&statements.replace('Q', &queue)).await;

        let check = format!(
            "SELECT (ready_ct, ceil(extract(epoch FROM due_in) / 60), is_blocked)::text FROM vtq._check_queues('{{{queue}}}', NULL, '{{}}')"
        );

        assert_eq!(s.value::<String>(&check).await, expected, "{options} {statements}");
    }
}

#[tokio::test]
async fn only_an_earlier_due_time_or_a_shorter_lease_wakes_a_sleeper() {
    let (s, _listener, mut heard) = listening().await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    for call in [
        "extend('q', '{1}', '{1}', 'TIME')",
        "send('q', '2', unique_key => 'a', on_conflict => 'replace', delay => 'TIME')",
        "send('q', '3', unique_key => 'b', on_conflict => 'replace', delay => 'TIME', group_key => 'g')",
    ] {
        s.run(&format!(
            "SELECT vtq._worker_sleeps('{{q}}', 'w', '1 h'), vtq.{}",
            call.replace("TIME", "1 h")
        ))
        .await;
        channels(&s, &mut heard).await;

        for (time, notifications) in [("2 h", 0), ("30 min", 1)] {
            s.run(&format!("SELECT vtq.{}", call.replace("TIME", time))).await;
            assert_eq!(channels(&s, &mut heard).await.len(), notifications, "{call} {time}");
        }
    }
}
