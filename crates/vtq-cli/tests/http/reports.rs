//! After an action, the page says what it has changed, which may be nothing.

use crate::site::{Site, between};

impl Site {
    /// Presses a button, and returns the page that follows.
    pub(crate) async fn page_after(&self, path: &str, form: &str) -> String {
        let reply = self.press(path, form).await;
        assert_eq!(reply.status, 303, "{}", reply.text);
        self.main_of(reply.headers["location"].to_str().unwrap()).await
    }
}

pub(crate) fn notice(page: &str) -> &str {
    between(page, "id=\"notice\"", "</div>")
}

#[tokio::test]
async fn undo_reports_the_message_that_it_has_skipped() {
    let site = Site::new().await;
    let send = "SELECT vtq.send('orders', '1', unique_key => 'invoice-7')";
    site.sql(send).await;
    let page = site.page_after("/q/orders/1/cancel", "").await;
    let undo = between(&page, "action=\"/q/orders/undo", "\"");
    site.sql(send).await;

    let page = site.page_after(&format!("/q/orders/undo{undo}"), "").await;

    assert!(
        notice(&page).contains("0 restored, 1 skipped") && notice(&page).contains("unique key"),
        "{page}"
    );
    assert!(!page.contains("Can be undone"), "{page}");

    site.sql("SELECT vtq.cancel('orders', 2)").await;
    let page = site.page_after(&format!("/q/orders/undo{undo}"), "").await;
    assert!(notice(&page).contains("1 restored."), "{page}");
}

#[tokio::test]
async fn cancellation_of_a_job_that_has_completed_says_so() {
    let site = Site::new().await;
    site.sql("SELECT vtq.send('orders', '1'); SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders')")
        .await;

    let page = site.page_after("/q/orders/1/cancel", "").await;

    assert!(notice(&page).contains("no longer queued") && !notice(&page).contains("Undo"), "{page}");
}

#[tokio::test]
async fn pause_from_a_stale_page_keeps_the_reason_and_the_end() {
    let site = Site::new().await;
    site.sql("SELECT vtq.schedule_add('digest', '@daily', 'orders', '7')").await;
    site.main_of("/q/orders").await;
    site.sql(
        "SELECT vtq.pause('orders', 'database upgrade', now() + interval '2 h'),
            vtq.schedule_pause('digest', 'mail server move', now() + interval '2 h')",
    )
    .await;

    let queue = site.page_after("/q/orders/pause", "").await;
    let schedules = site.page_after("/schedules", "do=pause&schedule=digest").await;

    let pauses = "SELECT concat_ws(', ', q.pause_reason, s.pause_reason, isfinite(greatest(q.paused_until, s.paused_until)))
        FROM vtq._queue AS q JOIN vtq._schedule AS s USING (queue)";
    assert_eq!(site.sql(pauses).await, "database upgrade, mail server move, t");
    for page in [queue, schedules] {
        assert!(notice(&page).contains("already paused"), "{page}");
    }
}
