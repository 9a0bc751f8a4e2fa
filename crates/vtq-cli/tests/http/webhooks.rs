//! Webhooks reach the worker as their source sent them.

use axum::http::HeaderValue;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::site::{Site, api};

const WEBHOOKS: &str = "/queues/orders/webhooks";

async fn next_message(site: &Site) -> Value {
    site.post("/queues/orders/read", "").await.json(200)["messages"][0].take()
}

#[tokio::test]
async fn worker_receives_the_exact_bytes_of_any_body() {
    let site = Site::new().await;
    let mut bodies: Vec<Vec<u8>> = [
        &b""[..],
        b"{ \"b\":1.0,\"a\":1, \"a\":\"\\u0000\\ud800\" }\r\n",
        b"MessageSid=SM1&Body=a+%26+b",
        b"<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><a>\xe4</a>",
    ]
    .map(Vec::from)
    .into();
    bodies.extend([vec![b'['; 1000], vec![0xff; 4 * 1024 * 1024]]);
    let (seed, pieces) =
        (46, [&b"\0"[..], b"\xff", b"\xef\xbb\xbf", "ä😀".as_bytes(), b"\\u0000", b"\"", b"\\", b"\r\n\x01"]);
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..40 {
        bodies.push(
            (0..random.random_range(1..5))
                .flat_map(|_| pieces.choose(&mut random).unwrap().to_vec())
                .collect(),
        );
    }

    for (number, body) in bodies.into_iter().enumerate() {
        site.call(api("POST", WEBHOOKS, Some(&site.admin)), body.clone()).await.json(200);

        let payload = &next_message(&site).await["payload"];
        let text = payload["body"].as_str().unwrap();
        let is_text = str::from_utf8(&body).is_ok() && !body.contains(&0);
        assert_eq!(
            payload["encoding"],
            if is_text { "utf-8" } else { "base64" },
            "seed {seed}, body {number}"
        );
        let received = if is_text { text.into() } else { BASE64_STANDARD.decode(text).unwrap() };
        assert!(received == body, "seed {seed}, body {number}");
    }
}

#[tokio::test]
async fn headers_and_query_are_stored_without_credentials() {
    let site = Site::new().await;
    let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("source:{}", site.admin)));
    let request = api("POST", &format!("{WEBHOOKS}?kind=push&token={}&hash=a%20b", site.admin), None)
        .header("Authorization", &basic)
        .header("X-Forwarded-Authorization", &basic)
        .header("X-Original-Url", format!("https://source:{}@queues.test/", site.admin))
        .header("Proxy-Authorization", "Basic cHJveHk=")
        .header("Cookie", "session=1")
        .header("X-Signature", "v1=a")
        .header("X-Signature", "v0=b")
        .header("X-Name", HeaderValue::from_bytes(b"J\xf6rg").unwrap())
        .header("vtq_batch_id", "1");

    site.call(request, "x").await.json(200);

    let message = next_message(&site).await;
    let headers =
        json!({"host": "localhost", "x-signature": "v1=a, v0=b", "x-name": "Jörg", "vtq_batch_id": "1"});
    assert_eq!(
        message["payload"],
        json!({"headers": headers, "query": "kind=push&hash=a%20b", "body": "x", "encoding": "utf-8"})
    );
    assert_eq!(message["headers"], json!({"vtq_kind": "push"}));
}

#[tokio::test]
async fn repeated_delivery_creates_no_message_even_with_another_body() {
    let site = Site::new().await;
    let deliver = async |name: &str, id: &str, body: &'static str| {
        let request = api("POST", &format!("{WEBHOOKS}?id_header={name}"), Some(&site.admin));
        site.call(request.header("x-delivery", id).header("webhook-id", id), body).await
    };

    assert_eq!(deliver("X-Delivery", "7", "first").await.json(200), json!({"msg_id": 1, "outcome": "sent"}));
    site.post(&format!("/queues/orders/leases/{}/ack", site.lease().await), "").await.json(204);

    assert_eq!(
        deliver("x-delivery", "7", "again").await.json(200),
        json!({"msg_id": 1, "outcome": "skipped"})
    );
    assert_eq!(deliver("X-Delivery", "8", "first").await.json(200)["outcome"], "sent");
    assert_eq!(deliver("Webhook-Id", "7", "first").await.json(200)["outcome"], "sent");
    for (name, id) in
        [("x-missing", "9"), ("authorization", "9"), ("x-delivery", ""), ("x-delivery", &"9".repeat(256))]
    {
        assert!(deliver(name, id, "").await.problem(400, "invalid_request").contains(name));
    }
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "2");
}

#[tokio::test]
async fn one_event_creates_one_job_of_each_kind() {
    let site = Site::new().await;

    for (kind, id) in
        [("ship", "7"), ("ship", "7"), ("invoice", "7"), ("invoice", "7"), ("a:b", "7"), ("a", "b:7")]
    {
        let request = api("POST", &format!("{WEBHOOKS}?id_header=webhook-id&kind={kind}"), Some(&site.admin));
        site.call(request.header("webhook-id", id), "").await.json(200);
    }

    let kinds = "SELECT string_agg(headers ->> 'vtq_kind', ' ' ORDER BY msg_id) FROM vtq.orders";
    assert_eq!(site.sql(kinds).await, "ship invoice a:b a");
}

#[tokio::test]
async fn delivery_that_an_earlier_release_has_stored_is_not_repeated() {
    let site = Site::new().await;
    let stored = r#"SELECT count(vtq.send('orders', '1', '{"vtq_kind": "ship"}', unique_key => key, unique_for => '7 days'))
        FROM unnest('{webhook-id:7,webhook-id:8}'::text[]) AS key"#;
    site.sql(stored).await;
    site.sql("SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders')").await;

    for (id, kind, outcome) in [("7", "ship", "skipped"), ("8", "ship", "skipped"), ("8", "invoice", "sent")]
    {
        let request = api("POST", &format!("{WEBHOOKS}?id_header=webhook-id&kind={kind}"), Some(&site.admin));

        assert_eq!(
            site.call(request.header("webhook-id", id), "").await.json(200)["outcome"],
            outcome,
            "{id} {kind}"
        );
    }
}
