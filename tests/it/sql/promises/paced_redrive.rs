//! Paced redrives: their trial, their rate and their limits, with any number of sessions.

use serde_json::json;

use super::races::{spawn_blocked, spawn_blocked_in};
use crate::sql::role::Role;
use crate::sql::session::Session;

const STEP: &str = "SELECT vtq.redrive_step('q')";
const COMPLETE: &str = "SELECT vtq.ack_one('q', r.msg_id, r.read_ct) FROM vtq.read('q', qty => 1000) AS r";
const FAIL: &str =
    r#"SELECT vtq.fail('q', r.msg_id, r.read_ct, '"down"') FROM vtq.read('q', qty => 1000) AS r"#;

async fn with_dead_letters(number: u32) -> Session {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(&format!("SELECT vtq.send_batch('q', array_fill('{{}}'::jsonb, ARRAY[{number}])); {FAIL}")).await;
    s
}

/// Advances the redrive once, and returns its state, its stop reason and the number of messages that it has retried.
async fn step(s: &Session) -> String {
    s.run(STEP).await;
    s.value("SELECT concat_ws(' ', state, stop_reason, sent_ct) FROM vtq.redrive_status('q')").await
}

#[tokio::test]
async fn trial_retries_one_message_at_a_time_and_the_rest_waits_to_be_continued() {
    let s = with_dead_letters(5).await;
    assert_eq!(s.value::<i64>("SELECT vtq.redrive_start('q', trial => 2)").await, 5);

    assert_eq!([step(&s).await, step(&s).await], ["trial 1", "trial 1"]);
    assert!(s.refusal("SELECT vtq.redrive_continue('q')").await.ends_with("its trial is still running"));
    s.run(COMPLETE).await;
    assert_eq!(step(&s).await, "trial 2");
    s.run(COMPLETE).await;
    assert_eq!([step(&s).await, step(&s).await], ["tried 2", "tried 2"]);

    s.run("SELECT vtq.redrive_continue('q', start_in => '1 h')").await;
    assert_eq!(step(&s).await, "running 2");
    s.run("SELECT vtq.redrive_stop('q')").await;
    assert_eq!(step(&s).await, "tried 2");
    s.run("SELECT vtq.redrive_continue('q')").await;
    assert_eq!([step(&s).await, step(&s).await], ["running 5", "finished 5"]);
    assert_eq!(s.count("vtq.acts('q')").await, 1);
}

#[tokio::test]
async fn trial_stops_at_the_first_failure_and_cannot_be_continued() {
    let s = with_dead_letters(5).await;
    s.run(&format!("SELECT vtq.redrive_start('q', trial => 5); {STEP}")).await;

    s.run(FAIL).await;

    assert_eq!(step(&s).await, "stopped trial_failed 1");
    assert_eq!(s.code("SELECT vtq.redrive_continue('q')").await, "VT005");
    assert_eq!(s.count("vtq.q_dlq").await, 5);
}

#[tokio::test]
async fn failures_stop_a_redrive_before_more_than_200_messages_are_retried() {
    let s = with_dead_letters(210).await;
    s.run("SELECT vtq.redrive_start('q', max_failures => 5)").await;
    assert_eq!([step(&s).await, step(&s).await], ["running 200", "running 200"]);

    s.run(FAIL).await;

    assert_eq!(step(&s).await, "stopped too_many_failures 200");
    // The messages that failed again are not retried a second time.
    s.run("SELECT vtq.redrive_continue('q')").await;
    assert_eq!(step(&s).await, "running 210");
    s.run(COMPLETE).await;
    assert_eq!(step(&s).await, "finished 210");
    let counts = s.row("SELECT done_ct, failed_ct FROM vtq.redrive_status()").await;
    assert_eq!(counts, json!({"done_ct": 10, "failed_ct": 200}));
}

#[tokio::test]
async fn concurrent_sessions_share_the_rate_and_the_limit() {
    let s = with_dead_letters(100).await;
    let others = [s.another().await, s.another().await];
    let drive = async |s: &Session| while s.value::<String>(STEP).await == "running" {};
    s.run("SELECT vtq.redrive_start('q', rate => 100, max_messages => 40)").await;

    tokio::join!(drive(&s), drive(&others[0]), drive(&others[1]));

    assert_eq!((s.count("vtq.q").await, step(&s).await.as_str()), (40, "finished 40"));
    // A slow machine only makes messages later.
    let early = "SELECT count(*) FROM vtq.q AS m, vtq.redrive_status('q') AS r
        WHERE m.ready_at < r.started_at + (m.msg_id - 1) * interval '10 ms'";
    assert_eq!(s.value::<i64>(early).await, 0);
}

