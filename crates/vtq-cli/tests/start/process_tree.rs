//! A supervisor signals the worker and its handlers alike.

use std::sync::mpsc;
use std::thread;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::worker::{Worker, World, wait_for_end};

/// Reads its message first. The worker replaces a `--pipe` process that exits before it has received one.
const SLEEP: &str = "read -r line; echo $$ >> pids; while :; do sleep 0.05; done";

fn signal_group(pid: &str, signal: Signal) {
    killpg(Pid::from_raw(pid.parse().unwrap()), signal).unwrap();
}

async fn assert_released(world: &World, worker: Worker, id: i64) {
    let ended = worker.ended().await;
    assert_eq!(ended.code, Some(3), "{}", ended.stderr);
    let mut attempts = world.attempts(id).await;
    assert!(
        attempts.iter().all(|attempt| attempt["outcome"] == "released"),
        "{attempts:#?}\n{}",
        ended.stderr
    );
    // A read that was in progress at the signal can get the released message, and releases it again.
    attempts.retain(|attempt| attempt["reason"] != "not started before shutdown");
    assert_eq!(attempts.len(), 1, "{attempts:#?}");
    assert_eq!(attempts[0]["reason"], "interrupted by shutdown");
    world.assert_due(id, -600, 0).await;
    world.client.batch_execute("DELETE FROM vtq.q_attempts").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn signal_to_all_processes_releases_the_message_in_either_order() {
    vtq_tests::let_children_be_interrupted();
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let id = world.send("1").await;
    for (kind, trap, signal) in [
        ("--exec", "", Signal::SIGTERM),
        ("--exec", "trap 'exit 143' TERM;", Signal::SIGTERM),
        ("--exec", "trap 'exit 130' INT;", Signal::SIGINT),
        ("--pipe", "", Signal::SIGINT),
        ("--pipe", "trap 'exit 143' TERM;", Signal::SIGTERM),
        ("--pipe", "trap 'exit 0' TERM;", Signal::SIGTERM),
    ] {
        for is_worker_first in [true, false] {
            std::fs::write(world.path("pids"), "").unwrap();
            let worker = world.start(&[kind, &format!("{trap} {SLEEP}")]);
            let child = world.wait_for_words("pids", 1).await.pop().unwrap();

            if is_worker_first {
                worker.signal(signal);
                worker.says("stopping: reading no more messages").await;
                signal_group(&child, signal);
            } else {
                signal_group(&child, signal);
                wait_for_end(&child).await;
                worker.signal(signal);
            }

            assert_released(&world, worker, id).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_to_the_handler_alone_is_a_failure() {
    let run = async |kind| {
        let world = World::new().await;
        let id = world.send("1").await;
        world.once(&[kind, "read -r line; kill -TERM $$"]).await;
        let attempt = world.attempt(id).await;
        assert_eq!((&attempt["outcome"], &attempt["error_code"]), (&"failed".into(), &"SIGTERM".into()));
    };

    tokio::join!(run("--exec"), run("--pipe"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sigkill_to_the_handler_during_a_shutdown_is_a_failure() {
    let world = World::new().await;
    let id = world.send("1").await;
    let worker = world.start(&["--exec", SLEEP]);
    let child = world.wait_for_words("pids", 1).await.remove(0);
    worker.signal(Signal::SIGTERM);
    worker.says("stopping: reading no more messages").await;

    signal_group(&child, Signal::SIGKILL);

    assert_eq!(worker.ended().await.code, Some(0));
    assert_eq!(world.attempt(id).await["outcome"], "failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_that_disconnects_during_a_shutdown_releases_the_message() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let id = world.send("1").await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let worker = world.start(&["--url", &format!("http://{}/", listener.local_addr().unwrap())]);
    let (accepted, connections) = mpsc::channel();
    thread::spawn(move || accepted.send(listener.accept().unwrap()));
    let connection = connections.recv_timeout(crate::worker::LIMIT).unwrap();
    worker.signal(Signal::SIGTERM);
    worker.says("stopping: reading no more messages").await;

    drop(connection);

    assert_released(&world, worker, id).await;
}
