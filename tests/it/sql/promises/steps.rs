//! Steps: the traps that other systems have met, and what steps do where they meet other features.

use serde_json::{Value, json};

use super::races::spawn_blocked;
use crate::sql::role::Role;
use crate::sql::session::{Session, buffers};

pub(in crate::sql) const TWO_CHILDREN: &str =
    r#"'[{"queue": "kids", "payload": 1}, {"queue": "kids", "payload": 2}]'"#;

/// A session whose message `q/1` is in its first delivery, and has the checkpoint `charge`.
pub(in crate::sql) async fn running(arguments: &str) -> Session {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.create_queue('kids'), vtq.create_queue('other'), vtq.send('q', '{{}}'{arguments});
        SELECT vtq.step_save('q', msg_id, read_ct, 'charge', '7') FROM vtq.read('q', '1 min')"
    ))
    .await;
    s
}

/// The same, suspended on the signal `approved`.
pub(super) async fn waiting(arguments: &str) -> Session {
    let s = running(arguments).await;
    assert_eq!(s.value::<String>("SELECT outcome FROM vtq.suspend('q', 1, 1, 'approved')").await, "deferred");
    s
}

/// The same, suspended on two children in the queue `kids`.
pub(in crate::sql) async fn parent() -> Session {
    let s = running("").await;
    s.run(&format!(
        "SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN}); SELECT vtq.suspend('q', 1, 1, 'labels', 'children')"
    ))
    .await;
    s
}

/// Delivers the next message of a queue, and returns each step's value, or else its state. Null if no message is ready.
pub(in crate::sql) async fn resume(s: &Session, queue: &str) -> Value {
    s.run(&format!(
        "DROP TABLE IF EXISTS lease; CREATE TEMP TABLE lease AS SELECT * FROM vtq.read('{queue}', '1 min')"
    ))
    .await;
    s.value(&format!(
        "SELECT coalesce((SELECT (
            SELECT coalesce(jsonb_object_agg(key, CASE value ->> 'state' WHEN 'done' THEN value -> 'value' ELSE value -> 'state' END), '{{}}')
            FROM jsonb_each(vtq.step_load('{queue}', msg_id, read_ct))
        ) FROM lease), 'null')"
    ))
    .await
}

pub(super) async fn signal(s: &Session, name: &str) -> String {
    s.value(&format!("SELECT vtq.signal('q', 1, '{name}', '\"ann\"')")).await
}

/// Completes the ready messages of a queue with ten times their payload.
pub(in crate::sql) async fn complete(s: &Session, queue: &str) {
    s.run(&format!(
        "SELECT vtq.ack_with_result('{queue}', msg_id, read_ct, to_jsonb(message::integer * 10)) FROM vtq.read('{queue}', qty => 10);
        SELECT vtq.batch_finish()"
    ))
    .await;
}

#[tokio::test]
async fn first_write_wins_and_needs_the_lease() {
    let s = running("").await;

    let save = async |read_ct, name| {
        s.row(&format!("SELECT * FROM vtq.step_save('q', 1, {read_ct}, '{name}', '8')")).await
    };
    assert_eq!(save(1, "charge").await, json!({"outcome": "duplicate", "stored": 7}));
    s.make_visible(1).await;
    assert_eq!(resume(&s, "q").await, json!({"charge": 7}));

    assert_eq!(save(1, "ship").await, json!({"outcome": "stale", "stored": null}));
    let stale = format!(
        "SELECT vtq.step_load('q', 1, 1) AS load, (vtq.suspend('q', 1, 1, 'a')).outcome, vtq.step_start('q', 1, 1, 'b', {TWO_CHILDREN}) AS start"
    );
    assert_eq!(s.row(&stale).await, json!({"load": null, "outcome": "stale", "start": "stale"}));
    assert_eq!((s.count("vtq.steps('q', 1)").await, s.count("vtq.kids").await), (1, 0));
}

#[tokio::test]
async fn save_that_waits_for_a_redelivery_is_stale() {
    let s = running("").await;
    s.run("BEGIN; SELECT vtq.fail('q', 1, 1, 'busy', '0')").await;
    let save = spawn_blocked(&s, "SELECT outcome FROM vtq.step_save('q', 1, 1, 'ship')").await;

    s.run("SELECT vtq.read('q'); COMMIT").await;

    assert_eq!(save.await.unwrap(), json!([{"outcome": "stale"}]));
}

