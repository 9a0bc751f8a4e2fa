//! The commands for dead letters take the filter and the limit of those for live messages.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn each_filter_option_matches_its_dead_letter() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 8).await;
    let cases = [
        ("--code", "503", r#"headers = jsonb_set(headers, '{vtq_dead_letter,error_code}', '"503"')"#),
        ("--header", "tenant=acme", r#"headers = headers || '{"tenant": "acme"}'"#),
        ("--min-attempts", "3", "read_ct = 3"),
        ("--unique-key", "k", "unique_key = 'k', unique_until = 'done'"),
        ("--group-key", "k", "group_key = 'k'"),
        ("--exclusive-key", "k", "exclusive_key = 'k'"),
        ("--older-than", "1d", "dead_lettered_at = now() - interval '2 days'"),
    ];

    for (id, (option, value, change)) in (1..).zip(cases) {
        cli.sql(&format!("UPDATE vtq.orders_dlq SET {change} WHERE msg_id = {id}")).await;
        let listed = cli.run(&["dlq", "list", "orders", option, value, "--json"]).json();
        assert_eq!((listed.as_array().unwrap().len(), &listed[0]["msg_id"]), (1, &json!(id)), "{option}");
        for verb in ["retry-all", "purge"] {
            let said = cli.run(&["dlq", verb, "orders", option, value, "--dry-run"]).done();
            assert!(said.starts_with("1 dead letter would"), "{verb} {option}: {said}");
        }
    }
    assert_eq!(cli.run(&["dlq", "list", "--newer-than", "1d", "--count"]).done(), "7 dead letters");
    let causes = cli.run(&["dlq", "causes", "--older-than", "1d"]).done();
    assert!(causes.contains("LAST SEEN") && causes.contains("Z  2 days"), "{causes}");
    cli.run(&["dlq", "list", "--code", "404", "--count"]).expect(1);
}

#[tokio::test]
async fn error_filter_matches_literal_text_of_the_last_error_in_any_case() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', to_jsonb(n)) FROM generate_series(1, 3) AS n").await;
    let errors = "(ARRAY['Disk is 100% FULL', 'disk is 100 GB', 'timed out'])[r.msg_id]";
    for error in ["'earlier error'::text", errors] {
        let fail = format!("vtq.fail('orders', r.msg_id, r.read_ct, {error}, retry_after => '0')");
        cli.sql(&format!("SELECT count(*) FROM vtq.read('orders', qty => 3) AS r, {fail}")).await;
    }
    let assert_counts = |words: &[&str], key: &str| {
        for (text, expected) in [("DISK", 2), ("100% full", 1), ("100%", 1), ("d_sk", 0), ("earlier", 0)] {
            let counted = cli.run(&[words, &["--count", "--json", "--error", text]].concat()).json();
            assert_eq!(counted[key], expected, "{words:?} {text}");
        }
    };

    assert_counts(&["messages", "orders"], "messages");
    let dead_letter = format!(
        "vtq.dead_letter('orders', r.msg_id, r.read_ct, 'by_operator', jsonb_build_object('message', {errors}))"
    );
    cli.sql(&format!("SELECT count({dead_letter}) FROM vtq.read('orders', qty => 3) AS r")).await;
    assert_counts(&["dlq", "list", "orders"], "letters");

    // An unset shell variable must not select everything.
    cli.run(&["dlq", "purge", "orders", "--error", ""]).expect(2);
    let empty = r#"SELECT vtq.dlq_count('orders', '{"error_contains": ""}')"#;
    let error = cli.db.client().await.batch_execute(empty).await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "22023");
}

#[tokio::test]
async fn limit_applies_across_batches_and_queues() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    cli.make_dead("mails", 2).await;
    cli.make_dead("orders", 1010).await;
    let send = ["dlq", "retry-all", "--all-queues", "--limit", "1003"];
    let purge = ["dlq", "purge", "orders", "--class", "Broken", "--limit", "4"];
    let dry = |words: &[&str]| cli.run(&[words, &["--dry-run"]].concat()).done();

    assert_eq!(dry(&send), "1003 dead letters would be retried");
    assert_eq!(cli.run(&send).done(), "1003 dead letters retried");
    assert_eq!(dry(&purge), "4 dead letters would be purged");
    assert_eq!(cli.run(&purge).stdout(), "4 dead letters purged");

    assert_eq!(cli.run(&["dlq", "list", "--count", "--json"]).json(), json!({"letters": 5}));
    assert!(cli.run(&["dlq", "purge", "orders/1010", "--limit", "1"]).failed().contains("--limit requires"));
}
