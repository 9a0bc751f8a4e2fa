//! The web UI, `/metrics` and MCP report the health that `vtq.health` decides.

use axum::body::Body;
use serde_json::json;
use vtq_web::Page;

use super::assistant::call;
use super::{ALL, Site, TOKEN, get, text};

/// Runs SQL, and discards what the web UI has cached.
async fn change(site: &mut Site, sql: &str) {
    site.db.client().await.batch_execute(sql).await.unwrap();
    site.page = Page::new(&site.vtq).token(TOKEN, ALL).router();
}

/// Returns the value of a series, or `None` if it is absent.
async fn sample(site: &Site, series: &str) -> Option<f64> {
    let metrics = site.glance("/metrics").await;
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn heartbeat(worker: &str) -> String {
    format!("SELECT vtq._worker_heartbeat('{worker}', 'host', 1, '0.1.0', '{{shop}}', '0', 0)")
}

#[tokio::test]
async fn every_view_shows_an_open_breaker_and_only_readers_see_the_error_text() {
    let mut site = Site::new().await;
    site.die("1", "S3CRET").await;
    let open = r#"UPDATE vtq._worker SET open_breakers = '{"shop": "2026-01-02T03:04:05Z"}'"#;
    change(&mut site, &format!("{}; {open}", heartbeat("w"))).await;

    for path in ["/", "/q/shop"] {
        let (reader, anonymous) = (site.see(path).await, site.glance(path).await);
        assert!(reader.contains("has been open since") && reader.contains("Unavailable: S3CRET"), "{reader}");
        assert!(anonymous.contains("<bdi>Unavailable</bdi>") && !anonymous.contains("S3CRET"), "{anonymous}");
    }
    for (has_token, error) in [(true, json!("Unavailable: S3CRET")), (false, json!(null))] {
        let health = &call(&site, "queues", json!({}), has_token).await["queues"][0]["health"];
        let expected = (&json!("breaker_open"), &json!("2026-01-02T03:04:05Z"), &error);
        assert_eq!((&health["state"], &health["since"], &health["last_error"]), expected);
    }
    for has_token in [true, false] {
        let findings = call(&site, "doctor", json!({}), has_token).await.to_string();
        assert!(findings.contains("circuit breaker is open"), "{findings}");
        assert_eq!(findings.contains("S3CRET"), has_token, "{findings}");
    }
    assert_eq!(sample(&site, r#"vtq_health{queue="shop",state="breaker_open"}"#).await, Some(1.0));
    assert_eq!(sample(&site, r#"vtq_health{queue="shop",state="healthy"}"#).await, Some(0.0));
    assert_eq!(
        sample(&site, r#"vtq_health_since_timestamp_seconds{queue="shop"}"#).await,
        Some(1_767_323_045.0)
    );
    assert_eq!(sample(&site, r#"vtq_last_error_info{queue="shop",class="Unavailable"}"#).await, Some(1.0));
    assert!(!site.glance("/metrics").await.contains("S3CRET"));
}

#[tokio::test]
async fn an_unhealthy_queue_is_listed_first() {
    let mut site = Site::new().await;
    site.die("1", "no").await;

    change(&mut site, "SELECT vtq.create_queue('z'), vtq.send('z', '1', group_key => 'g')").await;

    let page = site.see("/").await;
    let table = page.split_once("All queues").unwrap().1;
    assert!(table.find("/q/z").unwrap() < table.find("/q/shop").unwrap(), "{table}");
    assert!(page.contains("No worker is processing <a href=\"/q/z\">z</a>."), "{page}");
}

#[tokio::test]
async fn the_unknown_values_of_an_unreadable_queue_are_absent() {
    let mut site = Site::new().await;

    change(&mut site, "DROP TABLE vtq.shop_attempts").await;

    let metrics = site.glance("/metrics").await;
    let is_from_tables = |line: &&str| {
        line.contains("shop") && !line.starts_with("vtq_health{") && !line.starts_with("vtq_died")
    };
    assert_eq!(
        metrics.lines().filter(is_from_tables).collect::<Vec<_>>(),
        [r#"vtq_readable{queue="shop"} 0.0"#]
    );
    assert_eq!(sample(&site, r#"vtq_health{queue="shop",state="unreadable"}"#).await, Some(1.0));
    assert!(site.see("/q/shop").await.contains("shop cannot be read."));
    assert!(site.see("/q/shop/dead").await.contains("cannot be counted"));

    change(&mut site, "SELECT vtq.pause('shop')").await;
    assert_eq!(sample(&site, r#"vtq_paused{queue="shop"}"#).await, Some(1.0));
}

#[tokio::test]
async fn messages_that_expire_without_a_run_are_in_the_dead_letter_metrics() {
    let mut site = Site::new().await;
    let expire = "SELECT vtq.send_batch('shop', '{1,2,3}'); UPDATE vtq.shop SET expires_at = now(); SELECT vtq.sweep('shop')";

    change(&mut site, expire).await;

    for name in ["vtq_died_total", "vtq_died_last_minute", "vtq_expired_recently"] {
        assert_eq!(sample(&site, &format!(r#"{name}{{queue="shop"}}"#)).await, Some(3.0), "{name}");
    }
}

#[tokio::test]
async fn a_lost_worker_is_forgotten_once_it_is_replaced_or_no_longer_needed() {
    let mut site = Site::new().await;
    let silence = |age: &str| {
        format!("UPDATE vtq._worker SET heartbeat_at = now() - interval '{age}' WHERE worker_id = 'killed'")
    };
    let older = "UPDATE vtq._worker SET started_at = now() - interval '1 day' WHERE worker_id = 'other'";
    for (sql, lost) in [
        (format!("{}; {}", heartbeat("killed"), silence("3 min")), 1.0),
        (heartbeat("other"), 0.0),
        (older.to_owned(), 1.0),
        (silence("20 min"), 0.0),
        ("SELECT vtq._worker_stops('other')".to_owned(), 1.0),
        ("SELECT vtq.drop_queue('shop')".to_owned(), 0.0),
    ] {
        change(&mut site, &sql).await;

        assert_eq!(sample(&site, "vtq_workers_lost").await, Some(lost), "{sql}");
    }
}

#[tokio::test]
async fn the_metrics_format_follows_the_accept_header() {
    let site = Site::new().await;
    let prometheus = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
        text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
    for (accept, is_open_metrics) in [
        (prometheus, true),
        ("Application/OpenMetrics-Text ; version=1.0.0", true),
        ("text/plain;q=0.9, application/openmetrics-text;q=0.2", false),
        ("application/openmetrics-text;q=0", false),
        ("text/plain", false),
        ("*/*", false),
        (";;,=", false),
    ] {
        let response = site.ask(get("/metrics").header("accept", accept).body(Body::empty()).unwrap()).await;

        let content_type = response.headers()["content-type"].to_str().unwrap().to_owned();
        let body = text(response).await;
        let (expected_type, counter) = match is_open_metrics {
            true => ("application/openmetrics-text; version=1.0.0", "# TYPE vtq_died counter"),
            false => ("text/plain; version=0.0.4", "# TYPE vtq_died_total counter"),
        };
        assert!(content_type.starts_with(expected_type), "{accept}: {content_type}");
        assert!(body.contains(counter) && body.ends_with("# EOF\n") == is_open_metrics, "{accept}: {body}");
    }
}

#[tokio::test]
async fn doctor_that_cannot_run_is_reported_instead_of_no_findings() {
    let mut site = Site::new().await;
    let failed = r#"vtq_doctor_findings{code="check.failed",severity="warning"}"#;
    assert!(!site.see("/").await.contains("Other issues are unknown"));

    let fail = "CREATE OR REPLACE FUNCTION vtq._doctor_check(part text, queues text[], queue text)
        RETURNS TABLE (code text, severity text, object text, says text, remedy text, error_message text)
        LANGUAGE plpgsql AS 'BEGIN RAISE EXCEPTION division_by_zero; END'";
    change(&mut site, fail).await;

    assert_eq!(sample(&site, failed).await, Some(1.0));
    assert!(site.see("/").await.contains("Other issues are unknown"));
}

#[tokio::test]
async fn unavailable_handler_is_shown_with_its_error_and_fails_a_queue_without_another_worker() {
    let mut site = Site::new().await;
    let record = r#"SELECT vtq._record_unavailable_handlers('w', '[{"queue": "shop", "error": "S3CRET", "seconds": 5}]')"#;

    for (worker, state) in [("w", "failing"), ("another", "healthy")] {
        change(&mut site, &format!("{}; {record}", heartbeat(worker))).await;

        assert_eq!(sample(&site, &format!(r#"vtq_health{{queue="shop",state="{state}"}}"#)).await, Some(1.0));
        let (reader, anonymous) = (site.see("/").await, site.glance("/").await);
        assert!(reader.contains("S3CRET"), "{reader}");
        assert!(
            anonymous.contains("handler is unavailable in 1 worker") && !anonymous.contains("S3CRET"),
            "{anonymous}"
        );
    }
}
