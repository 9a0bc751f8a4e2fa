//! `vtq schedule`.

use serde_json::json;

use crate::support::{Cli, run};

const ADD: [&str; 12] = [
    "schedule",
    "add",
    "nightly",
    "--cron",
    "30 2 * * *",
    "--timezone",
    "Europe/Berlin",
    "--queue",
    "orders",
    "--message",
    r#"{"n": 1}"#,
    "--json",
];

/// [`ADD`] with more arguments.
fn add(more: &[&'static str]) -> Vec<&'static str> {
    [&ADD[..11], more].concat()
}

#[tokio::test]
async fn add_prints_the_next_run_and_is_idempotent() {
    let cli = Cli::with_queues(&["orders"]).await;

    let first = cli.run(&ADD).json();
    let second = cli.run(&ADD).json();

    assert_eq!((&first["created"], &second["created"]), (&json!(true), &json!(false)));
    assert_eq!(first["next_at"], second["next_at"]);
    let next = first["next_at"].as_str().unwrap().replace(".000000", "");
    // Half past two in Berlin, in winter, in summer, or when that time is left out.
    assert!(["T01:30:00Z", "T00:30:00Z", "T01:00:00Z"].contains(&&next[10..]), "{next}");
    assert_eq!(cli.run(&add(&[])).done(), format!("schedule `nightly` changed: next run {next}"));
}

#[tokio::test]
async fn changing_the_expression_sends_the_due_runs_first() {
    let cli = Cli::with_queues(&["orders"]).await;
    let set = |cron| {
        cli.run(&[
            "schedule",
            "add",
            "s",
            "--cron",
            cron,
            "--missed",
            "all",
            "--queue",
            "orders",
            "--message",
            "1",
        ])
    };
    set("0 0 1 1 *").done();
    cli.sql("SET timezone = 'UTC'; UPDATE vtq._schedule SET next_at = next_at - interval '3 years'").await;

    let text = set("0 0 1 2 *").done();

    assert!(text.ends_with("due runs sent: 3"), "{text}");
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "3");
}

#[tokio::test]
async fn adding_again_prints_the_changes() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&add(&["--missed", "skip"])).done();
    let bare = [&ADD[..5], &ADD[7..11]].concat();

    let text = cli.run(&bare).done();
    let back = cli.run(&ADD).json();

    assert!(
        text.ends_with("; timezone changed from Europe/Berlin to UTC; missed changed from skip to once"),
        "{text}"
    );
    assert_eq!(back["was"], json!({"timezone": "UTC"}));
}

#[tokio::test]
async fn every_option_reaches_the_schedule() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&add(&["--missed", "all", "--cap", "7", "--grace", "2m", "-H", "a=b", "--delay", "5s"])).done();

    let listed = cli.run(&["schedule", "list", "--json", "--payload"]).json();

    let expected = json!({
        "schedule": "nightly", "state": "active", "cron": "30 2 * * *", "timezone": "Europe/Berlin",
        "queue": "orders", "next_at": listed[0]["next_at"], "last_tick_at": null, "last_sent_at": null,
        "last_msg_id": null, "sent": 0, "skipped": 0, "missed": "all", "missed_cap": 7, "grace_ms": 120_000,
        "paused_until": null, "pause_reason": null, "error": null, "error_at": null, "headers": {"a": "b"},
        "message": {"n": 1},
    });
    assert_eq!(listed, json!([expected]));
    assert_eq!(cli.sql("SELECT delay FROM vtq._schedule").await, "00:00:05");
    let quiet = cli.run(&["schedule", "list", "--json"]).json();
    assert_eq!((quiet[0].get("message"), quiet[0].get("headers")), (None, None));
}

#[tokio::test]
async fn options_of_the_messages_reach_them() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&add(&["--priority", "0", "--max-attempts", "2", "--expires-in", "1h"])).done();

    assert_eq!(cli.run(&["schedule", "run", "nightly"]).done(), "1");

    let sent =
        "SELECT concat_ws(' ', priority, max_attempts, expires_at - enqueued_at, message) FROM vtq.orders";
    assert_eq!(cli.sql(sent).await, r#"0 2 01:00:00 {"n": 1}"#);
    assert_eq!(cli.run(&["schedule", "run", "nightly", "--json"]).json()["msg_id"], 2);
}

#[tokio::test]
async fn keys_reach_the_messages_and_overlaps_are_listed() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&add(&["--unique-key", "u", "--group-key", "g", "--backoff", "1m"])).done();

    cli.run(&["schedule", "run", "nightly"]).done();

    let sent = "SELECT concat_ws(' ', unique_key, group_key, policy #>> '{backoff,kind}') FROM vtq.orders";
    assert_eq!(cli.sql(sent).await, "u g list");
    assert!(cli.run(&["schedule", "run", "nightly"]).failed().contains("is taken by message 1"));
    cli.sql("UPDATE vtq._schedule SET overlap_ct = 3, last_overlap_at = now()").await;
    assert!(cli.run(&["schedule", "list"]).done().contains("the latest run was skipped"));
    assert_eq!(cli.run(&["schedule", "list", "--json"]).json()[0]["overlaps"], 3);
    assert!(cli.run(&add(&["--exclusive-key", "x"])).done().contains("unique_key changed from u to none"));
}

