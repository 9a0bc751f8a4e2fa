//! What is running, and what is waiting.

use axum::http::StatusCode;

use super::{Site, location};

/// Returns the target of the link with this text.
fn link(page: &str, text: &str) -> String {
    let (before, _) =
        page.split_once(&format!("\"><bdi>{text}</bdi></a>")).unwrap_or_else(|| panic!("{text}: {page}"));
    before.rsplit_once('"').unwrap().1.replace("&amp;", "&")
}

#[tokio::test]
async fn long_running_job_is_listed_and_its_interruption_is_audited() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq._worker_heartbeat('box:7:ab', 'box', 7, '1', '{shop}', '0', 1);
        SELECT vtq.send('shop', '1', '{"vtq_kind": "<report>"}'); SELECT vtq.read('shop', '1 h', holder => 1);
        SELECT vtq.extend('shop', '{1}', '{1}', '1 h', '{true}'), vtq.report_progress('shop', 1, 1, 40, 'a-note');
        UPDATE vtq.shop SET last_read_at = last_read_at - interval '3 h'"#,
    )
    .await;

    for path in ["/", "/q/shop", "/workers", "/q/shop/1"] {
        site.shows(path, "a-note").await;
        let page = site.glance(path).await;
        assert!(
            ["&lt;report&gt;", "3 h", "box:7<", "40%"].iter().all(|text| page.contains(text)),
            "{path}: {page}"
        );
        assert!(!page.contains("a-note"), "{path}");
    }

    assert_eq!(site.order("/q/shop/1/interrupt?read_ct=2", "").await.status(), StatusCode::CONFLICT);
    assert_eq!(location(&site.order("/q/shop/1/interrupt?read_ct=1", "").await), "/q/shop/1");
    assert!(site.see("/q/shop/1").await.contains("was interrupted, and is stopping."));
    let audited = "SELECT count(*) FROM vtq._audit WHERE action = 'interrupt' AND queue_name = 'shop'";
    assert!(site.db.client().await.query_one(audited, &[]).await.unwrap().get::<_, i64>(0) > 0);
}

#[tokio::test]
async fn backlog_links_each_frequent_value_to_its_messages_and_hides_secrets() {
    let site = Site::new().await;
    site.run(
        r#"SELECT vtq.send('shop', jsonb_build_object('job', jsonb_build_object('tenant', CASE WHEN n <= 80 THEN 'a&c' ELSE n::text END,
            'region', CASE WHEN n > 20 THEN 'eu' END), 'auth', jsonb_build_object('id', 'S3CRET')), '{"vtq_kind": "import"}',
            group_key => CASE WHEN n <= 7 THEN 'a-group' END)
        FROM generate_series(1, 100) AS n"#,
    )
    .await;
    site.shows("/q/shop", "What the backlog consists of").await;

    let (page, anonymous) = (site.see("/q/shop").await, site.glance("/q/shop").await);

    assert!(
        anonymous.contains("<bdi>import</bdi>")
            && !anonymous.contains("tenant")
            && !anonymous.contains("a-group"),
        "{anonymous}"
    );
    let group = site.see(&link(&page, "a-group")).await;
    assert!(
        group.contains("<h2>7 messages</h2>") && group.contains("group <bdi class=\"m\">a-group"),
        "{group}"
    );
    let tenant = link(&page, "a&amp;c");
    site.shows(&tenant, "<h2>80 messages</h2>").await;
    let list = site.see(&tenant).await;
    site.shows(&link(&list, "eu"), "<h2>60 messages</h2>").await;
    assert!(list.contains("[masked]") && !list.contains("S3CRET") && !page.contains("S3CRET"), "{list}");
    let list = site.glance("/q/shop/messages").await;
    assert!(!list.contains("tenant") && !list.contains("a-group"), "{list}");
}

#[tokio::test]
async fn stalled_batch_is_on_the_overview() {
    let site = Site::new().await;
    site.run(
        "SELECT vtq.fan_out('shop', '{1}'); SELECT vtq.read('shop', '1 h'); UPDATE vtq.shop SET last_read_at = now() - interval '3 h';
        UPDATE vtq._batch SET created_at = now() - interval '3 h'; UPDATE vtq._batch_count SET counted_at = now() - interval '3 h'",
    )
    .await;

    site.shows("/", "no progress for 3 h. The first is shop/1, which is in flight").await;

    assert!(site.see("/").await.contains("href=\"/batches/1\""));
}
