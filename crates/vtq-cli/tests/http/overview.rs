//! The numbers of the overview and of a queue's page, and what the overview costs.

use axum::body::Body;
use vtq::Vtq;
use vtq_tests::{TestDb, wait_until};
use vtq_web::Page;

use crate::site::{LIMIT, Site, between, call, request};

const REPORT: &str = r#"SELECT vtq.report_deliveries('orders', jsonb_agg('{"outcome": "done", "wait_seconds": 0, "run_seconds": 1}'::jsonb))
    FROM generate_series(1, 137)"#;

/// Returns a page of a new server, without its styles and its script.
async fn see(vtq: &Vtq, path: &str) -> String {
    let reply = call(Page::new(vtq).router(), request("GET", path, None).body(Body::empty()).unwrap()).await;
    between(&reply.text, "<main", "</main>").to_owned()
}

fn cell<'a>(page: &'a str, queue: &str, label: &str) -> &'a str {
    let row = between(between(page, "<tbody>", "</tbody>"), &format!("/q/{queue}\""), "</tr>");
    between(row, &format!("data-l=\"{label}\">"), "<")
}

#[tokio::test]
async fn completions_come_from_statistics_or_else_from_the_archive() {
    let site = Site::new().await;
    site.sql(&format!(
        r#"{REPORT};
        UPDATE vtq._figure SET began_at = began_at - interval '2 h' WHERE minutes = 1;
        {REPORT};
        SELECT vtq.send_batch('other', '{{1,2,3}}');
        SELECT vtq.ack('other', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('other', qty => 3);
        UPDATE vtq.other_archive SET archived_at = greatest(archived_at - interval '5 min', date_trunc('day', archived_at, 'UTC'));
        SELECT vtq.create_queue('idle'), vtq.create_queue('deleting', '{{"on_ack": "delete"}}')"#
    ))
    .await;

    let page = see(&site.vtq, "/").await;

    let completed = ["orders", "other", "idle", "deleting"].map(|queue| cell(&page, queue, "completed"));
    assert_eq!(completed, ["137", "3", "0", "–"]);
    assert!(between(&page, "Completed, last hour", "</dd>").ends_with(">140"), "{page}");
    assert!(page.find("/q/other") < page.find("/q/idle"), "busy queues come first: {page}");
}

#[tokio::test]
async fn jobs_behind_a_key_are_waiting_and_not_delayed() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.send('orders', '1', group_key => 'g') FROM generate_series(1, 4);
        SELECT vtq.send('orders', '1', delay => '1 h') FROM generate_series(1, 2)",
    )
    .await;

    let (overview, queue) = (see(&site.vtq, "/").await, see(&site.vtq, "/q/orders").await);

    assert_eq!(
        ["ready", "waiting", "delayed"].map(|state| cell(&overview, "orders", state)),
        ["1", "3", "2"]
    );
    assert!(queue.contains("state=waiting\">3<") && queue.contains("state=delayed\">2<"), "{queue}");
}

#[tokio::test]
async fn keyed_jobs_that_are_not_due_are_delayed() {
    let site = Site::new().await;
    // The second queue is large enough to be sampled.
    site.sql(
        "SELECT vtq.send('orders', '1', exclusive_key => 'sleeper');
        SELECT vtq.suspend('orders', msg_id, read_ct, 'rest', 'sleep', '21 days') FROM vtq.read('orders');
        SELECT vtq.send('orders', '1', group_key => 'g') FROM generate_series(1, 3);
        SELECT vtq.send('orders', '1', delay => '21 days', group_key => k) FROM unnest('{g,h,NULL}'::text[]) AS k;
        SELECT vtq.send('orders', '1', delay => '21 days', exclusive_key => 'x');
        ALTER TABLE vtq.other SET (fillfactor = 10);
        SELECT vtq.send('other', to_jsonb(repeat('x', 500)), delay => '21 days', group_key => n::text)
        FROM generate_series(1, 600) AS n",
    )
    .await;

    site.page_with("/q/orders", "state=delayed,waiting\">5<").await;
    let page = site.page_with("/", "state=delayed,waiting\">605<").await;

    let counts = |queue| ["ready", "waiting", "delayed"].map(|state| cell(&page, queue, state));
    assert_eq!([counts("orders"), counts("other")], [["1", "2", "5"], ["0", "0", "600"]]);
    assert!(page.contains("/search?wait_reason=key\">2<"), "{page}");
}

