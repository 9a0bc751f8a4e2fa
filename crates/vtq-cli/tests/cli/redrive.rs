//! Trials and rate-limited retries, with `vtq dlq status`, `vtq dlq stop` and `vtq dlq continue`.

use std::time::Duration;

use serde_json::json;
use vtq_tests::wait_until;

use crate::support::Cli;

async fn wait_for(cli: &Cli, sql: &str) {
    wait_until(Duration::from_secs(60), sql, async || cli.sql(sql).await == "t").await;
}

#[tokio::test]
async fn another_command_shows_stops_and_continues_a_rate_limited_retry() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 5).await;
    assert!(cli.run(&["dlq", "status"]).nothing().contains("no trial or rate-limited retry"));
    let slow = ["dlq", "retry-all", "orders", "--rate", "1/1h", "--limit", "4", "--patch", r#"{"a": 1}"#];
    let running = cli.command(&slow).spawn().unwrap();
    wait_for(&cli, "SELECT count(*) = 1 FROM vtq.orders").await;

    let status = &cli.run(&["dlq", "status", "orders", "--json"]).json()[0];
    assert_eq!(
        [&status["state"], &status["sent"], &status["total"]],
        [&json!("running"), &json!(1), &json!(4)]
    );
    assert!(cli.run(&slow).failed().contains("already has a redrive in progress"));
    cli.run(&["dlq", "stop", "orders"]).done();

    let ended = running.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("stopped on request"));
    assert_eq!(cli.run(&["dlq", "continue", "orders", "--rate", "100/s"]).done(), "3 dead letters retried");
    assert_eq!(cli.sql(r#"SELECT count(*) FROM vtq.orders WHERE message = '{"a": 1}'"#).await, "4");
    assert!(cli.run(&["dlq", "status"]).done().contains("finished"));
}

#[tokio::test]
async fn trial_stops_at_the_first_failure() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 6).await;
    let trial = cli.command(&["dlq", "retry-all", "orders", "--trial", "5"]).spawn().unwrap();
    wait_for(&cli, "SELECT count(*) > 0 FROM vtq.orders").await;

    cli.sql("SELECT vtq.dead_letter('orders', msg_id, read_ct, 'permanent_failure') FROM vtq.read('orders', qty => 9)").await;

    assert_eq!(trial.wait_with_output().unwrap().status.code(), Some(1));
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders_dlq WHERE read_ct = 1").await, "5");
    assert!(cli.run(&["dlq", "continue", "orders"]).failed().contains("its trial failed"));
}

#[tokio::test]
async fn retry_stops_after_too_many_failures() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 3).await;
    let words = ["dlq", "retry-all", "orders", "--rate", "1/1h", "--max-failures", "1"];
    let running = cli.command(&words).spawn().unwrap();
    wait_for(&cli, "SELECT count(*) > 0 FROM vtq.orders").await;

    cli.sql("SELECT vtq.dead_letter('orders', msg_id, read_ct, error => 'quota exceeded') FROM vtq.read('orders')")
        .await;

    let ended = running.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(1));
    let remarks = String::from_utf8_lossy(&ended.stderr);
    assert!(remarks.contains("stopped after too many failures"), "{remarks}");
    assert!(remarks.contains("orders/1 was dead-lettered again: quota exceeded"), "{remarks}");
}
