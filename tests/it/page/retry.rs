//! Sending dead letters back: a few first, then the rest.

use std::time::Duration;

use axum::http::StatusCode;
use tokio::task::JoinHandle;
use vtq::admin::Exact;
use vtq::worker::{Outcome, handler_fn};
use vtq::{Failure, Worker};

use super::Site;

impl Site {
    /// A worker whose handler does what it is told.
    fn work(&self, fails: fn(i64) -> bool) -> JoinHandle<()> {
        let handler = handler_fn(move |message, _| async move {
            match fails(message.id()) {
                true => Err(Failure::new("tracker said 503").class("Unavailable").code("503")),
                false => Ok(Outcome::Done),
            }
        });
        let worker =
            Worker::builder(&self.vtq).capsule(vtq::worker::Capsule::new(["shop"], handler)).build().unwrap();
        tokio::spawn(async move { worker.run(std::future::pending()).await.map(drop).unwrap() })
    }

    async fn cause(&self) -> String {
        self.queue.dlq_causes(&vtq::admin::RedriveFilter::new(), 1).await.unwrap()[0].cause.clone()
    }

    async fn dead(&self) -> u64 {
        self.queue.metrics(Exact::Yes).await.unwrap().dead.unwrap()
    }
}

#[tokio::test]
async fn five_dead_letters_are_tested_and_then_the_rest_is_retried() {
    let site = Site::new().await;
    for _ in 0..12 {
        site.die("1", "tracker said 503").await;
    }
    let cause = site.cause().await;
    let page = format!("/q/shop/dead?cause={cause}");
    let _worker = site.work(|_| false);

    let answer = site.order("/q/shop/dead", &format!("act=try&cause={cause}")).await;
    assert_eq!(answer.status(), StatusCode::SEE_OTHER);
    site.shows(&page, "All five completed").await;
    assert_eq!(site.dead().await, 7);

    site.order("/q/shop/dead", &format!("act=send&cause={cause}&pace=200")).await;
    assert!(site.see(&page).await.contains("You can undo until the countdown ends."));
    site.order("/q/shop/dead", &format!("act=stop&cause={cause}")).await;
    assert!(site.see(&page).await.contains("Retry the remaining 7?"));

    // The same again, and nobody takes it back.
    site.order("/q/shop/dead", &format!("act=send&cause={cause}&pace=200")).await;
    site.shows(&page, "Finished: 12 completed</h2>").await;
    assert!(site.see(&page).await.contains("<h1>Retry finished: 12 completed. No dead letters remain.</h1>"));
    assert_eq!(site.dead().await, 0);
    assert!(site.see("/q/shop").await.contains("12 dead letters retried"));
}

#[tokio::test]
async fn test_retry_stops_at_the_first_failure() {
    let site = Site::new().await;
    for _ in 0..7 {
        site.die("1", "tracker said 503").await;
    }
    let cause = site.cause().await;
    let _worker = site.work(|id| id >= 3);

    site.order("/q/shop/dead", &format!("act=try&cause={cause}")).await;

    let page = format!("/q/shop/dead?cause={cause}");
    site.shows(&page, "The trial failed").await;
    // Two are done, the third is dead again, and the others never left.
    assert_eq!(site.dead().await, 5);
    site.order("/q/shop/dead", &format!("act=send&cause={cause}&pace=200")).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(site.dead().await, 5);
}

#[tokio::test]
async fn queue_is_paused_and_resumed() {
    let site = Site::new().await;

    site.order("/q/shop/pause", "").await;
    assert!(site.see("/q/shop").await.contains("shop is paused"));
    site.order("/q/shop/resume", "").await;
    assert!(!site.queue.metrics(Exact::Yes).await.unwrap().is_paused);
}

#[tokio::test]
async fn removal_by_id_can_be_undone() {
    let site = Site::new().await;
    for _ in 0..3 {
        site.die("1", "tracker said 503").await;
    }
    let cause = site.cause().await;

    let wrong = site.order("/q/shop/purge", &format!("cause={cause}&number=4")).await;
    assert_eq!((wrong.status(), site.dead().await), (StatusCode::CONFLICT, 3));
    site.order("/q/shop/purge", &format!("cause={cause}&number=3")).await;
    assert_eq!(site.dead().await, 0);

    let act = site.queue.acts().await.unwrap()[0].id;
    assert!(site.see("/q/shop").await.contains("3 dead letters"));
    site.order(&format!("/q/shop/undo?act={act}"), "").await;
    assert_eq!(site.dead().await, 3);
}