#[tokio::test]
async fn early_signal_is_stored_and_keeps_its_first_value() {
    let s = Session::with_queue("{}").await;
    assert_eq!(signal(&s, "approved").await, "unknown");
    s.send().await;

    assert_eq!(signal(&s, "approved").await, "stored");
    assert_eq!(s.value::<String>("SELECT vtq.signal('q', 1, 'approved', '2')").await, "duplicate");
    s.run("BEGIN; SELECT vtq.signal('q', 1, 'rolled back'); ROLLBACK").await;

    assert_eq!(resume(&s, "q").await, json!({"approved": "ann"}));
}

#[tokio::test]
async fn signal_that_races_with_the_suspension_resumes_the_job_in_every_order() {
    const SIGNAL: &str = "SELECT vtq.signal('q', 1, 'approved', '\"ann\"')";
    const SUSPEND: &str = "SELECT vtq.suspend('q', 1, 1, 'approved')";
    for key in ["", ", group_key => 'k'", ", exclusive_key => 'k'"] {
        for (first, second) in [(SIGNAL, SUSPEND), (SUSPEND, SIGNAL)] {
            let s = running(key).await;
            s.run(&format!("BEGIN; {first}")).await;
            let blocked = spawn_blocked(&s, second).await;
            s.run("COMMIT").await;
            blocked.await.unwrap();

            assert_eq!(resume(&s, "q").await, json!({"charge": 7, "approved": "ann"}), "{key}: {first}");
        }
    }
}

#[tokio::test]
async fn open_signal_does_not_keep_a_running_job_from_extending_its_lease_or_saving() {
    let s = running("").await;
    let sender = s.another().await;
    sender.run("BEGIN; SELECT vtq.signal('q', 1, 'approved')").await;

    s.run("SET lock_timeout = '5s'; SELECT vtq.extend('q', '{1}', '{1}', '12 hours'), vtq.step_save('q', 1, 1, 'ship')").await;

    assert_eq!(s.count("vtq.q WHERE vt > now() + '11 hours'").await, 1);
}

#[tokio::test]
async fn signal_with_a_snapshot_from_before_the_suspension_must_be_retried() {
    let s = running("").await;
    let sender = s.another().await;
    sender.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'first', 'any', among => '{approved}')").await;

    assert_eq!(sender.code("SELECT vtq.signal('q', 1, 'approved')").await, "40001");
}

#[tokio::test]
async fn signal_with_a_snapshot_from_before_a_truncation_must_be_retried() {
    let s = running("").await;
    let sender = s.another().await;
    sender.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.run("SELECT vtq.dead_letter('q', 1, 1); TRUNCATE vtq.q").await;

    assert_eq!(sender.code("SELECT vtq.signal('q', 1, 'approved')").await, "40001");
}

#[tokio::test]
async fn timeout_is_set_once_and_stays_a_timeout() {
    let s = running("").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'approved', timeout => '1 hour'), vtq.run_now('q', 1)").await;
    assert_eq!(resume(&s, "q").await["approved"], "open");

    let vt = "SELECT vt < now() + '1 hour' FROM vtq.suspend('q', 1, 2, 'approved', timeout => '9 days')";
    assert!(s.value::<bool>(vt).await);
    s.run("UPDATE vtq._step SET due_at = now() WHERE name = 'approved'; SELECT vtq.run_now('q', 1)").await;
    assert_eq!(resume(&s, "q").await["approved"], "timed_out");

    assert_eq!(signal(&s, "approved").await, "too_late");
    s.make_visible(1).await;
    assert_eq!(resume(&s, "q").await["approved"], "timed_out");
}

