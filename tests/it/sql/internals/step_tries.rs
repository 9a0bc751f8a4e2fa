//! Steps with attempts, and what operators see of failed steps and do with them.

use serde_json::{Value, json};

use crate::sql::promises::steps::{TWO_CHILDREN, complete, parent, resume, running};
use crate::sql::promises::steps_after_failure::{fail, request, undo};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Fails a try of the step `ship`, which has three attempts, and suspends each running job for its backoff.
async fn fail_try(s: &Session, number: i32, backoff: Value) {
    let report = json!({
        "number": number, "attempts": 3, "backoff": backoff, "outcome": "retry", "failure": {"class": "Down", "message": "no route"},
    });
    s.run(&format!(
        "SELECT vtq._answer_steps('q', ARRAY[msg_id], ARRAY[read_ct], NULL, '{{tried}}', '{{ship}}', ARRAY['{report}']) FROM vtq.q;
        SELECT vtq._suspend_many('q', jsonb_agg(jsonb_build_object(
            'verb', 'suspend', 'kind', 'failure', 'step', 'ship', 'msg_id', msg_id, 'read_ct', read_ct
        )), NULL) FROM vtq.q"
    ))
    .await;
}

async fn findings(s: &Session) -> Vec<String> {
    s.values("SELECT code FROM vtq._doctor_steps('q')").await
}

