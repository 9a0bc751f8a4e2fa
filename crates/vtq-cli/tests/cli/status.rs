//! `vtq queues` and `vtq status`.

use std::io::{BufRead, BufReader};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::support::Cli;

/// The words of a row, by the words of the first line.
fn words(line: &str) -> Vec<&str> {
    line.split("  ").map(str::trim).filter(|word| !word.is_empty()).collect()
}

#[tokio::test]
async fn every_state_has_its_count() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 2).await;
    cli.run_on(&["send", "orders"], b"1\n2\n3\n4\n").done();
    cli.run(&["send", "orders", "5", "--delay", "1h"]).done();
    cli.run(&["read", "orders", "-n", "2"]).done();
    cli.run(&["fail", "orders", "3:1", "--retry-after", "1h", "--class", "Oops"]).done();

    let text = cli.run(&["queues"]).done();
    let json = cli.run(&["queues", "--exact", "--json"]).json();

    let lines: Vec<&str> = text.lines().collect();
    let heads = [
        "QUEUE",
        "READY",
        "IN FLIGHT",
        "DELAYED",
        "RETRYING",
        "DEAD",
        "OLDEST",
        "DONE/MIN",
        "WAIT",
        "RUN",
        "LAST ERROR",
        "STATE",
    ];
    assert_eq!(words(lines[0]), heads);
    assert_eq!(
        words(lines[1]),
        ["mails", "0", "0", "0", "0", "0", "-", "0", "-", "-", "-", "healthy: no worker, nothing due"]
    );
    assert_eq!(&words(lines[2])[..6], ["orders", "2", "1", "1", "1", "2"]);
    assert_eq!(&words(lines[2])[10..], ["Oops", "healthy"]);
    let orders = &json[1];
    for (key, count) in
        [("ready", 2), ("in_flight", 1), ("delayed", 1), ("retrying", 1), ("dead", 2), ("sent_total", 7)]
    {
        assert_eq!(orders[key], count, "{key}");
    }
    assert!(orders["oldest_ready_age_ms"].is_u64() && orders["oldest_dead_age_ms"].is_u64(), "{orders}");
    assert_eq!((&orders["last_error_class"], &orders["estimated"]), (&json!("Oops"), &json!(false)));
    assert_eq!(json[0]["oldest_ready_age_ms"], Value::Null);
}

#[tokio::test]
async fn watch_refreshes_until_it_is_stopped() {
    let cli = Cli::with_queues(&["orders"]).await;
    let mut child = cli.command(&["queues", "--watch", "--json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();

    assert_eq!(next()[0]["ready"], 0);
    cli.run(&["send", "orders", "1"]).done();
    while next()[0]["ready"] != 1 {}

    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[tokio::test]
async fn statistics_cover_the_last_minute_hour_day_and_week() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["queue", "create", "mails", "--on-ack", "delete"]).done();
    cli.sql(
        "SELECT vtq._hand_in('w1', 1, '0 s', '[{\"queue\": \"mails\", \"done_ct\": 7, \"failed_ct\": 2, \"dead_ct\": 1,
             \"waited\": [10], \"waited_for\": 0, \"ran\": [0, 10], \"ran_for\": 0}]')",
    )
    .await;

    let queues = cli.run(&["queues", "--json"]).json();
    let show = cli.run(&["queue", "show", "mails"]).done();
    let json = cli.run(&["queue", "show", "mails", "--json"]).json();

    assert_eq!((&queues[0]["done_last_minute"], &queues[0]["run_p95_ms"]), (&json!(7), &json!(0)));
    assert!(show.lines().any(|line| words(line).starts_with(&["last week", "7", "2", "1"])), "{show}");
    let day = &json["figures"]["last_day"];
    assert_eq!((&day["done"], &day["failed"], &day["run"]["p99_ms"]), (&json!(7), &json!(2), &json!(0)));
}

#[tokio::test]
async fn a_backlog_without_a_worker_is_shown_as_no_worker() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", "1", "--group-key", "ann"]).done();

    for args in [&["queues"][..], &["queues", "orders"], &["status"], &["queue", "list"]] {
        let text = cli.run(args).stdout().to_owned();
        assert!(text.contains("no worker") && !text.contains("running"), "{args:?}: {text}");
    }
    assert_eq!(cli.run(&["queues", "--json"]).json()[0]["health"]["state"], "no_worker");
}

