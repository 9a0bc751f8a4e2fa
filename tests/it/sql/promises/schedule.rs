//! Adding, running and removing schedules.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// A session in a database with queue `q` and schedule `s`, whose next run is overdue.
async fn with_schedule() -> Session {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.schedule_add('s', '0 * * * *', 'q', '1')").await;
    s.run("UPDATE vtq._schedule SET next_at = now() - interval '1 s', due_at = now() - interval '1 s'").await;
    s
}

#[tokio::test]
async fn adding_again_keeps_the_next_run_unless_the_expression_changed() {
    let s = with_schedule().await;
    let next = "SELECT coalesce(next_at::text, 'none') FROM vtq.schedule_list()";
    let before: String = s.value(next).await;

    assert!(!s.value::<bool>("SELECT vtq.schedule_add('s', '0 * * * *', 'q', '2')").await);
    assert_eq!(s.value::<String>(next).await, before);
    assert_eq!(s.value::<Value>("SELECT message FROM vtq.schedule_list()").await, json!(2));

    s.run("SELECT vtq.schedule_add('s', '30 * * * *', 'q', '2')").await;
    assert_eq!(s.value::<String>(next).await, "none");
}

#[tokio::test]
async fn concurrent_adds_create_one_schedule() {
    let a = Session::with_queue("{}").await;
    let b = a.another().await;
    a.run("BEGIN; SELECT vtq.schedule_add('s', '0 * * * *', 'q', '1')").await;
    let waiting =
        tokio::spawn(
            async move { b.value::<bool>("SELECT vtq.schedule_add('s', '0 * * * *', 'q', '2')").await },
        );

    a.run("COMMIT").await;

    assert!(!waiting.await.unwrap());
    assert_eq!(a.values::<Value>("SELECT message FROM vtq.schedule_list()").await, [json!(2)]);
}

#[tokio::test]
async fn manual_run_does_not_affect_the_next_run() {
    let s = with_schedule().await;
    let before: String = s.value("SELECT next_at::text FROM vtq._schedule").await;
    s.run("SELECT vtq.schedule_pause('s')").await;

    assert_eq!(s.value::<i64>("SELECT vtq.schedule_run('s')").await, 1);

    let headers: Value = s.value("SELECT headers -> 'vtq_schedule' FROM vtq.peek('q')").await;
    assert_eq!(headers, json!({"name": "s", "by_hand": true}));
    assert_eq!(s.value::<String>("SELECT next_at::text FROM vtq._schedule").await, before);
    assert_eq!(s.count("vtq._tick WHERE reason <> 'manual'").await, 0);
}

#[tokio::test]
async fn message_options_of_a_schedule_apply_to_its_messages() {
    let s = Session::with_queue(r#"{"priorities": [5, 0]}"#).await;
    s.run(
        r#"SELECT vtq.schedule_add('s', '0 * * * *', 'q', '1', delay => '10 min', priority => 5, max_attempts => 2,
            policy => '{"timeout": 7}', expires_in => '1 h')"#,
    )
    .await;

    s.run("SELECT vtq.schedule_run('s')").await;

    let message = s
        .row(
            "SELECT priority, max_attempts, policy, (ready_at - enqueued_at)::text AS delay,
            (expires_at - enqueued_at)::text AS expires_in FROM vtq.q",
        )
        .await;
    let expected = json!({"priority": 5, "max_attempts": 2, "policy": {"timeout": 7}, "delay": "00:10:00",
        "expires_in": "01:00:00"});
    assert_eq!(message, expected);
}

#[tokio::test]
async fn remove_returns_whether_the_schedule_existed() {
    let s = with_schedule().await;

    assert!(s.value::<bool>("SELECT vtq.schedule_remove('s')").await);
    assert!(!s.value::<bool>("SELECT vtq.schedule_remove('s')").await);

    for verb in ["pause", "resume", "run"] {
        let refusal = s.refusal(&format!("SELECT vtq.schedule_{verb}('s')")).await;
        assert_eq!(refusal, "VT006 schedule \"s\" does not exist");
    }
}

#[tokio::test]
async fn invalid_schedule_is_rejected_with_the_rule() {
    let s = Session::with_queue("{}").await;
    let refusals = [
        ("'', '0 * * * *', 'q', '1'", "22023 schedule name \"\" is not allowed: it must be 1 to 100 bytes"),
        ("NULL, '0 * * * *', 'q', '1'", "22023 schedule name null is not allowed"),
        ("E'a\\nb', '0 * * * *', 'q', '1'", "22023 schedule name \"a"),
        ("' a', '0 * * * *', 'q', '1'", "22023 schedule name \" a\" is not allowed"),
        ("repeat('ä', 51), '0 * * * *', 'q', '1'", "22023 schedule name \"ä"),
        ("'s', '* * *', 'q', '1'", "22023 cron \"* * *\" is not allowed: it must have five fields"),
        ("'s', NULL, 'q', '1'", "22023 cron null is not allowed"),
        ("'s', '0 * * * *', 'q', '1', 'Europe/Berln'", "22023 timezone \"Europe/Berln\" is not known"),
        ("'s', '0 * * * *', 'q', '1', NULL", "22023 timezone null is not known"),
        // PostgreSQL reads these, and the second as west of Greenwich.
        ("'s', '0 * * * *', 'q', '1', 'PST'", "22023 timezone \"PST\" is not known"),
        ("'s', '0 * * * *', 'q', '1', 'UTC+2'", "22023 timezone \"UTC+2\" is not known"),
        ("'s', '0 3 * * * dump -pS3CRET db', 'q', '1'", "22023 cron \"0 3 * * * ...\" is not allowed"),
        (
            "'s', '0 * * * *', 'q', '1', missed => 'some'",
            "22023 missed \"some\" is not allowed: it must be skip",
        ),
        (
            "'s', '0 * * * *', 'q', '1', missed_cap => 0",
            "22023 missed_cap 0 is not allowed: it must be from 1 to 1000",
        ),
        ("'s', '0 * * * *', 'q', '1', grace => '0'", "22023 grace 00:00:00 is not allowed: it must be from"),
        ("'s', '0 * * * *', 'q', '1', grace => NULL", "22023 grace null is not allowed"),
        ("'s', '0 * * * *', 'q', '1', delay => '-1 s'", "22023 delay -00:00:01 is not allowed"),
        (
            "'s', '0 * * * *', 'q', '1', delay => '2 s', expires_in => '2 s'",
            "22023 expires_in 00:00:02 must be longer",
        ),
        ("'s', '0 * * * *', 'q', '1', priority => 9", "22023 priority 9 is not a level of queue \"q\""),
        (
            "'s', '0 * * * *', 'q', '1', headers => '{\"vtq_x\": 1}'",
            "22023 header \"vtq_x\": keys that begin",
        ),
        ("'s', '0 * * * *', 'q', NULL", "22023 message is null"),
        ("'s', '0 * * * *', 'r', '1'", "VT001"),
        ("'s', '0 * * * *', 'R', '1'", "22023"),
    ];

    for (arguments, expected) in refusals {
        let refusal = s.refusal(&format!("SELECT vtq.schedule_add({arguments})")).await;
        assert!(refusal.starts_with(expected), "{arguments}: {refusal}");
    }
    assert_eq!(s.count("vtq._schedule").await, 0);
}
