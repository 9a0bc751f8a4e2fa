//! Sweeping: what can no longer run leaves, what left no word is written down, what is missing stops nobody.

use serde_json::{Value, json};

use crate::sql::session::Session;

async fn swept(s: &Session) -> Value {
    s.row("SELECT dead, abandoned FROM vtq.sweep('q')").await
}

#[tokio::test]
async fn crash_in_the_last_attempt_has_the_reason_worker_died() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.send().await;
    s.read(1).await;
    s.make_visible(1).await;

    assert_eq!(swept(&s).await, json!({"dead": 1, "abandoned": 1}));

    let letter = s
        .row(
            "SELECT reason, attempts, headers -> 'vtq_dead_letter' -> 'source' AS source
        FROM vtq.dlq_list('q') JOIN vtq.q_dlq USING (msg_id)",
        )
        .await;
    assert_eq!(letter, json!({"reason": "worker_died", "attempts": 1, "source": "sweep"}));
    let attempt = s.row("SELECT attempt, outcome, vt FROM vtq.attempts('q', 1)").await;
    assert_eq!(attempt, json!({"attempt": 1, "outcome": "abandoned", "vt": null}));
}

#[tokio::test]
async fn expired_lease_with_attempts_left_is_recorded_once_and_stays_ready() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.read(1).await;
    s.make_visible(1).await;

    assert_eq!(swept(&s).await, json!({"dead": 0, "abandoned": 1}));
    assert_eq!(swept(&s).await, json!({"dead": 0, "abandoned": 0}));

    let read = s.row("SELECT msg_id, attempt FROM vtq.read('q')").await;
    assert_eq!(read, json!({"msg_id": 1, "attempt": 2}));
    assert_eq!(s.values::<String>("SELECT outcome FROM vtq.attempts('q', 1)").await, ["abandoned"]);
}

#[tokio::test]
async fn lowering_max_attempts_exhausts_messages_that_have_used_them() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.run("SELECT vtq.read('q'); SELECT vtq.fail('q', 1, 1, '\"true\"', '0')").await;
    s.run(r#"SELECT vtq.set_queue('q', '{"max_attempts": 1}')"#).await;
    let state = s.row("SELECT ready, exhausted FROM vtq.metrics('q')").await;

    assert_eq!(swept(&s).await, json!({"dead": 1, "abandoned": 0}));

    assert_eq!(state, json!({"ready": 0, "exhausted": 1}));
    let letter = s.row("SELECT reason, error_message FROM vtq.dlq_list('q')").await;
    assert_eq!(letter, json!({"reason": "attempts_exhausted", "error_message": "true"}));
    assert_eq!(s.values::<String>("SELECT outcome FROM vtq.attempts('q', 1)").await, ["failed"]);
}

#[tokio::test]
async fn expired_messages_are_dead_lettered_without_a_delivery() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', expires_at => now() + interval '1 h')").await;
    s.run("UPDATE vtq.q SET expires_at = now()").await;

    assert_eq!(swept(&s).await, json!({"dead": 1, "abandoned": 0}));

    let letter = s.row("SELECT reason, attempts, read_ct FROM vtq.dlq_list('q')").await;
    assert_eq!(letter, json!({"reason": "expired", "attempts": 0, "read_ct": 0}));
    assert_eq!(s.count("vtq.q_attempts").await, 0);
}

#[tokio::test]
async fn running_attempt_outlives_its_deadline() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', expires_at => now() + interval '1 h'); SELECT vtq.read('q')").await;
    s.run("UPDATE vtq.q SET expires_at = now()").await;

    assert_eq!(swept(&s).await, json!({"dead": 0, "abandoned": 0}));

    assert_eq!(s.values::<i64>("SELECT vtq.extend('q', '{1}', '{1}')").await, [1]);
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await, [1]);
}

