//! `vtq send --wait` and `vtq result`, and the results and progress of each kind of handler.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use vtq_tests::wait_until;

use crate::server::Server;
use crate::worker::{Ended, LIMIT, Worker, World};

const PROGRESS: &str = r#"echo '{"progress": {"percent": 40, "note": "resizing"}}'"#;

async fn run(world: &World, args: &[&str]) -> Ended {
    Worker::start(&mut world.vtq(args)).ended().await
}

async fn send_and_wait(world: &World, payload: &str) -> Ended {
    run(world, &["send", "q", payload, "--wait", "50s"]).await
}

fn code_and_output(ended: &Ended) -> (i32, &str) {
    (ended.code.unwrap(), &ended.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_exec_is_the_result() {
    let world = World::new().await;
    let script = r#"read -r payload; case $payload in
        1) echo 'plain text';;
        2) echo '{"n": 12345678901234567890.10}';;
        3) echo log; echo '{"outcome": "done", "result": [3]}';;
        4) ;;
        5) echo 'no such order' >&2; exit 100;;
        6) head -c 2000000 /dev/zero | tr '\0' x;;
        7) printf '\377';;
        8) echo '[8]'; echo; echo '{"outcome": "done"}';;
        9) echo '{"outcome": "permanent", "error": "card declined"}';;
    esac"#;
    let _worker = world.start(&["--output", "hide", "--exec", script]);

    for (payload, code, output, remark) in [
        ("1", 0, "plain text\n", ""),
        ("2", 0, "{\"n\": 12345678901234567890.10}\n", ""),
        ("3", 0, "[3]\n", ""),
        ("4", 0, "", ""),
        ("5", 1, "", "q/5: the message was dead-lettered (permanent_failure): no such order"),
        ("6", 1, "", "the message is done, but the command's output exceeds the limit of 1048576 bytes"),
        ("7", 1, "", "the message is done, but the command's output is not UTF-8"),
        ("8", 0, "[8]\n", ""),
        ("9", 1, "", "q/9: the message was dead-lettered (permanent_failure): card declined"),
    ] {
        let sent = send_and_wait(&world, payload).await;
        assert_eq!(code_and_output(&sent), (code, output), "{sent:?}");
        assert!(sent.stderr.contains(remark), "{sent:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn response_body_of_url_is_the_result() {
    let world = World::new().await;
    let server = Server::start(|request| Some(("200 OK".into(), format!("[{}]", request.body))));
    let _worker = world.start(&["--url", &server.url()]);
    let payload = json!("x".repeat(100_000)).to_string();

    assert_eq!(send_and_wait(&world, &payload).await.stdout, format!("[{payload}]\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_shows_the_progress_of_exec_and_pipe() {
    let work = format!("{PROGRESS}; until [ -e finish ]; do sleep 0.05; done");
    let exec = format!("{work}; echo 7");
    let pipe = format!(r#"while read -r line; do {work}; echo '{{"outcome": "done", "result": 7}}'; done"#);
    for handler in [["--exec", &exec], ["--pipe", &pipe]] {
        let world = World::new().await;
        let _worker = world.start(&handler);
        let sender = Worker::start(&mut world.vtq(&["send", "q", "1", "--wait", "50s"]));

        wait_until(LIMIT, "the progress", async || world.count("vtq.progress('q', '{1}')").await == 1).await;
        let explained = run(&world, &["explain", "q/1"]).await;
        fs::write(world.path("finish"), "").unwrap();

        assert!(explained.stdout.contains("40%, resizing"), "{explained:?}");
        assert_eq!(code_and_output(&sender.ended().await), (0, "7\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn result_can_be_fetched_after_a_timeout() {
    let world = World::new().await;

    let timed_out = run(&world, &["send", "q", "[1]", "--wait", "10ms"]).await;
    assert_eq!(code_and_output(&timed_out), (4, ""));
    assert!(timed_out.stderr.contains("vtq result q/1 --wait"), "{timed_out:?}");
    assert_eq!(run(&world, &["result", "q/1"]).await.code, Some(4));

    world.once(&["--exec", "cat"]).await;

    let found: Value = serde_json::from_str(&run(&world, &["result", "q/1", "--json"]).await.stdout).unwrap();
    assert_eq!(
        [&found["queue"], &found["state"], &found["result"]],
        [&json!("q"), &json!("done"), &json!([1])]
    );
    assert_eq!(run(&world, &["result", "q/2", "--wait", "1h"]).await.code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupt_ends_the_wait_and_keeps_the_message() {
    let world = World::new().await;
    let sender = Worker::start(&mut world.vtq(&["send", "q", "1", "--wait", "1h"]));
    let is_waiting = async || world.count("vtq._result WHERE watched_until IS NOT NULL").await == 1;
    wait_until(LIMIT, "the waiter", is_waiting).await;

    sender.signal(Signal::SIGTERM);

    let ended = sender.ended().await;
    assert_eq!(ended.code, Some(130));
    assert!(ended.stderr.contains("q/1 was sent"), "{ended:?}");
    assert_eq!(world.count("vtq.q").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_accepts_only_one_message() {
    let world = World::new().await;

    for input in [&[][..], &["-"], &["--file", "messages.ndjson"]] {
        let ended = run(&world, &[&["send", "q", "--wait", "1s"], input].concat()).await;
        assert_eq!(ended.code, Some(2), "{ended:?}");
    }
}
