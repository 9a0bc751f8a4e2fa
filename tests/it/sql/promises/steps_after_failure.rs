//! Steps after something has gone wrong: taken branches, repairs, families and signals.

use serde_json::{Value, json};

use super::steps::{TWO_CHILDREN, complete, parent, resume, running, signal, waiting};
use crate::sql::session::Session;

/// Sends a request of the worker protocol for the running delivery of `q/1`.
async fn request(s: &Session, request: Value) -> Value {
    s.value(&format!(
        "SELECT vtq.inline_step(jsonb_build_object('queue', 'q', 'msg_id', 1, 'read_ct', read_ct), '{request}') FROM vtq.q WHERE msg_id = 1"
    ))
    .await
}

/// Ends that delivery with a result frame.
async fn settle(s: &Session, result: Value) {
    s.run(&format!(
        "SELECT vtq.inline_settle(jsonb_build_object('queue', 'q', 'msg_id', 1, 'read_ct', read_ct), '{result}') FROM vtq.q WHERE msg_id = 1"
    ))
    .await;
}

async fn fail(s: &Session, name: &str) {
    let reply = request(s, json!({"type": "fail", "name": name, "value": r#"{"class": "Down"}"#})).await;
    assert_eq!(reply["steps"], json!({}), "{reply}");
}

/// A parent that is a dead letter, with two queued children.
async fn dead_parent() -> Session {
    let s = parent().await;
    s.run("SELECT vtq.run_now('q', 1); SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')")
        .await;
    s
}

async fn undo(s: &Session) {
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
async fn signal_by_key_skips_a_dead_letter_that_has_given_up_its_key() {
    let s = running(", unique_key => 'order 7', unique_until => 'started'").await;
    s.run("SELECT vtq.dead_letter('q', 1, 1)").await;

    let outcome: Value =
        s.value("SELECT to_jsonb(outcome) FROM vtq.signal_by_key('q', 'order 7', 'paid')").await;

    assert_eq!(outcome, "unknown");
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
async fn making_a_sleeping_job_due_ends_its_sleep() {
    for call in ["run_now('q', 1)", "run_now_all('q', '{}')"] {
        let s = running("").await;
        s.run("SELECT vtq.suspend('q', 1, 1, 'nap', 'sleep', '14 days')").await;

        s.run(&format!("SELECT vtq.{call}")).await;

        assert_eq!(resume(&s, "q").await, json!({"charge": 7, "nap": null}));
    }
}
