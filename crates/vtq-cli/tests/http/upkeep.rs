//! A system whose only workers are HTTP clients.

use vtq_tests::wait_until;

use crate::server::{Server, client};
use crate::site::{LIMIT, Site};

#[tokio::test]
async fn server_fires_and_maintains_only_the_queues_that_are_read() {
    for is_owner in [true, false] {
        let site = Site::new().await;
        let role = format!("{}_server", site.db.name());
        site.sql(&format!(
            r#"CREATE ROLE {role};
            SELECT vtq.grant(queue, '{role}', p) FROM vtq._queue, unnest('{{serve,read,work}}'::text[]) AS p;
            SELECT vtq.schedule_add(queue, '@every 1s', queue, '1') FROM vtq._queue;
            CREATE TABLE vtq."_orders.20200101" PARTITION OF vtq.orders_archive FOR VALUES FROM ('2020-01-01') TO ('2020-01-02');
            SELECT vtq.set_queue('orders', '{{"archive_retention": "7 days"}}')"#
        ))
        .await;
        let options = if is_owner { String::new() } else { format!("?options=-c%20role%3D{role}") };
        let server = Server::start(&format!("{}{options}", site.db.url()), &[]);
        let url = |path: &str| format!("{}/api/v1/queues/{path}", server.address);
        client().get(url("other")).bearer_auth(&site.admin).send().await.unwrap().error_for_status().unwrap();

        let read = client().post(url("orders/read")).bearer_auth(&site.admin).body(r#"{"wait_seconds": 60}"#);
        let response = read.send().await.unwrap().text().await.unwrap();

        assert!(response.contains("\"lease\""), "{response} {}", server.log());
        let has_expired =
            async || site.sql(r#"SELECT to_regclass('vtq."_orders.20200101"')"#).await.is_empty();
        wait_until(LIMIT, "the archive to expire", has_expired).await;
        let other = "SELECT maintained_at IS NULL AND NOT EXISTS (TABLE vtq.other) FROM vtq._queue WHERE queue = 'other'";
        assert_eq!(site.sql(other).await, "t");
    }
}

#[tokio::test]
async fn last_outcome_of_a_batch_sends_its_follow_up() {
    let site = Site::new().await;
    site.sql(r#"SELECT vtq.set_queue('orders', '{"max_attempts": 1}')"#).await;
    let outcomes = [
        ("ack", "{}"),
        ("ack", r#"{"result": 1}"#),
        ("fail", r#"{"error_message": "no"}"#),
        ("fail", r#"{"error_message": "no", "permanent": true}"#),
    ];

    for (count, (outcome, body)) in (1..).zip(outcomes) {
        site.sql(r#"SELECT vtq.fan_out('orders', '{1}', on_end => '{"queue": "other", "payload": 1}')"#)
            .await;

        site.post(&format!("/queues/orders/leases/{}/{outcome}", site.lease().await), body).await;

        assert_eq!(site.sql("SELECT count(*) FROM vtq.other").await, format!("{count}"), "{outcome} {body}");
    }
}