#[tokio::test]
async fn neither_an_interruption_nor_a_stop_earns_a_burst() {
    let s = with_dead_letters(30).await;
    s.run("SELECT vtq.redrive_start('q', rate => 1, per => '1 h')").await;
    assert_eq!([step(&s).await, step(&s).await], ["running 1", "running 1"]);

    s.run("SELECT vtq.redrive_stop('q'), vtq.redrive_continue('q')").await;
    assert_eq!(step(&s).await, "running 1");
    s.run("SELECT vtq.redrive_continue('q', rate => 10); UPDATE vtq._paced_redrive SET next_at = now() - interval '1 day'").await;
    assert_eq!(step(&s).await, "running 11");
}

#[tokio::test]
async fn second_redrive_is_rejected_unless_the_first_is_abandoned() {
    let s = with_dead_letters(3).await;
    s.run("SELECT vtq.redrive_start('q', started_by => 'ann'); UPDATE vtq._paced_redrive SET stepped_at = 'infinity'").await;

    let refusal = s.refusal("SELECT vtq.redrive_start('q')").await;

    assert!(
        refusal.starts_with("VT005 queue \"q\" already has a redrive in progress, which ann"),
        "{refusal}"
    );
    s.run("UPDATE vtq._paced_redrive SET stepped_at = now() - interval '31 s'").await;
    assert_eq!(s.value::<i64>("SELECT vtq.redrive_start('q')").await, 3);
}

#[tokio::test]
async fn invalid_arguments_start_nothing() {
    let s = with_dead_letters(1).await;
    s.run("SELECT vtq.create_queue('other')").await;

    for arguments in [
        "filter => NULL",
        r#"filter => '{"colour": 1}'"#,
        "trial => 101",
        "rate => 0",
        "rate => 1, per => '0'",
        "max_failures => 51",
        "max_messages => -1",
        "trial => 1, to_queue => 'other'",
        "max_failures => 1, to_queue => 'other'",
        "patch => '{}', message => '{}'",
    ] {
        assert_eq!(
            s.code(&format!("SELECT vtq.redrive_start('q', {arguments})")).await,
            "22023",
            "{arguments}"
        );
    }
    assert_eq!(s.code("SELECT vtq.redrive_continue('q')").await, "VT005");
    assert_eq!((s.count("vtq.redrive_status()").await, s.count("vtq.q_dlq").await), (0, 1));
}

