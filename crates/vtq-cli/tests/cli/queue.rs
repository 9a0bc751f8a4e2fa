//! `vtq migrate`, `vtq queue`, `vtq pause`, `vtq resume`.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn first_migration_reports_an_installation_without_its_history() {
    let cli = Cli::empty().await;

    let text = cli.run(&["migrate"]).done();

    assert!(text.contains("schema vtq installed") && !text.contains("create_catalogue"), "{text}");
}

#[tokio::test]
async fn migrate_is_idempotent() {
    let cli = Cli::empty().await;

    let refusal = cli.run(&["queues"]).failed();
    assert!(refusal.contains("run `vtq migrate`"), "{refusal}");
    assert_eq!(cli.run(&["migrate", "--dry-run", "--json"]).json()["up_to_date"], false);
    assert_eq!(cli.sql("SELECT to_regnamespace('vtq') IS NULL").await, "t");

    let first = cli.run(&["migrate", "--json"]).json();
    assert_eq!(first["applied"][0]["name"], "create_catalogue");
    assert_eq!(first["installed_functions"], true);

    assert!(cli.run(&["migrate"]).done().ends_with("was up to date"));
    assert!(cli.run(&["migrate", "--dry-run"]).done().ends_with("is up to date"));
    assert_eq!(cli.run(&["migrate", "--json"]).json()["applied"], json!([]));
}

#[tokio::test]
async fn resumed_migration_does_not_claim_that_the_schema_was_up_to_date() {
    for queues in [&[][..], &["orders"]] {
        let cli = Cli::with_queues(queues).await;
        // An upgrade keeps this row until every queue has its new functions.
        let unfinished = "INSERT INTO vtq._migration (version, name, checksum, vtq_version)
            VALUES (-2, 'per-queue functions', '', '0.7.0')";
        cli.sql(unfinished).await;

        let resumed = cli.run(&["migrate"]).done();

        assert!(resumed.ends_with("functions installed"), "{resumed}");
        assert!(cli.run(&["migrate"]).done().ends_with("was up to date"));
    }
}

#[tokio::test]
async fn the_printed_sql_installs_vtq() {
    let cli = Cli::empty().await;
    let sql = cli.run(&["migrate", "--sql"]).done();

    cli.db.client().await.batch_execute(&sql).await.unwrap();

    assert!(cli.run(&["migrate"]).done().ends_with("was up to date"));
    cli.run(&["queue", "create", "orders"]).done();
}

#[tokio::test]
async fn create_is_idempotent_and_rejects_different_options() {
    let cli = Cli::with_queues(&[]).await;
    let create = ["queue", "create", "orders", "--max-retries", "3", "--vt", "1m30s", "--on-ack", "delete"];

    assert_eq!(cli.run(&create).done(), "queue `orders` created");
    assert_eq!(cli.run(&create).done(), "queue `orders` already exists and is unchanged");
    let refusal = cli.run(&["queue", "create", "orders", "--max-attempts", "4"]).failed();

    assert!(refusal.contains("max_attempts is 3, but 4 was requested"), "{refusal}");
    assert!(refusal.ends_with("change it with: vtq queue set orders OPTIONS"), "{refusal}");
    let shown = cli.run(&["queue", "show", "orders", "--json"]).json();
    assert_eq!(shown["options"]["max_attempts"], 3);
    assert_eq!(shown["options"]["visibility_timeout"], 90);
    assert_eq!(shown["options"]["on_ack"], "delete");
}

#[tokio::test]
async fn creating_again_repairs_a_queue() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("DROP TABLE vtq.orders_dlq").await;

    let refusal = cli.run(&["dlq", "list", "orders"]).failed();
    assert!(refusal.ends_with("recreate it with: vtq queue create orders"), "{refusal}");
    cli.run(&["queue", "create", "orders"]).done();

    assert_eq!(cli.run(&["dlq", "list", "orders"]).nothing(), "there are no dead letters");
}

