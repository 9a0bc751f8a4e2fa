//! Tokens for queue patterns and topics, and publishing.

use serde_json::{Value, json};
use vtq::admin::Scope;

use crate::site::{Reply, Site, api};

async fn publish(site: &Site, token: &str, topic: &str, key: &str, payload: i64) -> Reply {
    let request =
        api("POST", &format!("/topics/{topic}/messages"), Some(token)).header("idempotency-key", key);
    site.call(request, json!({ "payload": payload }).to_string()).await
}

fn copies(id: i64) -> Value {
    json!({"messages": [{"queue": "orders", "msg_id": id}, {"queue": "other", "msg_id": id}]})
}

#[tokio::test]
async fn repeated_publish_returns_the_first_copies_and_needs_no_grant_on_a_subscriber() {
    let mut site = Site::new().await;
    let role = format!("{}_web", site.db.name());
    site.sql(&format!(
        "SELECT vtq.subscribe('orders', 'order.*'), vtq.subscribe('other', '#'); CREATE ROLE {role};
        SELECT vtq.grant('*', '{role}', 'serve'); SELECT vtq.grant_topic('#', '{role}')"
    ))
    .await;
    let server = vtq::Vtq::connect(&format!("{}?options=-c%20role%3D{role}", site.db.url())).await.unwrap();
    site.router = vtq_web::Page::new(&server).router();
    let edge = site.vtq.create_token_matching("edge", &[Scope::Send], &[], &["order.*"]).await.unwrap();

    assert_eq!(publish(&site, &edge, "order.paid", "7", 1).await.json(201), copies(1));
    site.sql("SELECT vtq.cancel('orders', 1)").await;

    assert_eq!(publish(&site, &edge, "order.paid", "7", 1).await.json(200), copies(1));
    publish(&site, &edge, "order.paid", "7", 2).await.problem(422, "idempotency_key_reused");
    assert_eq!(publish(&site, &edge, "order.sent", "7", 1).await.json(201), copies(2));
    assert_eq!(publish(&site, &site.admin, "order.paid", "7", 1).await.json(201), copies(3));
    assert_eq!(publish(&site, &edge, "invoice.sent", "7", 1).await.status, 403);
    assert_eq!(publish(&site, &edge, "order.*", "7", 1).await.status, 400);
    let send = api("POST", "/queues/orders/messages/raw", Some(&edge));
    assert_eq!(site.call(send, "1").await.status, 403);
    assert_eq!(site.sql("SELECT count(*) FROM vtq.other").await, "3");
}

#[tokio::test]
async fn pattern_of_a_token_covers_a_new_queue_at_once() {
    let site = Site::new().await;
    let pattern = ["shop_*".parse().unwrap()];
    let token = site.vtq.create_token_matching("shop", &[Scope::Send], &pattern, &[]).await.unwrap();
    let send = async |queue: &str| {
        site.call(api("POST", &format!("/queues/{queue}/messages/raw"), Some(&token)), "1").await.status
    };
    assert_eq!(send("orders").await, 403);

    site.sql("SELECT vtq.create_queue('shop_mails')").await;

    assert_eq!(send("shop_mails").await, 201);
}

/// The other team's queue has a leased message, a keyed member of a batch, a dead letter, a schedule and a subscription.
const THEIRS: &str = r#"
    SELECT vtq.request_result('other', vtq.send('other', '"S3CRET"')), vtq.send('other', '"S3CRET"'), vtq.batch_create();
    SELECT vtq.read('other', '1 h', 2); SELECT vtq.dead_letter('other', 2, 1, 'permanent_failure', '{"message": "S3CRET"}'::jsonb);
    SELECT vtq.send('other', '"S3CRET"', '{"vtq_batch_id": 1}', unique_key => 'key');
    SELECT vtq.schedule_add('S3CRET', '@yearly', 'other', '"S3CRET"'), vtq.subscribe('other', 'theirs.*')"#;
const THEIR_DATA: &str = "SELECT concat(
    ARRAY(SELECT t FROM vtq.other AS t ORDER BY msg_id), ARRAY(SELECT t FROM vtq.other_dlq AS t), ARRAY(SELECT t FROM vtq._step AS t),
    (SELECT paused_until FROM vtq._queue WHERE queue = 'other'))";

/// Calls every described route for the other team, and returns those that have shown a secret or changed its data.
async fn violations(site: &Site, token: &str) -> Vec<String> {
    let description = site.get("/openapi.json").await.json(200);
    let mut found = Vec::new();
    for (route, methods) in description["paths"].as_object().unwrap() {
        let values = [
            ("{queue}", "other"),
            ("{topic}", "theirs.paid"),
            ("{schedule}", "S3CRET"),
            ("{unique_key}", "key"),
            ("{lease}", "1:1"),
            ("{msg_id}", "3"),
            ("{batch_id}", "1"),
            ("{name}", "go"),
        ];
        let path = values.iter().fold(route.clone(), |path, (name, value)| path.replace(name, value));
        let body = match route.rsplit('/').next().unwrap() {
            "messages" => r#"{"payload": 1}"#,
            "bulk" => r#"{"messages": [{"payload": 1}]}"#,
            "purge" => r#"{"confirm": "other"}"#,
            _ => "{}",
        };
        for method in methods.as_object().unwrap().keys() {
            let before = site.sql(THEIR_DATA).await;
            let reply = site.call(api(&method.to_uppercase(), &path, Some(token)), body).await;
            // An error may repeat the name that was asked for.
            let is_shown =
                reply.status < 300 && (reply.text.contains("S3CRET") || reply.text.contains("\"other\""));
            if is_shown || site.sql(THEIR_DATA).await != before {
                found.push(format!("{method} {route}"));
            }
        }
    }
    found
}

#[tokio::test]
async fn no_scope_reads_or_changes_the_queues_of_another_team() {
    let site = Site::new().await;
    site.sql(THEIRS).await;

    for &scope in Scope::ALL {
        let topics: &[&str] = if scope == Scope::Send { &["order.#"] } else { &[] };
        let queues = ["ord*".parse().unwrap()];
        let token = site.vtq.create_token_matching(scope.as_str(), &[scope], &queues, topics).await.unwrap();

        assert_eq!(violations(&site, &token).await, [""; 0], "{scope}");
    }

    let of_admin = violations(&site, &site.admin).await;
    assert!(of_admin.len() > 12, "the requests have no effect even without limits: {of_admin:?}");
}