#[tokio::test]
async fn delayed_and_leased_messages_are_not_swept() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.send('q', '4', delay => '1 h')").await;
    s.run("SELECT vtq.read('q', qty => 3); SELECT vtq.fail('q', 1, 1), vtq.defer('q', 2, 1, '1 h')").await;
    let before = s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await;

    assert_eq!(swept(&s).await, json!({"dead": 0, "abandoned": 0}));

    assert_eq!(s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await, before);
}

#[tokio::test]
async fn message_locked_by_its_worker_is_skipped() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    let worker = s.another().await;
    s.run("SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', qty => 2)").await;
    s.make_visible(1).await;
    s.make_visible(2).await;

    worker.run("BEGIN; SELECT vtq.ack('q', '{1}', '{1}')").await;
    assert_eq!(swept(&s).await, json!({"dead": 1, "abandoned": 1}));
    worker.run("COMMIT").await;

    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq").await, [2]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_archive").await, [1]);
}

#[tokio::test]
async fn sweep_covers_every_priority_and_respects_its_limit() {
    let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
    for level in [0, 1] {
        s.run(&format!(
            "SELECT vtq.send_batch('q', '{{1,2,3}}', priority => {level}, expires_at => now() + interval '1 h')"
        ))
        .await;
    }
    s.run("UPDATE vtq.q SET expires_at = now()").await;

    assert_eq!(s.value::<i64>("SELECT dead FROM vtq.sweep('q', 2)").await, 2);
    assert_eq!(s.value::<i64>("SELECT dead FROM vtq.sweep('q', 3)").await, 3);
    assert_eq!(s.value::<i64>("SELECT dead FROM vtq.sweep('q', 1000)").await, 1);
}

#[tokio::test]
async fn missing_dead_letter_table_loses_no_message_and_blocks_no_other() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.read('q', qty => 2); DROP TABLE vtq.q_dlq")
        .await;
    s.make_visible(1).await;
    s.make_visible(2).await;

    let soon: String = s.value("SELECT (now() + interval '3 s')::text").await;

    assert_eq!(swept(&s).await, json!({"dead": 0, "abandoned": 2}));

    assert_eq!(s.read(9).await, [3], "other messages are delivered");
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{3}', '{1}')").await, [3]);
    assert!(s.value::<bool>(&format!("SELECT count(*) = 2 AND bool_and(vt > '{soon}') FROM vtq.q")).await);
}

#[tokio::test]
async fn missing_dead_letter_table_delays_a_message_longer_each_time() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); DROP TABLE vtq.q_dlq").await;
    let mut waits = Vec::new();

    for age in ["0", "1 min", "10 min", "1 day"] {
        s.run(&format!("UPDATE vtq.q SET last_read_at = clock_timestamp() - interval '{age}'")).await;
        s.make_visible(1).await;
        s.run("SELECT vtq.sweep('q')").await;
        waits.push(
            s.value::<i32>("SELECT extract(epoch FROM vt - clock_timestamp())::integer FROM vtq.q").await,
        );
    }

    assert!(waits.is_sorted() && waits[0] >= 3 && waits[2] > 500 && waits[3] <= 3600, "{waits:?}");
}

#[tokio::test]
async fn explain_shows_that_an_unstarted_message_waits_for_the_table() {
    let s = Session::with_queue(r#"{"max_attempts": 10}"#).await;
    s.send().await;
    for _ in 0..5 {
        s.run("SELECT vtq.read('q', holder => 1)").await;
        s.make_visible(1).await;
    }

    s.run("DROP TABLE vtq.q_dlq; SELECT vtq.sweep('q')").await;

    let why = s.value::<String>("SELECT vtq.explain('q', 1) ->> 'why'").await;
    assert!(why.starts_with("cannot be dead-lettered"), "{why}");
}

/// Hidden, which looks like in flight, retrying or delayed, while nobody has it and nobody will run it.
#[tokio::test]
async fn explain_shows_that_an_exhausted_message_waits_for_the_table() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.read('q', qty => 2); DROP TABLE vtq.q_dlq")
        .await;
    s.run("UPDATE vtq.q SET expires_at = now() WHERE msg_id = 3").await;
    s.make_visible(1).await;
    let says = "cannot be dead-lettered because table vtq.q_dlq is missing; recreate it with SELECT vtq.create_queue('q')";

    s.run("SELECT vtq.sweep('q')").await;

    let sql = format!("SELECT vtq.explain('q', n) ->> 'why' = $${says}$$ FROM generate_series(1, 3) AS n");
    assert_eq!(s.values::<bool>(&sql).await, [true, false, true], "the second one runs");
}