#[tokio::test]
async fn every_option_reaches_the_queue() {
    let cli = Cli::with_queues(&["alerts"]).await;
    cli.run(&[
        "queue",
        "create",
        "orders",
        "--timeout",
        "none",
        "--priorities",
        "10,0,-5",
        "--unlogged",
        "--backoff-base",
        "0.1",
        "--backoff-max",
        "2m",
        "--backoff-kind",
        "linear",
        "--jitter",
        "full",
        "--on-deadline",
        "clamp",
        "--aging",
        "30m",
        "--archive-retention",
        "1d",
        "--attempts-retention",
        "none",
        "--dlq-retention",
        "4w",
        "--exclusive-limit",
        "3",
        "--group-on-dead",
        "pause",
        "--on-dead",
        "alerts",
        "--max-in-flight",
        "7",
        "--rate",
        "100/1m",
        "--key-rate",
        "none",
        "--circuit-breaker",
        "false",
        "--compaction=on",
        "-o",
        "auto-ddl=off",
        "-o",
        "max_attempts=9",
    ])
    .done();

    let options = cli.run(&["queue", "show", "orders", "--json"]).json()["options"].take();

    let expected = json!({
        "visibility_timeout": "30 s", "max_attempts": 9, "timeout": null, "on_ack": "archive",
        "priorities": [10, 0, -5], "aging": 1800, "exclusive_limit": 3, "group_on_dead": "pause", "on_dead": "alerts", "max_in_flight": 7,
        "rate": {"limit": 100, "interval": 60}, "key_rate": null, "unlogged": true, "archive_retention": 86400, "attempts_retention": null,
        "dlq_retention": 2419200, "backoff": {"kind": "linear", "base": 0.1, "max": 120, "jitter": "full", "on_deadline": "clamp"},
        "circuit_breaker": false, "compaction": true, "auto_ddl": false, "on_redrive": null, "max_unstarted": 5,
    });
    assert_eq!(options.to_string(), expected.to_string());
}

#[tokio::test]
async fn chat_text_stays_while_the_queue_of_the_notices_does() {
    let cli = Cli::with_queues(&["orders", "alerts", "other"]).await;
    let chat = json!({"queue": "alerts", "chat": true});
    let rare = json!({"queue": "alerts", "every": 600, "chat": true});

    for (flags, expected) in [
        ("--on-dead alerts --on-redrive alerts --chat", json!([chat, chat])),
        ("--on-dead alerts --on-dead-every 10m", json!([rare, chat])),
        ("--on-dead alerts --on-redrive alerts", json!([chat, chat])),
        ("--on-dead alerts --no-chat", json!(["alerts", chat])),
        ("--on-dead alerts --on-redrive other", json!(["alerts", "other"])),
        ("--on-dead alerts --on-redrive alerts --chat", json!([chat, chat])),
        ("-o on_dead=alerts --on-redrive none", json!(["alerts", null])),
    ] {
        let words: Vec<_> = "queue set orders --json".split(' ').chain(flags.split(' ')).collect();
        let options = cli.run(&words).json()["options"].take();

        assert_eq!(json!([options["on_dead"], options["on_redrive"]]), expected, "{flags}");
    }
    assert!(cli.run(&["queue", "set", "orders", "--no-chat"]).failed().starts_with("--no-chat requires"));
}

