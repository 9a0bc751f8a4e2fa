//! Runs the cases of `tests/steps/` on each store of steps.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::interpreter::{self, list, text};
use crate::program::{Language, Process};
use crate::stage::Stage;

const FILES: [&str; 2] = [
    include_str!("../../../../tests/steps/released.json"),
    include_str!("../../../../tests/steps/options.json"),
];

/// Returns the cases, each with an empty log in `folder`.
fn cases(folder: &TempDir) -> Vec<Value> {
    let all = FILES.into_iter().flat_map(|file| serde_json::from_str::<Vec<Value>>(file).unwrap());
    all.enumerate().map(|(number, case)| with_log(case, folder, &number.to_string())).collect()
}

pub(crate) fn with_log(mut case: Value, folder: &TempDir, name: &str) -> Value {
    case["log"] = json!(folder.path().join(name));
    fs::write(text(&case["log"]), "").unwrap();
    case
}

pub(crate) async fn send(stage: &Stage, case: &Value) -> i64 {
    let description = json!({
        "queue": "conformance", "kind": "program", "payload": {"body": case["body"], "log": case["log"]},
        "keep_result": true, "max_attempts": case["max_attempts"], "backoff": {"kind": "fixed", "base": 0.05},
    });
    let id = stage.value(&format!("SELECT msg_id FROM vtq.enqueue('{description}')")).await.as_i64().unwrap();
    for name in list(&case["signals"]).map(text) {
        stage.execute(&format!("SELECT vtq.signal('conformance', {id}, '{name}')")).await;
    }
    id
}

/// Waits until a job is done or dead.
pub(crate) async fn ending(stage: &Stage, id: i64) -> Value {
    let sql = format!(
        "SELECT jsonb_build_object('trace', result) FROM vtq.results('conformance', '{{{id}}}') WHERE state = 'done'
        UNION ALL
        SELECT jsonb_build_object('error', headers #> '{{vtq_dead_letter,error_class}}') FROM vtq.conformance_dlq WHERE msg_id = {id}"
    );
    stage.wait_for(&sql).await
}

/// Checks the end of a case, and how often its functions were called. `spare_ct` further calls are allowed.
pub(crate) fn check(case: &Value, expected: &Value, ending: &Value, spare_ct: usize) {
    let log = fs::read_to_string(text(&case["log"])).unwrap();
    assert_eq!(
        (&ending["trace"], &ending["error"]),
        (&expected["trace"], &expected["error"]),
        "{case}\n{log}"
    );
    let mut extra_ct = 0;
    for (name, count) in expected["calls"].as_object().unwrap() {
        let calls = log.lines().filter(|line| line == name).count();
        let extra = calls.checked_sub(count.as_u64().unwrap().try_into().unwrap());
        extra_ct += extra.unwrap_or_else(|| panic!("{name} has too few calls: {case}\n{log}"));
    }
    assert!(extra_ct <= spare_ct, "too many calls: {case}\n{log}");
}

/// `work` must let the queued jobs end.
async fn run_in_database<T>(stage: &Stage, work: impl AsyncFn() -> T) {
    let folder = TempDir::new().unwrap();
    let mut sent = Vec::new();
    for case in cases(&folder) {
        sent.push((send(stage, &case).await, case));
    }
    let worker = work().await;
    for (id, case) in &sent {
        check(case, case, &ending(stage, *id).await, 0);
    }

    sent.retain(|(_, case)| case.get("retry").is_some());
    for (id, case) in &sent {
        let retry = match case["retry"]["reopen"].as_str() {
            Some(pattern) => {
                format!(r#"SELECT vtq.redrive_reopening('conformance', '{{"msg_id": {id}}}', '{pattern}')"#)
            }
            None => format!("SELECT vtq.redrive('conformance', {id})"),
        };
        stage.execute(&retry).await;
    }
    let _workers = (worker, work().await);
    for (id, case) in &sent {
        check(case, &case["retry"], &ending(stage, *id).await, 0);
    }
}

pub(crate) async fn run_in_transaction(language: Language, stage: &Stage) {
    let mut helper = Process::start(language.command(&stage.url).arg("inline"));
    assert!(helper.exit().await.success());
}

pub(crate) async fn check_in_memory(language: Language, folder: &TempDir, cases: &[Value]) {
    let mut endings = Vec::new();
    if language == Language::Rust {
        for case in cases {
            endings.push(interpreter::run_in_memory(case).await);
        }
    } else {
        let file = folder.path().join("cases.json");
        fs::write(&file, json!(cases).to_string()).unwrap();
        let mut helper = Process::start(language.command("").arg("memory").arg(file));
        assert!(helper.exit().await.success());
        let ending = |line| serde_json::from_str::<Value>(line).unwrap().get("ending").cloned();
        let output = helper.stdout();
        endings.extend(output.lines().filter_map(ending));
    }
    assert_eq!(endings.len(), cases.len());
    for (case, ending) in cases.iter().zip(&endings) {
        check(case, case, ending, 0);
    }
}

pub(crate) async fn step_cases_pass_on_a_worker(language: Language) {
    let stage = Stage::new(language).await;
    run_in_database(&stage, async || stage.work()).await;
}

pub(crate) async fn step_cases_pass_in_a_transaction(language: Language) {
    let stage = Stage::new(language).await;
    run_in_database(&stage, async || run_in_transaction(language, &stage).await).await;
}

pub(crate) async fn step_cases_pass_in_memory(language: Language) {
    let folder = TempDir::new().unwrap();
    check_in_memory(language, &folder, &cases(&folder)).await;
}
