//! A service that stops when it is told to: `vtq::shutdown_signal`.

use std::env;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use vtq::worker::{Capsule, handler_fn};
use vtq::{QueueOptions, Worker};
use vtq_tests::connect;

use super::{Fixture, until};

/// Tells a process of this program that it is the service, and where its database is.
const URL: &str = "VTQ_TEST_SERVICE_URL";

/// No test, but the service of the tests below. Its handler makes a table `busy` and works for as long as that is there. It
/// makes a table `told` once it has been told to stop.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by busy_service"]
async fn act_as_service() {
    let Ok(url) = env::var(URL) else { return };
    let vtq = vtq::Vtq::connect(&url).await.unwrap();
    let place = url.clone();
    let handler = handler_fn(move |_, _| {
        let place = place.clone();
        async move {
            let (client, is_busy) = (connect(&place).await, "SELECT to_regclass('busy') IS NOT NULL");
            client.batch_execute("CREATE TABLE busy ()").await.unwrap();
            while client.query_one(is_busy, &[]).await.unwrap().get(0) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    });
    let worker = Worker::builder(&vtq).capsule(Capsule::new(["q"], handler)).build().unwrap();

    let shutdown = vtq::shutdown_signal();
    let stopped = worker.run(async {
        shutdown.await;
        connect(&url).await.batch_execute("CREATE TABLE told ()").await.unwrap();
    });

    assert_eq!(stopped.await.unwrap().done, 1);
}

/// A service in the middle of its only message.
async fn busy_service() -> (Fixture, Child) {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.queue.send(&1).await.unwrap();
    let mut service = Command::new(env::current_exe().unwrap());
    service
        .args(["--ignored", "--nocapture", "--exact", "worker::signal::act_as_service"])
        .env(URL, fixture.db.url());
    let service = service.stdout(Stdio::null()).spawn().unwrap();
    until("the message to run", async || fixture.number("SELECT count(to_regclass('busy'))").await == 1)
        .await;
    (fixture, service)
}

fn send(service: &Child, signal: Signal) {
    kill(Pid::from_raw(service.id().cast_signed()), signal).unwrap();
}

async fn exit_code(service: &mut Child) -> Option<i32> {
    until("the service to end", async || service.try_wait().unwrap().is_some()).await;
    service.wait().unwrap().code()
}

#[tokio::test]
async fn first_signal_lets_running_handlers_finish() {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let (fixture, mut service) = busy_service().await;

        send(&service, signal);
        until("it to be told", async || fixture.number("SELECT count(to_regclass('told'))").await == 1).await;
        fixture.client.batch_execute("DROP TABLE busy").await.unwrap();

        assert_eq!(exit_code(&mut service).await, Some(0), "{signal}");
        assert_eq!(fixture.archived().await, 1);
    }
}

#[tokio::test]
async fn second_signal_exits_immediately() {
    let (_bench, mut service) = busy_service().await;

    until("it to leave", async || {
        send(&service, Signal::SIGTERM);
        // What comes sooner is taken for the same wish.
        tokio::time::sleep(Duration::from_millis(150)).await;
        service.try_wait().unwrap().is_some()
    })
    .await;

    assert_eq!(exit_code(&mut service).await, Some(130));
}
