//! What the audit log records, and how long it keeps it.

use std::time::Duration;

use axum::body::Body;
use serde_json::json;
use tokio::task::JoinSet;
use vtq_tests::wait_until;

use crate::site::{LIMIT, Site, api, call};

#[tokio::test]
async fn actions_and_views_are_recorded_under_the_token_name() {
    let site = Site::new().await;

    site.post("/queues/orders/messages", r#"{"payload": "S3CRET"}"#).await.json(201);
    let failure = r#"{"error_message": "S3CRET", "permanent": true}"#;
    site.post(&format!("/queues/orders/leases/{}/fail", site.lease().await), failure).await.json(200);
    site.get("/queues/orders/messages/1").await.json(200);
    site.get("/queues/other/dead-letters").await.json(200);
    site.post("/queues/orders/dead-letters/retry", json!({"msg_ids": [1]})).await.json(200);
    site.post(&format!("/queues/orders/leases/{}/ack", site.lease().await), "").await.json(204);
    site.post("/queues/orders/pause", "").await.json(200);
    site.post("/queues/orders/resume", "").await.json(200);
    let purge = json!({"confirm": "orders", "filter": {"error_class": "Old"}});
    site.post("/queues/orders/dead-letters/purge", purge).await.json(200);

    let expected = "send orders [1], read orders [1], fail orders [1], view_payload orders [1], view_error orders [1], \
        dlq_retry orders [1], read orders [1], ack orders [1], pause orders [], resume orders [], dlq_purge orders []";
    assert_eq!(site.actions("admin").await.join(", "), expected);
    let entries = site.entries("admin").await;
    let details = &entries.last().unwrap().details;
    assert_eq!(
        *details,
        json!({"filter": {"error_class": "Old"}, "limit": 1000, "changed": 0, "act": details["act"]})
    );
    assert!(!format!("{entries:?}").contains("S3CRET"));
}

#[tokio::test]
async fn concurrent_sends_are_all_recorded() {
    let site = Site::new().await;
    let mut sends = JoinSet::new();

    for _ in 0..50 {
        let request =
            api("POST", "/queues/orders/messages/raw", Some(&site.admin)).body(Body::from("1")).unwrap();
        sends.spawn(call(site.router.clone(), request));
    }
    assert!(sends.join_all().await.iter().all(|reply| reply.status == 201));

    let mut ids: Vec<i64> = site.entries("admin").await.into_iter().flat_map(|entry| entry.msg_ids).collect();
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(1..=50));
}

#[tokio::test]
async fn details_that_jsonb_rejects_do_not_prevent_the_entry() {
    let site = Site::new().await;

    site.post("/queues/orders/pause", r#"{"reason": "a\u0000b"}"#).await.problem(400, "invalid_request");

    assert_eq!(site.actions("admin").await, ["pause orders []"]);
}

#[tokio::test]
async fn entries_expire_and_keep_the_former_name_of_their_queue() {
    let site = Site::with(|page| page.audit_retention(Duration::from_secs(30 * 86_400))).await;
    site.sql("UPDATE vtq._audit SET expires_at = now() - interval '1 s'").await;

    site.post("/queues/orders/messages/raw", "1").await.json(201);
    site.post("/queues/orders/pause", "").await.json(200);
    site.sql("SELECT vtq.rename_queue('orders', 'purchases')").await;

    let stored = "SELECT string_agg(concat_ws(' ', action, queue_name,
        round(extract(epoch FROM expires_at - recorded_at) / 86400)), ', ' ORDER BY id) FROM vtq._audit";
    wait_until(LIMIT, "the purge", async || site.sql(stored).await == "send orders 7, pause orders 30").await;
}
