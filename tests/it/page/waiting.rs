//! Finding a waiting job in the web UI, and releasing it.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use vtq::QueueName;
use vtq::admin::{AuditFilter, Scope};

use super::{Site, TOKEN, get, location, text};

async fn reason(site: &Site, id: i64) -> String {
    let sql = "SELECT coalesce(e ->> 'wait_reason', e ->> 'where') FROM vtq.explain('shop', $1) AS e";
    site.db.client().await.query_one(sql, &[&id]).await.unwrap().get(0)
}

#[tokio::test]
async fn suspended_jobs_are_counted_listed_and_released() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq.send('shop', '1', '{"vtq_kind": "order"}') FROM generate_series(1, 3); SELECT vtq.read('shop', qty => 3);
        SELECT vtq.suspend('shop', 1, 1, '<ok>'), vtq.suspend('shop', 2, 1, '<ok>'), vtq.suspend('shop', 3, 1, 'nap', 'sleep')"#,
    )
    .await;
    let list = "/q/shop/messages?kind=order&wait_reason=suspended&step=%3Cok%3E";

    site.shows("/q/shop", &list.replace('&', "&amp;")).await;
    let (page, anonymous) = (site.see(list).await, site.glance("/q/shop/messages").await);

    assert!(
        page.contains("2 messages") && page.contains("&lt;ok&gt;") && !page.contains("shop/3<"),
        "{page}"
    );
    assert!(anonymous.contains("waiting for a signal") && !anonymous.contains("&lt;ok"), "{anonymous}");
    assert!(site.see("/q/shop/1").await.contains("Send the signal"));
    assert!(site.see("/q/shop/3").await.contains("End the sleep"));
    for (form, status) in [
        ("value=yes", StatusCode::BAD_REQUEST),
        ("value=true", StatusCode::SEE_OTHER),
        ("", StatusCode::CONFLICT),
    ] {
        assert_eq!(
            site.order("/q/shop/1/signal", &format!("name=%3Cok%3E&{form}")).await.status(),
            status,
            "{form}"
        );
    }
    site.order("/q/shop/3/run", "").await;
    assert_eq!(
        [reason(&site, 1).await, reason(&site, 2).await, reason(&site, 3).await],
        ["worker", "suspended", "worker"]
    );
    let log = site.vtq.audit_log(&AuditFilter::default(), 100, None).await.unwrap();
    assert!(log.iter().any(|entry| entry.action == "signal" && entry.msg_ids == [1]), "{log:?}");
}

#[tokio::test]
async fn outdated_page_ends_no_later_sleep_and_signals_no_moved_job() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq.create_queue('side'), vtq.send('shop', '1'), vtq.send('shop', '2'); SELECT vtq.read('shop', qty => 2);
        SELECT vtq.suspend('shop', 1, 1, 'one', 'sleep'), vtq.suspend('shop', 2, 1, 'ok')"#,
    )
    .await;
    let end_sleep = "/q/shop/1/run?read_ct=1";
    assert!(site.see("/q/shop/1").await.contains(end_sleep));
    assert_eq!(site.order(end_sleep, "").await.status(), StatusCode::SEE_OTHER);
    site.run(
        r#"SELECT vtq.suspend('shop', msg_id, read_ct, 'two', 'sleep') FROM vtq.read('shop');
        SELECT vtq.move_all('shop', 'side', '{"msg_id": 2}')"#,
    )
    .await;

    assert_eq!(site.order(end_sleep, "").await.status(), StatusCode::CONFLICT);
    assert_eq!(site.order("/q/shop/2/signal", "name=ok").await.status(), StatusCode::CONFLICT);

    assert_eq!(reason(&site, 1).await, "suspended");
    assert_eq!(site.vtq.queue("side").unwrap().steps(1).await.unwrap()[0].state.as_str(), "open");
}

#[tokio::test]
async fn dead_letter_is_retried_from_a_step() {
    let site = Site::new().await;
    site.run(
        "SELECT vtq.send('shop', '1'); SELECT vtq.read('shop'); SELECT vtq.step_save('shop', 1, 1, 'a')",
    )
    .await;
    site.run("SELECT vtq.step_save('shop', 1, 1, 'b'); SELECT vtq.fail('shop', 1, 1, '\"no\"')").await;
    assert!(site.see("/q/shop/1").await.contains("Retry from this step"));

    assert_eq!(site.order("/q/shop/1/restart", "step=c").await.status(), StatusCode::BAD_REQUEST);
    site.order("/q/shop/1/restart", "step=b").await;

    let steps: Vec<String> = site.queue.steps(1).await.unwrap().into_iter().map(|step| step.name).collect();
    assert_eq!((steps, reason(&site, 1).await.as_str()), (vec!["a".to_owned()], "worker"));
}

#[tokio::test]
async fn token_for_the_queue_of_a_child_neither_sees_nor_retries_its_parent() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq.create_queue('labels'), vtq.send('shop', '1'); SELECT vtq.read('shop');
        SELECT vtq.step_start('shop', 1, 1, 'parts', '[{"queue": "labels", "payload": 1}]');
        SELECT vtq.dead_letter('labels', msg_id, read_ct, 'permanent_failure') FROM vtq.read('labels');
        SELECT vtq.batch_finish(); SELECT vtq.step_give_up('shop', 1, 1, 'parts')"#,
    )
    .await;
    let labels = [QueueName::new("labels").unwrap()];
    let token =
        site.vtq.create_token("labels", &[Scope::Read, Scope::Operate], Some(&labels[..])).await.unwrap();
    let limited = async |request: axum::http::request::Builder| {
        site.ask(request.header("authorization", format!("Bearer {token}")).body(Body::empty()).unwrap())
            .await
    };
    let retry = "/q/labels/1/redrive?with_ancestors=true";

    let page = text(limited(get("/q/labels/1")).await).await;
    assert!(page.contains("a job in another queue") && !page.contains("/q/shop/1"), "{page}");
    assert_eq!(
        limited(Request::post(retry).header("host", "localhost")).await.status(),
        StatusCode::FORBIDDEN
    );
    assert!(site.see("/batches").await.contains("No batches found"));
    assert!(site.see("/batches?children=true").await.contains("children of shop/1"));

    assert_eq!(location(&site.order(retry, "").await), "/q/shop/1");
    assert_eq!(reason(&site, 1).await, "worker");
}

#[tokio::test]
async fn value_is_found_from_the_header_and_from_the_payload_filter() {
    let site = Site::new().await;
    site.run(r#"SELECT vtq.send('shop', '{"customer": 4711}')"#).await;
    let go = async |typed: &str| {
        let request = get(&format!("/go?to={typed}")).header("authorization", format!("Bearer {TOKEN}"));
        location(&site.ask(request.body(Body::empty()).unwrap()).await)
    };

    assert_eq!([go("4711").await, go("shop/1").await], ["/search?value=4711", "/q/shop/1"]);
    for path in ["/search?value=4711", "/search?message=4711", "/q/shop/letters?value=4711"] {
        assert!(site.see(path).await.contains(">shop/1<"), "{path}");
        assert_eq!(site.ask(get(path).body(Body::empty()).unwrap()).await.status(), StatusCode::FORBIDDEN);
    }
}