#[tokio::test]
async fn a_message_may_come_from_standard_input() {
    let cli = Cli::with_queues(&["orders"]).await;
    let add = ["schedule", "add", "s", "--cron", "@daily", "--queue", "orders", "--message", "-", "--json"];

    assert_eq!(cli.run_on(&add, b"{\"secret\": 1}\n").json()["created"], true);

    assert_eq!(cli.sql("SELECT message FROM vtq._schedule").await, r#"{"secret": 1}"#);
}

#[tokio::test]
async fn list_shows_why_a_schedule_is_not_sending() {
    let cli = Cli::with_queues(&["orders"]).await;
    assert!(cli.run(&["schedule", "list"]).nothing().starts_with("there are no schedules"));
    assert_eq!(cli.run(&["schedule", "list", "--json"]).json(), json!([]));
    cli.run(&ADD).done();
    cli.sql("SELECT vtq.schedule_add('raw', '0 * * * *', 'orders', '1')").await;
    cli.sql("UPDATE vtq._schedule SET error = 'no luck', error_at = now() WHERE name = 'raw'").await;
    cli.run(&["schedule", "pause", "nightly", "--reason", "moving house"]).done();

    let table = cli.run(&["schedule", "list"]).done();

    let lines: Vec<&str> = table.lines().collect();
    assert_eq!(lines.len(), 3, "{table}");
    assert!(lines[0].starts_with("SCHEDULE  CRON"), "{table}");
    assert!(lines[1].starts_with("nightly") && lines[1].ends_with("paused   moving house"), "{table}");
    assert!(lines[2].starts_with("raw") && lines[2].ends_with("failing  no luck"), "{table}");
    assert!(!table.contains("\"n\""), "{table}");
}

#[tokio::test]
async fn pause_resume_and_remove_report_the_previous_state() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&ADD).done();
    let run = |verb| cli.run(&["schedule", verb, "nightly"]);

    let running = run("resume");
    running.expect(0);
    assert_eq!(running.stderr(), "vtq: schedule `nightly` was not paused");
    assert_eq!(run("pause").done(), "schedule `nightly` is paused");
    assert_eq!(run("pause").done(), "schedule `nightly` is paused; it was already paused");
    let paused = cli.run(&["schedule", "pause", "nightly", "--for", "1h", "--json"]).json();
    assert!(paused["paused_until"].is_string(), "{paused}");
    assert_eq!(run("resume").done(), "schedule `nightly` is running again");
    assert_eq!(run("remove").done(), "schedule `nightly` removed");
    assert_eq!(run("remove").nothing(), "schedule `nightly` does not exist");
    for verb in ["pause", "resume", "run"] {
        assert_eq!(run(verb).failed(), "schedule \"nightly\" does not exist");
    }
}

#[tokio::test]
async fn next_run_uses_the_configured_time_zone_database() {
    let cli = Cli::with_queues(&["orders"]).await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("Europe")).unwrap();
    // Berlin at 5 h 45 min ahead of UTC, without a change of clocks.
    let rules = [&b"TZif2"[..], &[0; 31], &[0, 0, 0, 1, 0, 0, 0, 4]].concat();
    let zone = [&0x50DC_u32.to_be_bytes()[..], &[0, 0], b"X45\0"].concat();
    let data = [&rules[..], &zone, &rules, &zone, b"\n<+0545>-5:45\n"].concat();
    std::fs::write(folder.path().join("Europe/Berlin"), data).unwrap();

    let mut add = cli.command(&add(&[]));
    add.env("TZDIR", folder.path());

    let next = run(add).done();
    assert!(next.ends_with("T20:45:00Z"), "{next}");
}

#[tokio::test]
async fn invalid_schedule_is_rejected_in_one_sentence() {
    let cli = Cli::with_queues(&["orders"]).await;
    let refusal = |place: usize, value: &'static str| {
        let mut args = ADD;
        args[place] = value;
        cli.run(&args).failed()
    };

    assert!(refusal(4, "61 * * * *").starts_with("cron \"61 * * * *\" is not allowed: "));
    assert_eq!(refusal(4, "0 0 30 2 *"), "cron \"0 0 30 2 *\" is not allowed: it never occurs");
    assert_eq!(
        refusal(6, "Mars"),
        "timezone \"Mars\" is not known: use an IANA time zone name, such as Europe/Berlin or UTC"
    );
    assert!(refusal(8, "nosuch").contains("queue \"nosuch\" does not exist"));
    assert!(refusal(10, "hello").ends_with("a JSON string needs double quotes: '\"hello\"'"));
    assert!(cli.run(&add(&["--cap", "3"])).failed().starts_with("--cap requires --missed all"));
    assert!(cli.run(&add(&["-H", "s3cret"])).failed().starts_with("a --header has no value"));
    assert!(cli.run(&add(&["--missed", "some"])).failed().contains("skip, once, all"));
    assert_eq!(cli.sql("SELECT count(*) FROM vtq._schedule").await, "0");
}

#[tokio::test]
async fn interval_of_a_month_is_explained() {
    let cli = Cli::with_queues(&["bills"]).await;
    let add = |timing: [&str; 2]| {
        cli.run(&[&["schedule", "add", "a", "--queue", "bills", "--message", "1"][..], &timing].concat())
    };

    for timing in [["--every", "1 month"], ["--every", "P3M"], ["--cron", "@every 1mon"]] {
        assert!(add(timing).stderr().contains("30 days"), "{timing:?}");
    }
    assert!(cli.run_on_terminal(&["schedule", "list"]).contains("@every 30d"));
    add(["--every", "7d"]).done();
}
