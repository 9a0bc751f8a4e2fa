//! The statistics and the health of job kinds, as a real worker reports them.

use axum::body::Body;
use axum::http::StatusCode;
use vtq::worker::{Capsule, handler_fn};
use vtq::{Failure, Message, QueueOptions, SendOptions, Worker};

use super::{Site, get};

const ODD_KIND: &str = "<b>\"a\\\n&b\u{202E}";

/// Has a worker run these numbers of jobs. A job fails if its kind is `failing`.
async fn work(site: &Site, jobs: &[(&str, usize)], failing: &'static str) {
    for (kind, count) in jobs {
        let options = SendOptions::default().header(vtq::KIND_HEADER, *kind);
        for _ in 0..*count {
            site.queue.send_with(&vtq::Outgoing::new(&1).unwrap(), &options).await.unwrap();
        }
    }
    let handler = handler_fn(move |message: Message, _| async move {
        if message.kind().as_deref() == Some(failing) {
            return Err(Failure::new("card 4242").class("Timeout"));
        }
        Ok(())
    });
    let worker = Worker::builder(&site.vtq).capsule(Capsule::new(["shop"], handler)).once().build().unwrap();
    worker.run(std::future::pending()).await.unwrap();
}

#[tokio::test]
async fn overview_names_a_failing_kind_and_does_not_advise_a_pause() {
    let site = Site::new().await;
    work(&site, &[("mail", 20), ("sync", 6)], "sync").await;

    let (page, anonymous) = (site.see("/").await, site.glance("/").await);

    for page in [&page, &anonymous] {
        assert!(
            page.contains("Jobs of kind “sync” in <a href=\"/q/shop\">shop</a> have been failing"),
            "{page}"
        );
        assert!(page.contains("href=\"/q/shop/letters?kind=sync\"") && page.contains("View its last error"));
        assert!(!page.contains("Pause the queue") && !page.contains("vtq pause"), "{page}");
    }
    assert!(page.contains("card 4242") && !anonymous.contains("card 4242"));
}

#[tokio::test]
async fn spike_in_a_kind_that_mostly_succeeds_names_it_too() {
    let site = Site::new().await;
    work(&site, &[("mail", 5), ("sync", 20)], "").await;
    // A kind is named only if another has run since the minute in which the failures began.
    work(&site, &[("sync", 12), ("mail", 5)], "sync").await;

    site.shows("/", "Kind “sync” in shop has had more failures than usual").await;

    let page = site.see("/").await;
    assert!(!page.contains("Pause the queue"), "{page}");
}

#[tokio::test]
async fn table_of_kinds_is_sorted_by_any_column() {
    let site = Site::new().await;
    work(&site, &[("a", 1), ("b", 3), ("c", 2)], "c").await;
    site.shows("/q/shop", "Mean run time").await;

    for (sort, expected) in
        [("", "cab"), ("kind", "abc"), ("done", "bac"), ("failure_rate", "cab"), ("typo", "cab")]
    {
        let page = site.see(&format!("/q/shop?sort={sort}")).await;

        let order: String = page.split("/q/shop/messages?kind=").skip(1).map(|rest| &rest[..1]).collect();
        assert_eq!(order, expected, "{sort}");
    }
}

#[tokio::test]
async fn any_kind_stays_text_in_pages_and_metrics() {
    let site = Site::new().await;
    // A send would reject this kind.
    site.run("INSERT INTO vtq.shop (message, headers) VALUES ('1', jsonb_build_object('vtq_kind', repeat('x', 9999)))").await;
    work(&site, &[("(other kinds)", 2), (ODD_KIND, 5)], ODD_KIND).await;
    site.shows("/q/shop", "Mean run time").await;

    let metrics = site.glance("/metrics").await;

    let odd = "{queue=\"shop\",kind=\"<b>\\\"a\\\\\\n&b\u{202E}\"}";
    for line in [
        &format!("vtq_kind_died_total{odd} 5"),
        &format!("vtq_kind_ran_seconds_count{odd} 5"),
        &format!("vtq_kind_failing{odd} 1.0"),
        r#"vtq_kind_done_total{queue="shop",kind="(other kinds)"} 2"#,
        r#"vtq_kind_done_total{queue="shop",kind="(other kinds)",overflow="true"} 1"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in {metrics}");
    }
    for path in ["/", "/q/shop"] {
        let page = site.see(path).await;
        assert!(
            page.contains("&lt;b&gt;") && !page.contains("<b>\"a") && !page.contains('\u{202E}'),
            "{page}"
        );
    }
    let dead_letters = "/q/shop/letters?kind=%3Cb%3E%22a%5C%0A%26b%E2%80%AE";
    assert!(site.see("/").await.contains(dead_letters));
    assert_eq!(site.see(dead_letters).await.matches("name=\"row\"").count(), 5);
}

#[tokio::test]
async fn cached_list_does_not_decide_whether_a_queue_exists() {
    let site = Site::new().await;
    let status = async |path: &str| site.ask(get(path).body(Body::empty()).unwrap()).await.status();
    let queue = site.vtq.queue("new").unwrap();

    for path in ["/q/new", "/q/new/dead", "/q/new/messages"] {
        assert_eq!(status(path).await, StatusCode::NOT_FOUND, "{path}");
        queue.create(&QueueOptions::new()).await.unwrap();
        assert_eq!(status(path).await, StatusCode::OK, "{path}");
        site.run("SELECT vtq.drop_queue('new')").await;
        assert_eq!(status(path).await, StatusCode::NOT_FOUND, "{path}");
    }
}