#[tokio::test]
async fn suspension_uses_no_attempt_and_any_signal_wakes_a_wait_for_signals() {
    let s = waiting(", max_attempts => 1").await;

    assert_eq!(signal(&s, "unrelated").await, "stored");
    assert_eq!(resume(&s, "q").await["approved"], "open");
    s.run("SELECT vtq.suspend('q', 1, 2, 'approved')").await;
    assert_eq!(s.values::<String>("SELECT name FROM vtq.steps('q', 1) WHERE is_waiting").await, ["approved"]);
    signal(&s, "approved").await;

    assert_eq!(resume(&s, "q").await["approved"], "ann");
    assert_eq!(s.value::<i32>("SELECT attempt FROM lease").await, 1);
}

#[tokio::test]
async fn signal_does_not_shorten_a_backoff() {
    let s = waiting("").await;
    s.run("SELECT vtq.run_now('q', 1); SELECT vtq.fail('q', msg_id, read_ct, 'busy', '1 hour') FROM vtq.read('q')").await;

    assert_eq!((signal(&s, "approved").await, resume(&s, "q").await), ("stored".into(), Value::Null));
}

#[tokio::test]
async fn first_step_to_end_stays_the_winner() {
    let s = running("").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'first', 'any', among => '{a,b}')").await;

    signal(&s, "b").await;
    signal(&s, "a").await;

    assert_eq!(resume(&s, "q").await, json!({"charge": 7, "first": "b", "a": "ann", "b": "ann"}));
}

#[tokio::test]
async fn uncaught_timeout_is_reopened_and_its_dead_letter_accepts_the_signal() {
    let s = running("").await;
    s.run("SELECT vtq.suspend('q', 1, 1, 'approved', timeout => '0')").await;
    assert_eq!(resume(&s, "q").await["approved"], "timed_out");

    assert_eq!(s.value::<String>("SELECT vtq.step_give_up('q', 1, 2, 'approved')").await, "dead");
    assert_eq!(signal(&s, "approved").await, "stored");
    s.run("SELECT vtq.redrive('q', 1)").await;

    assert_eq!(resume(&s, "q").await, json!({"charge": 7, "approved": "ann"}));
}

#[tokio::test]
async fn children_start_once_and_their_results_outlast_retention_and_moves() {
    let s = parent().await;
    s.run("SELECT vtq.ack_with_result('kids', msg_id, read_ct, '10') FROM vtq.read('kids'); TRUNCATE vtq._result").await;
    s.run("SELECT vtq.maintain('kids'), vtq.move_all('kids', 'other', '{}'), vtq.run_now('q', 1)").await;
    assert_eq!(resume(&s, "q").await["labels"], "open");
    let again = format!("SELECT vtq.step_start('q', 1, 2, 'labels', {TWO_CHILDREN})");
    assert_eq!(s.value::<String>(&again).await, "duplicate");
    s.run("SELECT vtq.suspend('q', 1, 2, 'labels', 'children'), vtq.rename_queue('other', 'renamed')").await;

    complete(&s, "renamed").await;

    s.run("TRUNCATE vtq._result").await;
    assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]));
    assert_eq!(s.count("vtq._step").await, 2);
}

#[tokio::test]
async fn failed_child_fails_the_step_and_retries_recover_in_every_order() {
    const GIVE_UP: &str = "SELECT vtq.step_give_up('q', 1, 2, 'labels')";
    const PARENT: &str = "SELECT vtq.redrive('q', 1); SELECT vtq.suspend('q', msg_id, read_ct, 'labels', 'children') FROM vtq.read('q')";
    const CHILD: &str = "child";
    for order in [[GIVE_UP, PARENT, CHILD], [GIVE_UP, CHILD, PARENT], [CHILD, GIVE_UP, PARENT]] {
        let s = parent().await;
        s.run("SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids')").await;
        complete(&s, "kids").await;
        assert_eq!(resume(&s, "q").await["labels"], "failed");
        let error = "SELECT error FROM vtq.steps('q', 1) WHERE name = 'labels'";
        assert_eq!(s.value::<String>(error).await, "of its children in batch 1, 1 failed");

        for action in order {
            if action == CHILD {
                s.run("SELECT vtq.redrive_all('kids')").await;
                complete(&s, "kids").await;
            } else {
                s.run(action).await;
            }
        }

        assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]), "{order:?}");
    }
}

