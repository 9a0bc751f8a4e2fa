//! Long polls, and the connections that they use.

use std::collections::BTreeSet;

use axum::Router;
use axum::body::Body;
use serde_json::json;
use tokio::task::JoinSet;
use vtq::ConnectOptions;
use vtq::admin::Scope;
use vtq_tests::wait_until;
use vtq_web::Page;

use crate::site::{LIMIT, Reply, Site, api, call};

const MAX_LONG_POLLS: usize = 2_000;

/// Polls `orders` as a worker does, until the response is not an empty list.
async fn poll(router: Router, token: String) -> Reply {
    loop {
        let body = Body::from(r#"{"wait_seconds": 60, "visibility_timeout_seconds": 3600}"#);
        let reply =
            call(router.clone(), api("POST", "/queues/orders/read", Some(&token)).body(body).unwrap()).await;
        if reply.text != r#"{"messages":[]}"# {
            return reply;
        }
    }
}

/// The server has two connections. If waiting held one, the send below could not run.
#[tokio::test]
async fn idle_long_polls_hold_no_connection_and_are_limited() {
    let site = Site::new().await;
    let url = format!(
        "{}{}application_name=polls",
        site.db.url(),
        if site.db.url().contains('?') { '&' } else { '?' }
    );
    let vtq = ConnectOptions::from_url(&url).unwrap().pool_size(2).connect().await.unwrap();
    let router = Page::new(&vtq).router();
    let post = async |path: &str, body: &'static str| {
        call(router.clone(), api("POST", path, Some(&site.admin)).body(Body::from(body)).unwrap()).await
    };
    let mut polls = JoinSet::new();

    for _ in 0..=MAX_LONG_POLLS {
        polls.spawn(poll(router.clone(), site.admin.clone()));
    }

    let rejected = polls.join_next().await.unwrap().unwrap();
    rejected.problem(429, "too_many_long_polls");
    assert_eq!(rejected.headers["retry-after"], "1");
    let connections = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'polls'";
    assert!(matches!(site.sql(connections).await.as_str(), "1" | "2"));
    post("/queues/other/messages", r#"{"payload": 1}"#).await.json(201);
    post("/queues/other/read", "").await.json(200);

    site.sql("SELECT vtq.send('orders', to_jsonb(n)) FROM generate_series(1, 20) AS n").await;
    let mut ids = BTreeSet::new();
    while ids.len() < 20 {
        let read = polls.join_next().await.unwrap().unwrap().json(200);
        assert!(ids.insert(read["messages"][0]["msg_id"].as_i64().unwrap()));
    }
    polls.shutdown().await;
    assert_eq!(
        post("/queues/orders/read", r#"{"wait_seconds": 0.01}"#).await.json(200),
        json!({"messages": []})
    );
}

#[tokio::test]
async fn long_poll_receives_a_message_when_its_delay_ends() {
    let site = Site::new().await;
    site.post("/queues/orders/messages", r#"{"payload": "late", "options": {"delay_seconds": 0.5}}"#)
        .await
        .json(201);

    let read = site.post("/queues/orders/read", r#"{"wait_seconds": 60}"#).await.json(200);

    assert_eq!(read["messages"][0]["payload"], "late");
    site.post("/queues/orders/read", r#"{"wait_seconds": 61}"#).await.problem(400, "invalid_request");
    site.post("/queues/nope/read", r#"{"wait_seconds": 60}"#).await.problem(404, "queue_not_found");
}

#[tokio::test]
async fn revoking_a_token_ends_its_long_poll() {
    let site = Site::new().await;
    let token = site.token("worker", &[Scope::Work], None).await;
    let body = Body::from(r#"{"wait_seconds": 60}"#);
    let request = api("POST", "/queues/orders/read", Some(&token)).body(body).unwrap();
    let waiting = tokio::spawn(call(site.router.clone(), request));
    let has_read = "SELECT count(*) > 0 FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid() AND query ~ '[.]claim\"[(]'";
    wait_until(LIMIT, "the first read", async || site.sql(has_read).await == "t").await;

    site.vtq.revoke_token("worker").await.unwrap();

    waiting.await.unwrap().problem(401, "unauthorized");
}
