//! `--http` with a port that is in use.

use std::net::TcpListener;

use nix::sys::signal::Signal;

use crate::worker::{Worker, World};

fn start(world: &World, taken: &TcpListener, awaits_port: &str) -> Worker {
    let address = taken.local_addr().unwrap().to_string();
    let mut command = world.command(&["--queues", "q", "--exec", "echo done >> ran", "--http", &address]);
    Worker::start(command.env("VTQ_AWAITS_HTTP_PORT", awaits_port))
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_exits_if_its_port_is_in_use() {
    let (world, taken) = (World::new().await, TcpListener::bind("127.0.0.1:0").unwrap());

    let ended = start(&world, &taken, "").ended().await;

    assert!(ended.code == Some(2) && ended.stderr.contains("cannot listen"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_runs_jobs_and_can_stop_while_it_awaits_its_port() {
    let (world, taken) = (World::new().await, TcpListener::bind("127.0.0.1:0").unwrap());
    let stopped = start(&world, &taken, "1");
    world.send("1").await;
    world.wait_for_words("ran", 1).await;
    stopped.signal(Signal::SIGTERM);
    assert_eq!(stopped.ended().await.code, Some(0));

    let worker = start(&world, &taken, "1");
    worker.says("is in use").await;
    drop(taken);

    worker.says("listening on").await;
}
