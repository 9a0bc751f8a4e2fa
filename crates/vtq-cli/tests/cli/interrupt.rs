//! Who ends a command ends what the server does for it.
//!
//! Each command here waits for a lock that the test holds to the end: a statement that has gone by then was cancelled.

use std::process::{Child, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio_postgres::Client;
use vtq_tests::wait_until;

use crate::support::Cli;

const PATIENCE: Duration = Duration::from_secs(60);

/// Locks a table for as long as the client lives.
async fn lock(cli: &Cli, table: &str) -> Client {
    let client = cli.db.client().await;
    client.batch_execute(&format!("BEGIN; LOCK TABLE vtq.{table} IN ACCESS EXCLUSIVE MODE")).await.unwrap();
    client
}

/// Waits until so many sessions wait for a lock.
async fn waiting(cli: &Cli, number: &str) {
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
                   AND state = 'active' AND wait_event_type = 'Lock'";
    wait_until(PATIENCE, &format!("{number} sessions that wait for a lock"), async || {
        cli.sql(waiting).await == number
    })
    .await;
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
}

/// Runs a command into a lock on `table`, interrupts it, and sees its statement end in the server.
async fn interrupted(cli: &Cli, table: &str, args: &[&str], by: Signal) -> Output {
    let _lock = lock(cli, table).await;
    let child = cli.command(args).spawn().unwrap();
    waiting(cli, "1").await;

    signal(&child, by);

    let output = child.wait_with_output().unwrap();
    waiting(cli, "0").await;
    output
}

#[tokio::test]
async fn each_termination_signal_cancels_the_statement() {
    let cli = Cli::with_queues(&["orders"]).await;

    for by in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let output = interrupted(&cli, "_queue", &["queue", "show", "orders"], by).await;

        assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(130), &b""[..]), "{by}");
    }
}

#[tokio::test]
async fn a_command_of_any_kind_is_interrupted_with_its_statement() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 3).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("orders.ndjson");
    std::fs::write(&file, "1\n2\n").unwrap();
    let file = file.to_str().unwrap();

    for (table, args) in [
        ("_migration", &["migrate"][..]),
        ("_queue", &["maintain", "orders"]),
        ("_queue", &["lint", "orders"]),
        ("_queue", &["backoff", "orders"]),
        ("orders", &["send", "orders", "--file", file]),
        ("orders", &["queue", "drop", "orders", "--yes"]),
        ("orders", &["cancel", "orders", "--all", "--yes"]),
        ("orders", &["retry", "orders", "--all"]),
        ("orders_dlq", &["dlq", "purge", "orders", "--all", "--yes"]),
        ("orders_dlq", &["dlq", "retry-all", "orders"]),
        ("orders_dlq", &["dlq", "export", "orders"]),
    ] {
        let output = interrupted(&cli, table, args, Signal::SIGINT).await;

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(130), "{args:?}: {stderr}");
    }
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "0");
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders_dlq").await, "3");
}

#[tokio::test]
async fn batched_command_stops_between_batches_and_reports_its_progress() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT count(*) FROM vtq.send_batch('orders', array_fill('1'::jsonb, '{2500}'))").await;
    // A message of the second batch cannot be removed as long as the test has its lock.
    let lock = cli.db.client().await;
    lock.batch_execute(
        "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN old; END';
        CREATE TRIGGER wait BEFORE DELETE ON vtq.orders FOR EACH ROW WHEN (old.msg_id = 1500) EXECUTE FUNCTION wait();
        SELECT pg_advisory_lock(1)",
    )
    .await
    .unwrap();
    let child = cli.command(&["cancel", "orders", "--all", "--yes"]).spawn().unwrap();
    waiting(&cli, "1").await;

    signal(&child, Signal::SIGINT);

    let output = child.wait_with_output().unwrap();
    waiting(&cli, "0").await;
    assert_eq!(output.status.code(), Some(130));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "1000 messages cancelled\n");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.starts_with(
            "vtq: interrupted: the remaining messages are unchanged\nvtq: undo within 24 h with"
        ),
        "{stderr}"
    );
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "1500");
}

#[tokio::test]
async fn lines_in_flight_are_named_when_a_stream_is_interrupted() {
    let cli = Cli::with_queues(&["orders"]).await;
    let _lock = lock(&cli, "orders").await;
    let mut child = cli.command(&["send", "orders"]).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::io::Write::write_all(&mut stdin, b"1\n2\n").unwrap();
    waiting(&cli, "1").await;

    signal(&child, Signal::SIGINT);

    let output = child.wait_with_output().unwrap();
    waiting(&cli, "0").await;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(130), "{stderr}");
    assert!(
        stderr.contains("interrupted: the batch of 2 that starts at line 1 may have been sent"),
        "{stderr}"
    );
}

#[tokio::test]
async fn read_only_command_exits_when_stdout_is_closed() {
    let cli = Cli::with_queues(&["orders"]).await;
    let _lock = lock(&cli, "_queue").await;
    let mut child = cli.command(&["queue", "show", "orders"]).spawn().unwrap();
    waiting(&cli, "1").await;

    drop(child.stdout.take());

    let output = child.wait_with_output().unwrap();
    waiting(&cli, "0").await;
    assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(0), &b""[..]));
}

#[tokio::test]
async fn modifying_command_completes_when_stdout_is_closed() {
    let cli = Cli::with_queues(&["a", "b"]).await;
    let lock = lock(&cli, "_queue").await;
    let mut child = cli.command(&["maintain", "a", "b"]).spawn().unwrap();
    waiting(&cli, "1").await;
    drop(child.stdout.take());

    lock.batch_execute("ROLLBACK").await.unwrap();

    assert_eq!(child.wait_with_output().unwrap().status.code(), Some(0));
    assert_eq!(cli.sql("SELECT count(*) FROM vtq._queue WHERE maintained_at IS NOT NULL").await, "2");
}

#[tokio::test]
async fn ignored_signal_stays_ignored() {
    let cli = Cli::with_queues(&["orders"]).await;
    let lock = lock(&cli, "_queue").await;
    let mut nohup = std::process::Command::new("sh");
    let line = format!("trap '' HUP; exec '{}' queue show orders", env!("CARGO_BIN_EXE_vtq"));
    let nohup = nohup
        .args(["-c", &line])
        .env_remove("VTQ_SHARD_URLS")
        .env("DATABASE_URL", cli.db.url())
        .stdout(Stdio::piped());
    let child = nohup.spawn().unwrap();
    waiting(&cli, "1").await;

    signal(&child, Signal::SIGHUP);
    lock.batch_execute("ROLLBACK").await.unwrap();

    let output = child.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("orders"), "{}", output.status);
}