#[tokio::test]
async fn an_open_breaker_is_shown_with_its_start_and_the_last_error() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', '1')").await;
    cli.sql("SELECT vtq.fail('orders', msg_id, read_ct, 'gateway down') FROM vtq.read('orders')").await;
    cli.sql("SELECT vtq._worker_heartbeat('w1', 'host', 1, '0.1.0', '{orders}', '0', 0)").await;
    cli.sql(r#"UPDATE vtq._worker SET open_breakers = '{"orders": "2026-01-15T12:00:00Z"}'"#).await;

    for command in ["queues", "status"] {
        let text = cli.run(&[command]).done();
        assert!(
            text.contains("breaker open since 2026-01-1") && text.contains("last error: gateway down"),
            "{text}"
        );
    }
    let health = &cli.run(&["status", "--json"]).json()[0]["health"][0];
    assert_eq!(
        (&health["state"], &health["since"]),
        (&json!("breaker_open"), &json!("2026-01-15T12:00:00Z"))
    );
}

#[tokio::test]
async fn queues_may_be_named() {
    let cli = Cli::with_queues(&["a", "b", "c"]).await;

    let some = cli.run(&["queues", "c", "a", "--json"]).json();

    assert_eq!((&some[0]["queue"], &some[1]["queue"], &some[2]), (&json!("c"), &json!("a"), &Value::Null));
    let unknown = cli.run(&["queues", "a", "nowhere"]).failed();
    assert!(unknown.starts_with("queue \"nowhere\" does not exist"), "{unknown}");
}

#[tokio::test]
async fn exhausted_and_expired_have_columns_when_there_are_any() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", "1", "--max-attempts", "1"]).done();
    cli.run(&["send", "orders", "2", "--expires-in", "1h"]).done();
    cli.run(&["read", "orders"]).done();
    cli.sql("UPDATE vtq.orders SET expires_at = now() - interval '1 s' WHERE msg_id = 2").await;
    cli.sql("UPDATE vtq.orders SET vt = now() - interval '1 s', read_ct = 1 WHERE msg_id = 1").await;

    let text = cli.run(&["queues"]).done();

    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(&words(lines[0])[5..7], ["EXHAUSTED", "EXPIRED"], "{text}");
    assert_eq!(&words(lines[1])[1..8], ["0", "0", "0", "0", "1", "1", "0"], "{text}");
}

#[tokio::test]
async fn broken_queue_shows_its_error_and_hides_no_other() {
    let cli = Cli::with_queues(&["broken", "orders"]).await;
    cli.run(&["send", "orders", "1"]).done();
    cli.sql("DROP TABLE vtq.broken_dlq").await;

    let text = cli.run(&["queues"]).done();
    let json = cli.run(&["queues", "--json"]).json();

    assert!(text.contains("unreadable: queue \"broken\" has no table"), "{text}");
    assert_eq!((&json[0]["ready"], &json[1]["ready"]), (&Value::Null, &json!(1)));
    assert!(json[0]["error"].as_str().is_some_and(|why| why.contains("has no table")));
}

#[tokio::test]
async fn broken_queue_given_by_name_hides_no_other() {
    let cli = Cli::with_queues(&["broken", "orders"]).await;
    cli.sql("DROP TABLE vtq.broken_dlq").await;

    let both = cli.run(&["queues", "broken", "orders"]);

    both.expect(2);
    assert!(both.stdout().contains("orders") && !both.stdout().contains("broken"), "{}", both.stdout());
    assert!(both.stderr().starts_with("vtq: queue \"broken\" has no table"), "{}", both.stderr());
    assert!(cli.run(&["queues", "broken"]).failed().contains("has no table"));
}

#[tokio::test]
async fn estimates_are_marked() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT count(s) FROM vtq.send_batch('orders', (SELECT array_agg(to_jsonb(repeat('x', 200))) FROM generate_series(1, 9000))) AS s").await;
    cli.run(&["send", "orders", "1", "--delay", "1h"]).done();

    let about = cli.run(&["queues"]).done();
    let exact = cli.run(&["queues", "--exact"]).done();

    let about = words(about.lines().nth(1).unwrap()).into_iter().map(str::to_owned).collect::<Vec<_>>();
    assert!(about[1].starts_with('~') && about[3] == "1", "{about:?}");
    assert_eq!(words(exact.lines().nth(1).unwrap())[1..4], ["9000", "0", "1"]);
}