#[tokio::test]
async fn only_a_failing_queue_gets_the_advice_to_pause() {
    let site = Site::new().await;
    let send = "SELECT vtq.send('orders', '1', max_attempts => 2) FROM generate_series(1, 100)";
    let fail = |qty| {
        format!(
            "SELECT vtq.fail('orders', msg_id, read_ct, '{{}}', '1 h') FROM vtq.read('orders', qty => {qty})"
        )
    };
    let ack = "SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders', qty => 100)";

    site.sql(&format!("{send}; {}; {ack}", fail(12))).await;
    let page = see(&site.vtq, "/").await;
    assert!(page.contains("more failures than usual"), "{page}");
    assert!(!page.contains("Pause the queue") && !page.contains("vtq pause"), "{page}");

    site.sql(&format!("SELECT vtq.run_now('orders', n) FROM generate_series(1, 12) AS n; {ack}")).await;
    assert!(!see(&site.vtq, "/").await.contains("more failures than usual"));

    site.sql(&format!("SELECT vtq.send('orders', '1', max_attempts => 1); {}", fail(1))).await;
    assert!(
        !site
            .page_with("/q/orders/dead", "The latest message was dead-lettered")
            .await
            .contains("Pause the queue")
    );

    site.sql(&format!("{send}; {send}; {}", fail(200))).await;
    assert!(see(&site.vtq, "/").await.contains("vtq pause orders"));
}

#[tokio::test]
async fn headline_does_not_reassure_above_a_warning() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.schedule_add('nightly', '0 6 * * *', 'orders', '7');
        UPDATE vtq._schedule SET error = 'no such priority', error_at = now()",
    )
    .await;

    let page = see(&site.vtq, "/").await;

    // The settings of the test server are findings too.
    let issues = page.matches("<i class=\"error\"").count() + page.matches("<i class=\"warning\"").count();
    assert!(between(&page, "<h1>", "</h1>").starts_with(&format!("{issues} issue")), "{page}");
    assert!(page.contains("View schedules"), "{page}");
}

#[tokio::test]
async fn settings_show_every_option() {
    let site = Site::new().await;
    let options = r#"{"max_in_flight": 7, "rate": {"limit": 5, "interval": 60}, "priorities": [0, 1], "on_dead": {"queue": "other"}}"#;
    site.sql(&format!("SELECT vtq.set_queue('orders', '{options}')")).await;

    let page = see(&site.vtq, "/q/orders").await;

    let shown = |name: &str| between(&page, &format!(">{name}</dt><dd>"), "</dd>");
    assert!(site.queue.options().await.unwrap().keys().all(|name| !shown(name).is_empty()));
    assert_eq!(
        ["max_in_flight", "rate", "priorities", "on_dead", "dlq_retention"].map(shown),
        ["7", "5 per 60 s", "0, 1", "queue: other", "unlimited"]
    );
}

/// Runs statements in a session that then ends, which publishes its statistics.
async fn run(db: &TestDb, sql: &str) {
    db.client().await.batch_execute(sql).await.unwrap();
}

/// Returns how many pages of archives and their indexes have been read, once all other sessions have ended.
async fn pages_read(db: &TestDb) -> i64 {
    let client = db.client().await;
    let is_alone = "SELECT count(pg_terminate_backend(pid, 10000)) = 0 FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid()";
    wait_until(LIMIT, "the other sessions to end", async || {
        client.query_one(is_alone, &[]).await.unwrap().get(0)
    })
    .await;
    let pages = "SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::bigint
        FROM pg_statio_user_tables WHERE relid IN (SELECT relid FROM pg_partition_tree('vtq.orders_archive'))";
    client.query_one(pages, &[]).await.unwrap().get(0)
}

async fn cost_of_overview(db: &TestDb) -> i64 {
    let before = pages_read(db).await;
    let page = see(&Vtq::connect(db.url()).await.unwrap(), "/").await;
    assert!(!matches!(cell(&page, "orders", "completed"), "0" | "–"), "{page}");
    pages_read(db).await - before
}

