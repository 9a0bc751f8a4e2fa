//! Steps after something has gone wrong: taken branches, repairs, families and signals.

use serde_json::{Value, json};

use super::steps::{TWO_CHILDREN, complete, parent, resume, running, signal, waiting};
use crate::sql::role::Role;
use crate::sql::session::{Session, buffers};

/// Sends a request of the worker protocol for the running delivery of `q/1`.
pub(in crate::sql) async fn request(s: &Session, request: Value) -> Value {
    s.value(&format!(
        "SELECT vtq.inline_step(jsonb_build_object('queue', 'q', 'msg_id', 1, 'read_ct', read_ct), '{request}') FROM vtq.q WHERE msg_id = 1"
    ))
    .await
}

/// Ends that delivery with a result frame.
pub(in crate::sql) async fn settle(s: &Session, result: Value) {
    s.run(&format!(
        "SELECT vtq.inline_settle(jsonb_build_object('queue', 'q', 'msg_id', 1, 'read_ct', read_ct), '{result}') FROM vtq.q WHERE msg_id = 1"
    ))
    .await;
}

pub(in crate::sql) async fn fail(s: &Session, name: &str) {
    let reply = request(s, json!({"type": "fail", "name": name, "value": r#"{"class": "Down"}"#})).await;
    assert_eq!(reply["steps"], json!({}), "{reply}");
}

/// A parent that is a dead letter, with two queued children.
pub(in crate::sql) async fn dead_parent() -> Session {
    let s = parent().await;
    s.run("SELECT vtq.run_now('q', 1); SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')")
        .await;
    s
}

pub(in crate::sql) async fn undo(s: &Session) {
    s.run("SELECT vtq.undo('q', max(act)) FROM vtq.acts('q') WHERE filter ->> 'batch_id' IS NULL").await;
}

#[tokio::test]
async fn saved_failure_is_reopened_only_by_an_ordinary_failure_that_names_it() {
    for (outcome, reopen, state) in [
        ("retry", json!(["ship"]), Value::Null),
        ("retry", json!([]), json!("failed")),
        ("defer", json!(["ship"]), Value::Null),
        ("permanent", json!(["ship"]), json!("failed")),
    ] {
        let s = running("").await;
        fail(&s, "ship").await;

        settle(&s, json!({"outcome": outcome, "reopen": reopen, "retry_after": 0})).await;
        s.run("SELECT vtq.redrive('q', 1)").await;

        assert_eq!(resume(&s, "q").await["ship"], state, "{outcome} {reopen}");
    }
}

#[tokio::test]
async fn failure_never_replaces_a_checkpoint_and_survives_an_export() {
    let s = running("").await;
    for name in ["charge", "ship", "mail"] {
        fail(&s, name).await;
    }
    s.run("SELECT vtq.step_save('q', 1, 1, 'mail', '8'), vtq.dead_letter('q', 1, 1)").await;

    s.run("SELECT vtq.dlq_import('other', ARRAY(SELECT letter FROM vtq.dlq_export('q'))); SELECT vtq.redrive_all('other')").await;

    assert_eq!(resume(&s, "other").await, json!({"charge": 7, "ship": "failed", "mail": 8}));
    let saved = "SELECT vtq.step_load('other', msg_id, read_ct) #> '{ship,value}' FROM lease";
    assert_eq!(s.value::<Value>(saved).await, json!({"class": "Down"}));
}

#[tokio::test]
async fn timeout_that_the_handler_has_compensated_is_not_reopened() {
    let s = running("").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'approved', timeout => '0')").await;
    resume(&s, "q").await;

    s.run("SELECT vtq.step_save('q', 1, 2, 'refund'); SELECT vtq.step_give_up('q', 1, 2, 'approved')").await;

    assert_eq!(signal(&s, "approved").await, "too_late");
}

#[tokio::test]
async fn children_that_failed_early_are_final_only_after_the_handler_has_seen_it() {
    for (is_seen, state) in [(false, "open"), (true, "failed")] {
        let s = running("").await;
        s.run(&format!("SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN})")).await;
        s.run("SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids', qty => 2); SELECT vtq.batch_finish()").await;
        if is_seen {
            fail(&s, "labels").await;
        }

        s.run("SELECT vtq.step_save('q', 1, 1, 'later'); SELECT vtq.step_give_up('q', 1, 1, 'labels')").await;

        assert_eq!(
            s.value::<String>("SELECT state FROM vtq.steps('q', 1) WHERE name = 'labels'").await,
            state
        );
    }
}

#[tokio::test]
async fn wait_that_has_timed_out_never_wins() {
    let s = running("").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'a', timeout => '0')").await;
    resume(&s, "q").await;

    s.run("SELECT vtq.suspend('q', 1, 2, 'first', 'any', among => '{a,b}')").await;
    assert_eq!(resume(&s, "q").await, Value::Null);
    signal(&s, "b").await;

    assert_eq!(resume(&s, "q").await["first"], "b");
}

#[tokio::test]
async fn signal_that_cannot_be_decoded_can_be_sent_again_before_or_after_the_retry() {
    for is_retried_first in [false, true] {
        let s = waiting("").await;
        s.run("SELECT vtq.signal('q', 1, 'approved', '0')").await;
        resume(&s, "q").await;
        settle(&s, json!({"outcome": "permanent", "reopen": ["approved"]})).await;
        if is_retried_first {
            s.run("SELECT vtq.redrive('q', 1)").await;
            assert_eq!(resume(&s, "q").await["approved"], 0);
            settle(&s, json!({"outcome": "suspend", "step": "approved", "kind": "signal"})).await;
        }

        assert_eq!(
            (signal(&s, "approved").await, signal(&s, "approved").await),
            ("stored".into(), "duplicate".into())
        );
        s.run("SELECT vtq.redrive('q', 1)").await;

        assert_eq!(resume(&s, "q").await, json!({"charge": 7, "approved": "ann"}));
    }
}

#[tokio::test]
async fn retry_from_a_step_discards_it_and_the_later_ones_until_it_is_undone() {
    let all = json!({"charge": 7, "early": "ann", "ship": 8, "mail": 9});
    for (step, queue, kept) in [
        ("ship", "q", json!({"charge": 7, "early": "ann"})),
        ("mail", "other", json!({"charge": 7, "early": "ann", "ship": 8})),
        ("early", "q", json!({"charge": 7, "ship": 8, "mail": 9})),
    ] {
        let s = running("").await;
        signal(&s, "early").await;
        s.run("SELECT vtq.step_save('q', 1, 1, 'ship', '8'); SELECT vtq.step_save('q', 1, 1, 'mail', '9'); SELECT vtq.dead_letter('q', 1, 1)").await;
        let missing = s.refusal(r#"SELECT vtq.redrive_from_step('q', '{"msg_id": 1}', 'nope')"#).await;
        assert_eq!(missing, "22023 dead letter q/1 has no step \"nope\"");
        assert_eq!(
            s.value::<i32>("SELECT cardinality(msg_ids) FROM vtq.redrive_from_step('q', '{}', 'nope')").await,
            0
        );

        s.run(&format!(
            "SELECT vtq.redrive_from_step('q', '{{}}', '{step}', to_queue => nullif('{queue}', 'q'))"
        ))
        .await;
        assert_eq!(resume(&s, queue).await, kept);

        s.run(&format!("SELECT vtq.step_save('{queue}', msg_id, read_ct, 'new'), vtq.release('{queue}', ARRAY[msg_id], ARRAY[read_ct]) FROM lease")).await;
        undo(&s).await;
        s.run("SELECT vtq.redrive('q', 1)").await;
        assert_eq!(resume(&s, "q").await, all, "{step}");
    }
}

#[tokio::test]
async fn ending_a_run_cancels_its_children_and_undo_restores_them() {
    for (end, child_ct) in [
        ("dlq_purge_all('q', '{}')", 0),
        ("redrive_from_start('q', '{}')", 0),
        ("redrive_from_step('q', '{}', 'charge', to_queue => 'other')", 0),
        ("redrive_with('q', '{}')", 2),
    ] {
        let s = dead_parent().await;

        s.run(&format!("SELECT vtq.{end}")).await;
        assert_eq!(s.count("vtq.kids").await, child_ct, "{end}");

        undo(&s).await;
        complete(&s, "kids").await;
        s.run("SELECT vtq.redrive('q', 1)").await;
        assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]), "{end}");
    }
}