#[tokio::test]
async fn cancelling_a_parent_cancels_its_descendants_and_undo_restores_them() {
    let s = parent().await;
    s.run(r#"SELECT vtq.step_start('kids', msg_id, read_ct, 'more', '[{"queue": "other", "payload": 3}]') FROM vtq.read('kids')"#)
        .await;

    s.run("SELECT vtq.cancel_all('q', '{}'), vtq.maintain('q'), vtq.maintain('kids')").await;
    assert_eq!((s.count("vtq.kids").await, s.count("vtq.other").await), (0, 0));

    let act = s.last_act().await;
    s.run(&format!("SELECT vtq.undo('q', {act})")).await;
    assert_eq!(s.count("vtq.other").await, 1);
    complete(&s, "kids").await;
    assert_eq!(resume(&s, "q").await, json!({"charge": 7, "labels": [10, 20]}));
}

#[tokio::test]
async fn steps_and_signals_follow_a_move_a_rename_and_an_undo() {
    let s = waiting("").await;
    s.run("SELECT vtq.send('other', '0', delay => '1 day'); SELECT vtq.move_all('q', 'other', '{}')").await;
    assert_eq!(resume(&s, "other").await, json!({"charge": 7, "approved": "open"}));
    s.run("SELECT vtq.step_save('other', 2, 1, 'ship', '8'), vtq.suspend('other', 2, 1, 'approved')").await;

    assert_eq!(signal(&s, "approved").await, "stored");
    s.run(&format!("SELECT vtq.undo('q', {}); SELECT vtq.rename_queue('q', 'renamed')", s.last_act().await))
        .await;

    assert_eq!(signal(&s, "approved").await, "duplicate");
    assert_eq!(resume(&s, "renamed").await, json!({"charge": 7, "ship": 8, "approved": "ann"}));
}

#[tokio::test]
async fn move_skips_a_job_that_an_open_transaction_has_signalled() {
    let s = waiting("").await;
    let sender = s.another().await;
    sender.run("BEGIN; SELECT vtq.signal('q', 1, 'unrelated')").await;

    assert_eq!(s.value::<i64>("SELECT locked FROM vtq.move_all('q', 'other', '{}')").await, 1);
}

#[tokio::test]
async fn retry_continues_and_a_retry_from_the_start_can_be_undone() {
    for (retry, queue, steps) in [
        ("redrive_with('q', '{}', '{\"a\": 1}')", "q", json!({"charge": 7})),
        ("redrive_with('q', '{}', to_queue => 'other')", "other", json!({"charge": 7})),
        ("redrive_from_start('q', '{}')", "q", json!({})),
        ("redrive_from_start('q', '{}', '{\"a\": 1}', to_queue => 'other')", "other", json!({})),
    ] {
        let s = running("").await;
        s.run(&format!("SELECT vtq.dead_letter('q', 1, 1); SELECT vtq.{retry}")).await;
        assert_eq!(resume(&s, queue).await, steps, "{retry}");

        s.run(&format!(
            "SELECT vtq.release('{queue}', ARRAY[msg_id], ARRAY[read_ct]), vtq.maintain('q') FROM lease"
        ))
        .await;
        s.run(&format!("SELECT vtq.undo('q', {}); SELECT vtq.redrive('q', 1)", s.last_act().await)).await;
        assert_eq!(resume(&s, "q").await, json!({"charge": 7}), "{retry}");
    }
}

#[tokio::test]
async fn trial_counts_a_suspended_job_as_a_success() {
    let s = running("").await;
    s.run("SELECT vtq.dead_letter('q', 1, 1); SELECT vtq.redrive_start('q', trial => 1); SELECT vtq.redrive_step('q')").await;

    s.run("SELECT vtq.suspend('q', msg_id, read_ct, 'approved') FROM vtq.read('q')").await;

    assert_ne!(s.value::<String>("SELECT vtq.redrive_step('q')").await, "trial");
    assert_eq!(s.value::<i64>("SELECT done_ct FROM vtq.redrive_status('q')").await, 1);
}

#[tokio::test]
async fn export_has_the_steps_and_an_import_never_starts_children_again() {
    let s = parent().await;
    s.run("SELECT vtq.signal('q', 1, 'empty'), vtq.run_now('q', 1); SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')")
        .await;
    let import =
        |letter| format!("SELECT vtq.dlq_import('other', ARRAY(SELECT {letter} FROM vtq.dlq_export('q')))");

    for invalid in ["letter || '{\"steps\": 1}'", "letter || '{\"steps\": [{\"name\": \"a\"}]}'"] {
        assert!(s.refusal(&import(invalid)).await.starts_with("22023 letter 1 has"), "{invalid}");
    }
    s.run(&format!("{}; SELECT vtq.redrive_all('other')", import("letter"))).await;

    assert_eq!(resume(&s, "other").await, json!({"charge": 7, "empty": null, "labels": "failed"}));
}

#[tokio::test]
async fn send_does_not_supersede_a_suspended_job() {
    for (until, outcome) in [("done", "skipped"), ("started", "sent")] {
        let s = waiting(&format!(", unique_key => 'k', unique_until => '{until}'")).await;

        let replace = "SELECT outcome FROM vtq.send_report('q', '2', unique_key => 'k', on_conflict => 'replace', delay => '1 day')";
        assert_eq!(s.value::<String>(replace).await, outcome);

        signal(&s, "approved").await;
        assert_eq!(resume(&s, "q").await["charge"], 7);
        assert_eq!(s.value::<Value>("SELECT message FROM lease").await, json!({}));
    }
}

#[tokio::test]
async fn undo_does_not_restore_a_key_that_a_suspension_has_released() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.create_queue('other'), vtq.send('q', '1', unique_key => 'k', unique_until => 'started')",
    )
    .await;
    s.run("SELECT vtq.move_all('q', 'other', '{}')").await;
    s.run("SELECT vtq.suspend('other', msg_id, read_ct, 'approved') FROM vtq.read('other', '1 min')").await;

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    assert_eq!((s.count("vtq.q").await, s.count("vtq.q WHERE is_key_free").await), (1, 1));
}

