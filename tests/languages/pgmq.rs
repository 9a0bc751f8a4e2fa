//! The programs of `examples/pgmq/`: what somebody copies who has one of PGMQ's clients and comes to vtq.

use std::fs;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use vtq::Vtq;
use vtq_tests::TestDb;

use super::{Running, clients, example, is, until};

async fn database() -> TestDb {
    let db = TestDb::new().await;
    Vtq::connect(db.url()).await.unwrap().migrate_with_pgmq().await.unwrap();
    db
}

/// Runs a program that sends an order, reads it and archives it.
async fn charge(mut command: Command) {
    let db = database().await;
    let answer = command.env("DATABASE_URL", db.url()).output().unwrap();

    assert!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    assert_eq!(String::from_utf8_lossy(&answer.stdout), "charged 7\n");
    let client = db.client().await;
    assert!(is(&client, "SELECT count(*) = 1 FROM pgmq.a_orders").await);
    assert!(is(&client, "SELECT count(*) = 0 FROM vtq.orders").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn python_pgmq_client_example_works() {
    let mut command = Command::new(clients::pgmq_python().join("python"));
    command.arg(example("pgmq/client.py"));
    charge(command).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_pgmq_client_example_works() {
    // An import looks for packages beside its file and above.
    let place = clients::pgmq_node().join("client.mjs");
    fs::copy(example("pgmq/client.mjs"), &place).unwrap();
    let mut command = Command::new("node");
    command.arg(place);
    charge(command).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn celery_example_works() {
    run_celery_task("shop").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn celery_works_with_its_own_transport() {
    run_celery_task("billing").await;
}

/// Sends one task of an example module, starts a worker, and waits until the task has run.
async fn run_celery_task(module: &str) {
    let db = database().await;
    let client = db.client().await;
    let programs = clients::pgmq_python();
    let said = tempfile::tempdir().unwrap();
    let log = said.path().join("log");
    let command = |program: &str, words: &[&str]| {
        let mut command = Command::new(programs.join(program));
        command.args(words).env("DATABASE_URL", db.url()).env("PYTHONPATH", example("pgmq"));
        command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(said.path());
        command
    };
    // kombu-pgmq creates a table of its own on first use, which fails if two processes do so concurrently.
    let sent =
        command("python", &["-c", &format!("import {module}; {module}.charge.delay(7)")]).output().unwrap();
    assert!(sent.status.success(), "{}", String::from_utf8_lossy(&sent.stderr));

    let words = ["-A", module, "worker", "--concurrency", "1", "--loglevel", "warning"];
    let mut worker = command("celery", &words);
    worker.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
    let mut worker = Running(worker.spawn().unwrap());

    until(&client, "SELECT total_messages = 1 AND queue_length = 0 FROM pgmq.metrics('celery')").await;
    kill(Pid::from_raw(worker.0.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
    let _ = tokio::task::spawn_blocking(move || worker.0.wait()).await.unwrap().unwrap();
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("charged"), "{log}");
}