#[tokio::test]
async fn retry_from_a_later_step_keeps_the_children() {
    let s = running("").await;
    s.run(&format!(
        "SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN}); SELECT vtq.step_save('q', 1, 1, 'ship')"
    ))
    .await;

    s.run("SELECT vtq.dead_letter('q', 1, 1); SELECT vtq.redrive_from_step('q', '{}', 'ship')").await;
    complete(&s, "kids").await;

    assert_eq!(resume(&s, "q").await, json!({"charge": 7, "labels": [10, 20]}));
}

#[tokio::test]
async fn sweep_cancels_a_child_that_was_locked_and_undo_restores_it() {
    let s = parent().await;
    let child = s.another().await;
    child.run("SELECT vtq.read('kids')").await;
    child.run("BEGIN; SELECT vtq.step_save('kids', 1, 1, 'charge')").await;
    s.run("SELECT vtq.cancel_all('q', '{}')").await;
    child.run("COMMIT").await;
    assert_eq!(s.count("vtq.kids").await, 1);

    s.run("SELECT vtq.sweep('kids')").await;
    assert_eq!(s.count("vtq.kids").await, 0);

    undo(&s).await;
    s.run("SELECT vtq.sweep('kids')").await;
    assert_eq!(s.count("vtq.kids").await, 2);
}

