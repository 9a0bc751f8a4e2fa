//! A property test of whole handlers, with generated cases in the format of `tests/steps/README.md`.
//!
//! The function of a failed step would succeed in its next call, so a failure that vtq forgets changes the trace.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cases::{self, send};
use crate::program::Language;
use crate::stage::Stage;

const SEEDS: u64 = 16;
/// Each crash or shutdown restarts a process, so only a few seeds have them.
const CRASHING_SEEDS: usize = 2;

/// Writes a program, together with what it must do.
struct Writer {
    rng: StdRng,
    /// The disturbances have their own generator, so that they do not change the rest of the program.
    chance: StdRng,
    disturbances: &'static [&'static str],
    /// No child fails without a database.
    may_children_fail: bool,
    name_ct: usize,
    trace: Vec<String>,
    signals: Vec<String>,
    timeouts: Vec<String>,
    children: Vec<String>,
    calls: BTreeMap<String, u32>,
}

impl Writer {
    fn new(seed: u64, disturbances: &'static [&'static str]) -> Self {
        let (rng, chance) = (StdRng::seed_from_u64(seed), StdRng::seed_from_u64(!seed));
        let (name_ct, trace, signals, timeouts, children, calls) = Default::default();
        Self {
            rng,
            chance,
            disturbances,
            may_children_fail: true,
            name_ct,
            trace,
            signals,
            timeouts,
            children,
            calls,
        }
    }

    fn case(mut self, seed: u64, folder: &TempDir) -> Value {
        let name = format!("{seed}-{}", self.disturbances.join("-"));
        let body = self.block(0, false, None).0;
        let case = json!({
            "name": name, "body": body, "max_attempts": 100, "trace": self.trace, "calls": self.calls,
            "signals": self.signals, "timeouts": self.timeouts, "children": self.children,
        });
        cases::with_log(case, folder, &name)
    }

    fn name(&mut self, prefix: &str) -> String {
        self.name_ct += 1;
        format!("{prefix}{}", self.name_ct)
    }

    /// Returns the nodes, and the error that ends them. A block that has `caught` an error begins with a new step.
    fn block(
        &mut self,
        depth: u32,
        may_fail: bool,
        mut caught: Option<&str>,
    ) -> (Vec<Value>, Option<String>) {
        let mut nodes = Vec::new();
        for _ in 0..self.rng.random_range(2..5) {
            let fails = may_fail && self.rng.random_bool(0.4);
            let verbs = ["step", "sleep", "tries", "all", "wait", "call", "try", "try", "try"];
            let verb_ct = match caught {
                Some(_) => 4,
                None if depth < 2 => 9,
                None => 6,
            };
            let verb = verbs[self.rng.random_range(0..verb_ct)];
            nodes.extend(self.disturbance(caught.take(), verb == "step" && !fails));
            let name = self.name(verb);
            let fails = fails && (verb != "call" || self.may_children_fail);
            let mut node = json!({"do": verb, "name": name, "fails": u8::from(fails)});
            let error = match verb {
                "step" => {
                    self.calls.insert(name.clone(), 1);
                    fails.then(|| format!("failed.{name}"))
                }
                "tries" => self.step_with_attempts(&mut node, &name, fails),
                "all" => self.concurrent_steps(&mut node, fails),
                "wait" => {
                    if fails { &mut self.timeouts } else { &mut self.signals }.push(name.clone());
                    fails.then(|| "StepTimeout".to_owned())
                }
                "call" => {
                    self.children.push(name.clone());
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
        }
        (nodes, None)
    }

    fn disturbance(&mut self, caught: Option<&str>, is_before_success: bool) -> Option<Value> {
        let name = self.name("disturb");
        if self.disturbances.is_empty() || self.chance.random_bool(0.6) {
            return None;
        }
        let how = self.disturbances[self.chance.random_range(0..self.disturbances.len())];
        // Until the next step begins, only the failure of a step with attempts is saved, and a retry rightly resets it.
        let keeps_branch = caught.is_none_or(|error| error.starts_with("final.") && how != "permanent");
        // An interruption cuts the next step. If that one failed, its repetition would rightly take another branch.
        (keeps_branch && (how != "interrupt" || is_before_success))
            .then(|| json!({"do": "disturb", "name": name, "how": how}))
    }

    fn step_with_attempts(&mut self, node: &mut Value, name: &str, fails: bool) -> Option<String> {
        let attempts: u32 = self.rng.random_range(1..4);
        let failure_ct = if fails { attempts } else { self.rng.random_range(0..attempts) };
        *node = json!({"do": "step", "name": name, "fails": failure_ct, "options": {"attempts": attempts}});
        self.calls.insert(name.to_owned(), attempts.min(failure_ct + 1));
        fails.then(|| format!("final.failed.{name}"))
    }

    fn concurrent_steps(&mut self, node: &mut Value, may_fail: bool) -> Option<String> {
        let (mut steps, mut first_error) = (vec![Value::Null; 3], None);
        for step in &mut steps {
            let (name, fails) = (self.name("branch"), may_fail && self.rng.random());
            first_error = first_error.or(self.step_with_attempts(step, &name, fails));
        }
        node["body"] = json!(steps);
        first_error
    }

    fn try_block(&mut self, node: &mut Value, depth: u32, may_fail: bool) -> Option<String> {
        let (body, error) = self.block(depth + 1, true, None);
        (node["body"], node["except"]) = (json!(body), json!([]));
        let caught = error?;
        self.trace.push(caught.clone());
        let (except, error) = self.block(depth + 1, may_fail, Some(&caught));
        node["except"] = json!(except);
        // The usual saga raises the error again, which dead-letters the job.
        if depth == 0 && caught.starts_with("final.") && self.disturbances.contains(&"permanent") {
            node["raises"] = json!(1);
        }
        error
    }
}

/// Waits for the jobs, and retries the dead letters that their programs ask for.
async fn check(stage: &Stage, sent: &[(i64, Value)]) {
    for error in [r#""failed."#, "final.failed.tries", "final.failed.branch", "StepTimeout", "ChildFailed"] {
        assert!(
            sent.iter().any(|(_, case)| case["trace"].to_string().contains(error)),
            "no program catches {error}"
        );
    }
    for (id, case) in sent {
        let count = |word| case["body"].to_string().matches(word).count();
        for _ in 0..count("permanent") + count("raises") {
            assert!(cases::ending(stage, *id).await["error"].is_string(), "{case}");
            stage.execute(&format!("SELECT vtq.redrive('conformance', {id})")).await;
        }
        // Only a step that an interruption has cut may run twice.
        cases::check(case, case, &cases::ending(stage, *id).await, count("interrupt"));
    }
}

pub(crate) async fn disturbed_programs_take_the_same_branches(language: Language) {
    let (stage, folder) = (Stage::new(language).await, TempDir::new().unwrap());
    let mut sent = Vec::new();
    // These run alone, because a crash also cuts the steps of the other jobs in its process.
    for how in [&["crash"], &["shutdown"]] {
        let all = (0..).map(|seed| Writer::new(seed, how).case(seed, &folder));
        let is_suitable = |case: &Value| {
            (2..5).contains(&case["body"].to_string().matches(how[0]).count())
                && case["trace"].to_string().contains("final.")
        };
        for case in all.filter(is_suitable).take(CRASHING_SEEDS) {
            let id = send(&stage, &case).await;
            loop {
                let mut worker = stage.work();
                tokio::select! {
                    _ = stage.done(id) => break,
                    _ = worker.exit() => {}
                }
                drop(worker);
                stage.execute("SELECT vtq.fail('conformance', msg_id, read_ct) FROM vtq.conformance").await;
            }
            sent.push((id, case));
        }
    }
    for seed in 0..SEEDS {
        for disturbances in [&["defer", "permanent"], &["fail", "interrupt"]] {
            let case = Writer::new(seed, disturbances).case(seed, &folder);
            sent.push((send(&stage, &case).await, case));
        }
    }
    assert!(
        sent.iter().any(|(_, case)| case.to_string().contains("raises")),
        "no program raises an error again"
    );
    let _worker = stage.work();

    check(&stage, &sent).await;
}

pub(crate) async fn test_helper_takes_the_same_branches(language: Language) {
    let (stage, folder) = (Stage::new(language).await, TempDir::new().unwrap());
    let mut sent = Vec::new();
    for seed in 0..SEEDS {
        let case = Writer::new(seed, &["fail"]).case(seed, &folder);
        sent.push((send(&stage, &case).await, case));
    }

    cases::run_in_transaction(language, &stage).await;

    check(&stage, &sent).await;
}

pub(crate) async fn programs_take_the_same_branches_in_memory(language: Language) {
    let folder = TempDir::new().unwrap();
    let case = |seed| Writer { may_children_fail: false, ..Writer::new(seed, &["fail"]) }.case(seed, &folder);

    cases::check_in_memory(language, &folder, &(0..SEEDS).map(case).collect::<Vec<_>>()).await;
}
