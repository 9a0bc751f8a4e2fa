//! Slow pages do not take all connections.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use futures_util::future::join_all;
use vtq::admin::Scope;
use vtq_tests::wait_until;

use super::Site;

#[tokio::test]
async fn webhooks_and_metrics_answer_while_pages_are_blocked() {
    let site = Site::new().await;
    let token = site.vtq.create_token("hooks", &[Scope::Send], None).await.unwrap();
    site.run("SELECT vtq.send('shop', '1', delay => '1 hour')").await;
    let locker = site.db.client().await;
    locker.batch_execute("BEGIN; SELECT FROM vtq.shop FOR UPDATE").await.unwrap();
    let observer = site.db.client().await;
    let blocked = "SELECT count(*) >= 3 FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event_type = 'Lock'";

    let pages = join_all((0..6).map(|_| site.order("/q/shop/1/run", "")));
    let others = async {
        wait_until(Duration::from_secs(30), "the pages to block", async || {
            observer.query_one(blocked, &[]).await.unwrap().get(0)
        })
        .await;
        let webhook = Request::post("/api/v1/queues/shop/webhooks")
            .header("host", "localhost")
            .header("authorization", format!("Bearer {token}"));
        assert_eq!(site.ask(webhook.body(Body::from("ping")).unwrap()).await.status(), StatusCode::OK);
        assert!(site.glance("/metrics").await.contains("vtq_messages{"));
        locker.batch_execute("COMMIT").await.unwrap();
    };
    let (pages, ()) = tokio::join!(pages, others);

    assert!(pages.iter().all(|page| page.status() == StatusCode::SEE_OTHER));
}