#[tokio::test]
async fn undo_of_a_retry_does_not_restore_a_key_that_a_suspension_has_released() {
    for (target, argument) in [("q", "NULL"), ("other", "'other'")] {
        let s = Session::with_queue("{}").await;
        s.run("SELECT vtq.create_queue('other'), vtq.send('q', '1', unique_key => 'k', unique_until => 'started')")
            .await;
        s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q', '1 min')").await;
        s.run(&format!("SELECT vtq.redrive_with('q', '{{}}', to_queue => {argument})")).await;
        s.run(&format!(
            "SELECT vtq.suspend('{target}', msg_id, read_ct, 'go') FROM vtq.read('{target}', '1 min')"
        ))
        .await;

        s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

        assert_eq!(s.count("vtq.q_dlq WHERE unique_until = 'released'").await, 1, "{target}");
    }
}

#[tokio::test]
async fn wait_is_shortened_to_the_deadline() {
    for key in ["", ", group_key => 'k'", ", exclusive_key => 'k'"] {
        let s = waiting(&format!(", expires_at => now() + '1 hour'{key}")).await;

        assert_eq!(s.count("vtq.q WHERE coalesce(arrives_at, ready_at) = expires_at").await, 1, "{key}");
        assert_eq!(s.count("vtq.attempts('q', 1) AS a, vtq.q WHERE a.vt = q.expires_at").await, 1, "{key}");
        signal(&s, "approved").await;
        assert_eq!(resume(&s, "q").await["approved"], "ann");
    }
}

#[tokio::test]
async fn suspended_job_blocks_its_group_and_frees_its_exclusive_slot() {
    for (key, delivered) in [("group_key", vec![]), ("exclusive_key", vec![2])] {
        let s = waiting(&format!(", {key} => 'k'")).await;
        s.run(&format!("SELECT vtq.send('q', '{{}}', {key} => 'k')")).await;

        assert_eq!(s.read(5).await, delivered);
    }
}