#[tokio::test]
async fn redrive_follows_renames_and_ends_with_its_queue() {
    let s = with_dead_letters(2).await;
    s.run(r#"SELECT vtq.create_queue('slow'); SELECT vtq.redrive_start('q', patch => '{"a": 1}', to_queue => 'slow')"#).await;

    s.run("SELECT vtq.rename_queue('q', 'p'); SELECT vtq.rename_queue('slow', 'later'); SELECT vtq.redrive_step('p')").await;

    assert_eq!(s.count(r#"vtq.later WHERE message = '{"a": 1}'"#).await, 2);
    s.run("SELECT vtq.drop_queue('p')").await;
    assert_eq!(s.count("vtq.redrive_status()").await, 0);
}

#[tokio::test]
async fn error_stops_a_redrive_until_it_is_continued() {
    let s = with_dead_letters(2).await;
    s.run("SELECT vtq.redrive_start('q'); ALTER TABLE vtq.q ADD CONSTRAINT closed CHECK (false)").await;

    assert_eq!(step(&s).await, "stopped error 0");

    assert!(s.value::<String>("SELECT error FROM vtq.redrive_status('q')").await.contains("closed"));
    s.run("ALTER TABLE vtq.q DROP CONSTRAINT closed; SELECT vtq.redrive_continue('q')").await;
    assert_eq!(step(&s).await, "running 2");
}

#[tokio::test]
async fn operator_runs_a_redrive_and_reader_sees_only_its_progress() {
    let s = with_dead_letters(2).await;
    let (operator, reader) = (Role::create(&s, "operator").await, Role::create(&s, "reader").await);
    s.run(&format!(
        "SELECT vtq.grant('q', '{}', 'operate'), vtq.grant('q', '{}', 'read')",
        operator.name(),
        reader.name()
    ))
    .await;

    s.run(&format!(
        "SET SESSION AUTHORIZATION {}; SELECT vtq.redrive_start('q', trial => 1)",
        operator.name()
    ))
    .await;
    assert_eq!([step(&s).await, step(&s).await], ["trial 1", "trial 1"]);

    s.run(&format!("SET SESSION AUTHORIZATION {}", reader.name())).await;
    assert_eq!(s.value::<String>("SELECT started_by FROM vtq.redrive_status('q')").await, operator.name());
    for sql in ["SELECT vtq.redrive_stop('q')", "SELECT filter FROM vtq._paced_redrive"] {
        assert_eq!(s.code(sql).await, "42501", "{sql}");
    }
    operator.drop(&s).await;
    reader.drop(&s).await;
}

#[tokio::test]
async fn key_that_is_taken_during_a_call_skips_only_its_dead_letter() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.create_queue('other'), vtq.send('q', '1', unique_key => 'k' || n) FROM generate_series(1, 6) AS n").await;
    s.run(&format!("{FAIL}; SELECT vtq.redrive_start('q', rate => 1, per => '1 h')")).await;
    for (queue, key, call, expected) in [
        ("q", "k1", "SELECT vtq.redrive_step('q') AS v", json!("running")),
        ("q", "k3", "SELECT vtq.redrive_all('q', 1) AS v", json!(1)),
        ("other", "k1", "SELECT moved AS v FROM vtq.redrive_to('q', 'other', 1)", json!(1)),
    ] {
        s.run(&format!("BEGIN; SELECT vtq.send('{queue}', '0', unique_key => '{key}')")).await;
        let retried = spawn_blocked(&s, call).await;

        s.run("COMMIT").await;

        assert_eq!(retried.await.unwrap()[0]["v"], expected, "{call}");
    }
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq ORDER BY 1").await, [1, 5, 6]);
}

#[tokio::test]
async fn redrive_does_not_finish_while_a_dead_letter_is_locked() {
    let s = with_dead_letters(2).await;
    let other = s.another().await;
    s.run("SELECT vtq.redrive_start('q')").await;
    other.run("BEGIN; SELECT vtq.dlq_purge('q', 1)").await;

    assert_eq!([step(&s).await, step(&s).await], ["running 1", "running 1"]);

    other.run("ROLLBACK").await;
    assert_eq!([step(&s).await, step(&s).await], ["running 2", "finished 2"]);
}

#[tokio::test]
async fn undo_stops_its_redrive_and_no_other() {
    let s = with_dead_letters(4).await;
    s.run(r#"SELECT vtq.dlq_purge_all('q', '{"msg_id": 4}')"#).await;
    let purge = s.last_act().await;
    let undo = "SELECT u.restored FROM vtq.redrive_status('q') AS r, vtq.undo('q', r.act) AS u";
    for (pace, state) in
        [("trial => 2", "trial 1"), ("rate => 1, per => '1 h', max_failures => 1", "running 1")]
    {
        s.run(&format!("SELECT vtq.redrive_start('q', {pace}); {STEP}; SELECT vtq.undo('q', {purge})")).await;
        assert_eq!(step(&s).await, state);

        assert_eq!(s.value::<i64>(undo).await, 1);

        assert_eq!((step(&s).await.as_str(), s.count("vtq.q_dlq").await), ("stopped requested 1", 4));
        assert_eq!(s.value::<i64>("SELECT failed_ct FROM vtq.redrive_status('q')").await, 0);
    }

    // An undo also waits for a step that has not committed yet.
    s.run("SELECT vtq.redrive_start('q')").await;
    s.run(&format!("BEGIN; {STEP}")).await;
    let undone = spawn_blocked(&s, undo).await;
    s.run("COMMIT").await;
    assert_eq!(
        (undone.await.unwrap(), step(&s).await.as_str()),
        (json!([{"restored": 4}]), "stopped requested 4")
    );
}

#[tokio::test]
async fn step_that_waits_for_a_rename_of_its_target_follows_it() {
    let s = with_dead_letters(2).await;
    s.run("SELECT vtq.create_queue('slow'); SELECT vtq.redrive_start('q', to_queue => 'slow')").await;
    s.run("BEGIN; LOCK vtq.slow").await;
    let stepped = spawn_blocked_in(s.another().await, async |s| step(&s).await).await;

    s.run("SELECT vtq.rename_queue('slow', 'later'); COMMIT").await;

    assert_eq!((stepped.await.unwrap().as_str(), s.count("vtq.later").await), ("running 2", 2));
}

#[tokio::test]
async fn start_fails_with_a_serialization_error_if_its_snapshot_hides_another_redrive() {
    let s = with_dead_letters(1).await;
    let old = s.another().await;
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    s.run("SELECT vtq.redrive_start('q')").await;

    assert_eq!(old.code("SELECT vtq.redrive_start('q')").await, "40001");
}
