//! A model of all features together: unique keys, groups, exclusive keys, moves, redrives, undo, batches and steps in two
//! queues, which are also purged, dropped and renamed, from several sessions and roles.
//!
//! `generator` produces the steps and `history` runs them. After each step, `rules` checks the result and the changed
//! rows against the state in `world`, and `../invariants.sql` checks the stored state.

mod batches;
mod change;
mod coverage;
mod database;
mod found;
mod generator;
mod history;
mod jobs;
mod mutations;
mod order;
mod results;
mod rules;
mod search;
mod statement;
mod step;
mod transactions;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use database::Database;
use history::SEVERAL_WAITS;

const SEEDS: u64 = 30;
const ADMIN_SEEDS: u64 = 14;
const STEP_SEEDS: u64 = 20;
const BY_ID_SEEDS: u64 = 8;
const ERASING_SEEDS: u64 = 4;
const MANY_KEYS_SEEDS: u64 = 2;
const FLOORS_SEEDS: u64 = 12;
const RANGE_SEEDS: u64 = 10;
const KINDS_SEEDS: u64 = 12;
const RESTORE_SEEDS: u64 = 2;
const STEPS: usize = 80;

/// A session keeps the plans of dropped functions, which makes it slower with every renamed or dropped queue.
const SEEDS_PER_CLUSTER: u64 = 48;

/// The default run continues up to this seed until every kind of step has had an effect.
const MAX_SEEDS: u64 = 300;

#[tokio::test]
async fn histories_that_publish_and_resend_follow_the_rules() {
    let mut database = Database::start().await;
    let mut writers = BTreeSet::new();

    for seed in super::seeds_to_run(12) {
        match search::run(&mut database, generator::FIRST_COPYING_SEED + seed, super::steps_to_run(STEPS))
            .await
        {
            Ok(functions) => writers.extend(functions),
            Err(mut failure) => {
                failure.shrink(&mut database).await;
                panic!("{failure}");
            }
        }
    }

    let idle = coverage::idle_steps(coverage::COPYING_STEPS, &writers);
    assert!(idle.is_empty(), "these steps changed nothing in any history: {idle:?}");
}

#[tokio::test]
async fn random_histories_follow_the_rules() {
    search_seeds(0, SEEDS, &format!("{} ended_prefetch", coverage::STEPS)).await;
}

#[tokio::test]
async fn histories_that_change_whole_queues_follow_the_rules() {
    search_seeds(
        generator::FIRST_ADMIN_SEED,
        ADMIN_SEEDS,
        &format!("{} {SEVERAL_WAITS}", coverage::ADMIN_STEPS),
    )
    .await;
}

#[tokio::test]
async fn histories_with_steps_follow_the_rules() {
    // From this seed, few histories are needed until every function has had an effect.
    let needed = format!("{} {}", coverage::JOB_STEPS, coverage::SITUATIONS);
    search_seeds(generator::FIRST_STEP_SEED + 22, STEP_SEEDS, &needed).await;
}

#[tokio::test]
async fn histories_with_tries_follow_the_rules() {
    let needed = format!("{} {}", coverage::TRY_STEPS, coverage::TRY_SITUATIONS);
    search_seeds(generator::FIRST_TRY_SEED, STEP_SEEDS, &needed).await;
}

#[tokio::test]
async fn histories_that_reschedule_follow_the_rules() {
    search_seeds(generator::BY_ID_SEED, BY_ID_SEEDS, coverage::BY_ID_STEPS).await;
}

#[tokio::test]
async fn histories_that_retry_families_follow_the_rules() {
    let needed = format!("{} retried_family", coverage::FAMILY_STEPS);
    search_seeds(generator::BY_ID_SEED + generator::FIRST_STEP_SEED, BY_ID_SEEDS, &needed).await;
}

#[tokio::test]
async fn histories_that_purge_the_archive_follow_the_rules() {
    search_seeds(generator::ERASING_SEED, ERASING_SEEDS, coverage::ERASING_STEPS).await;
}

#[tokio::test]
async fn histories_with_more_keys_than_an_admission_takes_follow_the_rules() {
    search_seeds(generator::MANY_KEYS_SEED, MANY_KEYS_SEEDS, "vtq.read").await;
}

#[tokio::test]
async fn histories_under_an_old_snapshot_follow_the_rules() {
    search_seeds(generator::FLOORS_SEED + generator::BY_ID_SEED, FLOORS_SEEDS, "vtq.read").await;
}

#[tokio::test]
async fn histories_with_a_range_of_priorities_follow_the_rules() {
    search_seeds(generator::RANGE_SEED, RANGE_SEEDS, "vtq.read").await;
}

#[tokio::test]
async fn histories_whose_unique_keys_have_kinds_follow_the_rules() {
    search_seeds(generator::KINDS_SEED + generator::FIRST_ADMIN_SEED, KINDS_SEEDS, coverage::KEY_SITUATIONS)
        .await;
}

/// The rules know nothing of a restore, so every batch and every parent must end as it would without one.
#[tokio::test(flavor = "multi_thread")]
async fn histories_that_are_dumped_and_restored_follow_the_rules() {
    let mut database = Database::start().await;
    let mut writers = BTreeSet::new();

    for seed in super::seeds_to_run(RESTORE_SEEDS) {
        let seed = generator::FIRST_STEP_SEED + 22 + seed;
        match search::run_with_restores(&mut database, seed, super::steps_to_run(STEPS), 2).await {
            Ok(functions) => writers.extend(functions),
            // Each replay would restore again, so the history is not shrunk.
            Err(failure) => panic!("{failure}"),
        }
    }

    let needed = format!("{} vtq.step_start", search::RESTORE);
    assert_eq!(coverage::idle_steps(&needed, &writers), [""; 0]);
}

/// Runs the seeds from `first`, and prints the shortest history that it can find for each violated rule.
async fn search_seeds(first: u64, seed_ct: u64, functions: &str) {
    let (seeds, step_ct) = (super::seeds_to_run(seed_ct), super::steps_to_run(STEPS));
    let is_default_run = seeds == (0..seed_ct) && step_ct == STEPS;
    let mut database = Database::start().await;
    let mut writers = BTreeSet::new();
    let mut failed_seeds: BTreeMap<String, Vec<u64>> = BTreeMap::new();

    for seed in seeds.start..if is_default_run { MAX_SEEDS } else { seeds.end } {
        if seed >= seeds.end && coverage::idle_steps(functions, &writers).is_empty() {
            break;
        }
        if seed > seeds.start && seed.is_multiple_of(SEEDS_PER_CLUSTER) {
            eprintln!(
                "Seeds {}..{seed} have run {} steps. These have had no effect yet: {:?}",
                seeds.start,
                (seed - seeds.start) * step_ct as u64,
                coverage::idle_steps(functions, &writers)
            );
            database = Database::start().await;
        }
        match search::run(&mut database, first + seed, step_ct).await {
            Ok(functions) => writers.extend(functions),
            Err(mut failure) => {
                let seeds = failed_seeds.entry(failure.rule()).or_default();
                seeds.push(seed);
                if seeds.len() == 1 {
                    failure.shrink(&mut database).await;
                    eprintln!("{failure}\n");
                }
            }
        }
    }

    assert!(failed_seeds.is_empty(), "the seeds that violate each rule: {failed_seeds:?}");
    if is_default_run {
        let idle = coverage::idle_steps(functions, &writers);
        assert!(idle.is_empty(), "these steps changed nothing in any history: {idle:?}");
    }
}
