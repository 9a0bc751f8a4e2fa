//! Cancelling a batch in the web UI.

use crate::reports::notice;
use crate::site::Site;

#[tokio::test]
async fn button_cancels_an_open_batch_whose_follow_up_on_success_will_not_be_sent() {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.batch_create('import', on_success => '{"queue": "other", "message": 1}');
        SELECT vtq.send(queue, '1', '{"vtq_batch_id": 1}') FROM unnest('{orders,orders,other}'::text[]) AS queue"#,
    )
    .await;
    let page = site.main_of("/batches/1").await;
    assert!(page.contains("action=\"/batches/1/cancel\"") && page.contains("not sent yet"), "{page}");

    let page = site.page_after("/batches/1/cancel", "").await;

    assert!(notice(&page).contains("3 messages removed"), "{page}");
    assert!(page.contains("will not be sent") && !page.contains("/batches/1/cancel"), "{page}");
    let batch = "SELECT concat_ws(' ', state, queued, cancelled_at IS NOT NULL) FROM vtq.batch_status(1)";
    assert_eq!(site.sql(batch).await, "ended 0 t");
    assert_eq!(site.actions("admin").await, ["batch_cancel orders []", "batch_cancel other []"]);
}

#[tokio::test]
async fn batch_that_has_succeeded_meanwhile_is_not_cancelled() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.fan_out('orders', '{1}');
        SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders');
        SELECT vtq.batch_finish()",
    )
    .await;

    let reply = site.press("/batches/1/cancel", "").await;

    assert_eq!(reply.status, 409);
    assert!(reply.text.contains("already succeeded"), "{}", reply.text);
}
