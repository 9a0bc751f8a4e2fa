//! Sending, reading and recording outcomes.

use std::collections::BTreeSet;

use axum::body::Body;
use serde_json::json;
use vtq::admin::Scope;
use vtq::batch::Batch;
use vtq::{ConnectOptions, QueueOptions, Vtq};
use vtq_tests::TestDb;
use vtq_web::Page;

use crate::site::{Site, api, call};

const SEND: &str = "/queues/orders/messages";

#[tokio::test]
async fn numbers_keep_all_their_digits() {
    let site = Site::new().await;
    let numbers = "[12345678901234567890123456789, 0.10000000000000000000000000001, 1.50]";

    site.post(SEND, format!(r#"{{"payload": {numbers}, "headers": {{"n": {numbers}}}}}"#)).await.json(201);
    site.post(&format!("{SEND}/raw"), numbers).await.json(201);
    site.post(&format!("{SEND}/bulk"), format!(r#"{{"messages": [{{"payload": {numbers}}}]}}"#))
        .await
        .json(201);

    assert_eq!(site.get(&format!("{SEND}/1")).await.text.matches(numbers).count(), 2);
    assert_eq!(site.post("/queues/orders/read", r#"{"limit": 3}"#).await.text.matches(numbers).count(), 4);
}

#[tokio::test]
async fn options_of_a_send_are_stored() {
    let site = Site::new().await;
    let options = json!({
        "visible_at": "2100-01-01T00:00:00Z", "expires_at": "2100-01-03T00:00:00Z", "retry_until": "2100-01-02T00:00:00Z",
        "max_attempts": 7, "timeout_seconds": 1.5, "backoff": {"kind": "linear", "base": 2, "max": 9, "jitter": "full"},
        "unique_for_seconds": 60,
    });
    let message =
        json!({"payload": null, "kind": "mail", "unique_key": "u", "group_key": "g", "options": options});

    assert_eq!(site.post(SEND, message).await.json(201), json!({"msg_id": 1, "outcome": "sent"}));

    let stored = "SELECT concat_ws(' ', message, headers, unique_key, unique_for, group_key, max_attempts,
        (expires_at - retry_until), policy -> 'backoff' ->> 'kind', policy -> 'backoff' ->> 'jitter') FROM vtq.orders";
    assert_eq!(site.sql(stored).await, r#"null {"vtq_kind": "mail"} u 00:01:00 g 7 1 day linear full"#);
    let shown = site.get(&format!("{SEND}/1")).await.json(200);
    assert_eq!((&shown["kind"], &shown["next_at"]), (&json!("mail"), &json!("2100-01-01T00:00:00Z")));
    let again = json!({"payload": 2, "unique_key": "u", "options": {"on_conflict": "error"}});
    assert!(site.post(SEND, again).await.problem(409, "key_taken").contains("unique_key \"u\""));
}

#[tokio::test]
async fn idempotency_key_prevents_duplicates_even_after_completion() {
    let site = Site::new().await;
    let send = async |path: &str, body: &'static str| {
        site.call(api("POST", path, Some(&site.admin)).header("idempotency-key", path), body).await
    };
    let (bulk_path, bulk) = (format!("{SEND}/bulk"), r#"{"messages": [{"payload": 1}, {"payload": 2}]}"#);

    let first = send(SEND, r#"{"payload": 1}"#).await.json(201);
    site.post(&format!("/queues/orders/leases/{}/ack", site.lease().await), "").await.json(204);
    let repeated = send(SEND, r#"{"payload": 1}"#).await.json(200);
    let (many, many_repeated) =
        (send(&bulk_path, bulk).await.json(201), send(&bulk_path, bulk).await.json(200));

    assert_eq!(repeated, json!({"msg_id": first["msg_id"], "outcome": "skipped"}));
    assert_eq!(many["messages"][1]["msg_id"], many_repeated["messages"][1]["msg_id"]);
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "2");
}

#[tokio::test]
async fn invalid_requests_name_the_mistake_and_send_nothing() {
    let site = Site::new().await;

    for (body, words) in [
        ("{}", "missing field `payload`"),
        ("[1]", "must be a JSON object"),
        (r#"{"payload": 1} x"#, "trailing characters"),
        (r#"{"payload": 1, "delay": 5}"#, "unknown field `delay`"),
        (r#"{"payload": 1, "options": {"delay_seconds": "5"}}"#, "options.delay_seconds"),
        (r#"{"payload": 1, "options": {"delay_seconds": -1}}"#, "delay_seconds -1 is not allowed"),
        (r#"{"payload": 1, "options": {"max_attempts": 0}}"#, "max_attempts 0"),
        (r#"{"payload": {"a": "\u0000"}}"#, "$.a"),
    ] {
        let detail = site.post(SEND, body).await.problem(400, "invalid_request");

        assert!(detail.contains(words), "{body}: {detail}");
    }
    let bulk = r#"{"messages": [{"payload": 1}, {"payload": "\u0000"}]}"#;
    assert_eq!(site.post(&format!("{SEND}/bulk"), bulk).await.json(400)["index"], 1);
    site.post("/queues/nope/messages", r#"{"payload": 1}"#).await.problem(404, "queue_not_found");
    site.get(&format!("{SEND}/1")).await.problem(404, "message_not_found");
    site.get(&format!("{SEND}/one")).await.problem(400, "invalid_request");
    site.get("/nowhere").await.problem(404, "route_not_found");
    let wrong_method = site.get("/queues/orders/pause").await;
    wrong_method.problem(405, "method_not_allowed");
    assert_eq!(wrong_method.headers["allow"], "POST");
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "0");
}

#[tokio::test]
async fn outcomes_apply_only_to_the_current_lease() {
    let site = Site::new().await;
    site.post(SEND, r#"{"payload": 1}"#).await.json(201);
    let by = async |lease: &str, verb: &str, body: &str| {
        site.post(&format!("/queues/orders/leases/{lease}/{verb}"), body).await
    };

    let first = site.lease().await;
    by(&first, "extend", r#"{"visibility_timeout_seconds": 7200}"#).await.json(204);
    assert_eq!(site.sql("SELECT vt > now() + '61 min' FROM vtq.orders").await, "t");
    assert_eq!(by(&first, "defer", r#"{"delay_seconds": 0}"#).await.json(200)["outcome"], "queued");
    let failure = r#"{"error_message": "busy", "error_class": "Busy", "retry_after_seconds": 0}"#;
    assert_eq!(by(&site.lease().await, "fail", failure).await.json(200)["outcome"], "queued");
    let last = site.lease().await;
    for verb in ["ack", "extend"] {
        by(&first, verb, "").await.problem(409, "lease_lost");
    }
    let permanent = r#"{"error_message": "never", "permanent": true}"#;
    assert_eq!(by(&last, "fail", permanent).await.json(200)["outcome"], "dead");

    let message = site.get(&format!("{SEND}/1")).await.json(200);
    let outcomes: Vec<_> =
        message["attempts"].as_array().unwrap().iter().map(|one| &one["outcome"]).collect();
    assert_eq!(outcomes, ["deferred", "failed", "permanent"]);
    assert_eq!(
        (&message["state"], &message["attempts"][1]["error_message"]),
        (&json!("dead"), &json!("busy"))
    );
    by("1", "ack", "").await.problem(400, "invalid_request");
}

#[tokio::test]
async fn waiting_request_receives_the_result_of_the_ack() {
    let site = Site::new().await;
    site.post(SEND, r#"{"payload": 1, "options": {"keep_result_seconds": 3600}}"#).await.json(201);
    let path = format!("{SEND}/1/result");
    assert_eq!(site.get(&format!("{path}?wait_seconds=0.01")).await.json(200)["state"], "pending");
    let ack = format!("/queues/orders/leases/{}/ack", site.lease().await);
    let waiting = format!("{path}?wait_seconds=60");

    let (waited, acked) =
        tokio::join!(site.get(&waiting), site.post(&ack, r#"{"result": 12345678901234567890123}"#));

    acked.json(204);
    assert!(waited.text.contains(r#""state":"done","result":12345678901234567890123,"#), "{}", waited.text);
    assert_eq!(site.get(&path).await.text, waited.text);
    assert!(site.actions("admin").await.iter().any(|line| line == "view_payload orders [1]"));
}

#[tokio::test]
async fn batch_succeeds_when_its_members_are_acknowledged() {
    let site = Site::new().await;
    let id = site.vtq.create_batch(&Batch::new()).await.unwrap();
    site.post(SEND, json!({"payload": 1, "kind": "mail", "options": {"batch_id": id}})).await.json(201);
    site.vtq.seal_batch(id).await.unwrap();
    let status = async || {
        let batch = site.get(&format!("/batches/{id}")).await.json(200);
        json!([batch["state"], batch["total"], batch["succeeded"]])
    };
    assert_eq!(status().await, json!(["sealed", 1, 0]));

    site.post(&format!("/queues/orders/leases/{}/ack", site.lease().await), "").await.json(204);
    site.post("/queues/orders/read", "").await.json(200);

    assert_eq!(status().await, json!(["succeeded", 1, 1]));
    site.get("/batches/99").await.problem(404, "batch_not_found");
}

#[tokio::test]
async fn message_in_flight_is_acknowledged_under_the_former_name_of_its_queue() {
    let site = Site::new().await;
    site.post(SEND, r#"{"payload": 1}"#).await.json(201);
    let lease = site.lease().await;
    site.sql("SELECT vtq.rename_queue('orders', 'sales')").await;

    site.post(&format!("/queues/orders/leases/{lease}/ack"), "").await.json(204);

    assert_eq!(site.sql("SELECT count(*)::text FROM vtq.sales_archive").await, "1");
}

#[tokio::test]
async fn paused_queue_delivers_nothing_until_it_is_resumed() {
    let site = Site::new().await;
    site.post(SEND, r#"{"payload": 1}"#).await.json(201);

    site.post("/queues/orders/pause", r#"{"reason": "deployment"}"#).await.json(200);

    let queue = site.get("/queues/orders").await.json(200);
    assert_eq!(
        (&queue["health"], &queue["paused"], &queue["ready"]),
        (&json!("paused"), &json!(true), &json!(1))
    );
    assert_eq!(site.post("/queues/orders/read", "").await.json(200), json!({"messages": []}));
    assert_eq!(site.post("/queues/orders/resume", "").await.json(200), json!({"changed": true}));
    assert_eq!(site.lease().await, "1:1");
}

#[tokio::test]
async fn messages_of_all_shards_are_read_and_acknowledged() {
    let dbs = [TestDb::new().await, TestDb::new().await];
    let vtq = Vtq::sharded(dbs.iter().map(|db| ConnectOptions::from_url(db.url()).unwrap().lazy().unwrap()))
        .unwrap();
    vtq.queue("orders").unwrap().create(&QueueOptions::new()).await.unwrap();
    vtq.join_shards().await.unwrap();
    let token = vtq.create_token("admin", Scope::ALL, None).await.unwrap();
    let router = Page::new(&vtq).router();
    let post = async |path: &str, body: String| {
        call(router.clone(), api("POST", path, Some(&token)).body(Body::from(body)).unwrap()).await
    };
    let mut unread = BTreeSet::new();
    for number in 0..12 {
        let message = json!({"payload": number, "unique_key": number.to_string()});
        unread.insert(post(SEND, message.to_string()).await.json(201)["msg_id"].as_i64().unwrap());
    }
    assert_eq!(unread.iter().map(|id| id >> 45).collect::<BTreeSet<_>>().len(), 2);

    while !unread.is_empty() {
        let message = &post("/queues/orders/read", String::new()).await.json(200)["messages"][0];
        let lease = message["lease"].as_str().unwrap();
        post(&format!("/queues/orders/leases/{lease}/ack"), String::new()).await.json(204);

        assert!(unread.remove(&message["msg_id"].as_i64().unwrap()));
    }
}
