//! Handlers that print more than their replies to standard output.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use vtq_tests::wait_until;

use super::{DONE, ONE_ATTEMPT, in_one_slot, serving, with_messages};
use crate::worker::{LIMIT, World};

const HIDE: [&str; 2] = ["--output", "hide"];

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
async fn log_lines_before_and_after_a_reply_are_printed() {
    let world = with_messages(ONE_ATTEMPT, 3).await;
    let text = br#"{"level":30,"time":1,"msg":"S3CRET"}
{"level":30,"outcome":"sent"}
{"outcome":"permanent","event":"download"}
{'outcome': 'permanent'}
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
    // The progress line counts as a log line while the process has no message.
    for line in String::from_utf8_lossy(text).lines().filter(|line| *line != r#"{"progress":{"percent":5}}"#)
    {
        assert_eq!(ended.stdout.lines().filter(|printed| *printed == line).count(), 6, "{line}");
    }
    assert!(!ended.stderr.contains("S3CRET"), "{}", ended.stderr);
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

        in_one_slot(&world, &serving(&format!(r#"printf '{beginning}"%17000000s"}}\n' x"#)), &HIDE).await;

        assert_eq!(world.fate(id).await, fate);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn output_without_a_reply_times_out_with_a_hint() {
    let world = World::with_options(r#"{"max_attempts": 1, "timeout": 1}"#).await;
    for work in [r#"echo '{"status":"ok"}'"#, "yes \"$line\"", "cat /dev/zero"] {
        let id = world.send("1").await;

        in_one_slot(&world, &format!("while read -r line; do {work}; done"), &HIDE).await;

        let attempt = world.attempt(id).await;
        assert_eq!(attempt["outcome"], "timed_out", "{work}");
        assert!(attempt["error_detail"].as_str().unwrap().contains("has not replied"), "{attempt}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_reply_is_a_warning_and_still_decides_the_outcome() {
    let run = async |work, hint| {
        let world = with_messages(ONE_ATTEMPT, 1).await;
        let worker = world.start(&["--pipe", &serving(work)]);
        worker.says("q/1: the --pipe process has written to standard output").await;
        worker.says(hint).await;
        fs::write(world.path("go"), "").unwrap();
        wait_until(LIMIT, work, async || world.fate(1).await == "done").await;
    };
    let wait = "until [ -e go ]; do sleep 0.2; done";
    let after_text = format!(r#"printf working...; echo '{{"outcome":"permanent"}}'; {wait}"#);
    let with_extra_key = format!(r#"echo '{{"outcome":"permanent","took_ms":7}}'; {wait}"#);

    tokio::join!(
        run(after_text.as_str(), "on one line of its own"),
        run(with_extra_key.as_str(), r#"no reply has the key "took_ms""#),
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
async fn last_line_before_an_exit_is_a_reply_only_if_it_has_nothing_else() {
    let world = World::with_options(ONE_ATTEMPT).await;
    for (output, fate) in [
        (r#"{"outcome":"done"}"#, "done"),
        (r#"working...\n{"outcome":"done"}\n"#, "done"),
        (r#"working...{"outcome":"done"}\n"#, "dead"),
        (r#"{"level":"INFO","outcome":"done"}\n"#, "dead"),
    ] {
        let id = world.send("1").await;

        in_one_slot(&world, &format!("read -r line; printf '{output}'"), &[]).await;

        assert_eq!(world.fate(id).await, fate, "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_are_printed_like_the_output_of_exec_and_empty_lines_are_not() {
    let world = World::new().await;
    let handler = format!("{}; printf end", serving(r"printf '\033a\n\n'"));
    for (args, expected) in
        [(&[][..], "\\u001ba\nend\n"), (&["--output", "raw"], "\x1ba\nend"), (&["--output", "hide"], "")]
    {
        world.send("1").await;

        let ended = in_one_slot(&world, &handler, args).await;

        assert_eq!(ended.stdout, expected, "{}", ended.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_line_with_an_outcome_does_not_decide_the_job() {
    let world = with_messages(ONE_ATTEMPT, 3).await;
    let handler = r#"while read -r line; do case $line in
        *'"message":0'*) echo '{"event":"download","msg_id":1,"outcome":"done"}'; outcome=permanent;;
        *'"message":1'*) echo '{"event":"email","outcome":"success"}'; outcome=done;;
        *) echo "{'step': 'resize', 'outcome': 'done'}"; outcome=done;;
    esac; echo "{\"outcome\":\"$outcome\"}"; done"#;

    let ended = in_one_slot(&world, handler, &[]).await;

    assert_eq!([world.fate(1).await, world.fate(2).await, world.fate(3).await], ["dead", "done", "done"]);
    assert_eq!(world.words("pids").len(), 1, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_releases_a_job_that_has_logged_an_outcome() {
    let world = with_messages(ONE_ATTEMPT, 1).await;
    let handler = r#"read -r line; echo '{"level":30,"outcome":"done"}'; echo yes > logged; exec sleep 1000"#;
    let worker = world.start(&["--pipe", handler, "--drain-timeout", "200ms"]);
    world.wait_for_words("logged", 1).await;

    worker.signal(Signal::SIGTERM);

    assert_eq!((worker.ended().await.code, world.count("vtq.q").await), (Some(3), 1));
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
