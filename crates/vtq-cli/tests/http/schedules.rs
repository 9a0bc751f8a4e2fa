//! The pages and the metrics of schedules.

use crate::site::{Site, request};

async fn listed(site: &Site, query: &str) -> Vec<String> {
    let page = site.page_with(&format!("/schedules?{query}"), "<h1>").await;
    let links = page.split("<a class=\"m\" href=\"/schedules?name=").skip(1);
    links.map(|rest| rest.split_once('"').unwrap().0.to_owned()).collect()
}

#[tokio::test]
async fn pages_list_each_schedule_once_and_keep_their_filter() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.schedule_add('Tenant' || n, '@daily', 'orders', '7') FROM generate_series(100, 159) AS n;
        SELECT vtq.schedule_add('backup', '@daily', 'other', '7'), vtq.schedule_pause('Tenant158')",
    )
    .await;
    let tenants: Vec<_> = (100..160).map(|number| format!("Tenant{number}")).collect();

    for (page, range) in [("", 0..50), ("0", 0..50), ("x", 0..50), ("2", 50..60), ("99", 50..60)] {
        assert_eq!(listed(&site, &format!("filter=+tENANT&page={page}")).await, tenants[range], "{page}");
    }
    assert_eq!(listed(&site, "filter=other").await, ["backup"]);
    assert_eq!(listed(&site, "show=paused").await, ["Tenant158"]);
    assert!(listed(&site, "filter=%25").await.is_empty());
    site.page_with("/schedules?filter=ten&page=1", "href=\"/schedules?filter=ten&amp;page=2\"").await;

    let path = "/schedules?filter=ten&page=2";
    site.page_with(path, "action=\"/schedules?filter=ten&amp;page=2\"").await;
    let post =
        request("POST", path, Some(&site.admin)).header("content-type", "application/x-www-form-urlencoded");
    assert_eq!(site.call(post, "do=resume&schedule=Tenant158").await.headers["location"], path);
}

#[tokio::test]
async fn overdue_schedule_is_late_unless_it_is_paused() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.schedule_add(n, '5 4 * * *', 'orders', '7') FROM unnest('{overdue,paused,punctual}'::text[]) AS n;
        UPDATE vtq._schedule SET next_at = now() + CASE name WHEN 'punctual' THEN interval '1 h' ELSE '-19 min' END;
        SELECT vtq.schedule_pause('paused')",
    )
    .await;

    assert_eq!(listed(&site, "show=late").await, ["overdue"]);
    for path in ["/schedules", "/schedules?name=overdue"] {
        let page = site.page_with(path, ">late</b>").await;
        assert!(page.matches(" ago<").count() == 1 && !page.contains("in 0 ms"), "{page}");
        assert!(page.contains("5 4 * * *") && page.contains("Pause: overdue"), "{page}");
    }
}

#[tokio::test]
async fn each_dead_schedule_has_its_own_series() {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.schedule_add(n, '@daily', 'orders', '7'), vtq.schedule_run(n) FROM unnest(ARRAY['old', 'a "b\']) AS n;
        SELECT vtq.dead_letter('orders', msg_id, read_ct, 'permanent_failure') FROM vtq.read('orders', qty => 2);
        SELECT vtq.schedule_add('unused', '@daily', 'orders', '7')"#,
    )
    .await;

    let metrics = site.page_with("/metrics", "schedule.run_dead").await;

    for name in ["old", r#"a \"b\\"#] {
        let series = format!(r#"{{code="schedule.run_dead",severity="warning",schedule="{name}"}} 1"#);
        assert!(metrics.contains(&series), "{metrics}");
    }
    assert_eq!(listed(&site, "show=failed").await.len(), 2);
}

#[tokio::test]
async fn pause_of_a_schedule_shows_its_end() {
    let site = Site::new().await;
    let end = site
        .sql(
            "SELECT vtq.schedule_add('digest', '@daily', 'orders', '7');
            SELECT vtq.schedule_pause('digest', 'mail server move', now() + interval '2 days');
            SELECT to_char(paused_until AT TIME ZONE 'UTC', 'Dy HH24:MI') FROM vtq._schedule",
        )
        .await;

    for path in ["/schedules", "/schedules?name=digest"] {
        let page = site.main_of(path).await;

        assert!(page.contains(&format!("paused until {end}: mail server move")), "{page}");
    }
}