#[tokio::test]
async fn cancellation_passes_deep_and_dead_levels() {
    let s = running("").await;
    s.run(
        r#"DO $$ DECLARE m record; BEGIN
            SELECT 1::bigint AS msg_id, 1 AS read_ct INTO m;
            FOR level IN 1..250 LOOP
                PERFORM vtq.step_start('q', m.msg_id, m.read_ct, 'next', '[{"queue": "q", "payload": 1}]');
                PERFORM vtq.dead_letter('q', m.msg_id, m.read_ct) WHERE level = 249;
                SELECT r.msg_id, r.read_ct INTO m FROM vtq.read('q', '1 hour') AS r;
            END LOOP;
        END $$"#,
    )
    .await;

    s.run("SELECT vtq.cancel('q', 1)").await;

    assert_eq!((s.count("vtq.q").await, s.count("vtq.q_dlq").await), (0, 1));
}

#[tokio::test]
async fn retried_parent_does_not_wait_for_children_that_cannot_end() {
    let s = dead_parent().await;
    s.run(r#"SELECT vtq.dead_letter('kids', msg_id, read_ct, error => '{"message": "no label"}'::jsonb) FROM vtq.read('kids')"#).await;
    complete(&s, "kids").await;
    s.run("SELECT vtq.dlq_purge('kids', 1); SELECT vtq.batch_finish(); SELECT vtq.redrive('q', 1)").await;

    assert_eq!(resume(&s, "q").await["labels"], "failed");

    let step: Value = s.value("SELECT vtq.step_load('q', msg_id, read_ct) -> 'labels' FROM lease").await;
    let error = "the message was dead-lettered (permanent_failure): no label";
    assert_eq!(step["results"], json!([null, 20]));
    assert_eq!(step["failures"], json!([{"index": 0, "queue": "kids", "msg_id": "1", "error": error}]));
}

#[tokio::test]
async fn children_that_are_retried_one_by_one_give_a_dead_parent_its_results() {
    let s = dead_parent().await;
    s.run("SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids', qty => 2); SELECT vtq.batch_finish()").await;

    for id in [1, 2] {
        s.run(&format!("SELECT vtq.redrive('kids', {id})")).await;
        complete(&s, "kids").await;
    }
    s.run("SELECT vtq.redrive('q', 1)").await;

    assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]));
}

/// A parent whose first child is dead, and whose second has succeeded.
async fn parent_of_a_dead_child() -> Session {
    let s = parent().await;
    s.run("SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids')").await;
    complete(&s, "kids").await;
    s
}

