//! One live message: made due, or cancelled and taken back.

use std::time::Duration;

use axum::http::StatusCode;
use vtq::{Outgoing, SendOptions};

use super::{Site, location};

#[tokio::test]
async fn message_can_be_run_now_and_a_cancel_can_be_undone() {
    let site = Site::new().await;
    let later = SendOptions::new().delay(Duration::from_secs(3600));
    let id = site.queue.send_with(&Outgoing::new(&1).unwrap(), &later).await.unwrap();
    let path = format!("/q/shop/{id}");
    assert!(site.see(&path).await.contains("Run now"));

    let ran = site.order(&format!("{path}/run"), "").await;

    assert_eq!(ran.status(), StatusCode::SEE_OTHER);
    let page = site.see(&path).await;
    assert!(page.contains("is ready.") && !page.contains("Run now"), "{page}");

    let cancelled = site.order(&format!("{path}/cancel"), "").await;

    assert!(site.see(&location(&cancelled)).await.contains("1 message cancelled."));
    assert_eq!(site.queue.metrics(vtq::admin::Exact::Yes).await.unwrap().ready, Some(0));
    assert!(site.see("/q/shop").await.contains(">Undo</button>"));
}

#[tokio::test]
async fn retry_of_all_matches_ends_only_the_sleeps_that_the_search_names() {
    let site = Site::new().await;
    site.queue.send(&1).await.unwrap();
    let client = site.db.client().await;
    for (search, should_end) in [("state=delayed", false), ("wait_reason=suspended", true)] {
        site.run(
            "SELECT vtq.suspend('shop', msg_id, read_ct, 'nap', 'sleep', '14 days') FROM vtq.read('shop')",
        )
        .await;
        let at = site.vtq.now().await.unwrap().timestamp_micros();

        let response =
            site.order("/q/shop/bulk", &format!("do=retry&scope=all&in=shop&at={at}&{search}")).await;

        assert_eq!(response.status(), StatusCode::SEE_OTHER);
        let sleep = client.query_one("SELECT due_at <= now() FROM vtq._step", &[]).await.unwrap();
        assert_eq!(sleep.get::<_, bool>(0), should_end, "{search}");
    }
}
