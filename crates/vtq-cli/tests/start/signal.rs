//! Signals: what is drained, what is given back, what is killed, and what the exit code says.

use std::fs;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use vtq_tests::{own_cluster, wait_until};

use crate::worker::{LIMIT, Worker, World, wait_for_end};

/// Of ten messages, the numbers that are done, ready with no attempt spent, and something else.
async fn counts(world: &World) -> (i64, i64, i64) {
    let done = world.count("vtq.q_archive").await;
    let ready = world.count("vtq.q WHERE vt <= clock_timestamp() AND read_ct = refunded_ct").await;
    (done, ready, 10 - done - ready)
}

async fn ten_messages() -> World {
    let world = World::new().await;
    for n in 0..10 {
        world.send(&n.to_string()).await;
    }
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_lets_running_commands_finish_and_releases_the_rest() {
    let world = ten_messages().await;
    let worker = world.start(&["--exec", "echo $$ >> pids; until [ -e go ]; do sleep 0.02; done"]);
    world.wait_for_words("pids", 2).await;

    worker.signal(Signal::SIGTERM);

    wait_until(LIMIT, "8 messages that are ready", async || counts(&world).await == (0, 8, 2)).await;
    worker.says("SIGTERM: stopping").await;
    // That line comes before the engine knows of the signal.
    worker.says("stopping: reading no more messages, 2 running").await;
    fs::write(world.path("go"), "").unwrap();
    let ended = worker.ended().await;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(counts(&world).await, (2, 8, 0));
    assert_eq!(world.words("pids").len(), 2);
    assert!(ended.stderr.contains("stopped: 2 done, 0 retried"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_timeout_releases_running_messages_and_exits_with_3() {
    let world = ten_messages().await;
    let worker =
        world.start(&["--exec", "sleep 1000 & echo $$ $! >> pids; wait", "--drain-timeout", "200ms"]);
    let pids = world.wait_for_words("pids", 4).await;

    worker.signal(Signal::SIGINT);

    let ended = worker.ended().await;
    assert_eq!(ended.code, Some(3), "{}", ended.stderr);
    for pid in pids {
        wait_for_end(&pid).await;
    }
    assert_eq!(counts(&world).await, (0, 10, 0));
    assert_eq!(world.count("vtq.q_attempts WHERE outcome <> 'released'").await, 0);
    assert!(ended.stderr.contains("2 interrupted"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_with_0_after_sigterm_is_not_a_success() {
    let world = World::new().await;
    let id = world.send("1").await;
    let command = "trap 'exit 0' TERM; echo $$ > pid; while :; do sleep 0.02; done";
    let worker = world.start(&["--exec", command, "--drain-timeout", "0"]);
    world.wait_for_words("pid", 1).await;

    worker.signal(Signal::SIGTERM);

    assert_eq!(worker.ended().await.code, Some(3));
    world.assert_due(id, -60, 0).await;
    // A read that was in progress at the signal can get the message again, and releases it too.
    let mut outcomes: Vec<_> =
        world.attempts(id).await.iter().map(|attempt| attempt["outcome"].clone()).collect();
    outcomes.dedup();
    assert_eq!(outcomes, ["released"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_signal_exits_immediately_and_kills_the_commands() {
    for (kind, command) in [
        ("--exec", "trap '' TERM; sleep 1000 & echo $$ $! >> pids; wait"),
        ("--pipe", "trap '' TERM; sleep 1000 & echo $$ $! >> pids; wait"),
    ] {
        let world = ten_messages().await;
        let worker = world.start(&[kind, command]);
        let pids = world.wait_for_words("pids", 4).await;

        worker.signal(Signal::SIGTERM);
        worker.says("SIGTERM: stopping").await;
        // What comes sooner is taken for the same wish.
        tokio::time::sleep(Duration::from_millis(150)).await;
        worker.signal(Signal::SIGTERM);

        assert_eq!(worker.ended().await.code, Some(130), "{kind}");
        assert_eq!(world.count("vtq.workers()").await, 0, "{kind}");
        for pid in pids {
            wait_for_end(&pid).await;
        }
    }
}

/// A command gets its message once the guard knows of it: one that has read a line is in good hands.
#[tokio::test(flavor = "multi_thread")]
async fn commands_are_killed_when_their_worker_is_killed() {
    for kind in ["--exec", "--pipe"] {
        let world = ten_messages().await;
        let worker = world.start(&[kind, "trap '' TERM; read -r _; sleep 1000 & echo $$ $! >> pids; wait"]);
        let pids = world.wait_for_words("pids", 4).await;

        worker.signal(Signal::SIGKILL);

        for pid in pids {
            wait_for_end(&pid).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_guard_is_replaced_by_one_that_tracks_all_commands() {
    let world = World::new().await;
    world.send("1").await;
    let worker = world.start(&["--exec", "read -r _; sleep 1000 & echo $$ $! >> pids; wait"]);
    world.wait_for_words("pids", 2).await;
    let guard = worker.guard();

    kill(guard, Signal::SIGKILL).unwrap();
    wait_for_end(&guard.to_string()).await;
    world.send("2").await;
    let pids = world.wait_for_words("pids", 4).await;
    worker.signal(Signal::SIGKILL);

    for pid in pids {
        wait_for_end(&pid).await;
    }
}

/// `timeout` signals its command, and then the group that both are in.
#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_signals_count_as_one() {
    let world = World::new().await;
    world.send("1").await;
    let args = ["--queues", "q", "--exec", "echo $$ > pid; until [ -e go ]; do sleep 0.02; done"];
    // In a group of its own: an orphaned group with a stopped process in it is hung up on.
    let worker = Worker::start(world.command(&args).process_group(0));
    world.wait_for_words("pid", 1).await;

    // Stopped meanwhile, it gets them at once however slowly they are sent.
    worker.signal(Signal::SIGSTOP);
    for signal in [Signal::SIGTERM, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGINT] {
        worker.signal(signal);
    }
    worker.signal(Signal::SIGCONT);

    worker.says("stopping: reading no more messages, 1 running").await;
    fs::write(world.path("go"), "").unwrap();
    let ended = worker.ended().await;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("stopped: 1 done"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_signal_stops_an_idle_worker_with_0() {
    let world = World::new().await;
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let worker = world.start(&["--exec", "true"]);
        worker.says("with --exec for queues q: 2").await;

        worker.signal(signal);

        let ended = worker.ended().await;
        assert_eq!(ended.code, Some(0), "{signal}: {}", ended.stderr);
        assert!(ended.stderr.contains("stopped: 0 done"), "{}", ended.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ignored_signal_stays_ignored() {
    let world = World::new().await;
    let vtq = env!("CARGO_BIN_EXE_vtq");
    let mut nohup = std::process::Command::new("sh");
    nohup.args(["-c", &format!("trap '' HUP; exec '{vtq}' start --queues q --exec true")]);
    let worker = Worker::start(nohup.env_remove("VTQ_SHARD_URLS").env("DATABASE_URL", world.db.url()));
    worker.says("with --exec for queues q: 10").await;

    worker.signal(Signal::SIGHUP);
    worker.signal(Signal::SIGTERM);

    // 130 if the first had counted.
    assert_eq!(worker.ended().await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_waits_for_an_unavailable_database_and_can_be_stopped_meanwhile() {
    let mut cluster = own_cluster(|builder| builder);
    vtq_tests::install(&cluster.url()).await;
    let world = World::new().await;
    cluster.stop(vtq_dev::StopMode::Fast).unwrap();
    let start = || {
        Worker::start(world.command(&["--queues", "q", "--exec", "true"]).env("DATABASE_URL", cluster.url()))
    };

    let worker = start();
    worker.says("database is unavailable").await;
    worker.signal(Signal::SIGTERM);
    assert_eq!(worker.ended().await.code, Some(0));

    let worker = start();
    worker.says("database is unavailable").await;
    cluster.start_again().unwrap();
    // The queue is missing in that database: it was asked.
    let ended = worker.ended().await;
    assert_eq!(ended.code, Some(2));
    assert!(ended.stderr.contains("queue \"q\" does not exist"), "{}", ended.stderr);
}
