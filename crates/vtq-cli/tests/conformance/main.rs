//! One set of scenarios for the Rust, Python and TypeScript workers. See `tests/README.md`.
#![allow(clippy::unwrap_used, missing_docs)]

mod cases;
mod development;
mod faults;
mod interpreter;
mod jobs;
mod outcomes;
mod program;
mod programs;
mod runaways;
mod rust;
mod stage;
mod steps;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};
use tokio::runtime::Runtime;

use crate::outcomes::Handler;
use crate::program::Language;

/// The scenarios mostly wait, so more of them than cores can run concurrently.
const THREADS: usize = 6;

macro_rules! trials {
    ($kinds:expr; $($module:ident::$scenario:ident),+ $(,)?) => {
        [$($kinds.map(|kind| {
            Trial::test(format!("{kind}::{}", stringify!($scenario)), move || {
                Runtime::new()?.block_on($module::$scenario(kind));
                Ok(())
            })
        })),+].into_iter().flatten().collect::<Vec<_>>()
    };
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == rust::FLAG) {
        rust::main(&args[1..]).unwrap();
        return ExitCode::SUCCESS;
    }
    if args.first().is_some_and(|first| first == outcomes::rust::FLAG) {
        outcomes::rust::work(&args[1..]).unwrap();
        return ExitCode::SUCCESS;
    }
    vtq_tests::let_children_be_interrupted();
    let mut trials = trials![
        Language::ALL;
        runaways::worker_whose_event_loop_stays_blocked_exits,
        runaways::handler_that_sleeps_forever_harms_no_other_job,
        runaways::handler_that_spins_forever_harms_no_other_job,
        runaways::interrupted_handler_that_hangs_is_stopped_and_runs_again,
        runaways::handler_that_crashes_its_process_harms_no_other_job,
        development::reload_runs_new_code_and_uses_no_attempt,
        development::test_helper_gives_the_same_outcomes_as_a_worker,
        faults::blocking_job_outlives_its_lease,
        faults::worker_survives_a_database_restart,
        faults::jobs_run_through_pgbouncer,
        faults::killed_worker_loses_no_job,
        faults::killed_engine_stops_the_worker,
        faults::sigterm_lets_running_jobs_finish,
        faults::sigterm_to_the_process_group_lets_running_jobs_finish,
        jobs::enqueue_is_rolled_back_with_its_transaction,
        jobs::failed_job_is_retried_until_its_attempts_are_exhausted,
        jobs::permanent_failure_is_dead_lettered_immediately,
        jobs::handler_chooses_when_its_job_runs_again,
        jobs::handler_returns_a_result,
        jobs::handler_reports_progress,
        jobs::timeout_cancels_the_handler,
        jobs::cancelling_a_message_cancels_its_handler,
        jobs::ack_commits_with_the_handlers_writes,
        jobs::schedule_sends_its_job,
        jobs::unknown_kind_is_deferred_for_a_bounded_time,
        jobs::jobs_from_every_language_keep_their_payloads,
        programs::disturbed_programs_take_the_same_branches,
        programs::test_helper_takes_the_same_branches,
        programs::programs_take_the_same_branches_in_memory,
        cases::step_cases_pass_on_a_worker,
        cases::step_cases_pass_in_a_transaction,
        cases::step_cases_pass_in_memory,
        steps::steps_resume_after_a_failure_a_sleep_and_signals,
        steps::steps_wait_without_a_slot_and_survive_a_deployment,
        steps::steps_that_time_out_can_be_caught_or_retried,
        steps::steps_with_a_failed_child_recover_with_one_retry,
        steps::invalid_steps_are_dead_lettered_immediately,
        steps::test_helper_runs_steps_skips_sleeps_and_leaves_waits,
    ];
    // A Rust worker has no separate engine process, and no in-transaction test helper.
    let of_packages = [
        "rust::killed_engine_stops_the_worker",
        "rust::worker_whose_event_loop_stays_blocked_exits",
        "rust::interrupted_handler_that_hangs_is_stopped_and_runs_again",
        "rust::reload_runs_new_code_and_uses_no_attempt",
        "rust::test_helper_gives_the_same_outcomes_as_a_worker",
        "rust::test_helper_runs_steps_skips_sleeps_and_leaves_waits",
        "rust::test_helper_takes_the_same_branches",
        "rust::step_cases_pass_in_a_transaction",
    ];
    trials.retain(|trial| !of_packages.contains(&trial.name()));
    trials.extend(trials![Handler::ALL; outcomes::attempts_end_as_the_manual_says]);
    // This scenario kills a worker at a fixed time, so it cannot share the machine with handlers that spin.
    if std::env::var_os("VTQ_CHAOS_LONG").is_some() {
        trials.extend(trials![Handler::ALL; outcomes::default_worker_releases_long_jobs_before_it_is_killed]);
    }
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(THREADS);
    libtest_mimic::run(&arguments, trials).exit_code()
}
