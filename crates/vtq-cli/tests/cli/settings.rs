//! `vtq queue set --all`, `vtq queue rename`, `vtq queue purge` and `vtq keys`.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn default_options_show_their_source_and_can_be_reset() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.run(&["queue", "set", "orders", "--max-attempts", "2"]).done();

    cli.run(&["queue", "set", "--all", "--max-attempts", "8", "--backoff-base", "1s"]).done();

    let shown = |queue: &str| cli.run(&["queue", "show", queue, "--json"]).json();
    let (orders, mails) = (shown("orders"), shown("mails"));
    assert_eq!(
        (&orders["options"]["max_attempts"], &orders["sources"]["max_attempts"]),
        (&json!(2), &json!("queue"))
    );
    assert_eq!(
        (&mails["options"]["max_attempts"], &mails["sources"]["max_attempts"]),
        (&json!(8), &json!("all queues"))
    );
    assert_eq!(mails["options"]["backoff"]["max"], 300, "a part of a backoff keeps the others");
    cli.run(&["queue", "set", "orders", "--unset", "max-attempts"]).done();
    assert_eq!(shown("orders")["options"]["max_attempts"], 8);
    cli.run(&["queue", "set", "--all", "--unset", "max_attempts,backoff"]).done();
    assert_eq!(shown("orders")["options"]["max_attempts"], 10);
    let text = cli.run(&["queue", "show", "--all"]).done();
    assert!(
        text.contains("max_attempts") && text.contains("built-in") && !text.contains("all queues"),
        "{text}"
    );
    let refusal = cli.run(&["queue", "set", "--all", "--on-dead", "mails"]).failed();
    assert!(refusal.contains("option on_dead cannot be set for all queues"), "{refusal}");
    cli.run(&["queue", "set", "--max-attempts", "8"]).expect(2);
}

#[tokio::test]
async fn a_renamed_queue_is_found_by_its_new_name() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.run(&["send", "orders", "1"]).done();

    assert_eq!(cli.run(&["queue", "rename", "orders", "shop"]).done(), "queue `orders` renamed to `shop`");

    let told = cli.run(&["send", "orders", "2"]).failed();
    assert!(told.ends_with("it was renamed to \"shop\""), "{told}");
    assert_eq!(cli.run(&["send", "shop", "2"]).done(), "2");
    let taken = cli.run(&["queue", "rename", "shop", "mails"]).failed();
    assert!(taken.contains("queue \"mails\" already exists"), "{taken}");
}

#[tokio::test]
async fn queue_purge_removes_all_messages() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;
    cli.run_on(&["send", "orders"], b"1\n2\n3\n").done();

    assert_eq!(cli.run(&["queue", "purge", "orders", "--dry-run"]).done(), "3 messages would be cancelled");
    assert!(cli.run(&["queue", "purge", "orders"]).failed().contains("add --yes"));
    let purged = cli.run(&["queue", "clear", "orders", "--yes"]);

    assert_eq!(purged.stdout(), "3 messages cancelled");
    let stderr = purged.stderr();
    let (_, act) = stderr.split_once("vtq undo ").unwrap();
    assert_eq!(cli.run(&["undo", act]).done(), "3 messages restored");
    let hint = cli.run(&["purge-queue", "orders"]).failed();
    assert!(hint.contains("use `vtq queue purge QUEUE`"), "{hint}");
}

#[tokio::test]
async fn keys_show_their_message_and_the_number_waiting() {
    let cli = Cli::with_queues(&["orders"]).await;
    assert_eq!(cli.run(&["keys", "orders"]).nothing(), "no key is in use");
    cli.run_on(&["send", "orders", "--group-key", "customer/7"], b"1\n2\n3\n").done();
    cli.run(&["read", "orders"]).expect(0);

    let keys = cli.run(&["keys", "orders", "customer/7", "--json"]).json();
    let text = cli.run(&["keys", "orders"]).done();

    assert_eq!((&keys[0]["msg_id"], &keys[0]["waiting"]), (&json!(1), &json!(2)));
    assert!(text.contains("customer/7") && text.contains("orders/1") && text.contains("in_flight"), "{text}");
    assert!(cli.run(&["keys", "orders", "other"]).nothing().contains("no message has this key"));
}
