//! How the outcomes of retried dead letters stop, hold or end a paced redrive with `max_failures`.

use crate::sql::session::Session;

/// Starts a redrive of this many dead letters, which have two attempts, and retries the first of them.
async fn started(number: u32, max_failures: u32) -> Session {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run(&format!(
        "SELECT vtq.send_batch('q', array_fill('{{}}'::jsonb, ARRAY[{number}]));
        SELECT vtq.dead_letter('q', r.msg_id, r.read_ct, error => 'bad release') FROM vtq.read('q', qty => {number}) AS r;"
    ))
    .await;
    s.run(&format!("SELECT vtq.redrive_start('q', max_failures => {max_failures})")).await;
    step(&s).await;
    s
}

/// Runs the ready messages. Those that meet the condition fail, and are due again after `delay`.
async fn work(s: &Session, fails: &str, delay: &str) {
    s.run(&format!(
        "SELECT CASE
            WHEN {fails} THEN (vtq.fail('q', msg_id, read_ct, 'HTTP 503', '{delay}')).outcome
            ELSE vtq.ack_one('q', msg_id, read_ct)::text
        END
        FROM vtq.read('q', qty => 10000)"
    ))
    .await;
}

/// Runs the next attempt of each failed message.
async fn work_again(s: &Session, fails: &str) {
    s.run("SELECT vtq.run_now('q', msg_id) FROM vtq.q").await;
    work(s, fails, "1 h").await;
}

/// Advances the redrive once, and returns its state and its counts.
async fn step(s: &Session) -> String {
    s.run("SELECT vtq.redrive_step('q')").await;
    s.value(
        "SELECT format('%s: %s sent, %s done, %s failed', coalesce(stop_reason, state), sent_ct, done_ct, failed_ct)
        FROM vtq.redrive_status('q')",
    )
    .await
}

async fn pass_time(s: &Session, duration: &str) {
    s.run(&format!("UPDATE vtq._paced_redrive SET changed_at = changed_at - interval '{duration}'")).await;
}

#[tokio::test]
async fn failures_that_recover_only_hold_a_redrive() {
    let s = started(300, 5).await;

    work(&s, "msg_id BETWEEN 60 AND 64", "1 h").await;
    assert_eq!(step(&s).await, "running: 200 sent, 195 done, 0 failed");

    work_again(&s, "false").await;
    assert_eq!(step(&s).await, "running: 300 sent, 200 done, 0 failed");
    work(&s, "false", "1 h").await;
    assert_eq!(step(&s).await, "finished: 300 sent, 300 done, 0 failed");
}

#[tokio::test]
async fn bug_that_is_not_fixed_stops_a_redrive_within_200_messages() {
    for (fails, expected) in [("true", "0 done, 200 failed"), ("msg_id % 5 = 0", "160 done, 40 failed")] {
        let s = started(500, 5).await;
        work(&s, fails, "1 h").await;
        assert!(step(&s).await.starts_with("running: 200 sent"));

        work_again(&s, "true").await;

        assert_eq!(step(&s).await, format!("too_many_failures: 200 sent, {expected}"));
    }
}

#[tokio::test]
async fn rare_failures_do_not_stop_a_redrive_although_they_are_dead_lettered_together() {
    let s = started(1500, 5).await;
    for _ in 0..8 {
        work(&s, "msg_id % 25 = 0", "1 min").await;
        step(&s).await;
    }
    assert_eq!(step(&s).await, "running: 1500 sent, 1440 done, 0 failed");

    work_again(&s, "true").await;

    assert_eq!(step(&s).await, "finished: 1500 sent, 1440 done, 60 failed");
}

#[tokio::test]
async fn failures_count_together_only_within_50_messages() {
    for (second, expected) in [(50, "too_many_failures"), (51, "finished")] {
        let s = started(100, 2).await;
        work(&s, &format!("msg_id IN (1, {second})"), "1 min").await;
        step(&s).await;

        work_again(&s, "true").await;

        assert_eq!(step(&s).await, format!("{expected}: 100 sent, 98 done, 2 failed"));
    }
}

#[tokio::test]
async fn redrive_ends_without_a_distant_retry_that_cannot_stop_it_and_still_counts_it() {
    let s = started(10, 5).await;

    work(&s, "msg_id = 3", "1 h").await;

    assert_eq!(step(&s).await, "finished: 10 sent, 9 done, 0 failed");
    work_again(&s, "false").await;
    assert_eq!(step(&s).await, "finished: 10 sent, 10 done, 0 failed");
}

#[tokio::test]
async fn redrive_ends_without_a_retry_that_no_worker_takes() {
    let s = started(10, 5).await;
    work(&s, "msg_id = 3", "1 min").await;
    assert_eq!(step(&s).await, "running: 10 sent, 9 done, 0 failed");

    s.run("UPDATE vtq.q SET ready_at = now() - interval '11 s', vt = now() - interval '11 s'").await;

    assert_eq!(step(&s).await, "finished: 10 sent, 9 done, 0 failed");
}

#[tokio::test]
async fn held_redrive_stops_without_an_outcome_and_sooner_if_nothing_has_completed() {
    for (fails, done, patient_for) in [("true", 0, "0"), ("msg_id > 1", 1, "9 min")] {
        let s = started(300, 5).await;
        work(&s, fails, "1 day").await;
        step(&s).await;

        pass_time(&s, patient_for).await;
        assert_eq!(step(&s).await, format!("running: 200 sent, {done} done, 0 failed"));
        pass_time(&s, "61 s").await;
        assert_eq!(step(&s).await, format!("too_many_failures: 200 sent, {done} done, 0 failed"));
    }
}

#[tokio::test]
async fn continued_redrive_does_not_stop_for_messages_that_it_retried_before() {
    let s = started(300, 5).await;
    work(&s, "true", "1 h").await;
    s.run("SELECT vtq.run_now('q', n) FROM generate_series(1, 5) AS n").await;
    work(&s, "true", "1 h").await;
    assert_eq!(step(&s).await, "too_many_failures: 200 sent, 0 done, 5 failed");
    work_again(&s, "true").await;

    s.run("SELECT vtq.redrive_continue('q')").await;

    assert_eq!(step(&s).await, "running: 300 sent, 0 done, 200 failed");
    work(&s, "false", "1 h").await;
    assert_eq!(step(&s).await, "finished: 300 sent, 100 done, 200 failed");
}

#[tokio::test]
async fn retry_that_is_suspended_after_a_failed_attempt_can_still_stop_a_redrive() {
    let s = started(1, 1).await;
    work(&s, "true", "0").await;

    s.run("SELECT vtq.suspend('q', msg_id, read_ct, 'approval', 'signal') FROM vtq.read('q')").await;

    assert_eq!(step(&s).await, "running: 1 sent, 0 done, 0 failed");
    s.run("SELECT vtq.signal('q', 1, 'approval')").await;
    work(&s, "true", "0").await;
    assert_eq!(step(&s).await, "too_many_failures: 1 sent, 0 done, 1 failed");
}
