//! A token with the scope `send` gets the results of its own jobs.

use serde_json::{Value, json};
use vtq::admin::Scope;

use crate::site::{Reply, Site, api};

const COMPLETE: &str =
    "SELECT count(vtq.ack_with_result('orders', msg_id, read_ct, message)) FROM vtq.read('orders', qty => 9)";

async fn senders(site: &Site) -> (String, String) {
    (site.token("ann", &[Scope::Send], Some("orders")).await, site.token("bob", &[Scope::Send], None).await)
}

/// Sends a message with a unique key, asks for its result, and returns its ID and outcome.
async fn send(site: &Site, token: &str, key: &str, on_conflict: &str) -> Value {
    let options = json!({"keep_result_seconds": 60, "on_conflict": on_conflict});
    let body = json!({"payload": key, "unique_key": key, "options": options});
    let reply = site.call(api("POST", "/queues/orders/messages", Some(token)), body.to_string()).await;
    serde_json::from_str(&reply.text).unwrap()
}

async fn result(site: &Site, token: &str, id: i64) -> Reply {
    site.call(api("GET", &format!("/queues/orders/messages/{id}/result"), Some(token)), "").await
}

#[tokio::test]
async fn result_belongs_to_the_name_of_the_token_that_has_sent_the_job() {
    let site = Site::new().await;
    let (ann, bob) = senders(&site).await;
    send(&site, &ann, "a", "skip").await;
    let bulk = json!({
        "messages": [{"payload": 2}, {"payload": 3, "headers": {"sender": "ann"}}],
        "options": {"keep_result_seconds": 60},
    });
    let request = api("POST", "/queues/orders/messages/bulk", Some(&bob)).header("idempotency-key", "k");
    site.call(request, bulk.to_string()).await.json(201);
    site.sql("SELECT vtq.request_result('orders', vtq.send('orders', '4'))").await;
    assert_eq!(result(&site, &ann, 1).await.json(200)["state"], "pending");
    site.sql(COMPLETE).await;
    site.vtq.revoke_token("ann").await.unwrap();
    let ann = site.token("ann", &[Scope::Send], None).await;

    assert_eq!(result(&site, &ann, 1).await.json(200)["result"], "a");
    assert_eq!(result(&site, &bob, 3).await.json(200)["result"], 3);
    for (token, id) in [(&bob, 1), (&ann, 2), (&ann, 3), (&ann, 4), (&ann, 5)] {
        assert!(result(&site, token, id).await.problem(403, "forbidden").contains("keep_result_seconds"));
    }
    assert_eq!(site.actions("ann").await, ["send orders [1]", "view_payload orders [1]"]);
}

#[tokio::test]
async fn shared_unique_key_reveals_no_result_of_another_sender() {
    let site = Site::new().await;
    let (ann, bob) = senders(&site).await;
    for key in ["skipped", "own", "by token", "by SQL"] {
        send(&site, &ann, key, "skip").await;
    }

    assert_eq!(send(&site, &bob, "skipped", "skip").await, json!({"msg_id": 1, "outcome": "skipped"}));
    assert_eq!(send(&site, &ann, "own", "replace").await, json!({"msg_id": 2, "outcome": "replaced"}));
    assert_eq!(send(&site, &bob, "by token", "replace").await, json!({"msg_id": 3, "outcome": "replaced"}));
    site.sql("SELECT vtq.send('orders', '0', unique_key => 'by SQL', on_conflict => 'replace')").await;
    send(&site, &ann, "by SQL", "skip").await;
    site.sql(COMPLETE).await;

    for (id, status) in [(1, 200), (2, 200), (3, 403), (4, 403)] {
        assert_eq!(result(&site, &ann, id).await.status, status, "{id}");
        assert_eq!(result(&site, &bob, id).await.status, 403, "{id}");
    }
}
