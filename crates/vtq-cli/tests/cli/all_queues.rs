//! Commands for all queues change or search every queue, or name the ones that they could not.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn pause_all_and_resume_all_include_a_queue_that_cannot_be_read() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    cli.run(&["pause", "orders", "--reason", "repair"]).done();
    let locker = cli.db.client().await;
    locker.batch_execute("BEGIN; LOCK TABLE vtq.orders_dlq").await.unwrap();

    assert_eq!(cli.run(&["pause", "--all"]).done(), "queue `mails` is paused");
    assert_eq!(cli.run(&["resume", "--all", "--reason", "repair"]).done(), "queue `orders` is running again");
}

#[tokio::test]
async fn resume_all_names_a_queue_that_fails_and_resumes_the_others() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    cli.run(&["pause", "--all"]).done();
    cli.sql("ALTER TABLE vtq._queue ADD CHECK (queue <> 'mails' OR paused_until IS NOT NULL)").await;

    let resumed = cli.run(&["resume", "--all"]);

    resumed.expect(2);
    assert_eq!(resumed.stdout(), "queue `orders` is running again");
    assert!(resumed.stderr().starts_with("vtq: resuming failed for `mails`"), "{}", resumed.stderr());
}

#[tokio::test]
async fn search_by_id_names_a_queue_that_it_could_not_read() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', '1'); ALTER TABLE vtq.orders RENAME TO hidden").await;

    let error = cli.run(&["explain", "1"]).failed();

    assert!(error.contains("queue `orders` could not be searched"), "{error}");
}

#[tokio::test]
async fn purge_of_all_queues_needs_confirmation_and_can_be_undone() {
    let cli = Cli::with_queues(&["empty", "mails", "orders"]).await;
    cli.make_dead("mails", 2).await;
    cli.make_dead("orders", 3).await;
    let purge = |flags: &[&str]| cli.run(&[&["dlq", "purge", "--all-queues"], flags].concat());
    let count = || cli.run(&["dlq", "list", "--count"]).stdout();

    for flags in [&[][..], &["--all"], &["--message", "{}"]] {
        assert_eq!(
            purge(flags).failed(),
            "all dead letters of 3 queues, 5, would be purged: add --yes to confirm"
        );
    }
    purge(&["orders", "--yes"]).expect(2);
    assert_eq!(purge(&["--dry-run", "--limit", "4"]).done(), "4 dead letters would be purged");
    assert_eq!(count(), "5 dead letters");

    let purged = purge(&["--yes"]);
    assert_eq!((purged.stdout().as_str(), count().as_str()), ("5 dead letters purged", "0 dead letters"));
    for operation in purged.stderr().lines().filter_map(|line| line.split("vtq undo ").nth(1)) {
        cli.run(&["undo", operation]).done();
    }
    assert_eq!(count(), "5 dead letters");

    let queues =
        [("empty", 0), ("mails", 2), ("orders", 1)].map(|(queue, n)| json!({"queue": queue, "purged": n}));
    assert_eq!(
        purge(&["--error", "no way", "--limit", "3", "--json"]).json(),
        json!({"purged": 3, "queues": queues})
    );
}

#[tokio::test]
async fn purge_of_all_queues_names_a_queue_that_fails_and_purges_the_others() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    cli.make_dead("orders", 3).await;
    cli.sql("DROP TABLE vtq.mails_dlq CASCADE").await;

    let purged = cli.run(&["dlq", "purge", "--all-queues", "--yes"]);

    purged.expect(2);
    assert_eq!(purged.stdout(), "3 dead letters purged");
    assert!(purged.stderr().contains("mails_dlq"), "{}", purged.stderr());
}