#[tokio::test]
async fn backoff_of_a_step_extends_that_of_its_job_and_ends_on_request() {
    const HOURS: &str = "SELECT round(extract(epoch FROM vt - now()) / 3600)::integer FROM vtq.q";
    let s = running(r#", policy => '{"backoff": {"base": 3600, "max": 86400, "jitter": "none"}}'"#).await;
    let begin = |backoff: &str| json!({"type": "try", "name": "ship", "value": format!(r#"{{"backoff": {backoff}}}"#)});
    assert_eq!(request(&s, begin(r#"{"kind": "soon"}"#)).await["error"]["class"], "rejected");

    fail_try(&s, 1, Value::Null).await;
    assert_eq!(s.value::<i32>(HOURS).await, 1);
    s.run("SELECT vtq.run_now_all('q', '{}')").await;

    // A worker of an earlier release sees no unfinished step, and calls its function.
    assert_eq!(resume(&s, "q").await, json!({"charge": 7}));
    let step = &request(&s, begin("null")).await["steps"]["ship"];
    assert_eq!((&step["state"], &step["due_at"]), (&json!("open"), &Value::Null));
    fail_try(&s, 2, json!({"base": 7200})).await;
    assert_eq!(s.value::<i32>(HOURS).await, 4);
    assert_eq!(s.value::<i32>("SELECT read_ct - refunded_ct FROM vtq.q").await, 0);
}

#[tokio::test]
async fn failed_tries_show_in_explain_the_history_and_health() {
    let s = running("").await;
    s.run("SELECT vtq.send_batch('q', '{2,3,4,5}'); SELECT vtq.read('q', '1 min', 4)").await;

    fail_try(&s, 1, json!({"base": 250})).await;

    let step: Value = s.value("SELECT vtq.explain('q', 1) -> 'waits_for'").await;
    assert_eq!(
        json!([step["failed_tries"], step["attempts"], step["error"]]),
        json!([1, 3, "try 1 of 3 failed: Down: no route"])
    );
    let history =
        "SELECT concat_ws(' | ', outcome, reason, error_class, error_message) FROM vtq.attempts('q', 1)";
    assert_eq!(
        s.value::<String>(history).await,
        r#"deferred | step "ship" failed on try 1 of 3 | Down | no route"#
    );
    assert_eq!(
        s.value::<String>("SELECT state || ' ' || last_error FROM vtq.health('q')").await,
        "failing Down: no route"
    );
    assert_eq!(s.value::<String>("SELECT outcome FROM vtq._retry_outcomes('q', '{1}')").await, "failed");
    assert_eq!(findings(&s).await, [""; 0]);
}

#[tokio::test]
async fn reopened_children_complete_their_parent_unless_the_retry_is_undone() {
    const REOPEN: &str = r#"SELECT vtq.redrive_reopening('q', '{"msg_id": 1}', 'lab*')"#;
    let s = parent().await;
    s.run("SELECT vtq.dead_letter('kids', msg_id, read_ct) FROM vtq.read('kids')").await;
    complete(&s, "kids").await;
    resume(&s, "q").await;
    let failures = &request(&s, json!({"type": "load"})).await["steps"]["labels"]["failures"];
    request(
        &s,
        json!({"type": "fail", "name": "labels", "value": json!({"failures": failures}).to_string()}),
    )
    .await;
    fail(&s, "mail").await;
    s.run("SELECT vtq.step_save('q', 1, 2, 'alert'); SELECT vtq.step_give_up('q', 1, 2, 'labels'), vtq.redrive_all('kids')").await;
    let before = s.rows("SELECT * FROM vtq.steps('q', 1)").await;
    for pattern in ["charge", "l_bels", "%"] {
        assert_eq!(s.code(&REOPEN.replace("lab*", pattern)).await, "22023");
    }

    s.run(&REOPEN.replace("lab*", "*")).await;
    undo(&s).await;
    assert_eq!(s.rows("SELECT * FROM vtq.steps('q', 1)").await, before);

    complete(&s, "kids").await;
    s.run(REOPEN).await;
    assert_eq!(
        resume(&s, "q").await,
        json!({"charge": 7, "labels": [10, 20], "mail": "failed", "alert": null})
    );
}

#[tokio::test]
async fn role_that_may_start_children_may_cancel_them_after_their_timeout() {
    let s = running("").await;
    let role = Role::create(&s, "parent").await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'work'), vtq.grant('kids', '{0}', 'batch'), vtq.grant('kids', '{0}', 'send_unique');
        SET SESSION AUTHORIZATION {0}; SELECT vtq.step_start('q', 1, 1, 'labels', {TWO_CHILDREN})",
        role.name()
    ))
    .await;
    let cancel = json!({"type": "cancel", "name": "labels"});
    request(&s, cancel.clone()).await;
    assert_eq!(s.count("vtq.kids").await, 2);
    s.run("SELECT vtq.suspend('q', 1, 1, 'labels', 'children', '0')").await;
    resume(&s, "q").await;

    for _ in 0..2 {
        assert_eq!(request(&s, cancel.clone()).await["error"], Value::Null);
    }

    assert_eq!(s.count("vtq.kids").await, 0);
    s.run("DROP TABLE lease").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn result_of_a_child_stays_when_another_message_gets_its_id() {
    const REUSE: &str = "ALTER SEQUENCE vtq._kids_seq RESTART";
    for stranger in [
        "SELECT vtq.dead_letter('other', 1, 1); SELECT vtq.dlq_import('kids', ARRAY(SELECT letter FROM vtq.dlq_export('other')))",
        &format!(
            "{REUSE}; SELECT vtq.release('other', '{{1}}', '{{1}}'); SELECT vtq.move_all('other', 'kids', '{{}}')"
        ),
        &format!(
            r#"{REUSE}; SELECT vtq.step_start('other', 1, 1, 'own', '[{{"queue": "kids", "payload": 3}}]')"#
        ),
    ] {
        let s = parent().await;
        s.run(
            r#"SELECT vtq.set_queue('kids', '{"on_ack": "delete"}'), vtq.send('other', '3');
            SELECT vtq.ack_with_result('kids', msg_id, read_ct, '10') FROM vtq.read('kids');
            SELECT vtq.step_save('other', msg_id, read_ct, 'a') FROM vtq.read('other')"#,
        )
        .await;

        s.run(stranger).await;
        complete(&s, "kids").await;

        assert_eq!(resume(&s, "q").await["labels"], json!([10, 20]), "{stranger}");
    }
}

#[tokio::test]
async fn doctor_reports_a_job_that_only_replays_a_failure() {
    let s = running("").await;
    fail(&s, "poll").await;
    s.run("SELECT vtq.defer('q', 1, 1, '0')").await;
    assert_eq!(findings(&s).await, [""; 0]);

    s.run("SELECT vtq.defer('q', msg_id, read_ct, '0') FROM vtq.read('q')").await;
    assert_eq!(findings(&s).await, ["step.saved_failure"]);

    s.run("SELECT vtq.step_save('q', msg_id, read_ct, 'poll'), vtq.defer('q', msg_id, read_ct, '0') FROM vtq.read('q')").await;
    assert_eq!(findings(&s).await, [""; 0]);
}

#[tokio::test]
async fn compensated_failure_that_is_reopened_and_fails_again_stays_after_a_plain_retry() {
    let s = running("").await;
    let report = r#"{"number": 1, "attempts": 1, "outcome": "retry", "failure": {}}"#;
    let tried = json!({"type": "tried", "name": "ship", "value": report});
    request(&s, tried.clone()).await;
    request(&s, json!({"type": "fail", "name": "ship", "value": r#"{"is_passed": true}"#})).await;
    s.run("SELECT vtq.dead_letter('q', 1, 1); SELECT vtq.redrive_reopening('q', '{}', 'ship')").await;
    assert_eq!(resume(&s, "q").await, json!({"charge": 7}));

    request(&s, tried).await;
    s.run("SELECT vtq.dead_letter('q', 1, 2); SELECT vtq.redrive('q', 1)").await;

    assert_eq!(resume(&s, "q").await["ship"], "failed");
    assert_eq!(s.value::<Value>("SELECT vtq.explain('q', 1) #> '{steps,1,stays_after_retry}'").await, true);
}
