//! `vtq send` of one message, and its options.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn a_message_is_sent_and_named_by_its_id() {
    let cli = Cli::with_queues(&["orders"]).await;

    assert_eq!(cli.run(&["send", "orders", r#"{"order": 7}"#]).done(), "1");
    assert_eq!(cli.run(&["send", "orders", "null", "--json"]).done(), r#"{"msg_id":2,"queue":"orders"}"#);
    assert_eq!(cli.run(&["send", "orders", "-5"]).done(), "3");

    assert_eq!(
        cli.run(&["peek", "orders", "-n", "9"]).done(),
        "orders/1\t{\"order\": 7}\norders/2\tnull\norders/3\t-5"
    );
}

#[tokio::test]
async fn numbers_come_back_with_all_their_digits() {
    let cli = Cli::with_queues(&["orders"]).await;
    let message =
        r#"{"n": 123456789012345678901234567890.1234567890123456789012345678901234567890, "z": 1.10}"#;
    cli.run(&["send", "orders", message]).done();

    assert_eq!(cli.run(&["peek", "orders"]).done(), format!("orders/1\t{message}"));
    assert!(cli.run(&["read", "orders", "--json"]).done().contains(&format!("\"message\":{message}")));
}

#[tokio::test]
async fn signed_body_sent_as_text_round_trips_byte_for_byte() {
    let cli = Cli::with_queues(&["hooks"]).await;
    let body = "{\"b\": 1e2, \"a\": \"\\u00e9\", \"a\": -0.0}\n";

    cli.run(&["send", "hooks", body]).done();
    cli.run(&["send", "hooks", &json!({"body": body, "signature": "sha256=..."}).to_string()]).done();

    assert_eq!(cli.sql("SELECT message FROM vtq.hooks WHERE msg_id = 1").await, r#"{"a": 0.0, "b": 100}"#);
    assert_eq!(cli.sql("SELECT message ->> 'body' FROM vtq.hooks WHERE msg_id = 2").await, body);
}

#[tokio::test]
async fn options_of_a_message_reach_it() {
    let cli = Cli::with_queues(&[]).await;
    cli.run(&["queue", "create", "orders", "--priorities", "10,0"]).done();
    cli.run(&[
        "send",
        "orders",
        "1",
        "-H",
        "traceparent=00-a=b",
        "-H",
        "empty=",
        "--delay",
        "1h",
        "--priority",
        "10",
    ])
    .done();
    cli.run(&["send", "orders", "2", "--at", "2098-01-01T00:00:00+01:00", "--max-attempts", "2"]).done();
    cli.run(&["send", "orders", "3", "--expires-in", "10m"]).done();
    cli.run(&["send", "orders", "4", "--expires-at", "2098-01-01T00:00:00Z"]).done();

    let row = |id: u32, columns: &str| format!("SELECT {columns} FROM vtq.orders WHERE msg_id = {id}");
    assert_eq!(cli.sql(&row(1, "headers")).await, r#"{"empty": "", "traceparent": "00-a=b"}"#);
    assert_eq!(
        cli.sql(&row(1, "priority || ' ' || round(extract(epoch FROM ready_at - enqueued_at))")).await,
        "10 3600"
    );
    assert_eq!(cli.sql(&row(2, "ready_at = '2097-12-31 23:00:00+00' AND max_attempts = 2")).await, "t");
    assert_eq!(cli.sql(&row(3, "round(extract(epoch FROM expires_at - enqueued_at))")).await, "600");
    assert_eq!(cli.sql(&row(4, "expires_at = '2098-01-01 00:00:00+00'")).await, "t");
}

#[tokio::test]
async fn invalid_message_is_rejected_with_an_explanation() {
    let cli = Cli::with_queues(&["orders"]).await;
    for (args, sentence) in [
        (
            &["hello"][..],
            "message is not JSON: expected value at line 1 column 1; a JSON string needs double quotes",
        ),
        (
            &[r#"{"a": [1, "x\u0000"]}"#],
            "message contains a NUL character (\\u0000), which jsonb cannot store, at $.a[1]",
        ),
        (&["1e999999"], "out of range for PostgreSQL's numeric"),
        (&["1", "--priority", "3"], "priority 3"),
        (&["1", "--delay", "-1"], "must not be negative"),
        (&["1", "--delay", "1e18"], "expected a duration"),
        (&["1", "--delay", "40000d"], "delay"),
        (&["1", "--at", "tomorrow"], "expected an RFC 3339 timestamp"),
        (&["1", "--delay", "1s", "--at", "2098-01-01T00:00:00Z"], "cannot be used with"),
        (&["1", "--expires-in", "9999999d"], "it ends past the year 9999"),
        (&["1", "--max-attempts", "-1"], "-1 is not in 1..=32767"),
        (&["1", "-H", "S3CRET"], "a --header has no value"),
        (&["1", "-H", "vtq_dead_letter=x"], "vtq_"),
    ] {
        let refusal = cli.run(&[&["send", "orders"], args].concat()).failed();
        assert!(refusal.contains(sentence), "{refusal}");
        assert!(!refusal.contains("S3CRET"), "{refusal}");
    }
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "0");
    cli.run(&["send", "orders", r#""legal \\u0000""#]).done();
}

#[tokio::test]
async fn error_for_an_unknown_queue_shows_the_fix() {
    let cli = Cli::with_queues(&["orders"]).await;

    let far = cli.run(&["send", "nowhere", "1"]).failed();
    let near = cli.run(&["send", "ordres", "1"]).failed();

    assert_eq!(far, "queue \"nowhere\" does not exist: create it with: vtq queue create nowhere");
    assert!(near.ends_with("did you mean `orders`? Or create it with: vtq queue create ordres"), "{near}");
}

const ORDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/orders.ndjson");

#[tokio::test]
async fn file_for_a_missing_or_renamed_queue_gets_the_error_of_a_single_send() {
    let cli = Cli::with_queues(&["orders", "old"]).await;
    cli.run(&["queue", "rename", "old", "new"]).done();

    for queue in ["nowhere", "ordres", "old"] {
        let single = cli.run(&["send", queue, "1"]).failed();

        for command in [&["send"][..], &["batch", "send"]] {
            let refusal = cli.run(&[command, &[queue, "--file", ORDERS]].concat()).failed();
            assert_eq!(refusal, format!("nothing from {ORDERS} was sent: {single}"));
        }
    }
}

#[tokio::test]
async fn error_of_a_file_for_an_incomplete_queue_names_no_private_function() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.db.client().await.batch_execute(r#"DROP FUNCTION vtq."_orders.send_batch""#).await.unwrap();

    let refusal = cli.run(&["send", "orders", "--file", ORDERS]).failed();

    assert!(refusal.ends_with("Run `vtq queue create` to create or repair it"), "{refusal}");
}

#[tokio::test]
async fn expired_message_is_not_delivered() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", "1", "--expires-in", "1h"]).done();
    cli.sql("UPDATE vtq.orders SET expires_at = now() - interval '1 s'").await;

    cli.run(&["read", "orders"]).nothing();
    cli.sql("SELECT vtq.sweep('orders')").await;

    let listed = cli.run(&["dlq", "list", "--json"]).json();
    assert_eq!((&listed[0]["reason"], &listed[0]["msg_id"]), (&json!("expired"), &json!(1)));
}

#[tokio::test]
async fn send_with_a_unique_key_prints_its_outcome() {
    let cli = Cli::with_queues(&["mails"]).await;
    let send = |message: &str, more: &[&str]| {
        cli.run(&[&["send", "mails", message, "--unique-key", "digest/7"], more].concat())
    };

    assert_eq!(send("1", &[]).done(), "1 sent");
    assert_eq!(send("2", &[]).done(), "1 skipped");
    assert_eq!(send("3", &["--on-conflict", "replace"]).done(), "1 replaced");
    assert_eq!(
        send("4", &["--json", "--on-conflict", "skip"]).done(),
        r#"{"msg_id":1,"outcome":"skipped","queue":"mails"}"#
    );
    assert_eq!(
        send("5", &["--on-conflict", "error"]).failed(),
        r#"unique_key "digest/7" of queue "mails" is taken by message 1"#
    );
    assert_eq!(cli.run(&["peek", "mails", "-n", "9"]).done(), "mails/1\t3");
    let lease = cli.run(&["read", "mails"]).done();
    let lease = lease.split('\t').next().unwrap();
    cli.run(&["fail", "mails", lease, "--retry-after", "1h"]).done();
    assert_eq!(send("6", &["--on-conflict", "replace"]).done(), "2 superseded");
}

#[tokio::test]
async fn key_options_apply_to_the_message() {
    let cli = Cli::with_queues(&["mails"]).await;

    cli.run(&[
        "send",
        "mails",
        "1",
        "--unique-key",
        "u",
        "--unique-until",
        "done",
        "--unique-for",
        "1h",
        "--on-conflict",
        "replace",
        "--delay",
        "1m",
        "--max-wait",
        "2h",
        "--group-key",
        "g",
        "--retry-for",
        "3h",
    ])
    .done();
    cli.run(&["send", "mails", "2", "--exclusive-key", "x", "--retry-until", "2098-01-01T00:00:00Z"]).done();

    let row = |id: u32, columns: &str| {
        format!("SELECT concat_ws(' ', {columns}) FROM vtq.mails WHERE msg_id = {id}")
    };
    assert_eq!(
        cli.sql(&row(1, "unique_key, unique_until, unique_for, debounce_until - enqueued_at, group_key"))
            .await,
        "u done 01:00:00 02:00:00 g"
    );
    assert_eq!(cli.sql(&row(1, "round(extract(epoch FROM retry_until - enqueued_at) / 60)")).await, "180");
    assert_eq!(cli.sql(&row(2, "exclusive_key, retry_until = '2098-01-01 00:00:00+00'")).await, "x t");
}

#[tokio::test]
async fn invalid_keys_are_rejected_with_an_explanation() {
    let cli = Cli::with_queues(&["mails"]).await;
    for (args, sentence) in [
        (&["1", "--on-conflict", "skip"][..], "--unique-key"),
        (&["1", "--unique-for", "1h"], "--unique-key"),
        (&["1", "--unique-key", "k", "--max-wait", "1h"], "--delay"),
        (&["--unique-key", "k"], "MESSAGE"),
        (&["--unique-key", "k", "--file", "x"], "cannot be used with"),
        (
            &["1", "--unique-key", "k", "--max-wait", "1h", "--delay", "1m"],
            "requires on_conflict replace and a delay",
        ),
        (&["1", "--group-key", "g", "--exclusive-key", "x"], "cannot be used with"),
        (&["1", "--unique-key", ""], "unique_key must not be empty"),
    ] {
        let refusal = cli.run(&[&["send", "mails"], args].concat()).failed();
        assert!(refusal.contains(sentence), "{args:?}: {refusal}");
    }
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.mails").await, "0");
}

#[tokio::test]
async fn timeout_applies_to_the_message() {
    let cli = Cli::with_queues(&["orders"]).await;

    cli.run(&["send", "orders", "1", "--timeout", "90s"]).done();

    assert_eq!(cli.sql("SELECT timeout::text FROM vtq.read('orders')").await, "00:01:30");
}
