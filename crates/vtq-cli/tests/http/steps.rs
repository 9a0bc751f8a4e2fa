//! Signals through the API, and steps in the web UI.

use serde_json::json;
use vtq::admin::Scope;

use crate::site::{Site, api, request};

const SIGNALS: &str = "/queues/orders/messages/1/signals";

/// Returns a site where orders/1 has saved the step `charge`, and waits for the signal `<i>a/b`.
async fn with_waiting_job() -> Site {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.send('orders', '1'); SELECT vtq.read('orders');
        SELECT vtq.step_save('orders', 1, 1, 'charge', '"<i>paid"'); SELECT vtq.suspend('orders', 1, 1, '<i>a/b')"#,
    )
    .await;
    site
}

async fn give_up(site: &Site) {
    site.sql(
        r#"UPDATE vtq._step SET due_at = now() WHERE state = 'open'; SELECT vtq.run_now('orders', 1);
        SELECT vtq.step_load('orders', msg_id, read_ct) FROM vtq.read('orders');
        SELECT vtq.step_give_up('orders', 1, 2, '<i>a/b', '{"class": "StepTimeout"}')"#,
    )
    .await;
}

async fn page(site: &Site, path: &str, token: Option<&str>) -> String {
    let reply = site.call(request("GET", path, token), "").await;
    assert_eq!(reply.status, 200, "{}", reply.text);
    reply.text
}

#[tokio::test]
async fn signal_resumes_the_job_once_and_is_audited() {
    let site = with_waiting_job().await;
    let token = site.token("hook", &[Scope::Send], Some("orders")).await;
    let path = format!("{SIGNALS}/%3Ci%3Ea%2Fb");
    let send = async |body| site.call(api("POST", &path, Some(&token)), body).await.json(200);

    assert_eq!(send("[12345678901234567890.50]").await, json!({"outcome": "stored"}));
    assert_eq!(send("2").await, json!({"outcome": "duplicate"}));

    let value = "SELECT value FROM vtq.steps('orders', 1) WHERE name = '<i>a/b'";
    assert_eq!(site.sql(value).await, "[12345678901234567890.50]");
    assert_eq!(site.lease().await, "1:2");
    assert_eq!(site.actions("hook").await, ["signal orders [1]"]);
}

