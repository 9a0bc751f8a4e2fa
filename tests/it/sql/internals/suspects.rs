//! A crash of a handler process is charged to the message that has caused it.

use serde_json::{Value, json};

use crate::sql::session::Session;

async fn read(s: &Session) -> Value {
    s.value("SELECT jsonb_agg(jsonb_build_array(msg_id, attempt, is_suspect) ORDER BY msg_id) FROM vtq.read('q', qty => 9)")
        .await
}

async fn fail_culprit(s: &Session, read_ct: i32) -> String {
    let delivery = json!([{"msg_id": 1, "read_ct": read_ct, "verb": "fail", "wait": 0}]);
    s.value(&format!("SELECT outcome FROM vtq._fail_culprit('q', '{delivery}', NULL)")).await
}

async fn after_a_shared_crash(max_attempts: i32) -> Session {
    let s = Session::with_queue(&format!(r#"{{"max_attempts": {max_attempts}}}"#)).await;
    s.run("SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', qty => 2)").await;
    s.run("SELECT vtq._release_suspects('q', '{1,2}', '{1,1}', 'crash', NULL)").await;
    s
}

#[tokio::test]
async fn shared_crash_uses_no_attempt_and_only_the_culprit_stays_a_suspect() {
    let s = after_a_shared_crash(2).await;
    assert_eq!(read(&s).await, json!([[1, 1, true], [2, 1, true]]));

    assert_eq!(fail_culprit(&s, 2).await, "retry");
    s.run("SELECT vtq.fail('q', 2, 2, 'declined', '0 s')").await;

    assert_eq!(read(&s).await, json!([[1, 2, true], [2, 2, false]]));
    assert_eq!(fail_culprit(&s, 3).await, "dead");
}

#[tokio::test]
async fn suspect_of_a_process_survives_one_loss_of_its_worker_with_two_attempts() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;
    s.run("SELECT vtq._release_to_isolate('q', '{1}', '{1}', 'crash', NULL)").await;

    s.run("SELECT vtq.read('q', '1 ms'); SELECT pg_sleep(0.002)").await;

    assert_eq!(read(&s).await, json!([[1, 2, true]]));
}

#[tokio::test]
async fn suspect_keeps_its_only_attempt() {
    let s = after_a_shared_crash(1).await;

    assert_eq!(read(&s).await, json!([[1, 1, true], [2, 1, true]]));
    assert_eq!(fail_culprit(&s, 2).await, "dead");
}

#[tokio::test]
async fn stale_lease_changes_nothing() {
    let s = after_a_shared_crash(5).await;
    read(&s).await;
    let before = s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await;

    s.run("SELECT vtq._release_suspects('q', '{1,2}', '{1,1}', 'crash', NULL)").await;
    s.run("SELECT vtq._release_after_crash('q', '{1,2}', '{1,1}', 'crash', NULL, true)").await;
    s.run("SELECT vtq._postpone_suspects('q', '{1,2}', '{1,1}', '1 h', NULL)").await;
    s.run("SELECT vtq._record_stop('q', '{1,2}', '{1,1}', NULL)").await;
    fail_culprit(&s, 1).await;

    assert_eq!(s.rows("SELECT * FROM vtq.q ORDER BY msg_id").await, before);
}

#[tokio::test]
async fn second_crash_makes_a_suspect_and_uses_no_attempt() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    s.run(
        "SELECT vtq._release_after_crash('q', '{1}', '{1}', 'crash', NULL, false); SELECT vtq.send('q', '2')",
    )
    .await;
    assert_eq!(read(&s).await, json!([[1, 1, false], [2, 1, false]]));

    s.run("SELECT vtq._release_after_crash('q', '{1,2}', '{2,1}', 'crash', NULL, false)").await;
    assert_eq!(read(&s).await, json!([[1, 1, true], [2, 1, false]]));
}

#[tokio::test]
async fn postponed_suspect_keeps_its_mark_and_its_group_but_frees_an_exclusive_slot() {
    for (key, overtaking_ct) in [("group_key", 0), ("exclusive_key", 1)] {
        let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
        s.run(&format!("SELECT vtq.send('q', '1', {key} => 'k') FROM generate_series(1, 2)")).await;
        s.run("SELECT vtq.read('q'); SELECT vtq._release_to_isolate('q', '{1}', '{1}', 'crash', NULL)").await;

        s.run("SELECT vtq.read('q'); SELECT vtq._postpone_suspects('q', '{1}', '{2}', '1 h', NULL)").await;

        let finish_next = "SELECT count(*) FROM vtq.read('q'), vtq.ack('q', ARRAY[msg_id], ARRAY[read_ct])";
        assert_eq!(s.value::<i64>(finish_next).await, overtaking_ct, "{key}");
        assert!(
            s.value::<String>("SELECT vtq.explain('q', 1)::text")
                .await
                .contains("must run in an extra process")
        );
        s.run("SELECT vtq.run_now('q', 1)").await;
        assert_eq!(read(&s).await, json!([[1, 1, true]]), "{key}");
    }
}

#[tokio::test]
async fn kill_of_a_stopping_worker_uses_an_attempt_and_makes_no_suspect() {
    for finder in ["", "SELECT vtq.sweep('q')"] {
        let s = Session::with_queue("{}").await;
        s.run("SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', '1 ms', 2)").await;

        s.run(&format!(
            "SELECT vtq._record_stop('q', '{{1}}', '{{1}}', NULL); SELECT pg_sleep(0.002); {finder}"
        ))
        .await;

        assert_eq!(read(&s).await, json!([[1, 2, false], [2, 2, true]]), "{finder}");
        s.run("UPDATE vtq.q SET vt = now()").await;
        assert_eq!(read(&s).await, json!([[1, 3, true], [2, 3, true]]), "the record covers one delivery");
    }
}

/// Registers workers, or renews their heartbeats.
async fn heartbeats(s: &Session, workers: &str, queues: &str) {
    s.run(&format!("SELECT vtq._worker_heartbeat(w, 'host', 1, '1.0.0', '{queues}', NULL, 0) FROM unnest('{workers}'::text[]) AS w")).await;
}

async fn may_isolate(s: &Session, worker: &str) -> bool {
    s.value(&format!("SELECT vtq._begin_isolation('{worker}', '1 h') IS NULL")).await
}

#[tokio::test]
async fn at_most_half_of_the_live_workers_of_a_queue_isolate() {
    let s = Session::with_queue("{}").await;
    heartbeats(&s, "{a,b,c,lost1,lost2}", "{q}").await;
    heartbeats(&s, "{elsewhere}", "{other}").await;
    assert!(may_isolate(&s, "a").await);
    assert!(!may_isolate(&s, "b").await, "no third worker is known to be alive");

    heartbeats(&s, "{a,b,c}", "{q}").await;

    assert!(may_isolate(&s, "b").await);
    assert!(!may_isolate(&s, "c").await);
    assert!(may_isolate(&s, "elsewhere").await);
    s.run("SELECT vtq._extend_isolation('a', NULL), vtq._extend_isolation('b', '0')").await;
    assert!(may_isolate(&s, "c").await, "one isolation has ended, and the other has expired");
}
