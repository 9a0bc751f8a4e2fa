//! Handlers that never return or that crash their process, among good jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::time::sleep;
use vtq_tests::wait_until;

use crate::program::{Language, Process, is_running};
use crate::stage::Stage;

const GOOD_JOBS: usize = 1000;
const MAX_ATTEMPTS: usize = 3;
/// The positions of the bad jobs. The first has an exclusive key, as has every tenth job.
const BAD_POSITIONS: [usize; 2] = [300, 605];
const LIMIT: Duration = Duration::from_secs(240);

pub(crate) async fn handler_that_sleeps_forever_harms_no_other_job(language: Language) {
    run_among_good_jobs(language, "sleep_forever").await;
}

pub(crate) async fn handler_that_spins_forever_harms_no_other_job(language: Language) {
    run_among_good_jobs(language, "spin_forever").await;
}

pub(crate) async fn handler_that_crashes_its_process_harms_no_other_job(language: Language) {
    run_among_good_jobs(language, "crash").await;
}

/// Neither handler reacts to its cancellation, so its process has to be replaced.
pub(crate) async fn interrupted_handler_that_hangs_is_stopped_and_runs_again(language: Language) {
    let stage = Stage::new(language).await;
    stage.shorten_leases().await;
    let mut worker = stage.start();
    for kind in ["sleep_forever", "spin_forever"] {
        let send = r#"SELECT vtq.send('conformance', $1, $2, max_attempts => 1, policy => '{"timeout": 3600}', exclusive_key => 'k')"#;
        let (payload, headers) = (json!({"key_file": stage.path("key")}), json!({"vtq_kind": kind}));
        let id: i64 = stage.client.query_one(send, &[&payload, &headers]).await.unwrap().get(0);
        let starts = || worker.events("started", id);
        let pid = |start: &Value| Pid::from_raw(start["pid"].as_i64().unwrap() as i32);
        wait_until(LIMIT, "the first run", async || starts().len() == 1).await;

        assert_eq!(stage.value(&format!("SELECT vtq.interrupt('conformance', {id})::int::bigint")).await, 1);

        wait_until(LIMIT, "the second run", async || starts().len() == 2).await;
        assert!(!is_running(pid(&starts()[0])) && starts()[1]["attempt"] == 1, "{:?}", starts());
        assert!(worker.events("overlap", id).is_empty());
        // Crashes end the message once it runs in isolation.
        let is_dead = format!("SELECT count(*) FROM vtq.conformance_dlq WHERE msg_id = {id}");
        wait_until(LIMIT, "the dead letter", async || {
            let _ = kill(pid(starts().last().unwrap()), Signal::SIGKILL);
            stage.value(&is_dead).await == 1
        })
        .await;
    }
    stop(&mut worker).await;
}

/// Such a worker cannot even handle a signal.
pub(crate) async fn worker_whose_event_loop_stays_blocked_exits(language: Language) {
    let stage = Stage::new(language).await;
    let send = r#"SELECT vtq.send('conformance', $1, '{"vtq_kind": "block"}', max_attempts => 1, policy => '{"timeout": 0.1}')"#;
    stage.client.execute(send, &[&json!({"until": stage.path("never")})]).await.unwrap();

    let mut worker = stage.work_in_process();

    assert!(!worker.exit().await.success());
    assert!(worker.stderr().contains("the event loop has been blocked"));
    assert_eq!(stage.dead(1).await["error_class"], "timed_out");
}

async fn run_among_good_jobs(language: Language, kind: &str) {
    let stage = Stage::new(language).await;
    stage.shorten_leases().await;
    let bad = fill(&stage, kind).await;

    let workers = drain(&stage, language).await;

    let lines: Vec<Value> = workers.iter().flat_map(Process::lines).collect();
    let of = |event: &'static str| lines.iter().filter(move |line| line["event"] == event);
    assert_eq!(of("overlap").collect::<Vec<_>>(), [] as [&Value; 0]);
    assert_eq!(stage.value("SELECT count(*) FROM vtq.conformance_archive").await, GOOD_JOBS);
    // A Rust worker has no handler processes, so its crash can use one attempt of every running job.
    let allowed = if language == Language::Rust && kind == "crash" { 2 } else { 1 };
    let attempt = |line: &Value| line["attempt"].as_i64().unwrap();
    let charged = of("started").filter(|line| line["kind"] == "good" && attempt(line) > allowed);
    assert_eq!(charged.collect::<Vec<_>>(), [] as [&Value; 0]);
    for id in bad {
        let starts: usize = workers.iter().map(|worker| worker.events("started", id).len()).sum();
        // A failure uses no attempt if it could be another job's fault: in a shared process, and in a used extra one.
        let uncharged = match kind {
            _ if language == Language::Rust => 0,
            "crash" => 3,
            "spin_forever" => 2,
            _ => 0,
        };
        assert!(
            (MAX_ATTEMPTS..=MAX_ATTEMPTS + uncharged).contains(&starts),
            "message {id}: {}",
            stage.dead(id).await
        );
    }
    let pids: BTreeSet<i64> = of("started").map(|line| line["pid"].as_i64().unwrap()).collect();
    assert!(pids.len() > 1);
    assert_eq!(pids.into_iter().find(|pid| is_running(Pid::from_raw(*pid as i32))), None);
}

/// Returns the IDs of the bad jobs.
async fn fill(stage: &Stage, bad_kind: &str) -> Vec<i64> {
    let key_file = stage.path("key");
    let send =
        "SELECT vtq.send('conformance', $1, $2, max_attempts => $3, policy => $4, exclusive_key => $5)";
    let policy = json!({"timeout": 0.5, "backoff": {"kind": "fixed", "base": 0.1}});
    let mut bad = Vec::new();
    for position in 0..GOOD_JOBS + BAD_POSITIONS.len() {
        let (is_bad, key) = (BAD_POSITIONS.contains(&position), (position % 10 == 0).then_some("shared"));
        let payload = json!({"key_file": key.and(Some(&key_file))});
        let headers = json!({"vtq_kind": if is_bad { bad_kind } else { "good" }});
        let (max_attempts, policy) = is_bad.then_some((MAX_ATTEMPTS as i32, &policy)).unzip();
        let sent = stage.client.query_one(send, &[&payload, &headers, &max_attempts, &policy, &key]).await;
        bad.extend(is_bad.then_some(sent.unwrap().get::<_, i64>(0)));
    }
    bad
}

/// Runs workers until the queue is empty, and returns them after they have exited.
///
/// The command of a package must survive. A Rust worker cannot replace its process, so it is restarted when it has exited
/// or reports a stuck handler.
async fn drain(stage: &Stage, language: Language) -> Vec<Process> {
    let mut workers = vec![stage.start()];
    wait_until(LIMIT, "an empty queue", async || {
        sleep(Duration::from_millis(200)).await;
        let worker = workers.last_mut().unwrap();
        if language == Language::Rust {
            let stuck = "SELECT count(*) FROM vtq.stuck_handlers() JOIN vtq.workers() USING (worker_id)";
            if stage.value(&format!("{stuck} WHERE pid = {}", worker.pid())).await != 0 {
                stop(worker).await;
            }
            if worker.status().is_some() {
                workers.push(stage.start());
            }
        } else {
            assert_eq!(worker.status(), None);
        }
        stage.value("SELECT count(*) FROM vtq.conformance").await == 0
    })
    .await;
    stop(workers.last_mut().unwrap()).await;
    workers
}

async fn stop(worker: &mut Process) {
    kill(worker.pid(), Signal::SIGTERM).unwrap();
    worker.exit().await;
}
