//! Processes that are replaced at a limit of the worker, or exit by themselves.

use vtq_tests::wait_until;

use super::{DONE, ONE_ATTEMPT, in_one_slot, serving, with_messages};
use crate::worker::LIMIT;

#[tokio::test(flavor = "multi_thread")]
async fn max_jobs_is_exact_and_each_process_cleans_up_before_the_next_starts() {
    let world = with_messages(ONE_ATTEMPT, 4).await;
    let handler = format!("echo start >> log; {}; sleep 1.3; echo end >> log", serving("echo job >> log"));

    in_one_slot(&world, &handler, &["--max-jobs", "2"]).await;

    assert_eq!(world.words("log"), ["start", "job", "job", "end"].repeat(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_limit_includes_the_children_of_the_shell() {
    let world = with_messages(ONE_ATTEMPT, 3).await;
    let leak = r#"case $line in *'"message":0'*) leak=$(printf %20000000s x);; esac"#;

    let ended = in_one_slot(&world, &format!("({}); true", serving(leak)), &["--max-memory-mb", "15"]).await;

    assert_eq!(world.count("vtq.q_archive").await, 3);
    assert_eq!(world.words("pids").len(), 2, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_with_0_during_a_message_repeats_it_once_in_a_fresh_process() {
    let world = with_messages(ONE_ATTEMPT, 2).await;
    let work = "case $line in *charge*) echo $$ >> charges; printf declined; exit 0;; esac
        echo $$ >> old; until [ $(wc -l < old) -eq 2 ]; do sleep 0.02; done";
    let _worker = world.start(&["--pipe", &serving(work)]);
    wait_until(LIMIT, "two idle processes", async || world.count("vtq.q_archive").await == 2).await;

    let id = world.send(r#""charge""#).await;

    wait_until(LIMIT, "the dead letter", async || world.fate(id).await == "dead").await;
    let was_old: Vec<_> = world.words("charges").iter().map(|pid| world.words("old").contains(pid)).collect();
    assert_eq!(was_old, [true, false]);
    assert_eq!(world.attempt(id).await["error_message"], "declined");
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_was_read_ahead_does_not_time_out_while_the_next_process_starts() {
    let world = with_messages(r#"{"max_attempts": 1, "timeout": 1}"#, 2).await;
    let handler = format!("[ -e used ] && sleep 1.5; touch used; read -r line; {DONE}; read -r ahead");

    let ended = in_one_slot(&world, &handler, &[]).await;

    assert_eq!(world.count("vtq.q_archive").await, 2, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_was_read_is_not_released_if_the_fresh_process_fails_to_start() {
    let world = with_messages(ONE_ATTEMPT, 2).await;

    in_one_slot(&world, &format!("mkdir first || exit 1; read -r line; {DONE}; read -r line"), &[]).await;

    assert_eq!(world.fate(2).await, "dead");
    assert_eq!(world.attempt(2).await["error_code"], "exit-0");
}