#[tokio::test]
async fn invalid_steps_are_rejected_with_the_rule() {
    let s = running(", group_key => 'g'").await;
    let start =
        |child| format!("step_start('q', 1, 1, 'a', '[{{\"queue\": \"q\", \"payload\": 1, {child}}}]')");

    for (call, rule) in [
        ("step_save('q', 1, 1, '')".to_owned(), "has 0 characters, but must have 1 to 200"),
        ("signal('q', 99, NULL)".to_owned(), "the name of a step is null"),
        (
            "signal('q', 1, 'charge')".to_owned(),
            "has the kind checkpoint, so it cannot be used as the kind signal",
        ),
        ("suspend('q', 1, 1, 'a', 'nap')".to_owned(), "kind \"nap\" is not known"),
        ("suspend('q', 1, 1, 'a', 'any')".to_owned(), "the kind any needs the names of other steps"),
        ("suspend('q', 1, 1, 'a', 'children')".to_owned(), "has no children"),
        ("suspend('q', 1, 1, 'a', timeout => '-1 s')".to_owned(), "timeout"),
        ("step_save('q', 1, 1, 'a', to_jsonb(repeat('x', 8388608)))".to_owned(), "but the limit is 8388608"),
        (start("\"group_key\": \"g\""), "child 1 cannot have the group_key \"g\" of its parent"),
        (start("\"unique_key\": \"u\""), "child 1 cannot have a unique_key"),
        (start("\"batch_id\": 1"), "child 1 cannot have a batch_id"),
        (start("\"dely\": 1"), "key \"dely\" of the message is not known"),
    ] {
        let refusal = s.refusal(&format!("SELECT vtq.{call}")).await;
        assert!(refusal.starts_with("22023") && refusal.contains(rule), "{call}: {refusal}");
    }
    s.run("SELECT vtq.step_save('q', 1, 1, n::text) FROM generate_series(2, 1000) AS n").await;
    for call in ["step_save('q', 1, 1, 'a')", "signal('q', 1, 'a')", "suspend('q', 1, 1, 'a')"] {
        assert!(
            s.refusal(&format!("SELECT vtq.{call}")).await.ends_with("the maximum of 1000 steps"),
            "{call}"
        );
    }
}

#[tokio::test]
async fn maintenance_keeps_steps_while_the_message_is_queued_dead_or_restorable() {
    for (statement, step_ct) in [
        ("", 1),
        ("dead_letter('q', 1, 1)", 1),
        ("cancel_all('q', '{}')", 1),
        ("dead_letter('q', 1, 1); SELECT vtq.dlq_purge_all('q', '{}')", 1),
        ("dead_letter('q', 1, 1); SELECT vtq.dlq_purge('q', 1)", 0),
        ("cancel('q', 1)", 0),
        ("ack_one('q', 1, 1)", 0),
        ("drop_queue('q'); SELECT vtq.create_queue('q')", 0),
    ] {
        let s = running("").await;
        if !statement.is_empty() {
            s.run(&format!("SELECT vtq.{statement}")).await;
        }

        assert_eq!(s.value::<Value>("SELECT vtq.maintain('q')").await["errors"], Value::Null);

        assert_eq!(s.count("vtq._step").await, step_ct, "{statement}");
    }
}

#[tokio::test]
async fn maintenance_reaches_the_steps_of_completed_jobs_behind_many_waiting_ones() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT count(*) FROM vtq.send_batch('q', array_fill('1'::jsonb, '{9000}'));
        INSERT INTO vtq._step (queue, msg_id, run, name, kind, state) SELECT 'q', msg_id, 1, 'a', 'signal', 'open' FROM vtq.q;
        DELETE FROM vtq.q WHERE msg_id > 4000",
    )
    .await;

    for step_ct in [9000, 9000, 4000, 4000] {
        assert_eq!(s.value::<Value>("SELECT vtq.maintain('q')").await["errors"], Value::Null);
        assert_eq!(s.count("vtq._step WHERE name = 'a'").await, step_ct);
    }
}

#[tokio::test]
async fn new_message_with_a_used_id_inherits_no_step() {
    let s = running("").await;

    s.run("TRUNCATE vtq.q RESTART IDENTITY").await;

    assert_eq!((s.send().await, resume(&s, "q").await), (1, json!({})));
}

