//! `vtq archive purge`.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn purge_needs_a_selection_and_erases_more_than_one_batch() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT count(vtq.send('orders', jsonb_build_object('customer', least(n, 7)))) FROM generate_series(6, 1007) AS n").await;
    cli.sql("SELECT count(*) FROM (SELECT array_agg(msg_id) AS ids, array_agg(read_ct) AS cts FROM vtq.read('orders', qty => 2000)) AS r, vtq.ack('orders', r.ids, r.cts)").await;
    let purge = |flags: &[&str]| cli.run(&[&["archive", "purge", "orders"], flags].concat());
    let customer = r#"--message={"customer": 7}"#;

    assert!(purge(&[]).failed().contains("--all"));
    assert!(purge(&["--message={}"]).failed().contains("--all"));
    assert!(purge(&["--all"]).failed().contains("--yes"));
    assert!(purge(&["--state=ready"]).failed().contains("vtq cancel"));
    assert_eq!(purge(&[customer, "--dry-run", "--json"]).json()["would_purge"], 1001);
    assert_eq!(purge(&[customer, "--json"]).json(), json!({"queue": "orders", "purged": 1001}));
    purge(&[customer]).expect(1);
    assert_eq!(purge(&["--all", "--yes"]).done(), "1 message purged");
}
