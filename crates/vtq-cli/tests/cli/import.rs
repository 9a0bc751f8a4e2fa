//! `vtq import pgmq`.

use serde_json::json;
use vtq_tests::pgmq_itself;

use crate::support::Cli;

#[tokio::test]
async fn import_and_its_undo_report_their_progress() {
    let cli = Cli::with_queues(&[]).await;
    assert!(cli.run(&["import", "pgmq"]).failed().contains("the database has no PGMQ to import from"));
    assert!(cli.run(&["import", "pgmq", "--undo"]).failed().contains("cannot restore PGMQ"));
    cli.sql(pgmq_itself()).await;
    cli.sql("SELECT pgmq.create('Mails'), pgmq.create('orders'); SELECT pgmq.send('orders', '1'); SELECT pgmq.send('orders', '2')")
        .await;
    cli.sql("CREATE VIEW backlog AS SELECT count(*) FROM pgmq.q_orders").await;
    let refusal = cli.run(&["migrate", "--pgmq"]).failed();
    assert!(refusal.contains("Run `vtq import pgmq` to import its queues"), "{refusal}");
    let queues = json!([{"queue": "Mails", "messages": 0}, {"queue": "orders", "messages": 2}]);

    let remark =
        "view public.backlog keeps showing the old table of pgmq.q_orders: recreate it after the import";
    let dry = cli.run(&["import", "pgmq", "--dry-run", "--json"]).json();
    assert_eq!(dry, json!({"would_be_imported": queues, "remarks": [remark]}));
    assert_eq!(cli.sql("SELECT count(*) FROM vtq._queue").await, "0");
    let done = cli.run(&["import", "pgmq", "--json"]).json();

    assert_eq!(done, json!({"imported": queues, "remarks": [remark]}));
    assert_eq!(cli.run(&["import", "pgmq"]).nothing(), "there is nothing to do");
    let back = cli.run(&["import", "pgmq", "--undo"]).done();
    assert_eq!(
        back.split_whitespace().collect::<Vec<_>>(),
        ["QUEUE", "MESSAGES", "Mails", "0", "orders", "2"]
    );
    assert_eq!(cli.sql("SELECT msg_id FROM pgmq.read('orders', 30, 1)").await, "1");
}