#[tokio::test]
async fn roles_reach_only_the_steps_of_their_queues() {
    let s = parent().await;
    let (hook, child, worker) =
        (Role::create(&s, "hook").await, Role::create(&s, "child").await, Role::create(&s, "worker").await);
    for (role, queue, purposes) in [
        (&hook, "q", "signal"),
        (&child, "kids", "work,batch"),
        (&worker, "q", "work,batch"),
        (&worker, "kids", "send_unique,batch"),
    ] {
        s.run(&format!(
            "SELECT vtq.grant('{queue}', '{}', p) FROM unnest('{{{purposes}}}'::text[]) AS p",
            role.name()
        ))
        .await;
    }
    let become_role = async |role: &Role| s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    become_role(&hook).await;
    assert_eq!(signal(&s, "approved").await, "stored");
    assert_eq!(s.value::<String>("SELECT vtq.signal('q', 9, 'approved')").await, "unknown");
    assert_eq!(s.code("SELECT vtq.signal('kids', 1, 'approved')").await, "42501");
    become_role(&child).await;
    assert_eq!(s.count("vtq._readable_step WHERE queue = 'q'").await, 0);
    complete(&s, "kids").await;
    become_role(&worker).await;
    s.run("SELECT vtq.sweep('q')").await;
    assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]));
    let start = format!("SELECT vtq.step_start('q', 1, 2, 'again', {TWO_CHILDREN})");
    assert_eq!(s.value::<String>(&start).await, "saved");
    s.run("SELECT vtq.ack_one('q', 1, 2)").await;
    assert_eq!(s.value::<Value>("SELECT vtq.maintain('q')").await["errors"], Value::Null);
    assert_eq!(s.count("vtq._readable_step WHERE queue = 'q'").await, 0);

    for role in [hook, child, worker] {
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn batch_that_a_sender_ends_also_ends_the_step_of_its_dead_parent() {
    let s = parent().await;
    let sender = Role::create(&s, "sender").await;
    let grants = "unnest('{q,kids}'::text[]) AS queue, unnest('{send_unique,batch}'::text[]) AS purpose";
    s.run(&format!("SELECT vtq.grant(queue, '{}', purpose) FROM {grants}", sender.name())).await;
    s.run("SELECT vtq.ack_one('kids', msg_id, read_ct) FROM vtq.read('kids', qty => 2)").await;
    s.run("INSERT INTO vtq.q_dlq (msg_id, dead_lettered_at, enqueued_at, read_ct, refunded_ct, priority, headers, message)
        SELECT msg_id, now(), enqueued_at, 1, 1, 0, '{}', message FROM vtq.q; DELETE FROM vtq.q").await;

    s.run(&format!("SET SESSION AUTHORIZATION {}; SELECT vtq.batch_finish()", sender.name())).await;

    sender.drop(&s).await;
    assert_eq!(
        s.row("SELECT state, error FROM vtq.batch_status(1)").await,
        json!({"state": "succeeded", "error": null})
    );
    assert_eq!(s.values::<String>("SELECT state FROM vtq.steps('q', 1)").await, ["done"; 2]);
}

#[tokio::test]
async fn waiting_jobs_add_no_work_to_reads_and_signals() {
    let s = waiting("").await;
    let work = "SELECT vtq.signal('q', 1, 'approved'), (SELECT count(vtq.step_load('q', msg_id, read_ct)) FROM vtq.read('q', qty => 10))";
    let few = buffers(&s, work).await;

    s.run(
        "INSERT INTO vtq.q (ready_at, vt, read_ct, refunded_ct, message) SELECT now() + '1 day', now() + '1 day', 1, 1, '{}' FROM generate_series(1, 100000);
        INSERT INTO vtq._step (queue, msg_id, run, name, kind, state, parked_ct)
        SELECT 'q', msg_id, extract(epoch FROM enqueued_at) * 1000000, 'approved', 'signal', 'open', 1 FROM vtq.q WHERE msg_id > 1",
    )
    .await;
    assert!(s.value::<bool>("SELECT is_waiting FROM vtq.steps('q', 100001)").await);

    let many = buffers(&s, &work.replace("'q', 1,", "'q', 50000,")).await;
    assert!(many < 3 * few, "only the depth of the indexes may grow: {few} buffers, and then {many}");
}
