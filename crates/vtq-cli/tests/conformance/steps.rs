//! Steps. The kind `script` runs the actions in its payload, and returns their values.

use serde_json::{Value, json};

use crate::program::{Language, Process};
use crate::stage::Stage;

async fn send(stage: &Stage, actions: Value) -> i64 {
    let description = json!({
        "queue": "conformance", "kind": "script", "payload": {"actions": actions}, "keep_result": true,
        "max_attempts": 2, "backoff": {"kind": "fixed", "base": 0.1},
    });
    stage.value(&format!("SELECT msg_id FROM vtq.enqueue('{description}')")).await.as_i64().unwrap()
}

async fn result(stage: &Stage, id: i64) -> Value {
    stage.wait_for(&format!("SELECT result FROM vtq.results('conformance', '{{{id}}}')")).await
}

async fn waiting(stage: &Stage, id: i64, name: &str) {
    stage
        .wait_for(&format!(
            "SELECT true FROM vtq.steps('conformance', {id}) WHERE is_waiting AND name = '{name}'"
        ))
        .await;
}

async fn signal(stage: &Stage, id: i64, name: &str) {
    assert_eq!(stage.value(&format!("vtq.signal('conformance', {id}, '{name}', '\"ann\"')")).await, "stored");
}

fn action(verb: &str, name: &str) -> Value {
    json!({"do": verb, "name": name, "seconds": 3600})
}

fn with(mut action: Value, key: &str, value: Value) -> Value {
    action[key] = value;
    action
}

pub(crate) async fn steps_resume_after_a_failure_a_sleep_and_signals(language: Language) {
    let stage = Stage::new(language).await;
    let id = send(
        &stage,
        json!([
            action("step", "charge"),
            action("transaction", "receipt"),
            action("fail_first", ""),
            with(action("sleep", "cool off"), "seconds", json!(0.1)),
            action("wait", "early"),
            // A handler that catches the suspension is still suspended.
            with(action("wait", "approved"), "catch", json!(true)),
            with(action("any", "first"), "among", json!(["a", "b"])),
            action("step", "ship"),
        ]),
    )
    .await;
    signal(&stage, id, "early").await;
    let _worker = stage.work();

    for name in ["approved", "b"] {
        waiting(&stage, id, name).await;
        signal(&stage, id, name).await;
    }

    // The value of a step is the number of the delivery that has saved it.
    assert_eq!(result(&stage, id).await, json!([1, 1, null, null, "ann", "ann", "b", 5]));
    assert_eq!(stage.value("SELECT array_agg(attempt) FROM effect").await, json!([1]));
    stage.wait_for("SELECT true WHERE NOT EXISTS (SELECT FROM vtq._step)").await;
}

pub(crate) async fn steps_wait_without_a_slot_and_survive_a_deployment(language: Language) {
    let stage = Stage::new(language).await;
    let worker = stage.work();
    let mut ids = Vec::new();
    for _ in 0..20 {
        ids.push(
            send(&stage, json!([action("step", "old"), action("step", "kept"), action("wait", "go")])).await,
        );
    }
    for id in &ids {
        waiting(&stage, *id, "go").await;
    }
    drop(worker);

    // New code has removed one step and added another before the rest.
    let deployed = json!({"actions": [action("step", "new"), action("wait", "go"), action("step", "kept")]});
    stage.execute(&format!("UPDATE vtq.conformance SET message = '{deployed}'")).await;
    let _worker = stage.work();

    for id in ids {
        signal(&stage, id, "go").await;
        assert_eq!(result(&stage, id).await, json!([2, "ann", 1]));
    }
}

pub(crate) async fn steps_that_time_out_can_be_caught_or_retried(language: Language) {
    let stage = Stage::new(language).await;
    let brief = with(action("wait", "approved"), "seconds", json!(0.1));
    let caught = send(&stage, json!([with(brief.clone(), "catch", json!(true)), action("wait", "go")])).await;
    let uncaught = send(&stage, json!([action("step", "charge"), brief])).await;
    let _worker = stage.work();

    waiting(&stage, caught, "go").await;
    assert_eq!(stage.value(&format!("vtq.signal('conformance', {caught}, 'approved')")).await, "too_late");
    signal(&stage, caught, "go").await;
    assert_eq!(result(&stage, caught).await, json!(["caught", "ann"]));

    assert_eq!(stage.dead(uncaught).await["error_class"], "StepTimeout");
    signal(&stage, uncaught, "approved").await;
    stage.execute("SELECT vtq.redrive_all('conformance')").await;
    assert_eq!(result(&stage, uncaught).await, json!([1, "ann"]));
}

pub(crate) async fn steps_with_a_failed_child_recover_with_one_retry(language: Language) {
    let stage = Stage::new(language).await;
    let children = json!([[action("step", "a"), action("die_first", ""), action("step", "b")], []]);
    let id = send(&stage, json!([with(action("call", "parts"), "children", children)])).await;
    let _worker = stage.work();

    assert_eq!(stage.dead(id).await["error_class"], "ChildFailed");
    assert_eq!(stage.value("vtq.redrive_all('conformance')").await, 2);

    assert_eq!(result(&stage, id).await, json!([[[1, null, 2], []]]));
    assert_eq!(stage.value("SELECT count(*) FROM vtq.conformance_archive").await, 3);
}

pub(crate) async fn invalid_steps_are_dead_lettered_immediately(language: Language) {
    let stage = Stage::new(language).await;
    let _worker = stage.work();

    for actions in [
        json!([action("nested", "outer")]),
        json!([action("step", "same"), action("step", "same")]),
        json!([action("step", "same"), action("wait", "same")]),
        json!([action("step", "")]),
        json!([with(action("any", "first"), "among", json!(["first"]))]),
        (0..1001).map(|n| action("step", &n.to_string())).collect(),
    ] {
        let letter = stage.dead(send(&stage, actions).await).await;

        assert_eq!(
            (&letter["error_class"], &letter["attempts"]),
            (&json!("InvalidStep"), &json!(1)),
            "{letter}"
        );
    }
}

pub(crate) async fn test_helper_runs_steps_skips_sleeps_and_leaves_waits(language: Language) {
    let stage = Stage::new(language).await;
    let call = with(action("call", "parts"), "children", json!([[action("sleep", "nap")]]));
    let id =
        send(&stage, json!([action("step", "charge"), action("fail_first", ""), call, action("wait", "go")]))
            .await;
    let run_jobs = async || {
        let mut helper = Process::start(language.command(&stage.url).arg("inline"));
        assert!(helper.exit().await.success());
    };

    run_jobs().await;
    waiting(&stage, id, "go").await;
    signal(&stage, id, "go").await;
    run_jobs().await;

    assert_eq!(result(&stage, id).await, json!([1, null, [[null]], "ann"]));
}
