//! `--pipe`: the lines, the children, and children that do not do as they should.

mod limits;
mod output;
mod unread;

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;
use vtq_tests::wait_until;

use crate::worker::{Ended, LIMIT, Worker, World, wait_for_end};

const DONE: &str = r#"echo '{"outcome":"done"}'"#;
const ONE_ATTEMPT: &str = r#"{"max_attempts": 1}"#;

/// Returns a handler that runs `work` for each message, and then completes it.
fn serving(work: &str) -> String {
    format!("while read -r line; do {work}; {DONE}; done")
}

async fn with_messages(options: &str, count: usize) -> World {
    let world = World::with_options(options).await;
    for n in 0..count {
        world.send(&n.to_string()).await;
    }
    world
}

/// Runs a worker with one slot until nothing is ready. Each process adds its ID to the file `pids`.
async fn in_one_slot(world: &World, handler: &str, args: &[&str]) -> Ended {
    let handler = format!("echo $$ >> pids; {handler}");
    Worker::start(world.command(&["--queues", "q: 1", "--once", "--pipe", &handler]).args(args)).ended().await
}

/// A child that answers with what the message says: its text is the reply.
const ECHO: &str =
    r#"while read -r line; do printf '%s\n' "$line" | sed 's/.*"message":"//; s/"}$//; s/\\"/"/g'; done"#;

#[tokio::test(flavor = "multi_thread")]
async fn reply_determines_the_outcome() {
    let world = World::new().await;
    let mut ids = Vec::new();
    for reply in [
        r#"{"outcome":"done"}"#,
        r#"{"outcome":"retry","retry_after":1000,"error":{"class":"Oops","code":"E7","message":"m","detail":"d"}}"#,
        r#"{"outcome":"retry","error":"just a text"}"#,
        r#"{"outcome":"defer","delay":2000,"reason":"not now"}"#,
        r#"{"outcome":"permanent","error":{"message":"never"}}"#,
        r#"{"outcome":"undecodable"}"#,
    ] {
        ids.push(world.send(&Value::from(reply).to_string()).await);
    }
    let [done, later, again, deferred, permanent, undecodable] = ids[..] else { panic!() };

    let ended = world.once(&["--pipe", ECHO]).await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.fate(done).await, "done");

    world.assert_due(later, 950, 1000).await;
    let attempt = world.attempt(later).await;
    assert_eq!((&attempt["error_class"], &attempt["error_code"]), (&"Oops".into(), &"E7".into()));
    assert_eq!((&attempt["error_message"], &attempt["error_detail"]), (&"m".into(), &"d".into()));

    world.assert_due(again, 1, 6).await;
    assert_eq!(world.attempt(again).await["error_message"], "just a text");

    world.assert_due(deferred, 1950, 2000).await;
    assert_eq!(world.attempt(deferred).await["outcome"], "deferred");

    assert_eq!(world.fate(permanent).await, "dead");
    assert_eq!(world.attempt(permanent).await["outcome"], "permanent");
    assert_eq!(world.fate(undecodable).await, "dead");
    assert_eq!(world.attempt(undecodable).await["outcome"], "undecodable");
}

