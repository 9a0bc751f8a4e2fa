//! `vtq lint` and `vtq backoff`.

use serde_json::json;

use crate::support::{Cli, bare, run};

#[tokio::test]
async fn lint_accepts_the_defaults_and_shows_the_time_to_dead_letter() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;

    let text = cli.run(&["lint"]).done();
    let json = cli.run(&["lint", "orders", "mails", "--json"]).json();
    assert_eq!(json[1]["queue"], "mails");

    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert_eq!(lines[1], ["mails", "0", "19", "min", "7", "s", "2", "h", "51", "min"], "{text}");
    assert_eq!(json[0]["queue"], "orders");
    assert_eq!(
        (&json[0]["waits_expected_ms"], &json[0]["worst_ms"]),
        (&json!(1_147_500), &json!(10_262_250))
    );
    assert_eq!(json[0]["findings"], json!([]));
}

#[tokio::test]
async fn lint_exits_with_1_for_a_warning_and_2_for_an_error() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["queue", "set", "orders", "--timeout", "none"]).done();
    let warned = cli.run(&["lint", "orders"]);
    warned.expect(1);
    assert!(
        warned.stdout().contains("warning") && warned.stdout().contains("timeout is none"),
        "{}",
        warned.stdout()
    );

    // As a queue of an older vtq may be.
    cli.sql(r#"UPDATE vtq._queue SET options = '{"max_attempts": 2, "backoff": {"kind": "list", "delays": [1, 2]}}'"#)
        .await;
    let wrong = cli.run(&["lint", "--json"]);

    wrong.expect(2);
    assert_eq!(wrong.json()[0]["findings"][0]["severity"], "error");
    assert!(cli.run(&["lint", "nobody"]).failed().contains("does not exist"));
}

#[tokio::test]
async fn lint_compares_options_with_its_arguments() {
    let cli = Cli::with_queues(&["orders"]).await;

    let told = cli.run(&["lint", "orders", "--drain", "1m", "--deadline", "30s", "--json"]);

    told.expect(1);
    let says = told.json()[0]["findings"].to_string();
    assert!(says.contains("the drain timeout of the workers is 1 min"), "{says}");
    assert!(says.contains("and the deadline is 30 s"), "{says}");
}

#[tokio::test]
async fn lint_without_queues_reports_nothing() {
    let cli = Cli::with_queues(&[]).await;

    let ran = cli.run(&["lint"]);
    ran.expect(0);
    assert!(ran.stderr().starts_with("vtq: there are no queues"));
}

#[tokio::test]
async fn conflicting_options_are_rejected_by_queue_create() {
    let cli = Cli::with_queues(&[]).await;

    let refusal = cli
        .run(&[
            "queue",
            "create",
            "orders",
            "--max-attempts",
            "1",
            "--backoff",
            r#"{"kind": "list", "delays": [9]}"#,
        ])
        .failed();

    assert!(refusal.contains("backoff lists 1 delays and max_attempts is 1"), "{refusal}");
}

#[tokio::test]
async fn backoff_simulates_the_policy_of_a_queue() {
    let cli = Cli::with_queues(&[]).await;
    cli.run(&["queue", "create", "orders", "--backoff-base", "2s", "--jitter", "none"]).done();
    let line = ["backoff", "orders", "--failures", "3", "--runs", "50", "--messages", "7000"];

    let text = cli.run(&line).done();
    let json = cli.run(&[&line[..], &["--json"]].concat()).json();

    assert!(text.contains("If 7000 messages fail together, retries peak at 7000 per second"), "{text}");
    let waits: Vec<_> =
        text.lines().skip(1).take(3).map(|row| row.split_whitespace().nth(5).unwrap()).collect();
    assert_eq!(waits, ["2.00", "4.00", "8.00"], "{text}");
    assert_eq!(
        (&json["runs"], &json["messages"], &json["policy"]["base"]),
        (&json!(50), &json!(7000), &json!(2))
    );
    assert_eq!(json["failures"][2]["since_p50_ms"], 14_000);
    assert_eq!(json["failures"][2]["peak_100ms"], 7_000);
}

#[tokio::test]
async fn backoff_shows_no_delay_after_the_final_attempt() {
    let cli = Cli::with_queues(&["orders", "once"]).await;
    cli.run(&["queue", "set", "once", "--max-attempts", "1"]).done();
    let failures = |line: &[&str]| {
        let json = cli.run(&[&["backoff", "--runs", "10", "--json"], line].concat()).json();
        json["failures"].as_array().unwrap().len()
    };

    assert_eq!((failures(&["orders"]), failures(&["orders", "--failures", "7"])), (9, 7));
    assert_eq!((failures(&["once"]), failures(&["--policy", "{}"])), (0, 6));
    assert!(cli.run(&["backoff", "once"]).nothing().starts_with("max_attempts of the queue is 1"));
}

#[tokio::test]
async fn backoff_simulates_a_policy_that_no_queue_has() {
    let cli = Cli::with_queues(&[]).await;
    let policy = r#"{"kind": "fixed", "base": 60, "jitter": "full"}"#;

    let json =
        cli.run(&["backoff", "--policy", policy, "--failures", "1", "--runs", "3000", "--json"]).json();

    let failure = &json["failures"][0];
    assert!(failure["wait_p99_ms"].as_u64().unwrap() > 57_000, "{json}");
    assert!((50..150).contains(&failure["peak_1s"].as_u64().unwrap()), "3000 over a minute: {json}");
    let wrong = cli.run(&["backoff", "--policy", r#"{"base": 0}"#]).failed();
    assert!(wrong.contains(r#"backoff key "base" is 0"#), "{wrong}");
    assert!(cli.run(&["backoff", "--policy", "[1]"]).failed().contains("--policy is not a JSON object"));
    assert!(run(bare(&["backoff"])).failed().contains("<QUEUE>"));
}