#[tokio::test]
async fn an_empty_database_has_nothing_to_show() {
    let cli = Cli::with_queues(&[]).await;

    assert!(cli.run(&["queues"]).nothing().starts_with("there are no queues. Create one with"));
    assert!(cli.run(&["status"]).nothing().starts_with("no worker is running"));
    assert_eq!(cli.run(&["status", "--json", "--quiet"]).stdout(), "[]");
}

#[tokio::test]
async fn worker_is_shown_with_its_last_heartbeat_and_fetch() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq._worker_heartbeat('w1', 'host1', 42, '0.1.0', ARRAY['orders'], interval '5 min', 3, 'deaf')")
        .await;
    cli.sql("SELECT vtq._worker_heartbeat('w2', 'host2', 43, '0.1.0', ARRAY['orders', 'mails'], NULL, 0)")
        .await;

    let text = cli.run(&["status"]).done();
    let json = cli.run(&["status", "--json"]).json();

    let first = words(text.lines().nth(1).unwrap());
    assert_eq!(&first[..7], ["w1", "running", "host1", "42", "0.1.0", "orders", "3"]);
    assert!(first[8].starts_with("5 min"), "{text}");
    assert_eq!(first[first.len() - 2], "deaf", "{text}");
    assert!(text.lines().nth(2).unwrap().contains("never"), "{text}");
    assert_eq!((&json[0]["pid"], &json[0]["in_flight"]), (&json!(42), &json!(3)));
    assert!(json[0]["last_claim_age_ms"].as_u64().is_some_and(|age| age >= 300_000));
    assert!(json[0]["heartbeat_age_ms"].as_u64().is_some_and(|age| age < 60_000));
    assert_eq!(json[1]["last_claim_at"], Value::Null);
    assert_eq!((&json[0]["wake_up"], &json[1]["wake_up"]), (&json!("deaf"), &Value::Null));
}

#[tokio::test]
async fn sql_worker_is_listed_like_any_other() {
    let cli = Cli::with_queues(&["orders"]).await;
    let check = || cli.run(&["status", "orders", "--check"]);
    check().nothing();

    cli.sql("SELECT set_config('vtq.worker', 'till-3', true), vtq.read('orders')").await;

    let listed = check().done();
    let row = words(listed.lines().nth(1).unwrap());
    assert_eq!(&row[..2], ["till-3", "running"]);
    assert_eq!(&row[4..6], ["SQL", "orders"]);
}

#[tokio::test]
async fn status_check_distinguishes_running_stalled_and_lost_workers() {
    let cli = Cli::with_queues(&["orders", "mails", "idle"]).await;
    let check = |queues: &[&str]| cli.run(&[&["status", "--check"], queues].concat());
    assert!(check(&[]).nothing().starts_with("no worker is running"));
    for (worker, queue, claimed, held) in
        [("busy", "orders", "5 min", 3), ("stalled", "mails", "5 min", 0), ("gone", "mails", "1 s", 0)]
    {
        cli.sql(&format!(
            "SELECT vtq._worker_heartbeat('{worker}', 'h', 1, '0.1.0', ARRAY['{queue}'], interval '{claimed}', {held})"
        ))
        .await;
    }
    let silent = "UPDATE vtq._worker SET heartbeat_at = now() - interval '3 min' WHERE worker_id = 'gone'";
    cli.sql(silent).await;

    let listed = cli.run(&["status", "--json"]).json();
    let states: Vec<_> = (0..3).map(|place| listed[place]["state"].as_str().unwrap()).collect();

    assert_eq!(states, ["running", "stalled", "gone"]);
    check(&[]).done();
    check(&["orders"]).done();
    assert_eq!(check(&["orders", "mails", "idle"]).nothing(), "no worker is running for mails, idle");
    assert!(check(&["idle"]).nothing().starts_with("no worker is running"));
    assert!(check(&["nowhere"]).failed().starts_with("queue \"nowhere\" does not exist"));
    assert_eq!(cli.run(&["status", "mails"]).done().lines().count(), 3);
}
