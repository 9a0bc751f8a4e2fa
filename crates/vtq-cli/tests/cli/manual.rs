//! Runs the shell examples of the manual as written.
//!
//! The `sh` blocks of a page run in order, as one script. Its `console` blocks are illustrations, and do not run.

use std::path::Path;
use std::process::Command;
use std::{env, iter};

use vtq_tests::code_blocks;

use crate::support::{Cli, run};

/// Runs the `sh` blocks in an empty directory, with `vtq` on the path. Returns their standard output.
fn run_examples(cli: &Cli, page: &str) -> String {
    let script = code_blocks(page, "sh").concat();
    assert!(script.contains("vtq "), "the page has no shell example");
    let directory = tempfile::tempdir().unwrap();
    let bin = Path::new(env!("CARGO_BIN_EXE_vtq")).parent().unwrap().to_owned();
    let inherited = env::var_os("PATH").unwrap();
    let path = env::join_paths(iter::once(bin).chain(env::split_paths(&inherited))).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-exc", &script]).current_dir(&directory);
    shell.env_clear().env("PATH", path).env("DATABASE_URL", cli.db.url());

    let ran = run(shell);

    ran.expect(0);
    ran.stdout()
}

#[tokio::test]
async fn the_manual_quick_start_completes_one_message_and_fails_another() {
    let cli = Cli::empty().await;

    run_examples(&cli, include_str!("../../../../docs/manual/quick-start.md"));

    let outcomes = "SELECT string_agg(outcome, ',' ORDER BY msg_id) FROM vtq.outcomes('emails', '{1, 2}')";
    assert_eq!(cli.sql(outcomes).await, "done,failed");
}

#[tokio::test]
async fn the_enqueueing_examples_send_a_file_and_configure_a_queue() {
    let cli = Cli::with_queues(&[]).await;

    run_examples(&cli, include_str!("../../../../docs/manual/enqueueing.md"));

    assert_eq!(cli.sql("SELECT count(*) FROM vtq.events").await, "4");
    assert_eq!(cli.sql("SELECT vtq.queue_options('statements') ->> 'on_ack'").await, "delete");
}

#[tokio::test]
async fn the_topic_examples_deliver_a_copy_per_queue_and_kind() {
    let cli = Cli::with_queues(&[]).await;

    run_examples(&cli, include_str!("../../../../docs/manual/topics.md"));

    assert_eq!(cli.sql("SELECT ((SELECT count(*) FROM vtq.audit), count(*)) FROM vtq.mails").await, "(3,4)");
}

#[tokio::test]
async fn the_worker_example_runs_its_handler() {
    let cli = Cli::with_queues(&[]).await;

    let output = run_examples(&cli, include_str!("../../../../docs/manual/workers.md"));

    assert!(output.contains(r#"attempt 1: {"image": "cat.png"}"#), "{output}");
}

#[tokio::test]
async fn the_result_example_prints_the_handlers_output() {
    let cli = Cli::with_queues(&[]).await;

    let output = run_examples(&cli, include_str!("../../../../docs/manual/results.md"));

    assert!(output.lines().any(|line| line == "HELLO"), "{output}");
}

#[tokio::test]
async fn the_batch_example_runs_its_follow_up_last() {
    let cli = Cli::with_queues(&[]).await;

    run_examples(&cli, include_str!("../../../../docs/manual/batches.md"));

    let before = "SELECT count(*) FROM vtq.photos_archive AS p JOIN vtq.mails_archive AS m ON p.archived_at < m.enqueued_at";
    assert_eq!(cli.sql(before).await, "3");
}

#[tokio::test]
async fn the_retry_example_retries_for_about_ninety_minutes() {
    let cli = Cli::with_queues(&[]).await;

    run_examples(&cli, include_str!("../../../../docs/manual/retries.md"));

    assert_eq!(cli.sql("SELECT waits_expected FROM vtq.time_to_dlq('webhooks')").await, "01:25:10");
}

#[tokio::test]
async fn the_dead_letter_example_shows_the_error_and_completes_the_retry() {
    let cli = Cli::with_queues(&[]).await;

    let output = run_examples(&cli, include_str!("../../../../docs/manual/dead-letters.md"));

    assert!(output.contains("tax service unavailable"), "{output}");
    assert_eq!(cli.sql("SELECT headers ->> 'vtq_redrives' FROM vtq.invoices_archive").await, "1");
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.alerts").await, "1");
}
