//! `vtq undo`: what was removed by a filter comes back.

use serde_json::json;

use crate::support::Cli;

/// The command that the remark of `vtq cancel` or `vtq dlq purge` ends with, without the name of the program.
fn undo_import(remark: &str) -> Vec<String> {
    let (_, command) = remark.split_once("undo within 24 h with: vtq ").unwrap_or_else(|| panic!("{remark}"));
    command.split(' ').map(str::to_owned).collect()
}

#[tokio::test]
async fn cancel_and_purge_print_their_undo_command() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 2).await;
    cli.run_on(&["send", "orders", "--delay", "1h"], b"3\n4\n5\n").done();

    let purged = cli.run(&["dlq", "purge", "orders", "--message", "2"]);
    let cancelled = cli.run(&["cancel", "orders", "--all", "--yes"]);
    let acts = cli.run(&["undo", "--json"]).json();

    assert_eq!((&acts[0]["verb"], &acts[0]["messages"]), (&json!("cancel"), &json!(3)));
    assert_eq!((&acts[1]["verb"], &acts[1]["filter"]["message"]), (&json!("purge"), &json!(2)));
    for (ran, words) in [(&cancelled, "3 messages restored"), (&purged, "1 message restored")] {
        let command = undo_import(&ran.stderr());
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        assert_eq!(cli.run(&command).done(), words);
        assert_eq!(cli.run(&command).stdout(), "0 messages restored");
    }
    let census = "SELECT (SELECT count(*) FROM vtq.orders_dlq) || ' ' || (SELECT count(*) FROM vtq.orders)";
    assert_eq!(cli.sql(census).await, "2 3");
    assert_eq!(cli.run(&["undo"]).nothing(), "there is nothing to undo");
}

#[tokio::test]
async fn removal_by_id_can_be_undone() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;
    cli.run(&["send", "orders", "2"]).done();

    assert_eq!(cli.run(&["cancel", "orders/2"]).done(), "orders/2 cancelled");
    assert_eq!(cli.run(&["dlq", "purge", "orders/1"]).done(), "orders/1 purged");
    let acts = cli.run(&["undo", "--json"]).json();
    for act in acts.as_array().unwrap() {
        cli.run(&["undo", &format!("orders/{}", act["act"])]).done();
    }

    assert_eq!(acts.as_array().unwrap().len(), 2);
    assert_eq!((&acts[0]["verb"], &acts[0]["filter"]), (&json!("purge"), &json!({"msg_id": [1]})));
    let census = "SELECT (SELECT count(*) FROM vtq.orders_dlq) || ' ' || (SELECT count(*) FROM vtq.orders)";
    assert_eq!(cli.sql(census).await, "1 1");
    // Where nothing can be kept, they are removed all the same.
    cli.sql("DROP TABLE vtq._orders_removed").await;
    cli.run(&["cancel", "orders/2"]).done();
    cli.run(&["dlq", "purge", "orders/1"]).done();
    assert_eq!(cli.sql(census).await, "0 0");
}

#[tokio::test]
async fn list_shows_each_operation_with_its_filter() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.run(&["send", "orders", r#""a\u001b[31mb""#]).done();
    cli.run(&["cancel", "orders", "--message", r#""a\u001b[31mb""#]).expect(0);

    let listed = cli.run(&["undo", "orders"]);

    let text = listed.stdout();
    assert!(listed.stderr().starts_with("vtq: undo one with: vtq undo orders/"), "{}", listed.stderr());
    assert!(text.contains("orders/") && text.contains("cancel") && text.contains(r#""message""#), "{text}");
    assert!(!text.contains('\u{1b}') && !text.contains("sent_before"), "{text}");
    cli.run(&["send", "orders", "1"]).done();
    cli.run(&["cancel", "orders", "--all", "--yes"]).expect(0);
    assert!(cli.run(&["undo", "orders"]).stdout().lines().nth(1).unwrap().ends_with("  all"));
    cli.run(&["undo", "mails"]).nothing();
    assert!(cli.run(&["undo", "nowhere"]).failed().contains("does not exist"));
    assert!(cli.run(&["undo", "orders/x"]).failed().contains("\"x\" is not"));
}

#[tokio::test]
async fn with_no_undo_nothing_is_kept() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;
    cli.run(&["send", "orders", "2"]).done();

    cli.run(&["cancel", "orders", "--all", "--yes", "--no-undo"]).done();
    let refusal = cli.run(&["dlq", "purge", "orders", "--all", "--no-undo"]).failed();
    cli.run(&["dlq", "purge", "orders", "--all", "--yes", "--no-undo"]).done();

    assert!(refusal.contains("would be purged permanently"), "{refusal}");
    cli.run(&["undo"]).nothing();
}

#[tokio::test]
async fn undoing_a_retry_dead_letters_the_messages_that_are_still_queued() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 4).await;
    cli.run(&["dlq", "retry-all", "orders", "--limit", "1", "--no-undo"]).done();
    cli.run(&["undo"]).nothing();
    cli.run(&["dlq", "retry-all", "orders", "--class", "Broken"]).done();
    cli.sql("SELECT vtq.read('orders', '1 h', 2)").await;

    let act = &cli.run(&["undo", "--json"]).json()[0];
    let undone = cli.run(&["undo", &format!("orders/{}", act["act"])]).done();

    assert_eq!((&act["verb"], &act["filter"]["error_class"]), (&json!("redrive"), &json!("Broken")));
    assert_eq!(undone, "2 messages restored; 1 skipped: in flight or completed");
    // Where nothing can be kept, they go back all the same.
    cli.sql("DROP TABLE vtq._orders_removed").await;
    assert_eq!(cli.run(&["dlq", "retry-all", "orders"]).done(), "2 dead letters retried");
}

#[tokio::test]
async fn retry_of_a_cancelled_job_names_the_undo() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", "1"]).done();
    cli.run(&["cancel", "orders", "--all", "--yes"]);
    let act = cli.sql("SELECT act::text FROM vtq.acts('orders')").await;

    for command in [&["retry", "orders/1"][..], &["dlq", "retry", "orders/1"]] {
        let remark = cli.run(command).nothing();
        assert!(remark.contains(&format!("`vtq undo orders/{act}`")), "{remark}");
    }
}
