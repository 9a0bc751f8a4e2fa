//! Pausing, resuming and running schedules.

use axum::http::StatusCode;
use vtq::schedule::ScheduleState;

use super::{Site, location};

#[tokio::test]
async fn schedule_is_paused_run_and_resumed() {
    let site = Site::new().await;
    site.run("SELECT vtq.schedule_add('<b>/../a&b', '0 6 1 1 *', 'shop', '7')").await;
    let press = async |action: &str| {
        let response = site.order("/schedules", &format!("schedule=%3Cb%3E/../a%26b&do={action}")).await;
        site.see(&location(&response)).await
    };
    let is_paused = async || site.vtq.schedules().await.unwrap()[0].state == ScheduleState::Paused;

    let page = press("pause").await;
    assert!(is_paused().await && page.contains(">Resume</button>"), "{page}");

    let page = press("run").await;
    assert!(page.contains("&lt;b&gt;/../a&amp;b</bdi>") && page.contains("href=\"/q/shop/1\""), "{page}");
    assert_eq!(site.queue.show(1).await.unwrap().unwrap().1.get(), "7");

    let page = press("resume").await;
    assert!(!is_paused().await && page.contains(">Pause</button>"), "{page}");
    assert_eq!(site.order("/schedules", "schedule=other&do=run").await.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn dead_run_is_listed_with_a_link_to_its_message() {
    let site = Site::new().await;
    site.run(
        "SELECT vtq.schedule_add('a&b', '@every 90m', 'shop', '7'), vtq.schedule_run('a&b');
        SELECT vtq.dead_letter('shop', msg_id, read_ct, 'permanent_failure') FROM vtq.read('shop')",
    )
    .await;

    let (list, runs) = (site.see("/schedules").await, site.see("/schedules?name=a%26b").await);

    assert!(list.contains(">dead</b>") && list.contains("href=\"/schedules?name=a%26b\""), "{list}");
    assert!(runs.contains(">dead</b>") && runs.contains("href=\"/q/shop/1\""), "{runs}");
}