#[tokio::test]
async fn recreated_table_receives_the_waiting_dead_letters() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); DROP TABLE vtq.q_dlq").await;
    s.make_visible(1).await;
    s.run("SELECT vtq.sweep('q')").await;

    assert!(!s.value::<bool>("SELECT vtq.create_queue('q')").await);
    s.make_visible(1).await;

    assert_eq!(swept(&s).await, json!({"dead": 1, "abandoned": 0}));
    assert_eq!(s.values::<String>("SELECT reason FROM vtq.dlq_list('q')").await, ["worker_died"]);
}

#[tokio::test]
async fn waiting_for_the_table_grants_no_lease_and_keeps_the_reason() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.fail('q', 1, 1, '\"true\"', '0')")
        .await;
    s.run(r#"SELECT vtq.set_queue('q', '{"max_attempts": 1}'); DROP TABLE vtq.q_dlq; SELECT vtq.sweep('q')"#)
        .await;

    // The delivery was settled by the failure: waiting must not bring its lease back to life.
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await, Vec::<i64>::new());
    s.run("SELECT vtq.create_queue('q', '{}')").await;
    s.make_visible(1).await;
    s.run("SELECT vtq.sweep('q')").await;

    let letter = s.row("SELECT reason, error_message FROM vtq.dlq_list('q')").await;
    assert_eq!(letter, json!({"reason": "attempts_exhausted", "error_message": "true"}));
}

#[tokio::test]
async fn every_call_that_needs_the_missing_table_shows_the_fix() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1', expires_at => now() + interval '1 h')").await;
    s.run("SELECT vtq.read('q'); DROP TABLE vtq.q_dlq").await;
    let calls = [
        "fail('q', 1, 1)",
        "dead_letter('q', 1, 1)",
        "defer('q', 1, 1, '2 h')",
        "redrive('q', 1)",
        "redrive_all('q')",
        "dlq_purge('q', 1)",
        "dlq_list('q')",
        "dlq_show('q', 1)",
        "metrics('q')",
    ];

    for call in calls {
        let refusal = s.refusal(&format!("SELECT vtq.{call}")).await;
        assert!(refusal.starts_with(r#"VT004 queue "q" has no table vtq.q_dlq"#), "{call}: {refusal}");
    }
    assert_eq!(s.values::<i64>("SELECT vtq.extend('q', '{1}', '{1}')").await, [1], "the lease is as it was");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn max_unstarted_limits_the_deliveries_that_never_started() {
    for (defaults, options, limit) in
        [("{}", "{}", 5), ("{}", r#"{"max_unstarted": 8}"#, 8), (r#"{"max_unstarted": 2}"#, "{}", 2)]
    {
        let s = Session::with_queue(options).await;
        s.run(&format!("SELECT vtq.set_defaults('{defaults}'), vtq.send('q', '1', max_attempts => 20)"))
            .await;

        let mut deliveries = 0;
        while !s.read(1).await.is_empty() {
            deliveries += 1;
            s.run("UPDATE vtq.q SET started_read_ct = 0, vt = ready_at + interval '1 microsecond'").await;
        }
        s.run("SELECT vtq.sweep('q', 10)").await;

        assert_eq!(deliveries, limit);
        let reason: String = s.value("SELECT headers #>> '{vtq_dead_letter,reason}' FROM vtq.q_dlq").await;
        assert_eq!(reason, "never_started");
    }
}
