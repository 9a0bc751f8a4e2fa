//! Health follows progress: backlogs at a limit, suspensions, and kinds without a handler.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

const ADD_WORKER: &str = "SET vtq.worker = 'w'; SELECT vtq.wait('q'); RESET vtq.worker";
const ACK_ALL: &str = "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 100)";

/// Returns the health, followed by doctor's findings about the queue's state.
async fn verdict(s: &Session) -> String {
    s.value(
        "SELECT concat_ws(', ', (SELECT state FROM vtq.health('q')), string_agg(severity || ' ' || code, ', '))
        FROM vtq._doctor_health('q')",
    )
    .await
}

/// A queue with a worker, whose messages were sent `age` ago.
async fn with_backlog(options: &str, arguments: &str, count: u32, age: &str) -> Session {
    let s = Session::with_queue(options).await;
    s.run(&format!(
        "SELECT vtq.send('q', '1'{arguments}) FROM generate_series(1, {count});
        UPDATE vtq.q SET enqueued_at = enqueued_at - a.age, ready_at = ready_at - a.age, vt = vt - a.age,
            arrives_at = arrives_at - a.age, lane_place = lane_place - extract(epoch FROM a.age) * 1e6
        FROM (SELECT interval '{age}') AS a (age);
        {ADD_WORKER}"
    ))
    .await;
    s
}

#[tokio::test]
async fn backlog_at_its_rate_is_a_note_until_it_needs_over_two_hours() {
    let rate = r#"{"rate": {"limit": 1, "interval": "1 min"}}"#;
    for (count, age, expected) in [
        (60, "30 min", "healthy, note queue.rate_limited"),
        (100, "30 min", "falling_behind, warning queue.rate_limited"),
        (60, "70 min", "falling_behind, warning queue.rate_limited"),
    ] {
        let s = with_backlog(rate, "", count, age).await;
        assert_eq!(verdict(&s).await, "falling_behind, warning queue.rate_limited", "nothing was read");

        s.run(ACK_ALL).await;

        assert_eq!(verdict(&s).await, expected, "{count} messages for {age}");
    }
}

#[tokio::test]
async fn backlog_behind_busy_slots_is_a_note_until_they_stand_still() {
    for (options, arguments, code, hang) in [
        (r#"{"max_in_flight": 2}"#, "", "queue.in_flight_limited", "6 min"),
        (r#"{"exclusive_limit": 2}"#, ", exclusive_key => 'large'", "queue.key_starved", "20 min"),
        ("{}", ", group_key => 'ledger'", "queue.key_starved", "20 min"),
    ] {
        let s = with_backlog(options, arguments, 20, "30 min").await;
        s.run(&format!("{ACK_ALL}; SELECT vtq.read('q', '1 h', 2)")).await;
        assert_eq!(verdict(&s).await, format!("healthy, note {code}"), "{options}");

        s.run(&format!("UPDATE vtq.q SET last_read_at = last_read_at - interval '{hang}'")).await;

        assert_eq!(verdict(&s).await, format!("falling_behind, warning {code}"), "{options}");
    }
}

#[tokio::test]
async fn suspensions_outweigh_failures_as_successes_do() {
    let s = with_backlog("{}", "", 30, "0").await;
    s.run("SELECT vtq.fail('q', msg_id, read_ct, '\"no\"', '1 h') FROM vtq.read('q', qty => 6)").await;
    assert_eq!(verdict(&s).await, "failing, warning queue.failing");

    s.run(
        "SELECT vtq.suspend('q', msg_id, read_ct, 'trial', 'sleep', '14 days') FROM vtq.read('q', qty => 24)",
    )
    .await;

    assert_eq!(verdict(&s).await, "healthy");
}

#[tokio::test]
async fn setting_vt_leaves_the_list_and_explain_in_agreement() {
    let s = Session::with_queue("{}").await;

    // Earlier releases accepted this statement.
    s.run("ALTER TABLE vtq.q DISABLE TRIGGER check_vt").await;
    s.run("SELECT vtq.send('q', '1', delay => '1 day'); UPDATE vtq.q SET vt = now()").await;

    let sql = "SELECT f.state, e ->> 'state' AS explained, e::text ~ 'vtq retry q/1' AS names_retry,
            least(f.vt, (e ->> 'next_at')::timestamptz) > now() + interval '23 h' AS is_tomorrow
        FROM vtq.find('q') AS f, vtq.explain('q', 1) AS e";
    let expected =
        json!({"state": "delayed", "explained": "delayed", "names_retry": true, "is_tomorrow": true});
    assert_eq!(s.row(sql).await, expected);
}

#[tokio::test]
async fn monitoring_role_runs_every_check_and_sees_schedules_without_payloads() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.create_queue('other'), vtq.send('q', '1', unique_key => 'k');
        SELECT vtq.schedule_add_v2(queue, '* * * * *', queue, '\"secret\"', unique_key => 'k') FROM vtq._queue;
        UPDATE vtq.q SET enqueued_at = now() - interval '2 h'; UPDATE vtq._schedule SET last_overlap_at = now()",
    )
    .await;
    let codes = "SELECT code FROM vtq._diagnose('{q}') WHERE code ~ '^check[.]|^schedule.blocked'";
    for purpose in ["read", "operate"] {
        let role = Role::create(&s, purpose).await;
        let name = role.name();
        s.run(&format!(
            "SELECT vtq.grant('q', '{name}', '{purpose}'); GRANT pg_read_all_stats TO {name}; SET ROLE {name}"
        ))
        .await;

        assert_eq!(s.values::<String>(codes).await, ["schedule.blocked"], "{purpose}");
        assert_eq!(
            s.rows("SELECT name, message, unique_key FROM vtq.schedule_list_v2()").await,
            json!([
                {"name": "other", "message": null, "unique_key": null},
                {"name": "q", "message": null, "unique_key": "k"},
            ])
        );
        s.run("RESET ROLE").await;
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn check_that_a_role_may_not_run_is_reported() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "sender").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'send'); SET ROLE {0}", role.name())).await;

    let skipped: Vec<String> =
        s.values("SELECT object FROM vtq._diagnose('{q}') WHERE code = 'check.failed'").await;

    for check in ["schedules", "batches", "sequences"] {
        assert!(skipped.iter().any(|object| object == check), "{check}: {skipped:?}");
    }
    assert_eq!(s.code("SELECT vtq.schedule_list()").await, "42501");
    s.run("RESET ROLE").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn deferrals_that_use_up_a_limit_are_no_progress() {
    for (option, arguments, code) in
        [("rate", "", "queue.rate_limited"), ("key_rate", ", exclusive_key => 'api'", "queue.key_starved")]
    {
        let options = format!(r#"{{"{option}": {{"limit": 1, "interval": "1 min"}}}}"#);
        let s = with_backlog(&options, arguments, 20, "30 min").await;

        s.run("SELECT vtq.defer('q', msg_id, read_ct, '5 s') FROM vtq.read('q')").await;

        assert_eq!(verdict(&s).await, format!("falling_behind, warning {code}"));
    }
}
