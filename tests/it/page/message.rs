//! The page of a message shows what is stored.

use axum::http::StatusCode;

use super::{Site, location};

#[tokio::test]
async fn whole_stack_trace_of_each_attempt_is_shown_with_read_access() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq.send('shop', '1', max_attempts => 3);
        SELECT vtq.fail('shop', msg_id, read_ct, '{"class": "E", "message": "no rate", "detail": "Trace:\n\tin <one>\n  in two"}', '0') FROM vtq.read('shop');
        SELECT vtq.fail('shop', msg_id, read_ct, '{"class": "E", "message": "no rate", "detail": "Trace:\n  in three"}', '0') FROM vtq.read('shop');
        SELECT vtq.fail('shop', msg_id, read_ct, jsonb_build_object('message', E'first\n' || repeat('x', 400) || E'\nlast')) FROM vtq.read('shop')"#,
    )
    .await;

    let (page, anonymous) = (site.see("/q/shop/1").await, site.glance("/q/shop/1").await);

    for text in ["Trace:\n    in &lt;one&gt;\n  in two", "  in three", "x\nlast"] {
        assert!(page.contains(text) && !anonymous.contains(text), "{text}: {page}");
    }
}

#[tokio::test]
async fn cancelled_message_is_shown_and_restored() {
    let site = Site::new().await;
    site.run(r#"SELECT vtq.send('shop', '{"order": "A-7"}', unique_key => 'order-key')"#).await;
    site.order("/q/shop/1/cancel", "").await;

    let page = site.see("/q/shop/1?message=show").await;

    for text in ["shop/1 was cancelled.", "A-7", "order-key"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!site.glance("/q/shop/1").await.contains("order-key"));
    let undo = page.split('"').find(|word| word.starts_with("/q/shop/undo?")).unwrap();
    site.order(undo, "").await;
    assert!(site.see("/q/shop/1").await.contains("shop/1 is ready."));
}

#[tokio::test]
async fn completed_message_shows_its_run_and_is_sent_again() {
    let site = Site::new().await;
    site.run(
        "SET vtq.worker = 'mailer-3'; SELECT vtq.send('shop', '1', unique_key => 'k'); SELECT vtq.read('shop');
        UPDATE vtq.shop SET last_read_at = last_read_at - interval '3 h'; SELECT vtq.ack_one('shop', 1, 1)",
    )
    .await;

    let page = site.see("/q/shop/1").await;

    assert!(page.contains("completed after <b>3 h</b> on worker <b>mailer-3</b>"), "{page}");
    assert!(page.contains("action=\"/q/shop/1/resend\""), "{page}");
    assert_eq!(location(&site.order("/q/shop/1/resend", "").await), "/q/shop/2");
    assert_eq!(site.order("/q/shop/1/resend", "").await.status(), StatusCode::CONFLICT);
}

#[tokio::test]
async fn large_payload_is_sent_in_full_only_on_request() {
    let site = Site::new().await;
    site.run("SELECT vtq.send('shop', jsonb_build_object('a', repeat('é', 200000) || 'THE-END'))").await;

    for path in ["/q/shop/messages", "/q/shop/1?message=show", "/q/shop/1?message=reveal"] {
        let page = site.see(path).await;
        assert!(page.contains("ééé") && page.len() < 100_000, "{path} has {} bytes", page.len());
    }
    assert!(site.see("/q/shop/1?message=show").await.contains("?message=show&amp;size=all"));
    assert!(site.see("/q/shop/1?message=show&size=all").await.contains("THE-END"));
}
