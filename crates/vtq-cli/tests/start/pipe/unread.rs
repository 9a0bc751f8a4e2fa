//! A message that no process has read uses no attempt and no timeout.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use vtq_tests::wait_until;

use super::{DONE, ONE_ATTEMPT, in_one_slot, serving, with_messages};
use crate::worker::{LIMIT, World, wait_for_end};

const SHORT_TIMEOUT: &str = r#"{"max_attempts": 1, "timeout": 1}"#;

#[tokio::test(flavor = "multi_thread")]
async fn slow_start_does_not_count_toward_the_timeout() {
    let world = with_messages(SHORT_TIMEOUT, 1).await;

    let ended = in_one_slot(&world, &format!("echo loading; sleep 1.5; {}", serving(":")), &[]).await;

    assert_eq!(world.fate(1).await, "done", "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_releases_a_message_of_any_size_with_the_error() {
    let world = World::with_options(ONE_ATTEMPT).await;
    for (length, failure) in [(1, "echo no host >&2; exit 1"), (100_000, "printf 'no host'; exit 0")] {
        let id = world.send(&json!("x".repeat(length)).to_string()).await;
        let handler = format!("if mkdir {id} 2> /dev/null; then {failure}; fi; {}", serving(":"));

        let ended = in_one_slot(&world, &handler, &[]).await;

        assert_eq!(world.fate(id).await, "done", "{}", ended.stderr);
        let error = "before reading its input: no host";
        assert!(world.attempt(id).await["reason"].as_str().unwrap().ends_with(error));
        assert!(ended.stderr.contains(error), "{}", ended.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_is_noticed_although_a_background_process_keeps_the_output_open() {
    let world = with_messages(SHORT_TIMEOUT, 1).await;

    in_one_slot(&world, &format!("if mkdir first; then sleep 1000 & exit 1; fi; {}", serving(":")), &[])
        .await;

    assert_eq!(world.fate(1).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn once_exits_with_2_after_six_failed_starts() {
    let world = with_messages(ONE_ATTEMPT, 3).await;

    let ended = in_one_slot(&world, "echo S3CRET; exit 7", &["--output", "hide"]).await;

    assert_eq!(ended.code, Some(2), "{}", ended.stderr);
    assert!(ended.stderr.contains("6 times in a row: it ended with exit 7"), "{}", ended.stderr);
    assert!(!ended.stderr.contains("S3CRET"), "{}", ended.stderr);
    assert_eq!(world.words("pids").len(), 6);
    assert_eq!(world.count("vtq.read('q', qty => 3)").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn program_that_can_run_only_once_handles_every_message() {
    let world = with_messages(ONE_ATTEMPT, 2).await;
    let work = serving("until [ -e go ]; do sleep 0.05; done");
    let worker = world.start(&["--once", "--pipe", &format!("mkdir port || exit 1; {work}")]);
    wait_until(LIMIT, "six failed starts", async || world.count("vtq.q_attempts").await >= 6).await;

    fs::write(world.path("go"), "").unwrap();

    assert_eq!(worker.ended().await.code, Some(0));
    assert_eq!(world.count("vtq.q_archive").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn partly_read_message_uses_an_attempt() {
    let world = with_messages(ONE_ATTEMPT, 1).await;

    in_one_slot(&world, "dd bs=1 count=1; exit 1", &[]).await;

    assert_eq!(world.fate(1).await, "dead");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_process_that_crashes_or_hangs_between_messages_fails_none() {
    let run = async |ending| {
        let world = with_messages(SHORT_TIMEOUT, 2).await;
        let ended =
            in_one_slot(&world, &format!("read -r line; {DONE}; {ending}"), &["--grace", "100ms"]).await;
        assert_eq!(world.count("vtq.q_archive").await, 2, "{ending}: {}", ended.stderr);
    };

    tokio::join!(run("sleep 0.3; exit 1"), run("trap '' TERM; sleep 1000"));
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_releases_an_unread_message_unless_the_process_still_reads_it() {
    let run = async |trap| {
        let world = with_messages(ONE_ATTEMPT, 1).await;
        let handler = format!("{trap} echo $$ >> pids; sleep 1000; {}", serving(":"));
        let worker = world.start(&["--drain-timeout", "20s", "--pipe", &handler]);
        let pid = world.wait_for_words("pids", 1).await.remove(0);
        worker.signal(Signal::SIGTERM);
        assert_eq!(worker.ended().await.code, Some(0));
        wait_for_end(&pid).await;
        world
    };

    let (unread, read) = tokio::join!(run(""), run("trap : TERM;"));

    assert_eq!(unread.attempt(1).await["reason"], "not started before shutdown");
    assert_eq!(read.fate(1).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_is_not_ready_while_it_backs_off_and_recovers_afterwards() {
    let world = with_messages(ONE_ATTEMPT, 1).await;
    let handler = format!("[ -e fixed ] || exit 1; {}", serving(":"));
    let worker = world.start(&["--http", "127.0.0.1:0", "--pipe", &handler]);
    let address = worker.http_address().await;

    wait_until(LIMIT, "a failing probe", async || {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response.contains("no handler process is ready")
    })
    .await;
    fs::write(world.path("fixed"), "").unwrap();

    wait_until(LIMIT, "the recovery", async || world.fate(1).await == "done").await;
}