#[tokio::test]
async fn failed_children_that_the_handler_has_gone_past_stay_failed() {
    let s = parent_of_a_dead_child().await;
    resume(&s, "q").await;
    let load = async || request(&s, json!({"type": "load"})).await["steps"]["labels"].take();
    let seen = load().await;
    let report = json!({"failures": seen["failures"]}).to_string();
    request(&s, json!({"type": "fail", "name": "labels", "value": report})).await;

    s.run("SELECT vtq.redrive('kids', 1)").await;
    complete(&s, "kids").await;

    assert_eq!((&seen["value"], &seen["failures"][0]["index"]), (&json!("[null, 20]"), &json!(0)));
    assert_eq!(load().await, seen);
}

#[tokio::test]
async fn children_that_are_repaired_before_the_handler_waits_have_succeeded() {
    let s = parent_of_a_dead_child().await;

    s.run("SELECT vtq.redrive('kids', 1)").await;
    complete(&s, "kids").await;

    assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]));
}

#[tokio::test]
async fn signal_by_key_finds_a_dead_letter_that_has_released_its_key() {
    let s = running(", unique_key => 'order 7', unique_until => 'started'").await;
    s.run("SELECT vtq.dead_letter('q', 1, 1)").await;

    let outcome: Value =
        s.value("SELECT to_jsonb(outcome) FROM vtq.signal_by_key('q', 'order 7', 'paid')").await;

    assert_eq!(outcome, "stored");
}

#[tokio::test]
async fn results_outlast_their_queue_and_admit_no_stranger() {
    let s = parent().await;
    s.run("SELECT vtq.ack_with_result('kids', msg_id, read_ct, '10') FROM vtq.read('kids')").await;
    s.run("INSERT INTO vtq._step (queue, msg_id, run, name, kind, state, value, batch_id, place) VALUES ('other', 9, 0, '', 'child', 'done', '0', 1, 3)").await;

    s.run(
        "SELECT vtq.move_all('kids', 'other', '{}'); SELECT vtq.drop_queue('kids'); SELECT vtq.maintain('q')",
    )
    .await;
    complete(&s, "other").await;

    assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]));
}

#[tokio::test]
async fn child_cannot_join_the_group_of_an_ancestor() {
    let s = running(", group_key => 'g'").await;
    s.run(&format!("SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN}); SELECT vtq.read('kids')"))
        .await;

    let refusal = s
        .refusal(
            r#"SELECT vtq.step_start('kids', 1, 1, 'a', '[{"queue": "q", "payload": 1, "group_key": "g"}]')"#,
        )
        .await;

    assert!(
        refusal.starts_with("22023 a child cannot have the group_key \"g\" of its ancestor q/1"),
        "{refusal}"
    );
}

#[tokio::test]
async fn signal_finds_its_job_by_unique_key() {
    let s = waiting(", unique_key => 'order 7'").await;
    let send = async |key, name| {
        s.row(&format!("SELECT * FROM vtq.signal_by_key('q', '{key}', '{name}', '1')")).await
    };

    assert_eq!(send("order 8", "approved").await, json!({"outcome": "unknown", "msg_id": null}));
    assert_eq!(send("order 7", "approved").await, json!({"outcome": "stored", "msg_id": 1}));
    assert_eq!(resume(&s, "q").await["approved"], 1);
    s.run("SELECT vtq.dead_letter('q', 1, 2)").await;
    assert_eq!(send("order 7", "approved").await, json!({"outcome": "duplicate", "msg_id": 1}));
    s.run("SELECT vtq.send('q', '2', unique_key => 'order 7')").await;
    assert_eq!(send("order 7", "approved").await, json!({"outcome": "stored", "msg_id": 2}));
}

#[tokio::test]
async fn stray_signals_take_neither_a_name_nor_the_room_of_a_checkpoint() {
    let s = running("").await;
    s.run("SELECT vtq.signal('q', 1, n::text) FROM generate_series(1, 999) AS n").await;

    s.run("SELECT vtq.step_save('q', 1, 1, '1', '8'), vtq.step_save('q', 1, 1, 'ship', '9'), vtq.suspend('q', 1, 1, 'go')").await;

    assert_eq!(s.count("vtq.steps('q', 1) WHERE kind = 'checkpoint'").await, 3);
    assert_eq!(signal(&s, "go").await, "stored");
}

