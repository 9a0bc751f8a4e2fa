//! A worker that is process 1, as in a container without an init.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, geteuid};
use vtq_tests::wait_until;

use crate::worker::{LIMIT, Worker, World};

/// A worker on the queue, in a table of processes of its own that ends with `unshare`.
struct Container {
    worker: Worker,
    /// Process 1, by the number that it has outside.
    init: Pid,
}

impl Container {
    async fn start(world: &World, args: &[&str]) -> Self {
        let vtq = world.command(&[&["--queues", "q: 2"], args].concat());
        let mut unshare = Command::new("unshare");
        if !geteuid().is_root() {
            // Who is not root may be it among users of his own.
            unshare.args(["--user", "--map-root-user"]);
        }
        unshare.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
        unshare.arg(vtq.get_program()).args(vtq.get_args()).current_dir(world.folder.path());
        for (name, value) in vtq.get_envs() {
            match value {
                Some(value) => unshare.env(name, value),
                None => unshare.env_remove(name),
            };
        }
        // As a shell does with what it runs in the foreground.
        let worker = Worker::start(unshare.process_group(0));
        worker.says("with --exec for queues q: 2").await;
        let init = children(worker.pid())[0];
        Self { worker, init }
    }
}

/// The children of a process, those included that have ended and were not reaped.
fn children(parent: Pid) -> Vec<Pid> {
    let is_child = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.contains(&format!("PPid:\t{parent}\n"))
    };
    let names =
        fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().into_string().ok());
    names.filter_map(|name| name.parse().ok()).filter(is_child).map(Pid::from_raw).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn process_1_reaps_orphaned_processes() {
    let world = World::with_options(r#"{"timeout": 1}"#).await;
    // The shell dies of SIGTERM before what it runs, which is then nobody's child.
    let command = "(setsid true &); echo $$ >> pids; sleep 1000; true";
    // Were the killed still taken for alive, the first messages would hold both slots for an hour.
    let container = Container::start(&world, &["--exec", command, "--grace", "1h"]).await;
    for message in ["1", "2", "3", "4"] {
        world.send(message).await;
    }

    world.wait_for_words("pids", 4).await;

    let is_alone = async || children(container.init).len() == 1;
    wait_until(LIMIT, "the worker to be the only child of process 1", is_alone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_1_forwards_signals_and_exits_like_the_worker() {
    let world = World::new().await;
    world.send("1").await;
    let command = "echo $$ >> pids; sleep 1000";
    for (run, signal, code) in [(1, Signal::SIGTERM, 3), (2, Signal::SIGHUP, 3), (3, Signal::SIGQUIT, 131)] {
        let container = Container::start(&world, &["--exec", command, "--drain-timeout", "0"]).await;
        world.wait_for_words("pids", run).await;

        kill(container.init, signal).unwrap();

        let ended = container.worker.ended().await;
        assert_eq!(ended.code, Some(code), "{signal}: {}", ended.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn container_exits_with_its_worker() {
    let world = World::new().await;
    world.send("1").await;
    let container = Container::start(&world, &["--exec", "setsid sleep 1000 & echo > started; wait"]).await;
    wait_until(LIMIT, "the command", async || world.path("started").exists()).await;
    let worker = children(container.init)[0];

    kill(worker, Signal::SIGKILL).unwrap();

    let ended = container.worker.ended().await;
    assert_eq!(ended.code, Some(137), "{}", ended.stderr);
}

/// A terminal sends it to all that run in its foreground.
#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_reaches_the_worker_of_process_1_once() {
    let world = World::new().await;
    world.send("1").await;
    let command = "echo $$ > pid; until [ -e go ]; do sleep 0.02; done";
    let container = Container::start(&world, &["--exec", command]).await;
    world.wait_for_words("pid", 1).await;

    killpg(container.worker.pid(), Signal::SIGINT).unwrap();

    container.worker.says("stopping: reading no more messages, 1 running").await;
    fs::write(world.path("go"), "").unwrap();
    let ended = container.worker.ended().await;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("stopped: 1 done"), "{}", ended.stderr);
}
