//! Searches a seed for a failure, and shrinks the failing history.

use std::collections::BTreeSet;
use std::fmt;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::database::Database;
use super::generator::{Generator, Setup};
use super::history::History;
use super::step::Step;

/// The maximum number of replays while a history is shrunk.
const MAX_REPLAYS: usize = 400;

/// Stands among the functions that have written if the database was restored.
pub(super) const RESTORE: &str = "restore";

pub(super) struct Failure {
    seed: u64,
    setup: Setup,
    steps: Vec<Step>,
    transcript: Vec<String>,
    pub(super) violation: String,
}

/// Generates and runs the history of a seed. Returns the functions that have changed a row.
pub(super) async fn run(
    database: &mut Database,
    seed: u64,
    step_ct: usize,
) -> Result<BTreeSet<String>, Box<Failure>> {
    run_with_restores(database, seed, step_ct, 0).await
}

/// Like [`run`], with complete dumps and restores at random points. Each waits until no transaction is open.
pub(super) async fn run_with_restores(
    database: &mut Database,
    seed: u64,
    step_ct: usize,
    restore_ct: usize,
) -> Result<BTreeSet<String>, Box<Failure>> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut restores: BTreeSet<usize> =
        (0..restore_ct).map(|_| random.random_range(step_ct / 4..step_ct)).collect();
    let (mut generator, setup) = Generator::new(seed);
    let mut history = History::start(database, &setup).await;
    let mut steps = Vec::new();
    let mut result = Ok(());
    while result.is_ok() && steps.len() < step_ct {
        if restores.first().is_some_and(|at| *at <= steps.len()) && history.transactions.open_ct() == 0 {
            restores.pop_first();
            history.writers.insert(RESTORE.into());
            steps.push(Step::Restore);
        } else {
            steps.push(generator.step(&history));
        }
        result = history.step(&steps[steps.len() - 1]).await;
    }
    match finish(&mut history, result).await {
        Ok(()) => Ok(history.writers),
        Err(violation) => {
            Err(Box::new(Failure { seed, transcript: history.transcript, setup, steps, violation }))
        }
    }
}

/// Runs the given steps in place of a seed's.
pub(super) async fn replay(database: &mut Database, setup: &Setup, steps: &[Step]) -> Result<(), String> {
    let mut history = History::start(database, setup).await;
    let mut result = Ok(());
    for step in steps {
        if result.is_ok() {
            result = history.step(step).await;
        }
    }
    let result = finish(&mut history, result).await;
    result.map_err(|violation| format!("{violation}\n{}", history.transcript.join("\n")))
}

async fn finish(history: &mut History<'_>, mut result: Result<(), String>) -> Result<(), String> {
    if result.is_ok() {
        result = history.drain().await;
    }
    history.close().await;
    result
}

impl Failure {
    /// Removes steps for as long as the history violates the same rule: first long sequences, then single steps.
    pub(super) async fn shrink(&mut self, database: &mut Database) {
        let mut size = self.steps.len().div_ceil(2);
        let mut replay_ct = 0;
        while size > 0 {
            let step_ct = self.steps.len();
            let mut end = step_ct;
            while end > 0 && replay_ct < MAX_REPLAYS {
                let start = end.saturating_sub(size);
                self.try_steps(database, [&self.steps[..start], &self.steps[end..]].concat()).await;
                end = start.min(self.steps.len());
                replay_ct += 1;
            }
            if size > 1 || self.steps.len() == step_ct {
                size /= 2;
            }
        }
    }

    async fn try_steps(&mut self, database: &mut Database, steps: Vec<Step>) {
        let mut history = History::start(database, &self.setup).await;
        let (mut result, mut step_ct) = (Ok(()), 0);
        while result.is_ok() && step_ct < steps.len() {
            result = history.step(&steps[step_ct]).await;
            step_ct += 1;
        }
        if let Err(violation) = finish(&mut history, result).await
            && rule(&violation) == self.rule()
        {
            (self.transcript, self.violation) = (history.transcript, violation);
            self.steps = steps[..step_ct].to_vec();
        }
    }

    /// Identifies the violated rule.
    pub(super) fn rule(&self) -> String {
        rule(&self.violation)
    }
}

/// The words of a violation, without the IDs, keys and queue names.
fn rule(violation: &str) -> String {
    let words = violation.lines().next().unwrap_or_default().split([' ', ',']);
    let words =
        words.filter(|word| word.len() > 1 && *word != "other" && word.chars().all(char::is_alphabetic));
    words.collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "-- Seed {}: {}", self.seed, self.violation.replace('\n', "\n-- "))?;
        let mut previous = "";
        for line in &self.transcript {
            // A result follows its statement on the same line, unless other statements ran in between.
            match line.split_once(" */ ") {
                Some((session, result)) if result.starts_with("--") && previous.starts_with(session) => {
                    write!(f, " {result}")?;
                }
                _ => write!(f, "\n{line}")?,
            }
            previous = line;
        }
        Ok(())
    }
}
