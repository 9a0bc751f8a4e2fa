//! Handlers that print more than their replies to standard output.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use vtq_tests::wait_until;

use super::{DONE, ONE_ATTEMPT, in_one_slot, serving, with_messages};
use crate::worker::{LIMIT, World};

#[tokio::test(flavor = "multi_thread")]
async fn each_webhook_arrives_once_and_equal_at_a_handler_that_logs_it() {
    let world = World::with_options(ONE_ATTEMPT).await;
    let mut sent = Vec::new();
    for payload in include_str!("../../fixtures/webhooks.ndjson").lines() {
        world.send(payload).await;
        sent.push(serde_json::from_str::<Value>(payload).unwrap());
    }

    let ended = in_one_slot(&world, &serving(r#"printf '%s\n' "$line" | tee -a received"#), &[]).await;

    let lines = fs::read_to_string(world.path("received")).unwrap();
    let mut requests: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    requests.sort_by_key(|request| request["msg_id"].as_i64());
    let received: Vec<_> = requests.iter().map(|request| request["message"].clone()).collect();
    assert_eq!(received, sent);
    assert_eq!(world.count("vtq.q_archive").await, sent.len() as i64, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_before_and_after_a_reply_are_skipped_and_hidden() {
    let world = with_messages(ONE_ATTEMPT, 3).await;
    let text = br#"{"level":30,"time":1,"msg":"S3CRET"}
{"level":30,"outcome":"sent"}
{"note":"n","percent":5}
{"progress":{"percent":5},"level":30}
{"progress":{"percent":5}}
{"payload":{"outcome":"permanent"}}
{'msg_id': 1, 'message': {'outcome': 'permanent'}}
upstream said {"outcome":"permanent"}
["outcome"]
{}
{
"#;
    let log = [&text[..], b"{\xff\0\n"].concat();
    fs::write(world.path("output"), [&log[..], b" {\"outcome\":\"done\"}\r\n", &log[..]].concat()).unwrap();

    let ended = in_one_slot(&world, "while read -r line; do cat output; done", &[]).await;

    assert_eq!(world.count("vtq.q_archive").await, 3, "{}", ended.stderr);
    assert_eq!(world.words("pids").len(), 1);
    assert!(!format!("{ended:?}").contains("S3CRET"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_line_after_a_reply_is_not_part_of_the_next_reply() {
    let world = with_messages(ONE_ATTEMPT, 2).await;

    let ended =
        in_one_slot(&world, r#"while read -r line; do printf '{"outcome":"done"}\n> '; done"#, &[]).await;

    assert_eq!(world.count("vtq.q_archive").await, 2, "{}", ended.stderr);
    assert!(ended.stderr.contains("without a newline"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_pipes_block_neither_the_start_nor_the_exit() {
    let world = World::with_options(r#"{"max_attempts": 1, "timeout": 20}"#).await;
    let id = world.send(&json!("x".repeat(100_000)).to_string()).await;
    let print = r"printf '%50000s\n' a b c d";

    in_one_slot(&world, &format!("{print}; {}; {print}; touch ended", serving(":")), &[]).await;

    assert_eq!(world.fate(id).await, "done");
    assert!(world.path("ended").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_line_fails_the_attempt_only_if_it_is_a_reply() {
    let world = World::with_options(ONE_ATTEMPT).await;
    for (beginning, fate) in [(r#"{"msg":"#, "done"), (r#"{"outcome":"done","result":"#, "dead")] {
        let id = world.send("1").await;

        in_one_slot(&world, &serving(&format!(r#"printf '{beginning}"%17000000s"}}\n' x"#)), &[]).await;

        assert_eq!(world.fate(id).await, fate);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn output_without_a_reply_times_out_with_a_hint() {
    let world = World::with_options(r#"{"max_attempts": 1, "timeout": 1}"#).await;
    for work in [r#"echo '{"status":"ok"}'"#, "yes \"$line\"", "cat /dev/zero"] {
        let id = world.send("1").await;

        in_one_slot(&world, &format!("while read -r line; do {work}; done"), &[]).await;

        let attempt = world.attempt(id).await;
        assert_eq!(attempt["outcome"], "timed_out", "{work}");
        assert!(attempt["error_detail"].as_str().unwrap().contains("has not replied"), "{attempt}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_reply_is_a_warning_and_still_decides_the_outcome() {
    let run = async |work| {
        let world = with_messages(ONE_ATTEMPT, 1).await;
        let worker = world.start(&["--pipe", &serving(work)]);
        worker.says("q/1: the --pipe process has written to standard output").await;
        fs::write(world.path("go"), "").unwrap();
        wait_until(LIMIT, work, async || world.fate(1).await == "done").await;
    };

    tokio::join!(
        run("echo working; until [ -e go ]; do sleep 0.2; done"),
        run(r#"echo 'upstream said {"outcome":"permanent"}'; read -r end_of_input"#),
        run("printf working..."),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_handler_that_has_never_replied_gets_one_hint_and_its_jobs_continue() {
    let slow = serving("until [ -e go ]; do sleep 0.2; done");
    let (replied, silent) = (with_messages(ONE_ATTEMPT, 1).await, with_messages(ONE_ATTEMPT, 2).await);
    let handler = format!("if mkdir first 2> /dev/null; then read -r line; {DONE}; fi; {slow}");
    let replied_worker = replied.start(&["--log", "json", "--pipe", &handler]);
    wait_until(LIMIT, "the first reply", async || replied.fate(1).await == "done").await;
    replied.send("1").await;
    wait_until(LIMIT, "the slow job", async || replied.count("vtq.q WHERE read_ct = 1").await == 1).await;
    let silent_worker = silent.start(&["--log", "json", "--pipe", &slow]);

    silent_worker.says("flush standard output").await;

    for (world, worker, expected) in [(silent, silent_worker, 1), (replied, replied_worker, 0)] {
        fs::write(world.path("go"), "").unwrap();
        wait_until(LIMIT, "both jobs", async || world.count("vtq.q_archive").await == 2).await;
        worker.signal(Signal::SIGTERM);
        let log = worker.ended().await.stderr;
        let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let hints: Vec<_> = lines.filter(|line| line["event"] == "no_reply_yet").collect();
        assert_eq!(hints.len(), expected, "{log}");
        assert!(hints.iter().all(|hint| hint["level"] == "info" && hint["queue"] == "q"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_at_the_end_of_the_last_line_counts_unless_it_may_be_the_payload() {
    let world = World::with_options(ONE_ATTEMPT).await;
    let plain = world.send("1").await;
    let like_reply = world.send(r#"{"outcome":"done"}"#).await;

    in_one_slot(&world, &format!("read -r line; printf 'working on '; {DONE}"), &[]).await;

    assert_eq!(world.fate(plain).await, "done");
    assert_eq!(world.fate(like_reply).await, "dead");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_are_forwarded_when_the_user_asks_for_output() {
    let world = World::new().await;
    let handler = format!("{}; echo end", serving(r"printf '\033a\n'"));
    for (mode, expected) in [("raw", "\x1ba\nend\n"), ("show", "\\u001ba\nend\n"), ("hide", "")] {
        world.send("1").await;

        let ended = in_one_slot(&world, &handler, &["--output", mode]).await;

        assert_eq!(ended.stdout, expected, "{}", ended.stderr);
    }
}

const LOG_DONE: &str = r#"echo '{"level":"INFO","outcome":"done"}'"#;

#[tokio::test(flavor = "multi_thread")]
async fn log_entry_with_an_outcome_is_not_taken_for_the_reply() {
    let reply = r#"echo "{\"outcome\":\"permanent\",\"error\":\"$(wc -l < runs)\"}""#;
    let run = async |work: String| {
        let world = with_messages(ONE_ATTEMPT, 3).await;
        in_one_slot(&world, &format!("while read -r line; do echo >> runs; {work}; done"), &[]).await;
        assert_eq!(world.count("vtq.q_attempts WHERE error_message = msg_id::text").await, 3, "{work}");
    };

    tokio::join!(
        run(format!("{LOG_DONE}; sleep 0.1; {reply}")),
        run(format!("{LOG_DONE}; mkdir first && sleep 3.5; {reply}")),
        run(format!("{reply}; sleep 0.1; {LOG_DONE}")),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_that_replies_through_its_logger_is_restarted_only_once() {
    let run = async |handler: String| {
        let world = with_messages(r#"{"max_attempts": 1, "timeout": 2}"#, 5).await;
        let ended = in_one_slot(&world, &handler, &[]).await;
        assert_eq!(world.count("vtq.q_archive").await, 5, "{}", ended.stderr);
        assert_eq!(world.words("pids").len(), 2);
    };
    let with_id = r#"echo "${line%%,*}"',"level":30,"outcome":"done"}'"#;

    tokio::join!(
        run(format!("while read -r line; do {LOG_DONE}; done")),
        run(format!("while read -r line; do {with_id}; done; sleep 1000")),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn log_entry_of_a_failure_does_not_hide_a_later_reply_with_the_same_keys() {
    let world = with_messages(r#"{"max_attempts": 1, "timeout": 5}"#, 3).await;
    let failure = r#"echo '{"level":"WARN","outcome":"retry"}'; echo '{"outcome":"retry"}'"#;
    let handler = format!("while read -r line; do if mkdir first; then {failure}; else {LOG_DONE}; fi; done");

    let ended = in_one_slot(&world, &handler, &[]).await;

    assert_eq!(world.count("vtq.q_archive").await, 2, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_has_no_character_at_which_a_reader_could_end_the_line() {
    let world = World::new().await;
    let payload = json!("Zoë\\\u{85}\u{2028}\u{2029}\u{b}\u{c}\u{1c}\r");
    world.send(&payload.to_string()).await;

    in_one_slot(&world, &serving(r#"printf %s "$line" > received"#), &[]).await;

    let line = fs::read_to_string(world.path("received")).unwrap();
    assert!(line.chars().all(|character| matches!(character, ' '..='~' | 'ë')), "{line:?}");
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["message"], payload);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_suggest_an_unflushed_reply_and_a_line_limit() {
    let world = World::with_options(r#"{"max_attempts": 1, "timeout": 1}"#).await;
    for (length, handler, column, hint) in [
        (1, format!("{} | sort", serving(":")), "error_detail", "flush standard output"),
        (
            200_000,
            "echo ready >&2; head -c 65536 > /dev/null".to_owned(),
            "error_message",
            "longer than 64 KiB",
        ),
    ] {
        let id = world.send(&json!("x".repeat(length)).to_string()).await;

        in_one_slot(&world, &handler, &[]).await;

        let attempt = world.attempt(id).await;
        assert!(attempt[column].as_str().unwrap().contains(hint), "{attempt}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_entry_does_not_complete_a_job_whose_process_then_crashes() {
    let world = World::with_options(ONE_ATTEMPT).await;
    for (code, fate) in [(1, "dead"), (0, "done")] {
        let id = world.send("1").await;

        in_one_slot(&world, &format!("read -r line; {LOG_DONE}; exit {code}"), &[]).await;

        assert_eq!(world.fate(id).await, fate);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_accepts_a_reply_that_came_through_a_logger() {
    let run = async |outcome: &str, table: &str| {
        let world = with_messages(ONE_ATTEMPT, 1).await;
        let reply = format!(r#"echo '{{"level":30,"outcome":"{outcome}"}}'"#);
        let handler = format!("while read -r line; do {reply}; done; echo yes > closed; exec sleep 1000");
        let worker = world.start(&["--pipe", &handler, "--drain-timeout", "1s"]);
        world.wait_for_words("closed", 1).await;

        worker.signal(Signal::SIGTERM);

        let ended = worker.ended().await;
        assert_eq!((ended.code, world.count(table).await), (Some(0), 1), "{}", ended.stderr);
    };

    tokio::join!(run("done", "vtq.q_archive"), run("retry", "vtq.q_dlq"));
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_releases_a_first_job_that_has_logged_the_outcome_of_a_step() {
    let world = with_messages(ONE_ATTEMPT, 1).await;
    let handler = r#"read -r line; echo '{"level":30,"msg":"download","outcome":"done"}'
        echo yes > logged; exec sleep 1000"#;
    let worker = world.start(&["--pipe", handler, "--drain-timeout", "1s"]);
    world.wait_for_words("logged", 1).await;

    worker.signal(Signal::SIGTERM);

    assert_eq!((worker.ended().await.code, world.count("vtq.q").await), (Some(3), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_ignores_a_log_entry_of_a_handler_with_plain_replies() {
    let world = with_messages(r#"{"max_in_flight": 1}"#, 2).await;
    let handler = r#"read -r line; echo '{"outcome":"done"}'
        read -r line; echo '{"level":30,"outcome":"done"}'; echo yes > logged; exec sleep 1000"#;
    let worker = world.start(&["--pipe", handler, "--drain-timeout", "1s"]);
    world.wait_for_words("logged", 1).await;

    worker.signal(Signal::SIGTERM);

    assert_eq!((worker.ended().await.code, world.count("vtq.q").await), (Some(3), 1));
}
