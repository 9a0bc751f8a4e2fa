//! `vtq messages --running`, `vtq messages --common` and `vtq retry --interrupt`.

use crate::support::Cli;

#[tokio::test]
async fn running_message_is_listed_and_interrupted() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', '1')").await;
    cli.sql("SELECT vtq.report_progress('orders', msg_id, read_ct, 40, 'resizing') FROM vtq.read('orders', '1 h')").await;

    let list = cli.run(&["messages", "orders", "--running"]).done();
    assert!(list.contains("orders/1") && list.contains("40% resizing"), "{list}");
    assert!(cli.run(&["messages", "orders", "--running", "--kind", "k"]).failed().contains("no filter"));
    assert!(cli.run(&["retry", "orders", "--interrupt", "--all"]).failed().contains("no filter"));

    cli.run(&["retry", "--interrupt", "orders/1"]).done();

    assert!(cli.run(&["retry", "--interrupt", "orders/1"]).nothing().contains("not in flight"));
    cli.run(&["messages", "orders", "--running"]).nothing();
}

#[tokio::test]
async fn common_values_are_listed_and_secrets_are_masked_on_a_terminal() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql(r#"SELECT count(vtq.send('orders', '{"tenant": "acme", "token": "S3CRET"}')) FROM generate_series(1, 3)"#).await;

    let list = cli.run_on_terminal(&["messages", "orders", "--common"]);

    assert!(list.contains("acme") && list.contains("100%") && !list.contains("S3CRET"), "{list}");
    let json = cli.run(&["messages", "orders", "--common", "--json"]).json();
    assert_eq!(json[0]["match"], serde_json::json!({"message": {"tenant": "acme"}}));
}