#[tokio::test]
async fn setting_a_part_of_the_backoff_keeps_the_rest() {
    let cli = Cli::with_queues(&[]).await;
    cli.run(&["queue", "create", "orders", "--backoff", r#"{"kind": "fixed", "base": 7}"#]).done();

    let set = cli.run(&["queue", "set", "orders", "--jitter", "none", "--json"]).json();

    assert_eq!(set["options"]["backoff"], json!({"kind": "fixed", "base": 7, "max": 300, "jitter": "none"}));
    assert!(cli.run(&["queue", "set", "orders"]).failed().starts_with("no option is given"));
    assert!(cli.run(&["queue", "set", "orders", "-o", "max_attempts=null"]).done().ends_with("changed"));
}

#[tokio::test]
async fn invalid_options_are_rejected_with_the_rule() {
    let cli = Cli::with_queues(&["orders"]).await;
    for (option, sentence) in [
        (&["--vt", "2d"][..], "visibility_timeout 48:00:00 is not allowed"),
        (&["--vt", "-1"], "must not be negative"),
        (&["--vt", "infinity"], "such as 30s, 5 min, 1h30m"),
        (&["--max-attempts", "0"], "0 is not in 1..=32767"),
        (&["--priorities", "1,1"], "priorities is [1, 1]"),
        (&["--backoff", "{"], "--backoff is not JSON"),
        (&["--jitter", "lots"], r#"backoff key "jitter" is "lots""#),
        (&["-o", "colour=red"], r#"option "colour" is not known"#),
        (&["-o", "colour"], "has no value: use NAME=VALUE"),
        (&["-o", "archive_retention=1M"], "archive_retention \"1M\" is ambiguous"),
        (&["--archive-retention", "1M"], "write 1mon or 1min"),
        (&["--max-attempts", "1,000"], "expected an integer from 1 to 32767"),
        (&["--unlogged"], "it is fixed when the queue is created"),
    ] {
        let refusal = cli.run(&[&["queue", "set", "orders"], option].concat()).failed();
        assert!(refusal.contains(sentence), "{refusal}");
    }
}

#[tokio::test]
async fn invalid_names_are_rejected_as_in_sql() {
    let cli = Cli::with_queues(&[]).await;
    for name in ["", "a.b", "a b", "\"; DROP TABLE x;--", "$1", "_x", "é", "orders ", "orders_dlq", "Orders"]
    {
        let refusal = cli.run(&["queue", "create", "--", name]).failed();
        let rule = if name == "orders_dlq" { "it ends in _dlq" } else { "a queue name is 1 to 47 bytes" };
        assert!(refusal.contains(rule), "{refusal}");
    }
    for name in ["image-worker", "pg_x", "select", "1", &"q".repeat(47)] {
        cli.run(&["queue", "create", name]).done();
        cli.run(&["send", name, "1"]).done();
        cli.run(&["read", name]).done();
    }
}

#[tokio::test]
async fn a_queue_with_messages_is_dropped_only_on_request() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.run(&["send", "orders", "1"]).done();

    let refusal = cli.run(&["queue", "drop", "orders"]).failed();

    assert!(refusal.contains("contains 1 queued messages and 0 dead letters: add --yes"), "{refusal}");
    let client = cli.db.client().await;
    client.batch_execute("CREATE VIEW late AS SELECT * FROM vtq.orders").await.unwrap();
    let refusal = cli.run(&["queue", "drop", "orders", "--yes"]).failed();
    assert!(refusal.contains("view public.late depends on table vtq.orders"), "{refusal}");
    client.batch_execute("DROP VIEW late").await.unwrap();
    assert_eq!(cli.run(&["queue", "drop", "orders", "--yes"]).done(), "queue `orders` dropped");
    // Without the table of what was removed there is nothing to take back, and nothing to ask.
    client.batch_execute("DROP TABLE vtq._mails_removed").await.unwrap();
    assert_eq!(cli.run(&["queue", "drop", "mails"]).done(), "queue `mails` dropped");
    assert_eq!(cli.run(&["queue", "drop", "mails"]).nothing(), "queue `mails` does not exist");
    cli.run(&["queue", "list"]).nothing();
}

#[tokio::test]
async fn queues_are_listed_by_name() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;

    let text = cli.run(&["queue", "list"]).done();
    let json = cli.run(&["queue", "list", "--json"]).json();

    let first: Vec<&str> = text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(first, ["QUEUE", "mails", "orders"]);
    assert_eq!(json[1]["queue"], "orders");
    assert_eq!(json[1]["options"]["max_attempts"], 10);
}

#[tokio::test]
async fn paused_queue_delivers_nothing_and_shows_the_reason() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", "1"]).done();

    let paused = cli.run(&["pause", "orders", "--reason", "upgrade", "--for", "10m"]).done();

    assert!(paused.starts_with("queue `orders` is paused until 2"), "{paused}");
    cli.run(&["read", "orders"]).nothing();
    assert!(cli.run(&["queues"]).done().contains("paused until 2"));
    let queue = cli.run(&["queues", "--json"]).json()[0].take();
    assert_eq!((&queue["paused"], &queue["pause_reason"]), (&json!(true), &json!("upgrade")));
    assert!(cli.run(&["pause", "orders"]).done().ends_with("it was already paused"));
    assert!(cli.run(&["queue", "show", "orders"]).done().contains("paused"));
    assert_eq!(cli.run(&["resume", "orders"]).done(), "queue `orders` is running again");
    let again = cli.run(&["resume", "orders"]);
    again.expect(0);
    assert_eq!(again.stderr(), "vtq: queue `orders` was not paused");
    cli.run(&["read", "orders"]).done();
    let past = cli.run(&["pause", "orders", "--until", "2001-01-01T00:00:00Z"]).failed();
    assert!(past.contains("it must be in the future"), "{past}");
}

#[tokio::test]
async fn timed_pause_of_all_queues_resumes_only_those_that_it_paused() {
    let cli = Cli::with_queues(&["digests", "mails", "orders"]).await;
    cli.run(&["pause", "mails", "--reason", "the bank is closed"]).done();

    let paused = cli.run(&["pause", "--all", "--reason", "upgrade"]).done();

    assert_eq!(paused, "queue `digests` is paused\nqueue `orders` is paused");
    assert_eq!(cli.run(&["pause", "--all", "--json"]).json(), json!([]));
    let resumed = cli.run(&["resume", "--all", "--reason", "upgrade", "--json"]).json();
    assert_eq!((&resumed[0]["queue"], &resumed[1]["queue"]), (&json!("digests"), &json!("orders")));
    assert_eq!(cli.run(&["resume", "--all"]).done(), "queue `mails` is running again");
}

#[tokio::test]
async fn maintenance_prints_either_text_or_json() {
    let cli = Cli::with_queues(&[]).await;
    cli.run(&["maintain"]).expect(0);
    cli.run(&["queue", "create", "orders"]).done();

    assert!(cli.run(&["maintain", "orders"]).done().starts_with("queue `orders`: 0 archive partitions"));
    assert_eq!(cli.run(&["maintain", "--json"]).json()[0]["queue"], "orders");
}

#[tokio::test]
async fn maintenance_checks_more_unfinished_batches_than_one_call_does() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql("SELECT vtq.fan_out('q', '{1}') FROM generate_series(1, 1100)").await;
    cli.sql("SELECT vtq.read('q', '1 hour', 1100); SELECT vtq.ack('q', '{1100}', '{1}')").await;

    let report = cli.run(&["maintain", "--json"]).json();

    assert_eq!((report[0].get("has_more"), report[0].get("is_only_checking")), (None, None));
    assert_eq!(cli.sql("SELECT count(kept_until) FROM vtq._batch").await, "1");

    cli.sql("SELECT vtq.ack('q', '{1099}', '{1}')").await;
    cli.run(&["maintain"]).done();
    assert_eq!(cli.sql("SELECT count(kept_until) FROM vtq._batch").await, "2");
}

#[tokio::test]
async fn maintenance_expires_more_batches_than_one_call_does() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql("SELECT vtq.fan_out('q', '{1}') FROM generate_series(1, 1001)").await;
    cli.sql("SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '1 hour', 1001)")
        .await;
    cli.run(&["maintain"]).done();
    cli.sql("UPDATE vtq._batch SET kept_until = '2000-01-01'; UPDATE vtq._batch_count SET counted_at = '2000-01-01'").await;

    cli.run(&["maintain"]).done();

    cli.sql("DO 'BEGIN ASSERT NOT EXISTS (TABLE vtq._batch); END'").await;
}

#[tokio::test]
async fn broken_queue_does_not_prevent_maintaining_the_others() {
    let cli = Cli::with_queues(&["broken", "orders"]).await;
    cli.sql("DROP TABLE vtq.broken").await;

    let all = cli.run(&["maintain"]);

    all.expect(2);
    assert!(all.stdout().starts_with("queue `orders`: 0 archive partitions"), "{}", all.stdout());
    assert!(all.stderr().starts_with("vtq: cannot maintain queue `broken`: "), "{}", all.stderr());
    assert!(cli.run(&["maintain", "broken"]).failed().contains("`broken`"));
}