#[tokio::test]
async fn signal_that_is_invalid_late_or_misaddressed_is_a_problem() {
    let site = with_waiting_job().await;

    site.post(&format!("{SIGNALS}/empty"), "").await.json(200);
    for (name, body) in
        [("x", "{"), ("x", r#""\u0000""#), ("%00", ""), ("charge", ""), (&"x".repeat(201), "")]
    {
        site.post(&format!("{SIGNALS}/{name}"), body).await.problem(400, "invalid_request");
    }
    site.post("/queues/orders/messages/2/signals/x", "").await.problem(404, "message_not_found");
    site.sql("UPDATE vtq._step SET state = 'timed_out' WHERE state = 'open'").await;
    site.post(&format!("{SIGNALS}/%3Ci%3Ea%2Fb"), "").await.problem(409, "conflict");

    assert_eq!(site.sql("SELECT value FROM vtq.steps('orders', 1) WHERE name = 'empty'").await, "null");
    assert_eq!(site.actions("admin").await, ["signal orders [1]"]);
}

#[tokio::test]
async fn page_says_what_a_job_waits_for_and_names_steps_only_for_readers() {
    let site = with_waiting_job().await;

    let named = page(&site, "/q/orders/1?message=show", Some(&site.admin)).await;
    let anonymous = page(&site, "/q/orders/1?message=show", None).await;

    for text in [&named, &anonymous] {
        assert!(text.contains("orders/1 is waiting for a signal.") && !text.contains("<i>a"), "{text}");
    }
    assert!(named.contains("<bdi>&lt;i&gt;a/b</bdi>") && named.contains("&lt;i&gt;paid"), "{named}");
    assert!(named.contains("the wait times out at") && !named.contains("Run now"), "{named}");
    assert!(anonymous.contains("Step 2") && anonymous.contains("The wait ends by"), "{anonymous}");
    assert!(["a/b", "charge", "paid"].iter().all(|text| !anonymous.contains(text)), "{anonymous}");
}

#[tokio::test]
async fn page_stays_small_at_the_limits_and_keeps_the_open_step() {
    let site = with_waiting_job().await;
    site.sql(
        "INSERT INTO vtq._step (queue, msg_id, run, name, kind, state, value)
        SELECT queue, msg_id, run, 'part ' || n, kind, state, to_jsonb(repeat('x', 8000))
        FROM vtq._step, generate_series(1, 998) AS n WHERE name = 'charge'",
    )
    .await;

    let short = page(&site, "/q/orders/1?message=show", Some(&site.admin)).await;
    let whole = page(&site, "/q/orders/1?size=all", Some(&site.admin)).await;

    assert!(short.len() < 100_000, "{} bytes", short.len());
    assert!(short.contains("50 of 1,000 steps") && short.contains("<bdi>&lt;i&gt;a/b</bdi>"), "{short}");
    assert_eq!(whole.matches("<bdi>part ").count(), 998);
}

#[tokio::test]
async fn dead_letter_has_advice_and_is_retried_from_the_start_on_request() {
    let button =
        request("POST", "/q/orders/1/redrive?from_start=true", None).header("origin", "http://localhost");
    let retry = || api("POST", "/queues/orders/dead-letters/retry", None);
    for (request, body, step_ct) in
        [(button, "", "0"), (retry(), r#"{"from_start": true}"#, "0"), (retry(), "", "2")]
    {
        let site = with_waiting_job().await;
        give_up(&site).await;
        let text = page(&site, "/q/orders/1", Some(&site.admin)).await;
        assert!(
            text.contains("waits again with a new timeout") && text.contains("Retry from the start"),
            "{text}"
        );

        site.call(request.header("authorization", format!("Bearer {}", site.admin)), body).await;

        assert_eq!(site.lease().await, "1:3");
        assert_eq!(site.sql("SELECT count(*) FROM vtq.steps('orders', 1)").await, step_ct);
        let entry =
            site.entries("admin").await.into_iter().find(|entry| entry.action == "dlq_retry").unwrap();
        assert_eq!(json!(entry)["details"]["from_start"] == true, step_ct == "0");
    }
}

#[tokio::test]
async fn cause_of_a_step_has_its_advice() {
    let site = with_waiting_job().await;
    give_up(&site).await;

    vtq_tests::wait_until(crate::site::LIMIT, "the advice", async || {
        page(&site, "/q/orders/dead", None).await.contains("waits again with a new timeout")
    })
    .await;
}

#[tokio::test]
async fn signal_can_name_its_job_by_unique_key() {
    let site = Site::new().await;
    site.sql("SELECT vtq.send('orders', '1', unique_key => 'order/7')").await;

    let stored = site.post("/queues/orders/unique-keys/order%2F7/signals/approved", "1").await.json(200);

    assert_eq!(stored, json!({"outcome": "stored"}));
    site.post("/queues/orders/unique-keys/8/signals/approved", "1").await.problem(404, "message_not_found");
}

#[tokio::test]
async fn dead_letter_is_retried_from_a_step_on_request() {
    const RETRY: &str = "/queues/orders/dead-letters/retry";
    let site = with_waiting_job().await;
    give_up(&site).await;
    site.post(RETRY, r#"{"from_step": "charge", "from_start": true}"#).await.problem(400, "invalid_request");

    site.post(RETRY, r#"{"from_step": "<i>a/b"}"#).await.json(200);

    assert_eq!(site.sql("SELECT string_agg(name, ' ') FROM vtq.steps('orders', 1)").await, "charge");
}
