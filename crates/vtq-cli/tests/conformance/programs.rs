//! A property test of whole handlers. The kind `program` interprets a generated program, and returns its trace.
//!
//! A step with `fails` fails only in its first call, so a failure that vtq forgets changes the trace. Each call of a step's
//! function is appended to the file `log`. A `disturb` node fails the attempt, interrupts it, crashes the process or stops the
//! worker, once.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use vtq::testing::Delivery;

use crate::program::{Language, Process};
use crate::rust;
use crate::stage::Stage;

const SEEDS: u64 = 16;
/// Each crash or shutdown restarts a process, so only the first seeds have them.
const CRASHING_SEEDS: u64 = 2;

/// Writes a program, together with what it must do.
struct Writer {
    rng: StdRng,
    /// The disturbances have their own generator, so that they do not change the rest of the program.
    chance: StdRng,
    disturbances: &'static [&'static str],
    /// Rust's test helper cannot make a child fail.
    may_children_fail: bool,
    name_ct: usize,
    trace: Vec<String>,
    signals: Vec<String>,
    timeouts: Vec<String>,
    calls: Vec<String>,
    /// The steps whose function must run exactly once.
    saved: BTreeSet<String>,
}

impl Writer {
    fn new(seed: u64, disturbances: &'static [&'static str]) -> Self {
        let (rng, chance) = (StdRng::seed_from_u64(seed), StdRng::seed_from_u64(!seed));
        let (name_ct, trace, signals, timeouts, calls, saved) = Default::default();
        Self {
            rng,
            chance,
            disturbances,
            may_children_fail: true,
            name_ct,
            trace,
            signals,
            timeouts,
            calls,
            saved,
        }
    }

    fn name(&mut self, prefix: &str) -> String {
        self.name_ct += 1;
        format!("{prefix}{}", self.name_ct)
    }

    /// Returns the nodes, and the error that ends them. A block that catches an error begins with a new step, because an
    /// error is final only after that.
    fn block(&mut self, depth: u32, may_fail: bool, mut is_fresh: bool) -> (Vec<Value>, Option<String>) {
        let mut nodes = Vec::new();
        for _ in 0..self.rng.random_range(2..5) {
            let fails = may_fail && self.rng.random_bool(0.4);
            let verbs = ["step", "sleep", "step", "wait", "call", "try", "try", "try"];
            let verb = verbs[self.rng.random_range(
                0..if is_fresh {
                    2
                } else if depth < 2 {
                    8
                } else {
                    5
                },
            )];
            let marker = self.name("disturb");
            if !is_fresh && !self.disturbances.is_empty() && self.chance.random_bool(0.4) {
                let how = self.disturbances[self.chance.random_range(0..self.disturbances.len())];
                // An interruption cuts the next step. If that one failed, its repetition would rightly take another branch.
                if how != "interrupt" || verb == "step" && !fails {
                    nodes.push(json!({"do": "disturb", "name": marker, "how": how}));
                }
            }
            let name = self.name(verb);
            let mut node = json!({"do": verb, "name": name, "fails": fails});
            let error = match verb {
                "step" => {
                    self.saved.insert(name.clone());
                    fails.then(|| format!("failed.{name}"))
                }
                "wait" => {
                    if fails { &mut self.timeouts } else { &mut self.signals }.push(name.clone());
                    fails.then(|| "StepTimeout".to_owned())
                }
                "call" => {
                    let fails = fails && self.may_children_fail;
                    self.calls.push(name.clone());
                    let last =
                        json!({"do": if fails { "die_first" } else { "step" }, "name": "work", "seconds": 0});
                    node["children"] = json!([[], [last]]);
                    fails.then(|| "ChildFailed".to_owned())
                }
                "try" => self.try_block(&mut node, depth, may_fail),
                _ => None,
            };
            nodes.push(node);
            if error.is_some() {
                return (nodes, error);
            }
            self.trace.push(name);
            is_fresh = false;
        }
        (nodes, None)
    }

    fn try_block(&mut self, node: &mut Value, depth: u32, may_fail: bool) -> Option<String> {
        let (body, error) = self.block(depth + 1, true, false);
        (node["body"], node["except"]) = (json!(body), json!([]));
        self.trace.push(error?);
        let (except, error) = self.block(depth + 1, may_fail, true);
        node["except"] = json!(except);
        error
    }
}

struct Sent {
    seed: u64,
    id: i64,
    log: PathBuf,
    body: Value,
    writer: Writer,
}

