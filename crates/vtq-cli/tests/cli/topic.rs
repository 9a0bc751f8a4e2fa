//! `vtq topic`, and subscriptions in a manifest.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn a_published_message_reaches_each_subscriber() {
    let cli = Cli::with_queues(&["audit", "mails"]).await;
    assert!(cli.run(&["topic", "publish", "order.paid", "1"]).nothing().contains("no queue subscribes"));
    let mails = [
        "topic",
        "subscribe",
        "mails",
        "order.*",
        "--kind",
        "receipt",
        "--max-attempts",
        "2",
        "--backoff",
        "1s",
    ];
    assert_eq!(
        cli.run(&mails).done(),
        "subscription of queue `mails` to `order.*` with kind `receipt` added"
    );
    assert_eq!(cli.run(&["topic", "subscribe", "audit", "#", "--json"]).json()["created"], true);

    let publish = [
        "topic",
        "publish",
        "order.paid",
        "-",
        "-H",
        "a=b",
        "--group-key",
        "g",
        "--delay",
        "1h",
        "--expires-in",
        "2h",
    ];
    assert_eq!(cli.run_on(&publish, b"{\"n\": 7}\n").done(), "audit/1\nmails/1");

    let copy = "SELECT concat_ws(' ', message, headers, group_key, max_attempts, policy #> '{backoff,kind}', expires_at > arrives_at) FROM vtq.mails";
    assert_eq!(
        cli.sql(copy).await,
        r#"{"n": 7} {"a": "b", "vtq_kind": "receipt", "vtq_topic": "order.paid"} g 2 "list" t"#
    );
    assert_eq!(
        cli.run(&["topic", "publish", "user.new", "1", "--json"]).json(),
        json!([{"queue": "audit", "msg_id": 2}])
    );
    let listed = cli.run(&["topic", "list"]).done();
    let rows: Vec<Vec<&str>> = listed.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    assert!(rows.len() == 2 && rows.iter().all(|row| row.len() >= 6), "{listed}");
    assert_eq!(cli.run(&["topic", "list", "user.new", "--json"]).json().as_array().unwrap().len(), 1);
    assert!(cli.run(&["topic", "publish", "order.*", "1"]).failed().contains("wildcards"));
    assert!(cli.run(&["topic", "unsubscribe", "mails", "order.*"]).nothing().contains("add --kind"));
    cli.run(&["topic", "unsubscribe", "mails", "order.*", "--kind", "receipt"]).done();
}

#[tokio::test]
async fn a_manifest_declares_subscriptions_and_schedule_keys() {
    let cli = Cli::with_queues(&[]).await;
    let manifest = json!({
        "protocol": 2,
        "queues": [{"name": "mails"}],
        "subscriptions": [{"queue": "mails", "pattern": "a.*", "kind": "k", "priority": 0, "max_attempts": 3, "policy": {"timeout": 5}}],
        "schedules": [
            {"name": "s", "cron": "@yearly", "queue": "mails", "kind": "k", "payload": "1", "unique_key": "u", "group_key": "g"},
            {"name": "t", "cron": "@yearly", "queue": "mails", "kind": "k", "payload": "1", "exclusive_key": "x"}
        ]
    });

    for _ in 0..2 {
        cli.run_on(&["migrate", "--manifest", "-"], manifest.to_string().as_bytes()).expect(0);
    }

    let mut listed = cli.run(&["topic", "list", "--json"]).json();
    listed[0].as_object_mut().unwrap().remove("subscribed_at");
    assert_eq!(listed, manifest["subscriptions"]);
    let schedules = cli.run(&["schedule", "list", "--json"]).json();
    assert_eq!(
        [&schedules[0]["unique_key"], &schedules[0]["group_key"], &schedules[1]["exclusive_key"]],
        ["u", "g", "x"]
    );
}
