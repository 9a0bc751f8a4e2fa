//! The progress of a message, and requests that wait for it to change.

use axum::Router;
use axum::body::Body;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use vtq::ConnectOptions;
use vtq::admin::Scope;
use vtq_tests::wait_until;
use vtq_web::Page;

use crate::site::{LIMIT, Reply, Site, api, call};

const MESSAGE: &str = "/queues/orders/messages/1";
const MAX_STATUS_POLLS: usize = 1_000;

fn wait(router: &Router, token: &str, path: &str) -> impl Future<Output = Reply> + use<> {
    call(router.clone(), api("GET", path, Some(token)).body(Body::empty()).unwrap())
}

fn after(message: &Value) -> String {
    format!("{MESSAGE}?wait_seconds=60&version={}", message["version"].as_str().unwrap())
}

/// Starts a request, and returns when the server has checked its message twice. Only a change wakes it after that.
async fn waiting(site: &Site, token: &str, path: &str) -> JoinHandle<Reply> {
    let request = tokio::spawn(wait(&site.router, token, path));
    for _ in 0..2 {
        let has_checked = format!(
            "SELECT count(*) > 0 FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid() AND query ~ 'wait_reasons' AND query_start > '{}'",
            site.sql("SELECT now()").await
        );
        wait_until(LIMIT, "a check", async || site.sql(&has_checked).await == "t").await;
    }
    request
}

/// Returns the response, which must not be that of a wait that has timed out.
async fn woken(request: JoinHandle<Reply>) -> Reply {
    timeout(LIMIT / 3, request).await.expect("the change ends the wait").unwrap()
}

#[tokio::test]
async fn every_change_of_a_message_ends_a_wait() {
    let site = Site::new().await;
    site.sql("SELECT vtq.send('orders', '7', delay => '1 h')").await;
    let mut message = site.get(MESSAGE).await.json(200);

    for (change, state, percent) in [
        ("vtq.run_now('orders', 1)", "ready", None),
        ("vtq.read('orders', '1 h')", "in_flight", None),
        ("vtq.report_progress('orders', 1, 1, 40)", "in_flight", Some(40.0)),
        ("vtq.report_progress('orders', 1, 1, 40, 'resizing')", "in_flight", Some(40.0)),
        ("vtq.fail('orders', 1, 1, '{}', '1 h')", "retrying", None),
        ("vtq.run_now('orders', 1); SELECT vtq.read('orders', '1 h')", "in_flight", None),
        ("vtq.dead_letter('orders', 1, 2, 'permanent_failure')", "dead", None),
        ("vtq.redrive('orders', 1)", "ready", None),
        ("vtq.ack('orders', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('orders')", "done", None),
    ] {
        let request = waiting(&site, &site.admin, &after(&message)).await;

        site.sql(&format!("SELECT {change}")).await;

        message = woken(request).await.json(200);
        assert_eq!((&message["state"], message["progress"]["percent"].as_f64()), (&json!(state), percent));
        assert_eq!(message["payload"], 7);
    }
    let finished = tokio::spawn(wait(&site.router, &site.admin, &after(&message)));
    assert_eq!(woken(finished).await.json(200), message);
}

#[tokio::test]
async fn end_of_a_delay_and_a_cancellation_end_a_wait() {
    let site = Site::new().await;
    site.sql("SELECT vtq.send('orders', '7', delay => '1 h')").await;
    let mut message = site.get(MESSAGE).await.json(200);

    site.sql("UPDATE vtq.orders SET ready_at = now() + '2 s', vt = now() + '2 s'").await;
    while message["state"] == "delayed" {
        message = woken(tokio::spawn(wait(&site.router, &site.admin, &after(&message)))).await.json(200);
    }
    assert_eq!(message["state"], "ready");

    let request = waiting(&site, &site.admin, &format!("{MESSAGE}?wait_seconds=60")).await;
    site.sql("SELECT vtq.cancel('orders', 1)").await;
    woken(request).await.problem(404, "message_not_found");
}