async fn send(stage: &Stage, seed: u64, disturbances: &'static [&'static str]) -> Sent {
    let mut writer = Writer::new(seed, disturbances);
    let body = json!(writer.block(0, false, false).0);
    let log = stage.path(&format!("{seed}-{}", disturbances.join("-")));
    fs::write(&log, "").unwrap();
    let description = json!({
        "queue": "conformance", "kind": "program", "payload": {"body": body, "log": log}, "keep_result": true,
        "max_attempts": 100, "backoff": {"kind": "fixed", "base": 0.01},
    });
    let id = stage.value(&format!("SELECT msg_id FROM vtq.enqueue('{description}')")).await.as_i64().unwrap();
    for name in &writer.signals {
        stage.execute(&format!("SELECT vtq.signal('conformance', {id}, '{name}')")).await;
    }
    Sent { seed, id, log, body, writer }
}

async fn check(stage: &Stage, programs: Vec<Sent>) {
    let traces = || programs.iter().flat_map(|sent| &sent.writer.trace);
    for error in ["failed.", "StepTimeout", "ChildFailed"] {
        assert!(traces().any(|entry| entry.starts_with(error)), "no program catches {error}");
    }
    for Sent { seed, id, log, body, writer } in programs {
        let ended =
            format!("SELECT r FROM vtq.results('conformance', '{{{id}}}') AS r WHERE state <> 'pending'");
        let ended = stage.wait_for(&ended).await;
        assert_eq!(ended["result"], json!(writer.trace), "seed {seed}: {ended} {body}");

        check_calls(seed, &log, &body, &writer);
    }
}

/// Only a step that an interruption has cut may run twice.
fn check_calls(seed: u64, log: &Path, body: &Value, writer: &Writer) {
    let log = fs::read_to_string(log).unwrap();
    let calls: Vec<&str> = log.lines().filter(|line| line.starts_with("step")).collect();
    let cut_ct = body.to_string().matches("interrupt").count();
    let distinct: BTreeSet<String> = calls.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(distinct, writer.saved, "seed {seed}: {body}");
    assert!(calls.len() <= distinct.len() + cut_ct, "seed {seed}: {calls:?} {body}");
}

pub(crate) async fn disturbed_programs_take_the_same_branches(language: Language) {
    let stage = Stage::new(language).await;
    let mut programs = Vec::new();
    // These run alone, because a crash also cuts the steps of the other jobs in its process.
    for (seed, how) in (0..CRASHING_SEEDS).flat_map(|seed| [(seed, &["crash"]), (seed, &["shutdown"])]) {
        let sent = send(&stage, seed, how).await;
        loop {
            let mut worker = stage.work();
            tokio::select! {
                _ = stage.done(sent.id) => break,
                _ = worker.exit() => {}
            }
            drop(worker);
            stage.execute("SELECT vtq.fail('conformance', msg_id, read_ct) FROM vtq.conformance").await;
        }
        programs.push(sent);
    }
    for how in ["crash", "shutdown"] {
        assert!(programs.iter().any(|sent| sent.body.to_string().contains(how)), "no program has a {how}");
    }
    for seed in 0..SEEDS {
        programs.push(send(&stage, seed, &[]).await);
        programs.push(send(&stage, seed, &["fail", "interrupt"]).await);
    }
    let _worker = stage.work();

    check(&stage, programs).await;
}

pub(crate) async fn test_helper_takes_the_same_branches(language: Language) {
    if language == Language::Rust {
        return replay_without_a_database().await;
    }
    let stage = Stage::new(language).await;
    let mut programs = Vec::new();
    for seed in 0..SEEDS {
        programs.push(send(&stage, seed, &["fail"]).await);
    }

    let mut helper = Process::start(language.command(&stage.url).arg("inline"));
    assert!(helper.exit().await.success());

    check(&stage, programs).await;
}

async fn replay_without_a_database() {
    for seed in 0..SEEDS {
        let mut writer = Writer { may_children_fail: false, ..Writer::new(seed, &["fail"]) };
        let (body, log) = (json!(writer.block(0, false, false).0), NamedTempFile::new().unwrap());
        let payload = json!({"body": body, "log": log.path()});
        let mut delivery = writer.signals.iter().fold(Delivery::of(&()), |given, name| given.step(name, &()));
        delivery = writer.timeouts.iter().fold(delivery, |given, name| given.timed_out(name));
        delivery = writer.calls.iter().fold(delivery, |given, name| given.step(name, &[(), ()]));

        for _ in 0..body.to_string().matches(r#""fail""#).count() {
            assert!(rust::program(&payload, &delivery.context()).await.is_err(), "seed {seed}: {body}");
            delivery = delivery.replay();
        }
        rust::program(&payload, &delivery.context()).await.unwrap();

        assert_eq!(delivery.result(), Some(json!(writer.trace)), "seed {seed}: {body}");
        check_calls(seed, log.path(), &body, &writer);
    }
}
