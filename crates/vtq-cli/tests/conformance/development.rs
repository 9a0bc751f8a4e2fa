//! What the packages offer during development: the helper that runs jobs in a test's transaction, and `--reload`.

use std::fs;

use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};
use vtq_tests::wait_until;

use crate::program::{self, LIMIT, Language, Process};
use crate::stage::Stage;

/// Everything that the database has recorded about the jobs, without times and worker names.
const OUTCOMES: &str = "SELECT jsonb_build_object(
    'queued', (SELECT count(*) FROM vtq.conformance),
    'done', (SELECT jsonb_agg(jsonb_build_array(msg_id, read_ct, headers) ORDER BY msg_id) FROM vtq.conformance_archive),
    'dead', (
        SELECT jsonb_agg(jsonb_build_array(msg_id, b -> 'reason', b -> 'attempts', b -> 'error_class') ORDER BY msg_id)
        FROM vtq.conformance_dlq, LATERAL (SELECT headers -> 'vtq_dead_letter') AS d (b)
    ),
    'attempts', (
        SELECT jsonb_agg(jsonb_build_array(msg_id, read_ct, outcome, error_class, error_code, error_message) ORDER BY msg_id, read_ct)
        FROM vtq.conformance_attempts
    ),
    'results', (SELECT jsonb_agg(jsonb_build_array(msg_id, state, result)) FROM vtq.results('conformance', '{7,8}')),
    'batch', (SELECT jsonb_build_array(state, succeeded, dead) FROM vtq.batch_status(1))
)";

async fn stage_with_every_outcome(language: Language) -> Stage {
    let stage = Stage::new(language).await;
    let messages = json!([
        {"kind": "flaky", "payload": {"failures": 2}, "max_attempts": 3, "group_key": "g"},
        {"kind": "flaky", "payload": {"failures": 9}, "max_attempts": 2, "group_key": "g", "batch_id": 1},
        {"kind": "later", "batch_id": 1},
        {"kind": "echo", "delay": "1h"},
        {"kind": "echo", "headers": {"expired": true}},
        {"kind": "slow", "payload": {"until": "/nonexistent"}, "timeout": 0.5, "max_attempts": 1},
        {"kind": "reply", "payload": {"value": [1.5, null]}, "keep_result": true},
        {"kind": "permanent", "keep_result": true},
        {"kind": "echo", "payload": 7, "max_attempts": 1},
        {"kind": "defer", "headers": {"expiring": true}},
    ]);
    let defaults = json!({"queue": "conformance", "payload": {}});
    stage
        .execute(&format!(
            r#"SELECT vtq.batch_create(on_end => '{defaults}'::jsonb || '{{"kind": "echo"}}');
            SELECT vtq.enqueue('{messages}', '{defaults}');
            SELECT vtq.batch_seal(1);
            UPDATE vtq.conformance SET expires_at = now() - interval '1 min' WHERE headers ? 'expired';
            UPDATE vtq.conformance SET expires_at = now() + interval '30 min' WHERE headers ? 'expiring'"#
        ))
        .await;
    stage
}

pub(crate) async fn test_helper_gives_the_same_outcomes_as_a_worker(language: Language) {
    let (real, inline) = (stage_with_every_outcome(language).await, stage_with_every_outcome(language).await);
    let worker = real.work();
    let is_drained = "SELECT CASE WHEN r.due = 0 AND NOT EXISTS (SELECT FROM vtq.conformance) THEN true END
        FROM vtq.run_now_all('conformance', '{}') AS r";
    real.wait_for(is_drained).await;
    // The follow-up
    real.done(11).await;

    // The helper must not need the engine.
    let mut helper =
        Process::start(language.command(&inline.url).arg("inline").env("VTQ_BINARY", "/nonexistent"));

    assert!(helper.exit().await.success());
    let expected = real.value(OUTCOMES).await;
    assert_eq!(inline.value(OUTCOMES).await, expected);
    let reasons: Vec<&Value> = expected["dead"].as_array().unwrap().iter().map(|letter| &letter[1]).collect();
    for reason in ["attempts_exhausted", "expired", "permanent_failure"] {
        assert!(reasons.contains(&&json!(reason)), "{expected}");
    }
    for id in 1..=4 {
        assert_eq!(helper.attempts("started", id), worker.attempts("started", id), "message {id}");
    }
}

pub(crate) async fn reload_runs_new_code_and_uses_no_attempt(language: Language) {
    let stage = Stage::new(language).await;
    let (mut command, module, import) = language.reloading_command(&stage.url, &stage.path(""));
    let added = match language {
        Language::Python => "@app.job(queue='added')\ndef added(): ...",
        _ => "app.job('added', { queue: 'added' }, () => {});",
    };
    fs::write(&module, &import).unwrap();
    let waiting = stage.send_unfinished("wait").await;
    let mut worker = Process::start(&mut command);
    let first = worker.wait_for("started", waiting).await;
    let blocking = stage.send_unfinished("block").await;
    worker.wait_for("started", blocking).await;

    fs::write(&module, "this is not valid (").unwrap();
    wait_until(LIMIT, "the failed start", async || worker.stderr().contains("waiting for a source file"))
        .await;
    stage.let_finish();
    fs::write(&module, format!("{import}\n{added}\n")).unwrap();

    stage.wait_for("SELECT vtq.send('added', '{}') WHERE to_regclass('vtq.added') IS NOT NULL").await;
    stage.wait_for("SELECT msg_id FROM vtq.added_archive").await;
    for id in [waiting, blocking] {
        stage.done(id).await;
        let attempts = worker.attempts("started", id);
        assert!(attempts.len() > 1 && attempts.iter().all(|attempt| *attempt == 1), "{attempts:?}");
    }
    let last = worker.wait_for("finished", waiting).await;
    assert_ne!(last["pid"], first["pid"]);
    kill(worker.pid(), Signal::SIGTERM).unwrap();
    assert!(worker.exit().await.success());
    program::wait_for_exit(nix::unistd::Pid::from_raw(serde_json::from_value(last["pid"].clone()).unwrap()))
        .await;
}