#[tokio::test]
async fn early_signal_does_not_pass_to_a_replacing_payload() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', unique_key => 'k'), vtq.signal('q', 1, 'approved')").await;

    s.run("SELECT vtq.send('q', '2', unique_key => 'k', on_conflict => 'replace')").await;

    assert_eq!(resume(&s, "q").await, json!({}));
}

#[tokio::test]
async fn signal_follows_every_move() {
    let s = waiting("").await;

    s.run("SELECT vtq.move_all('q', 'other', '{}'); SELECT vtq.move_all('other', 'kids', '{}')").await;
    s.run("SELECT vtq.rename_queue('other', 'renamed'); SELECT vtq.maintain('kids')").await;

    assert_eq!(s.value::<String>("SELECT vtq.signal('renamed', 1, 'approved', '1')").await, "stored");
    assert_eq!(signal(&s, "approved").await, "duplicate");
    assert_eq!(resume(&s, "kids").await, json!({"charge": 7, "approved": 1}));
}

#[tokio::test]
async fn signal_never_reaches_another_job_after_a_swap_of_queues() {
    let s = waiting("").await;
    s.run("SELECT vtq.send('other', '8'); SELECT vtq.rename_queue('q', 'old'); SELECT vtq.rename_queue('other', 'q')").await;

    assert_eq!(s.code("SELECT vtq.signal('q', 1, 'approved')").await, "VT005");
    for name in ["old", "other"] {
        assert_eq!(s.value::<String>(&format!("SELECT vtq.signal('{name}', 1, 'approved')")).await, "stored");
    }
}