#[tokio::test]
async fn note_needs_the_scope_read_and_an_extension_is_no_change() {
    let site = Site::new().await;
    let viewer = site.token("viewer", &[Scope::View], None).await;
    site.sql(
        "SELECT vtq.send('orders', '7'); SELECT vtq.read('orders', '1 h');
        SELECT vtq.report_progress('orders', 1, 1, 40, 'S3CRET')",
    )
    .await;
    let before = site.get(MESSAGE).await.json(200);

    site.sql("SELECT vtq.extend('orders', '{1}', '{1}', '2 h')").await;

    let path = format!("{MESSAGE}?wait_seconds=0.01&cache_buster=1");
    assert_eq!(site.get(&path).await.json(200)["version"], before["version"]);
    assert_eq!(before["progress"]["note"], "S3CRET");
    let viewed = wait(&site.router, &viewer, &path).await;
    assert!(viewed.json(200)["progress"]["percent"] == 40.0 && !viewed.text.contains("S3CRET"));
    for invalid in ["61", "-1", "NaN", "soon"] {
        site.get(&format!("{MESSAGE}?wait_seconds={invalid}")).await.problem(400, "invalid_request");
    }
    site.get("/queues/nope/messages/1?wait_seconds=60").await.problem(404, "queue_not_found");
}

#[tokio::test]
async fn token_that_is_revoked_during_a_wait_gets_no_message() {
    let site = Site::new().await;
    let token = site.token("reader", &[Scope::Read], None).await;
    site.sql("SELECT vtq.send('orders', '7')").await;
    let request = waiting(&site, &token, &after(&site.get(MESSAGE).await.json(200))).await;

    site.vtq.revoke_token("reader").await.unwrap();
    wait_until(LIMIT, "the revocation", async || wait(&site.router, &token, MESSAGE).await.status == 401)
        .await;
    site.sql("SELECT vtq.read('orders')").await;

    woken(request).await.problem(401, "unauthorized");
}

/// The server has two connections, and the lock blocks every query of the waiting requests.
#[tokio::test]
async fn waiting_requests_take_neither_all_connections_nor_the_slots_of_workers() {
    let site = Site::new().await;
    site.sql("SELECT vtq.send('orders', '7')").await;
    let vtq = ConnectOptions::from_url(site.db.url()).unwrap().pool_size(2).connect().await.unwrap();
    let router = Page::new(&vtq).router();
    let post = async |path: &str, body: &'static str| {
        call(router.clone(), api("POST", path, Some(&site.admin)).body(Body::from(body)).unwrap()).await
    };
    let locker = site.db.client().await;
    locker.batch_execute("BEGIN; LOCK TABLE vtq.orders").await.unwrap();

    let path = format!("{MESSAGE}?wait_seconds=60");
    let mut polls: JoinSet<_> = (0..=MAX_STATUS_POLLS).map(|_| wait(&router, &site.admin, &path)).collect();

    polls.join_next().await.unwrap().unwrap().problem(429, "too_many_long_polls");
    post("/queues/other/messages", r#"{"payload": 1}"#).await.json(201);
    let read = post("/queues/other/read", r#"{"wait_seconds": 60}"#).await.json(200);
    assert_eq!(read["messages"][0]["payload"], 1);
    polls.shutdown().await;
    locker.batch_execute("COMMIT").await.unwrap();
    wait(&router, &site.admin, &format!("{MESSAGE}?wait_seconds=0.01")).await.json(200);
}

/// The real function behind `vtq.explain` is wrapped, to record its calls.
#[tokio::test]
async fn waits_of_a_queue_share_their_statements() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.send('orders', '7', jsonb_build_object('vtq_kind', n::text)) FROM generate_series(1, 50) AS n;
        CREATE TABLE public.calls (ids bigint[]);
        ALTER FUNCTION vtq._explain_many RENAME TO real_explain;
        CREATE FUNCTION vtq._explain_many(text, bigint[]) RETURNS TABLE (msg_id bigint, explanation jsonb) LANGUAGE sql
        AS 'INSERT INTO public.calls VALUES ($2); SELECT * FROM vtq.real_explain($1, $2)'",
    )
    .await;
    // Without a token, no request waits for the database before it asks for its message.
    let poll = |id| {
        let request = api("GET", &format!("/queues/orders/messages/{id}?wait_seconds=1"), None);
        call(site.router.clone(), request.body(Body::empty()).unwrap())
    };

    let replies = (1..=50).map(poll).collect::<JoinSet<_>>().join_all().await;

    for message in replies.iter().map(|reply| reply.json(200)) {
        assert_eq!(message["kind"].as_str().unwrap().parse().ok(), message["msg_id"].as_i64());
    }
    // An unchanged message is explained when its wait begins, and when it ends.
    let calls = "SELECT max(cardinality(ids)) >= 25 AND sum(cardinality(ids)) <= 100 FROM public.calls";
    assert_eq!(site.sql(calls).await, "t");
}
