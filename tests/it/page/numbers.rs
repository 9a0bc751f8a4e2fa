//! The numbers are those of the database.

use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use vtq::worker::{Capsule, handler_fn};
use vtq::{SendOptions, Worker};
use vtq_tests::{TestDb, wait_until};

use super::{Site, get, text};

#[tokio::test]
async fn overview_shows_problems() {
    let site = Site::new().await;
    // The headline may count findings about the settings of the test server.
    assert!(site.see("/").await.contains(" attention.</h1>"));

    let site = Site::new().await;
    site.queue.send(&1).await.unwrap();
    assert!(site.see("/").await.contains("No worker is processing <a href=\"/q/shop\">shop</a>."));

    let site = Site::new().await;
    for _ in 0..7 {
        site.die("1", "tracker said 503").await;
    }
    // Failures are judged by the minute, and a new one may have begun among them.
    let at_once = "UPDATE vtq.shop_attempts SET ended_at = (SELECT max(ended_at) FROM vtq.shop_attempts)";
    site.db.client().await.batch_execute(at_once).await.unwrap();
    let page = site.see("/").await;
    assert!(page.contains("has been failing since"), "{page}");
    assert!(page.contains("<b>7 messages dead-lettered so far</b>"), "{page}");
    assert!(page.contains("tracker said 503"), "{page}");
}

#[tokio::test]
async fn metrics_equal_the_results_of_sql() {
    let site = Site::new().await;
    site.die("1", "no").await;
    site.queue
        .send_batch(
            &[vtq::Outgoing::new(&2).unwrap(), vtq::Outgoing::new(&3).unwrap()],
            &SendOptions::default(),
        )
        .await
        .unwrap();

    let metrics = site.glance("/metrics").await;

    for line in [
        "vtq_up 1.0",
        "vtq_messages{queue=\"shop\",state=\"ready\"} 2.0",
        "vtq_messages{queue=\"shop\",state=\"dead\"} 1.0",
        "vtq_sent{queue=\"shop\"} 3.0",
        "vtq_workers{queue=\"shop\"} 0.0",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in {metrics}");
    }
}

#[tokio::test]
async fn last_snapshot_is_shown_while_the_database_is_unavailable() {
    let site = Site::new().await;
    site.die("1", "no").await;
    assert!(site.see("/").await.contains("shop"));
    let other = TestDb::empty().await;
    // The page's connections are ended, and new ones are refused.
    other
        .client()
        .await
        .batch_execute(&format!(
            "ALTER DATABASE \"{0}\" ALLOW_CONNECTIONS false;
            SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{0}'",
            site.db.name()
        ))
        .await
        .unwrap();

    let away = "The database is unavailable.";
    // A picture that took long is good for up to a minute.
    wait_until(Duration::from_secs(90), away, async || site.glance("/").await.contains(away)).await;

    let response = site.ask(get("/").body(Body::empty()).unwrap()).await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    let page = text(response).await;
    assert!(page.contains("All queues"), "{page}");
    assert!(site.glance("/metrics").await.contains("vtq_up 0.0"));
    // A restart would not bring it back.
    assert_eq!(site.glance("/livez").await, "ok\n");
}

/// Has a worker do one message.
async fn work(site: &Site) {
    site.queue.send(&2).await.unwrap();
    let capsule = Capsule::new(["shop"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&site.vtq).capsule(capsule).once().build().unwrap();
    assert_eq!(worker.run(std::future::pending()).await.unwrap().done, 1);
}

#[tokio::test]
async fn worker_statistics_appear_in_the_metrics_and_the_web_ui() {
    let site = Site::new().await;
    assert!(!site.see("/q/shop").await.contains("Run time p95"));

    work(&site).await;

    let metrics = site.glance("/metrics").await;
    for line in [
        "vtq_done_total{queue=\"shop\"} 1",
        "vtq_died_total{queue=\"shop\"} 0",
        "vtq_ran_seconds_count{queue=\"shop\"} 1",
        "vtq_ran_seconds_bucket{le=\"+Inf\",queue=\"shop\"} 1",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in {metrics}");
    }
    site.shows("/q/shop", "Run time p95").await;
}

#[tokio::test]
async fn alerts_and_dashboard_use_only_existing_metrics() {
    let site = Site::new().await;
    site.queue.send(&1).await.unwrap();
    let read = site.queue.read(&vtq::ReadOptions::default()).await.unwrap();
    let _ = site.queue.ack(read[0].lease).await.unwrap();
    work(&site).await;
    let stuck = r#"SELECT vtq._worker_heartbeat('w', 'host', 1, '0.1.0', '{shop}', '0', 0);
        SELECT vtq._record_stuck_handlers('w', '[{"queue": "shop", "msg_id": 1, "attempt": 1, "seconds": 1}]')"#;
    site.run(stuck).await;
    let failing_kind = r#"SELECT vtq.send('shop', '1', '{"vtq_kind": "a"}') FROM generate_series(1, 5)"#;
    site.run(failing_kind).await;
    let capsule = Capsule::new(["shop"], handler_fn(|_, _| async { Err::<(), _>(vtq::Failure::new("no")) }));
    let worker = Worker::builder(&site.vtq).capsule(capsule).once().build().unwrap();
    worker.run(std::future::pending()).await.unwrap();
    let metrics = site.glance("/metrics").await;

    for file in ["alerts.yml", "grafana.json"] {
        let path = format!("{}/../examples/prometheus/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let names = text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
        let names: Vec<&str> = names.filter(|word| word.starts_with("vtq_")).collect();
        assert!(names.len() > 5, "{file} uses {names:?}");
        for name in names {
            assert!(
                metrics.contains(&format!("\n{name}")),
                "{file} uses {name}, which /metrics has not: {metrics}"
            );
        }
    }
}