#[tokio::test]
async fn bulk_retry_keeps_the_sleep_of_a_job_that_has_recovered() {
    let s = running(", group_key => 'ann'").await;
    s.run(r#"SELECT vtq.fail('q', 1, 1, '{"class": "Timeout", "code": "504", "message": "no reply"}', '0')"#)
        .await;
    resume(&s, "q").await;
    for filter in [
        json!({}),
        json!({"state": "retrying"}),
        json!({"error_class": "Timeout"}),
        json!({"error_code": "504"}),
        json!({"error_contains": "reply"}),
        json!({"min_attempts": 1}),
        json!({"group_key": "ann"}),
    ] {
        s.run("SELECT vtq.suspend('q', msg_id, read_ct, 'nap', 'sleep', '14 days') FROM vtq.q").await;

        s.run(&format!("SELECT vtq.run_now_all('q', '{filter}')")).await;

        assert_eq!(resume(&s, "q").await, json!({"charge": 7, "nap": "open"}), "{filter}");
    }
}

#[tokio::test]
async fn retry_that_names_a_job_its_step_or_suspended_jobs_ends_a_sleep() {
    for call in [
        "run_now('q', 1)",
        r#"run_now_all('q', '{"msg_id": [1]}')"#,
        r#"run_now_all('q', '{"step": "nap"}')"#,
        r#"run_now_all('q', '{"wait_reason": "suspended"}')"#,
    ] {
        let s = running("").await;
        s.run("SELECT vtq.suspend('q', 1, 1, 'nap', 'sleep', '14 days')").await;

        s.run(&format!("SELECT vtq.{call}")).await;

        assert_eq!(resume(&s, "q").await, json!({"charge": 7, "nap": null}));
    }
}

#[tokio::test]
async fn child_that_another_transaction_changes_does_not_escape_the_cancellation() {
    for (change, end, queue) in [
        ("vtq.move_all('kids', 'other', '{}')", "COMMIT", "other"),
        ("vtq.ack_one('kids', msg_id, read_ct) FROM vtq.read('kids')", "ROLLBACK", "kids"),
        ("vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids')", "ROLLBACK", "kids"),
    ] {
        let s = parent().await;
        s.rewrite("_cancel_batch", "REVERSE 20..0", "REVERSE 0..0").await;
        let child = s.another().await;
        child.run(&format!("BEGIN; SELECT {change}")).await;
        s.run("SELECT vtq.cancel('q', 1)").await;
        child.run(end).await;
        assert!(s.count(&format!("vtq.{queue}")).await > 0, "{change}");

        s.run(&format!("SELECT vtq.sweep('{queue}')")).await;

        assert_eq!(s.count(&format!("vtq.{queue}")).await, 0, "{change}");
    }
}

/// Adds parents to `q` that each wait for one delayed child in the same queue.
async fn add_waiting_parents(s: &Session, count: usize) {
    s.run(&format!(
        r#"SELECT vtq.send('q', '0') FROM generate_series(1, {count});
        SELECT vtq.step_start('q', msg_id, read_ct, 'a', '[{{"queue": "q", "payload": 1, "delay": 86400}}]'),
            vtq.suspend('q', msg_id, read_ct, 'a', 'children')
        FROM vtq.read('q', '1 hour', {count})"#
    ))
    .await;
}

#[tokio::test]
async fn sweep_finds_the_children_of_an_orphan_behind_many_waiting_parents() {
    let s = Session::with_queue("{}").await;
    s.rewrite("_cancel_batch", "REVERSE 20..0", "REVERSE 0..0").await;
    add_waiting_parents(&s, 120).await;
    let start =
        |id| format!(r#"SELECT vtq.step_start('q', {id}, 1, 'a', '[{{"queue": "q", "payload": 2}}]')"#);
    s.run(&format!("SELECT vtq.send('q', '2'); SELECT vtq.read('q'); {}; SELECT vtq.read('q')", start(241)))
        .await;
    let child = s.another().await;
    child.run("BEGIN; SELECT vtq.step_save('q', 242, 1, 'charge')").await;
    s.run("SELECT vtq.cancel('q', 241)").await;
    child.run(&format!("{}; SELECT vtq.dead_letter('q', 242, 1); COMMIT", start(242))).await;
    assert_eq!(s.count("vtq.q").await, 241);

    s.run("SELECT vtq.sweep('q')").await;

    assert_eq!(s.count("vtq.q").await, 240);
}

#[tokio::test]
async fn purging_or_dropping_a_queue_cancels_the_children_of_its_jobs() {
    for call in ["pgmq.purge_queue('q')", "vtq.drop_queue('q')"] {
        let s = parent().await;
        s.run(&format!("{}; SELECT pgmq.create('q')", vtq::Vtq::pgmq_sql())).await;

        s.run(&format!("SELECT {call}")).await;

        assert_eq!(s.count("vtq.kids").await, 0, "{call}");
    }
}

#[tokio::test]
async fn retried_parent_cannot_suspend_on_children_that_have_ended() {
    let s = dead_parent().await;
    s.run("SELECT vtq.cancel_all('kids', '{}'); SELECT vtq.redrive('q', 1)").await;

    s.run("SELECT vtq.suspend('q', msg_id, read_ct, 'labels', 'children') FROM vtq.read('q')").await;

    assert_eq!(resume(&s, "q").await["labels"], "failed");
}

#[tokio::test]
async fn import_keeps_a_timeout_of_children() {
    let s = running("").await;
    s.run(&format!("SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN})")).await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'labels', 'children', '0')").await;
    resume(&s, "q").await;
    s.run("SELECT vtq.step_save('q', 1, 2, 'refund'); SELECT vtq.dead_letter('q', 1, 2)").await;

    s.run("SELECT vtq.dlq_import('other', ARRAY(SELECT letter FROM vtq.dlq_export('q'))); SELECT vtq.redrive_all('other')").await;

    assert_eq!(resume(&s, "other").await["labels"], "timed_out");
}

#[tokio::test]
async fn test_helper_rejects_a_snapshot_that_would_leave_a_parent_waiting() {
    let s = parent().await;
    s.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    s.another().await.run("SELECT vtq.send('other', '1')").await;
    complete(&s, "kids").await;

    let refusal = s.refusal(r#"SELECT vtq.inline_read('[{"name": "q", "kinds": [null]}]')"#).await;

    assert!(refusal.starts_with("22023 a job cannot get the results of its children"), "{refusal}");
}

#[tokio::test]
async fn id_of_a_job_without_steps_follows_moves_and_their_undo() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('b'), vtq.create_queue('c'), vtq.send('q', '1'), vtq.send('c', '2')")
        .await;
    s.run("SELECT vtq.move_all('q', 'b', '{}'); SELECT vtq.dead_letter('b', msg_id, read_ct) FROM vtq.read('b')").await;
    s.run("SELECT vtq.redrive_with('b', '{}', to_queue => 'c')").await;
    assert!(
        !s.value::<bool>("SELECT pg_relation_size('vtq._step') > 0").await,
        "plain queues keep their shortcut"
    );

    assert_eq!(signal(&s, "first").await, "stored");
    s.run("SELECT vtq.undo('b', act) FROM vtq.acts('b')").await;
    assert_eq!(s.value::<String>("SELECT vtq.signal('c', 2, 'second')").await, "stored");
    assert_eq!(signal(&s, "third").await, "stored");

    assert_eq!(s.values::<String>("SELECT name FROM vtq.steps('b', 1)").await, ["first", "second", "third"]);
}

#[tokio::test]
async fn earlier_id_lasts_while_its_job_can_return_and_reaches_no_later_message() {
    let s = waiting("").await;
    let maintain = "UPDATE vtq._forward SET check_at = now(); SELECT vtq.maintain('other')";
    s.run(&format!("SELECT vtq.move_all('q', 'other', '{{}}'); {maintain}")).await;
    s.run(&format!("SELECT vtq.cancel_all('other', '{{}}'); {maintain}")).await;
    s.run("SELECT vtq.undo('other', act) FROM vtq.acts('other')").await;
    assert_eq!(signal(&s, "first").await, "stored");

    s.run("TRUNCATE vtq.other; ALTER SEQUENCE vtq._other_seq RESTART; SELECT vtq.send('other', '2')").await;
    assert_eq!(signal(&s, "second").await, "unknown");

    s.run(&format!("SELECT vtq.cancel('other', 1); {maintain}")).await;
    assert_eq!(s.count("vtq._forward").await, 0);
}

#[tokio::test]
async fn sender_without_a_grant_on_the_target_of_a_move_gets_an_error() {
    let s = waiting("").await;
    let hook = Role::create(&s, "hook").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'signal'), vtq.move_all('q', 'other', '{{}}')", hook.name()))
        .await;

    s.run(&format!("SET SESSION AUTHORIZATION {}", hook.name())).await;
    let refusal = s.refusal("SELECT vtq.signal('q', 1, 'approved')").await;

    assert!(refusal.starts_with("42501 message q/1 has moved to queue \"other\""), "{refusal}");
    assert_eq!(s.value::<String>("SELECT vtq.signal('q', 2, 'approved')").await, "unknown");
    hook.drop(&s).await;
}

