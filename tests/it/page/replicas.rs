//! Every replica of the web UI shows, stops and continues the same redrive, also after a restart.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use vtq::admin::{RedriveFilter, RedrivePace, RedrivePlan, RedriveState};
use vtq_tests::wait_until;
use vtq_web::Page;

use super::{ALL, Site, TOKEN};

const LIMIT: Duration = Duration::from_secs(90);
const PAGE: &str = "/q/shop/dead";

impl Site {
    /// Sends further requests to a new replica, and returns the previous one. A replica exits when it is dropped.
    fn switch_replica(&mut self) -> Router {
        std::mem::replace(&mut self.page, Page::new(&self.vtq).token(TOKEN, ALL).router())
    }

    /// Starts a redrive of three dead letters that retries one per hour, as the CLI does. Returns their cause.
    async fn start_slow_redrive(&self, has_cause: bool) -> String {
        for _ in 0..3 {
            self.die("1", "bank is down").await;
        }
        let cause = self.queue.dlq_causes(&RedriveFilter::new(), 1).await.unwrap().remove(0).cause;
        let filter = if has_cause { RedriveFilter::new().cause(&cause) } else { RedriveFilter::new() };
        let pace = RedrivePace::new().rate(1, Duration::from_secs(3600));
        self.queue.redrive_start(&filter, &RedrivePlan::new().pace(pace).started_by("ann")).await.unwrap();
        self.queue.redrive_step().await.unwrap();
        if has_cause { cause } else { String::new() }
    }

    async fn redrive_state(&self) -> RedriveState {
        self.queue.redrive_status().await.unwrap().unwrap().state
    }
}

#[tokio::test]
async fn any_replica_shows_stops_and_continues_a_redrive() {
    for has_cause in [true, false] {
        let mut site = Site::new().await;
        let cause = site.start_slow_redrive(has_cause).await;
        let page = site.see(PAGE).await;
        assert!(page.contains("1 of 3 are back in the queue") && page.contains("started by ann"), "{page}");

        let _first = site.switch_replica();
        let stop = format!("act=stop&cause={cause}");
        assert_eq!(site.order(PAGE, &stop).await.status(), StatusCode::SEE_OTHER);

        assert_eq!(site.redrive_state().await, RedriveState::Stopped);
        drop(site.switch_replica());
        let page = site.see(PAGE).await;
        assert!(page.contains("Stopped with 2 dead letters left"), "{page}");
        assert!(page.contains("2 dead letters with one cause") && page.contains("Type <b>2</b>"), "{page}");
        assert!(
            page.contains("vtq dlq continue shop --rate 200/s --max-failures 5 --start-in 10s"),
            "{page}"
        );
        site.order(PAGE, &format!("act=send&cause={cause}&pace=200")).await;
        let status = site.queue.redrive_status().await.unwrap().unwrap();
        assert_eq!((status.rate, status.per_ms, status.max_failures), (Some(200), 1000.0, Some(5)));
    }
}

#[tokio::test]
async fn page_of_a_redrive_shows_the_new_error() {
    let site = Site::new().await;
    site.die("1", "bank is down").await;
    site.run(
        r#"SELECT vtq.set_queue('shop', '{"max_attempts": 2}');
        SELECT vtq.redrive_start('shop', jsonb_build_object('cause', cause), max_failures => 1) FROM vtq.dlq_causes('shop')"#,
    )
    .await;
    let fail = "SELECT vtq.redrive_step('shop');
        SELECT vtq.fail('shop', msg_id, read_ct, 'account is closed', '0') FROM vtq.read('shop');
        SELECT vtq.redrive_step('shop')";

    site.run(fail).await;
    site.shows(PAGE, "has attempts left after a failure with a different error: “account is closed”").await;
    site.run(fail).await;
    site.shows(PAGE, "is a dead letter again with a different error: “account is closed”").await;
}

#[tokio::test]
async fn restarted_replica_continues_a_redrive_without_a_request_and_shows_current_counts() {
    let mut site = Site::with(|page| page).await;
    site.start_slow_redrive(true).await;
    let faster = RedrivePace::new().rate(100, Duration::from_secs(1));
    site.queue.redrive_continue(faster, Duration::ZERO).await.unwrap();
    // A read-only replica caches its counts, and advances nothing.
    assert!(site.see(PAGE).await.contains("1 of 3 are back in the queue"));

    let read_only = site.switch_replica();

    wait_until(LIMIT, "the redrive to finish", async || site.redrive_state().await == RedriveState::Finished)
        .await;
    site.page = read_only;
    site.shows(PAGE, "Retry finished: 3 retried. No dead letters remain.").await;
}

#[tokio::test]
async fn buttons_of_a_redrive_that_does_not_exist_report_it() {
    let site = Site::new().await;
    site.start_slow_redrive(true).await;

    for form in ["act=stop&cause=00000000", "act=send&cause=00000000", "act=try&cause=00000000"] {
        assert_eq!(site.order(PAGE, form).await.status(), StatusCode::CONFLICT, "{form}");
    }
    assert_eq!(site.redrive_state().await, RedriveState::Running);
}

#[tokio::test]
async fn idle_replica_continues_another_process_redrive_after_a_scrape() {
    let site = Site::new().await;
    site.start_slow_redrive(true).await;
    let faster = RedrivePace::new().rate(100, Duration::from_secs(1));
    site.queue.redrive_continue(faster, Duration::ZERO).await.unwrap();

    site.glance("/metrics").await;

    wait_until(LIMIT, "the redrive to finish", async || site.redrive_state().await == RedriveState::Finished)
        .await;
}
