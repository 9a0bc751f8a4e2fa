//! Jobs that a lost worker holds, and groups that a dead letter blocks.

use vtq::admin::Scope;

use crate::site::{Site, between, request};

/// A worker has leased two jobs for ten minutes, and has then sent no heartbeat for three.
const LOST_WORKER: &str = "
    SELECT vtq._worker_heartbeat('box:7:ab', 'box', 7, '1', '{orders}', '0', 2);
    SELECT vtq.send_batch('orders', '{1,2}');
    SELECT vtq.read('orders', '10 min', 2, holder => 1);
    SELECT vtq.extend('orders', '{1,2}', '{1,1}', '10 min', '{true,true}');
    UPDATE vtq.orders SET last_read_at = now() - interval '3 min';
    UPDATE vtq._worker SET heartbeat_at = now() - interval '3 min', last_claim_at = now() - interval '3 min';
    SELECT to_char(max(vt) AT TIME ZONE 'UTC', 'HH24:MI:SS') FROM vtq.orders
";

#[tokio::test]
async fn jobs_of_a_lost_worker_are_held_until_their_leases_expire() {
    let site = Site::new().await;
    let until = site.sql(LOST_WORKER).await;

    for path in ["/", "/q/orders", "/workers", "/q/orders/1"] {
        let page = site.main_of(path).await;

        assert!(
            page.to_lowercase().contains("held by a lost worker") && page.contains(&until),
            "{path}: {page}"
        );
        assert!(!page.contains("id=\"running\"") && !page.contains("has been running"), "{path}: {page}");
    }
    let overview = site.main_of("/").await;
    assert!(
        !between(&overview, "<td><a class=\"m\" href=\"/q/orders\"", "</tr>").contains("healthy"),
        "{overview}"
    );
    assert!(site.main_of("/q/orders").await.contains("<h1>orders has 2 jobs held by a lost worker.</h1>"));
    assert!(site.main_of("/workers").await.contains("data-l=\"in flight\">2<"));

    for id in [1, 2] {
        site.press(&format!("/q/orders/{id}/cancel"), "").await;
    }
    assert!(site.main_of("/workers").await.contains("data-l=\"in flight\">0<"));
    assert!(site.main_of("/q/orders").await.contains("orders is healthy"));
}

#[tokio::test]
async fn queue_and_dead_letter_link_to_the_group_that_it_blocks() {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.set_queue('orders', '{"group_on_dead": "pause"}');
        SELECT vtq.send(queue, '1', group_key => 'tenant-7') FROM unnest('{orders,other}'::text[]) AS queue, generate_series(1, 4);
        SELECT vtq.dead_letter(queue, msg_id, read_ct, 'permanent_failure')
        FROM unnest('{orders,other}'::text[]) AS queue, vtq.read(queue)"#,
    )
    .await;
    let group = "href=\"/q/orders/messages?group_key=tenant-7\"";

    let (overview, queue, letter) =
        (site.main_of("/").await, site.main_of("/q/orders").await, site.main_of("/q/orders/1").await);

    assert!(overview.contains("1 group blocked by a dead letter"), "{overview}");
    assert!(queue.contains("<h1>orders has 1 group blocked by a dead letter."), "{queue}");
    let section = between(&queue, "id=\"blocked\"", "</section>");
    assert!(section.contains(group) && section.contains("href=\"/q/orders/1\""), "{section}");
    assert!(letter.contains(group) && letter.contains("3 messages are waiting"), "{letter}");
    assert!(!site.main_of("/q/other/1").await.contains("blocks"));

    let viewer = site.token("viewer", &[Scope::View], None).await;
    for path in ["/q/orders", "/q/orders/1"] {
        let page = site.call(request("GET", path, Some(&viewer)), "").await.text;
        assert!(page.contains(">a group</a>") && !page.contains("tenant-7"), "{path}: {page}");
    }
}