#[tokio::test]
async fn cost_of_the_overview_does_not_grow_with_the_archive() {
    // Each archive starts above the bounds: doctor reads 1,000 rows, and without statistics 2,000 pages are sampled.
    for (report, pages) in [(REPORT, 1_100), ("", 2_200)] {
        let db = TestDb::new().await;
        let one_row_per_page = "DO $$ DECLARE part regclass; BEGIN
            FOR part IN SELECT relid FROM pg_partition_tree('vtq.orders_archive') WHERE isleaf LOOP
                EXECUTE format('ALTER TABLE %s SET (fillfactor = 10, autovacuum_enabled = off)', part);
            END LOOP;
        END $$";
        run(&db, &format!("SELECT vtq.create_queue('orders'); {one_row_per_page}; {report}")).await;
        let mut costs = Vec::new();

        for (first, last) in [(1, pages), (pages + 1, 4 * pages)] {
            let fill = format!(
                "INSERT INTO vtq.orders_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
                SELECT n, now(), now(), 1, 0, 0, to_jsonb(repeat('x', 500)) FROM generate_series({first}, {last}) AS n"
            );
            run(&db, &fill).await;
            costs.push(cost_of_overview(&db).await);
        }

        eprintln!("pages read with {pages} and four times as many archived: {costs:?}");
        assert!(costs[0] > 0 && costs[1] < costs[0] * 5 / 4, "{costs:?}");
    }
}

#[tokio::test]
async fn failing_queue_is_named_with_its_most_common_error_class() {
    let site = Site::new().await;
    // The most common class has ten causes, each of which is rarer than the latest error.
    site.sql(
        "SELECT vtq.send('orders', to_jsonb(n), max_attempts => 1) FROM generate_series(1, 170) AS n;
        SELECT vtq.fail('orders', msg_id, read_ct, jsonb_build_object('class', 'GatewayTimeout', 'message',
            format('the bank in zone %s did not respond', chr(97 + msg_id::integer % 10))
        )) FROM vtq.read('orders', qty => 150);
        SELECT vtq.fail('orders', msg_id, read_ct, jsonb_build_object('class', 'KeyError', 'message', 'currency'))
        FROM vtq.read('orders', qty => 20)",
    )
    .await;

    for path in ["/", "/q/orders"] {
        let page = site.main_of(path).await;

        assert!(between(&page, "<h1>", "</h1>").starts_with("<bdi>GatewayTimeout</bdi>"), "{page}");
        assert!(between(&page, "class=\"lead\"", "</p>").contains("did not respond"), "{page}");
    }
    let overview = site.main_of("/").await;
    assert!(between(&overview, "class=\"clipped\"", "</td>").contains("GatewayTimeout"), "{overview}");
}

#[tokio::test]
async fn large_queue_has_one_estimate_that_is_marked() {
    let site = Site::new().await;
    site.sql(
        r#"INSERT INTO vtq.orders (message, headers)
        SELECT to_jsonb(n), '{"vtq_kind": "mail"}' FROM generate_series(1, 60300) AS n;
        SELECT vtq.pause('orders')"#,
    )
    .await;
    site.page_with("/q/orders", "What jobs wait for").await;

    let page = site.page_with("/q/orders", "What the backlog consists of").await;

    let ready = between(&page, "state=ready\">", "<");
    let estimate = ready.strip_prefix('~').unwrap_or_else(|| panic!("{ready} is not marked"));
    assert!(estimate.ends_with(",000"), "{estimate} is not rounded");
    let others = [
        between(between(&page, "id=\"waiting\"", "</section>"), "data-l=\"jobs\">about ", "<"),
        between(between(&page, "id=\"backlog\"", "</section>"), "data-l=\"messages\">about ", "<"),
        between(between(&page, "Estimated from a sample", "</p>"), "of about ", " messages"),
    ];
    assert_eq!(others, [estimate; 3]);
    let overview = site.main_of("/").await;
    assert!(cell(&overview, "orders", "ready").starts_with('~'), "{overview}");
    assert!(between(&overview, "/search?state=ready\">", "<").starts_with('~'), "{overview}");
}