#[tokio::test(flavor = "multi_thread")]
async fn input_line_contains_the_exact_payload() {
    let world = World::new().await;
    let body = r#"{"n": 12345678901234567890.120, "t": "a\nb"}"#;
    let id = world.send_with(body, Some(r#"{"k": [1]}"#)).await;

    world.once(&["--pipe", r#"read -r line; printf '%s' "$line" > line; echo '{"outcome":"done"}'"#]).await;

    let line = fs::read_to_string(world.path("line")).unwrap();
    let start = format!(
        r#"{{"msg_id":{id},"read_ct":1,"attempt":1,"max_attempts":10,"queue":"q","headers":{{"k": [1]}},"message":"#
    );
    assert_eq!(line, format!("{start}{body}}}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn children_are_reused_and_exit_with_the_worker() {
    let world = World::new().await;
    for n in 0..50 {
        world.send(&n.to_string()).await;
    }

    let child =
        r#"echo $$ >> pids; while read -r line; do echo '{"outcome":"done"}'; done; echo $$ >> ended"#;
    let ended = world.once(&["--pipe", child]).await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.count("vtq.q_archive").await, 50);
    let mut pids = world.words("pids");
    assert!((1..=2).contains(&pids.len()), "{pids:?}");
    // By the end of their input, not by a signal.
    let mut last = world.words("ended");
    pids.sort();
    last.sort();
    assert_eq!(pids, last);
    for pid in pids {
        wait_for_end(&pid).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_costs_one_message_an_attempt() {
    let world = World::new().await;
    let mut ids = Vec::new();
    for n in 0..10 {
        ids.push(world.send(if n == 4 { "\"crash\"" } else { "\"fine\"" }).await);
    }

    let child = r#"while read -r line; do
        case $line in *crash*) kill -KILL $$;; esac
        echo '{"outcome":"done"}'
    done"#;
    world.once(&["--pipe", child]).await;

    assert_eq!(world.count("vtq.q_archive").await, 9);
    let attempt = world.attempt(ids[4]).await;
    assert_eq!(attempt["outcome"], "failed");
    assert_eq!(attempt["error_class"], "signal 9 (SIGKILL)");
}

#[tokio::test(flavor = "multi_thread")]
async fn error_of_a_child_that_exits_is_recorded() {
    let world = World::new().await;
    let id = world.send("1").await;

    let child = "echo starting >&2; read -r line; echo 'KeyError: no id' >&2; exit 1";
    world.once(&["--pipe", child, "--output", "hide"]).await;

    let attempt = world.attempt(id).await;
    assert_eq!((&attempt["error_class"], &attempt["error_code"]), (&"KeyError".into(), &"exit-1".into()));
    assert_eq!(attempt["error_message"], "no id");
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_reply_fails_the_message_and_stops_the_child() {
    let world = World::with_options(r#"{"backoff": {"base": 1000, "max": 1000}}"#).await;
    let mut ids = Vec::new();
    for reply in [
        r#"{"outcome":"retry","retry_after":"S3CRET"}"#,
        r#"{"outcome":"done","msg_id":77}"#,
        r#"{"outcome":"S3CRET"}"#,
    ] {
        ids.push(world.send(&Value::from(reply).to_string()).await);
    }

    let child = format!("echo $$ >> pids; {ECHO}");
    let ended = world.once(&["--pipe", &child]).await;

    for id in ids {
        let attempt = world.attempt(id).await;
        assert_eq!(attempt["error_class"], "bad reply", "{attempt}");
        assert!(!attempt.to_string().contains("S3CRET"), "{attempt}");
    }
    assert!(!ended.stderr.contains("S3CRET"), "{}", ended.stderr);
    let pids = world.words("pids");
    assert!(pids.len() >= 3, "{pids:?}");
    for pid in pids {
        wait_for_end(&pid).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn children_that_exit_at_their_first_message_are_restarted_with_a_backoff() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    for n in 0..4 {
        world.send(&n.to_string()).await;
    }

    let started = Instant::now();
    let mut command =
        world.command(&["--queues", "q: 1", "--once", "--pipe", "echo $$ >> pids; read -r line; exit 7"]);
    let ended = Worker::start(&mut command).ended().await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.words("pids").len(), 4);
    // 0.1, 0.2 and 0.4 s before the second, third and fourth.
    assert!(started.elapsed() >= Duration::from_millis(700), "{:?}", started.elapsed());
    assert_eq!(
        world.count("vtq.q_dlq WHERE headers -> 'vtq_dead_letter' ->> 'error_class' = 'exit 7'").await,
        4
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn second_line_is_never_taken_for_the_next_reply() {
    let world = World::new().await;
    for n in 0..4 {
        world.send(&n.to_string()).await;
    }

    // The second line would settle the next message before it is looked at.
    let child = r#"while read -r line; do echo $$ >> pids; printf '%s\n%s\n' '{"outcome":"done"}' '{"outcome":"done"}'; done"#;
    let mut command = world.command(&["--queues", "q: 1", "--once", "--pipe", child]);
    let ended = Worker::start(&mut command).ended().await;

    assert_eq!(world.count("vtq.q_archive").await, 4);
    let mut pids = world.words("pids");
    assert_eq!(pids.len(), 4, "each message was read: {pids:?}");
    pids.dedup();
    assert_eq!(pids.len(), 4, "by a child of its own: {pids:?}");
    assert!(ended.stderr.contains("more than one line"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn extra_line_of_a_long_running_idle_child_is_not_a_reply() {
    let world = World::new().await;
    for n in 0..20 {
        world.send(&n.to_string()).await;
    }
    // The extra line is printed on request, after vtq has read the 20th reply.
    let child = r#"n=0; while read -r line; do
        echo $$ >> pids; echo '{"outcome":"done"}'; n=$((n + 1))
        if [ $n = 20 ]; then
            until [ -e go ]; do sleep 0.02; done
            echo '{"outcome":"done"}'; echo yes > printed
        fi
    done"#;
    let worker = Worker::start(&mut world.command(&["--queues", "q: 1", "--pipe", child]));
    wait_until(LIMIT, "20 messages are archived", async || world.count("vtq.q_archive").await == 20).await;
    fs::write(world.path("go"), "").unwrap();
    world.wait_for_words("printed", 1).await;

    world.send("20").await;

    let pids = world.wait_for_words("pids", 21).await;
    assert_ne!(pids[20], pids[19], "a new child read the last message");
    worker.says("more than one line").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn child_may_exit_between_two_messages() {
    let world = World::new().await;
    for n in 0..20 {
        world.send(&n.to_string()).await;
    }

    // Sometimes it is seen to be gone before it is asked, and sometimes not.
    world.once(&["--pipe", r#"read -r line; echo '{"outcome":"done"}'"#]).await;

    assert_eq!(world.count("vtq.q_archive").await, 20);
    assert_eq!(world.count("vtq.q_attempts").await, 0);
}
