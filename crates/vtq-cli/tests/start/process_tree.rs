//! A supervisor signals the worker and its handlers alike.

use std::sync::mpsc;
use std::thread;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use vtq_tests::wait_until;

use crate::worker::{LIMIT, Worker, World, wait_for_end};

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

/// Starts a worker, and returns it with the process ID of its command, which reacts to SIGTERM with `trap`.
async fn start_with_trap(world: &World, trap: &str) -> (Worker, String) {
    std::fs::write(world.path("pids"), "").unwrap();
    let command = format!("stop() {{ {trap}; }}; trap stop TERM; {SLEEP}");
    let worker = world.start(&["--exec", &command]);
    let child = world.wait_for_words("pids", 1).await.remove(0);
    // The guard must have set its trap.
    let status = format!("/proc/{}/status", worker.guard());
    let catches_sigterm = || {
        let status = std::fs::read_to_string(&status).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:\t")).unwrap();
        u64::from_str_radix(mask, 16).unwrap() & 1 << (Signal::SIGTERM as u64 - 1) != 0
    };
    wait_until(LIMIT, "the guard's trap", async || catches_sigterm()).await;
    (worker, child)
}

#[derive(Debug, Clone, Copy)]
enum Process {
    Worker,
    Guard,
    Command,
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_code_0_after_a_signal_to_all_processes_releases_the_message_in_any_order() {
    use Process::{Command, Guard, Worker};
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let id = world.send("1").await;
    for (order, cleanup) in [
        ([Worker, Guard, Command], ":"),
        ([Worker, Command, Guard], ":"),
        ([Guard, Worker, Command], ":"),
        ([Guard, Command, Worker], ":"),
        ([Command, Worker, Guard], "until [ -e signalled ]; do sleep 0.02; done"),
        ([Command, Guard, Worker], "until [ -e signalled ]; do sleep 0.02; done"),
    ] {
        let _ = std::fs::remove_file(world.path("signalled"));
        let (worker, child) = start_with_trap(&world, &format!("{cleanup}; exit 0")).await;
        let guard = worker.guard();

        // The command exits as soon as it and one other process have their signals.
        for (position, process) in order.into_iter().enumerate() {
            match process {
                Worker => {
                    worker.signal(Signal::SIGTERM);
                    worker.says("SIGTERM: stopping").await;
                }
                Guard => kill(guard, Signal::SIGTERM).unwrap(),
                Command => signal_group(&child, Signal::SIGTERM),
            }
            if position == 1 && !matches!(order[2], Command) {
                std::fs::write(world.path("signalled"), "").unwrap();
                wait_for_end(&child).await;
            }
        }

        assert_released(&world, worker, id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_decides_after_a_signal_to_all_processes() {
    let world = World::new().await;
    for (outcome, fate) in [("done", "done"), ("permanent", "dead")] {
        let id = world.send("1").await;
        let (worker, child) =
            start_with_trap(&world, &format!(r#"echo '{{"outcome":"{outcome}"}}'; exit 0"#)).await;

        kill(worker.guard(), Signal::SIGTERM).unwrap();
        worker.signal(Signal::SIGTERM);
        signal_group(&child, Signal::SIGTERM);

        assert_eq!(worker.ended().await.code, Some(0));
        assert_eq!(world.fate(id).await, fate);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signalled_guard_still_kills_the_commands_of_a_killed_worker() {
    let world = World::new().await;
    world.send("1").await;
    let (worker, child) = start_with_trap(&world, ":").await;
    let guard = worker.guard();

    // The guard handles its signal when nothing reads its report.
    kill(guard, Signal::SIGSTOP).unwrap();
    kill(guard, Signal::SIGTERM).unwrap();
    drop(worker);
    let _ = kill(guard, Signal::SIGCONT);

    wait_for_end(&child).await;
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
    let connection = connections.recv_timeout(LIMIT).unwrap();
    worker.signal(Signal::SIGTERM);
    worker.says("stopping: reading no more messages").await;

    drop(connection);

    assert_released(&world, worker, id).await;
}
