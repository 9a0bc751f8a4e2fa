//! What an assistant gets by the Model Context Protocol.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};
use vtq::schedule::Schedule;
use vtq::{Outgoing, SendOptions};

use super::{Site, TOKEN, text};

/// Calls a tool, with the token or without.
pub(super) async fn call(site: &Site, tool: &str, arguments: Value, has_token: bool) -> Value {
    let call = json!({
        "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": tool, "arguments": arguments }
    });
    let mut request = Request::post("/mcp")
        .header("host", "127.0.0.1:7979")
        .header("origin", "http://127.0.0.1:7979")
        .header("content-type", "application/json")
        .header("accept", "application/json, text/event-stream");
    if has_token {
        request = request.header("authorization", format!("Bearer {TOKEN}"));
    }
    let answer = text(site.ask(request.body(Body::from(call.to_string())).unwrap()).await).await;
    let answer: Value = serde_json::from_str(&answer).unwrap_or_else(|_| panic!("{answer}"));
    answer["result"]["structuredContent"].clone()
}

#[tokio::test]
async fn assistant_needs_the_token_to_read_keys() {
    let site = Site::new().await;
    site.queue.send(&1).await.unwrap();
    let later = SendOptions::new().delay(std::time::Duration::from_secs(3600)).unique_key("S3CRET");
    let id = site.queue.send_with(&Outgoing::new(&2).unwrap(), &later).await.unwrap();

    let delayed = json!({ "queue": "shop", "state": "delayed" });
    let (whole, glance) =
        (call(&site, "messages", delayed.clone(), true).await, call(&site, "messages", delayed, false).await);

    assert_eq!(whole["messages"].as_array().unwrap().len(), 1, "{whole}");
    assert_eq!(whole["messages"][0]["msg_id"], id);
    assert_eq!(whole["messages"][0]["unique_key"], "S3CRET");
    assert_eq!(glance["messages"][0]["msg_id"], id);
    assert!(!glance.to_string().contains("S3CRET"), "{glance}");
    let all = call(&site, "messages", json!({ "queue": "shop" }), true).await;
    assert_eq!(all["messages"].as_array().unwrap().len(), 2, "{all}");
}

#[tokio::test]
async fn assistant_sees_the_options_of_a_queue_and_the_schedules() {
    let site = Site::new().await;
    let nightly = Schedule::new("nightly", "30 2 * * *", "shop", Outgoing::new(&"S3CRET").unwrap());
    site.vtq.schedule_add(&nightly).await.unwrap();

    let options = call(&site, "options", json!({ "queue": "shop" }), false).await;
    let schedules = call(&site, "schedules", json!({}), false).await;

    assert_eq!(options["options"]["max_attempts"], 1, "{options}");
    assert_eq!(schedules["schedules"][0]["cron"], "30 2 * * *", "{schedules}");
    assert!(!schedules.to_string().contains("S3CRET"), "{schedules}");
}

#[tokio::test]
async fn assistant_without_the_token_sees_outcomes_but_no_error_text() {
    let site = Site::new().await;
    let id = site.die("body", "S3CRET").await;

    let of = json!({ "queue": "shop", "msg_id": id });
    let (whole, glance) =
        (call(&site, "explain", of.clone(), true).await, call(&site, "explain", of, false).await);

    assert_eq!(whole["attempts"][0]["error_message"], "S3CRET", "{whole}");
    assert_eq!(glance["attempts"][0]["outcome"], "failed", "{glance}");
    assert_eq!(glance["attempts"][0]["error_code"], "503", "{glance}");
    assert!(!glance.to_string().contains("S3CRET"), "{glance}");
}
