//! `/metrics` and the web UI while a shard is unavailable or differs from the others.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use tower::ServiceExt;
use vtq::Worker;
use vtq::worker::{Capsule, handler_fn};
use vtq_tests::wait_until;
use vtq_web::Page;

use super::{LIMIT, Shards, handle};

async fn get(router: &Router, path: &str) -> String {
    let request = Request::get(path).header("host", "localhost").body(Body::empty()).unwrap();
    let response = router.clone().oneshot(request).await.unwrap();
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
}

fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

impl Shards {
    /// Makes shard 1 accept connections, or closes its sessions and makes it reject new ones.
    async fn set_available(&self, is_available: bool) {
        let name = self.dbs[1].name();
        self.sql(0, &format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {is_available}")).await;
        self.sql(
            0,
            &format!(
                "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '{name}' AND NOT {is_available}"
            ),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_shard_is_reported_and_counters_keep_their_values() {
    let shards = Shards::joined(2).await;
    for shard in 0..2 {
        shards.sql(shard, "SELECT vtq.send('q', '1')").await;
        shards.kill_all(shard).await;
        shards.sql(shard, "SELECT vtq.send('q', '1')").await;
    }
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {}));
    Worker::builder(&shards.vtq)
        .capsule(capsule)
        .once()
        .build()
        .unwrap()
        .run(std::future::pending())
        .await
        .unwrap();
    let router = Page::new(&shards.vtq).router();

    for is_up in [true, false, true] {
        shards.set_available(is_up).await;
        // The gauges of the queue disappear and return with the shard. The counters must be right in every scrape.
        wait_until(LIMIT, "a scrape with the shard's state", async || {
            let metrics = get(&router, "/metrics").await;
            for counter in [r#"vtq_done_total{queue="q"}"#, r#"vtq_died_total{queue="q"}"#] {
                assert_eq!(value(&metrics, counter), Some(2.0), "{metrics}");
            }
            let sent = value(&metrics, r#"vtq_sent{queue="q"}"#);
            assert!(sent.is_none_or(|sent| sent == 4.0), "{metrics}");
            let up = [0, 1].map(|shard| value(&metrics, &format!("vtq_shard_up{{shard=\"{shard}\"}}")));
            up == [Some(1.0), Some(f64::from(u8::from(is_up)))] && sent.is_some() == is_up
        })
        .await;
    }

    shards.set_available(false).await;
    let restarted = get(&Page::new(&handle(&shards.dbs)).router(), "/metrics").await;
    assert_eq!(value(&restarted, r#"vtq_done_total{queue="q"}"#), None);
}

#[tokio::test]
async fn partial_changes_are_shown_in_metrics_and_in_the_web_ui() {
    let shards = Shards::joined(2).await;
    shards.sql(1, r#"SELECT vtq.pause('q'), vtq.set_queue('q', '{"max_attempts": 2}')"#).await;
    let router = Page::new(&shards.vtq).router();

    let (metrics, page) = (get(&router, "/metrics").await, get(&router, "/q/q").await);

    let count = |kind| value(&metrics, &format!("vtq_shard_differences{{kind=\"{kind}\"}}"));
    assert_eq!(["options", "pause", "missing"].map(count), [Some(1.0), Some(1.0), Some(0.0)]);
    assert_eq!(value(&metrics, r#"vtq_paused{queue="q"}"#), Some(0.0));
    for text in ["max_attempts is 3 on shard 0, but 2 on shard 1", ">vtq pause q<", ">vtq resume q<"] {
        assert!(page.contains(text), "{text} is missing in {page}");
    }
}