#[tokio::test]
async fn retry_from_a_step_fails_if_its_role_cannot_cancel_the_children() {
    let s = dead_parent().await;
    let operator = Role::create(&s, "operator").await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'operate'); SET SESSION AUTHORIZATION {0}",
        operator.name()
    ))
    .await;

    assert_eq!(s.code("SELECT vtq.redrive_from_step('q', '{}', 'labels')").await, "42501");

    assert_eq!(s.count("vtq.q_dlq").await, 1);
    operator.drop(&s).await;
}

#[tokio::test]
async fn only_a_name_that_another_queue_has_had_makes_an_id_ambiguous() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other'); SELECT vtq.send('q', '1'), vtq.send('other', '2')").await;

    s.run("SELECT vtq.rename_queue('q', 'old'); SELECT vtq.rename_queue('old', 'q')").await;
    assert_eq!(signal(&s, "first").await, "stored");

    s.run("SELECT vtq.rename_queue('other', 'older'); SELECT vtq.rename_queue('q', 'other')").await;
    assert_eq!(s.code("SELECT vtq.signal('other', 1, 'second')").await, "VT005");
}

#[tokio::test]
async fn acknowledgement_of_a_child_does_not_grow_with_its_siblings() {
    let mut counts = Vec::new();
    for child_ct in [300, 3000] {
        let s = running("").await;
        // The statistics then say that the tables are empty.
        s.run("SELECT vtq.request_result('q', 1); DELETE FROM vtq._result; DELETE FROM vtq._step").await;
        s.run("VACUUM vtq._result, vtq._step").await;
        s.run(&format!(
            "ALTER TABLE vtq._result SET (autovacuum_enabled = false);
            ALTER TABLE vtq._step SET (autovacuum_enabled = false);
            SELECT vtq.step_start('q', 1, 1, 'a', jsonb_agg(jsonb_build_object('queue', 'kids', 'payload', n)))
            FROM generate_series(1, {child_ct}) AS n;
            SELECT vtq.read('kids', '1 hour')"
        ))
        .await;

        counts.push(
            buffers(&s, "SELECT vtq.ack_with_result('kids', 1, 1, '1'), vtq.batch_finish('{1}')").await,
        );
    }

    assert!(counts[1] < counts[0] * 3 / 2, "only the depth of the indexes may grow: {counts:?}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn empty_read_does_not_grow_with_the_waiting_parents() {
    let s = Session::with_queue("{}").await;
    let mut counts = Vec::new();
    for added_ct in [300, 2700] {
        add_waiting_parents(&s, added_ct).await;
        s.run("VACUUM vtq.q").await;

        // Some reads also sweep. The sweep's random position decides how many of 200 batches it checks.
        s.run("SELECT setseed(0)").await;
        counts.push(buffers(&s, "SELECT (SELECT count(*) FROM vtq.read('q')), vtq.sweep('q')").await);
    }

    assert!(counts[1] < counts[0] * 2, "only the depth of the indexes may grow: {counts:?}");
}

#[tokio::test]
async fn undo_restores_a_member_that_a_sender_has_added_to_the_children() {
    let s = parent().await;
    s.run(r#"SELECT vtq.send('other', '3', '{"vtq_batch_id": 1}'); SELECT vtq.cancel_all('q', '{}')"#).await;
    assert_eq!(s.count("vtq.other").await, 0);

    undo(&s).await;

    assert_eq!((s.count("vtq.kids").await, s.count("vtq.other").await), (2, 1));
}

#[tokio::test]
async fn step_beyond_the_limit_is_rejected_before_it_runs() {
    let s = running("").await;
    let check = json!({"type": "check", "name": "next", "value": "checkpoint"});
    s.run("SELECT vtq.step_save('q', 1, 1, n::text) FROM generate_series(1, 998) AS n").await;
    assert_eq!(request(&s, check.clone()).await["steps"], json!({}));

    s.run("SELECT vtq.step_save('q', 1, 1, 'last')").await;

    assert_eq!(request(&s, check).await["error"]["class"], "rejected");
}

#[tokio::test]
async fn job_cannot_suspend_inside_the_transaction_of_a_step() {
    let s = running("").await;
    s.rewrite("_check_committed", "1..80", "1..1").await;
    let handler = s.another().await;
    handler.run("BEGIN; SELECT vtq.step_save('q', 1, 1, 'ship')").await;
    let transaction: String = handler.value("SELECT pg_current_xact_id()::text").await;
    let check =
        json!({"type": "committed", "name": "nap", "value": json!({"ship": transaction}).to_string()});

    assert_eq!(request(&s, check.clone()).await["error"]["class"], "rejected");
    handler.run("COMMIT").await;
    assert_eq!(request(&s, check).await["steps"], json!({}));
}

#[tokio::test]
async fn dead_child_that_is_restarted_together_with_its_parent_is_cancelled() {
    let s = running("").await;
    s.run(r#"SELECT vtq.step_start('q', 1, 1, 'a', '[{"queue": "q", "payload": 1}]'); SELECT vtq.read('q')"#)
        .await;
    s.run("SELECT vtq.dead_letter('q', 2, 1); SELECT vtq.dead_letter('q', 1, 1)").await;

    s.run("SELECT vtq.redrive_from_start('q', '{}')").await;
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q").await, [1]);

    undo(&s).await;
    undo(&s).await;
    assert_eq!((s.count("vtq.q").await, s.count("vtq.q_dlq").await), (0, 2));
}
