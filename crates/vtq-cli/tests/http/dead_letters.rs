//! Listing, retrying and purging dead letters.

use serde_json::json;

use crate::site::Site;

const DEAD: &str = "/queues/orders/dead-letters";

/// Dead letters 1 to 6. The even ones have the class `Even`.
async fn site() -> Site {
    let site = Site::new().await;
    for id in 1..=6 {
        site.dead_letter("x", ["Even", "Odd"][id % 2], &format!("error {id}")).await;
    }
    site
}

#[tokio::test]
async fn cursor_visits_each_match_once() {
    let site = site().await;
    let (mut pages, mut cursor) = (Vec::new(), Some(String::new()));

    while let Some(parameter) = cursor {
        let page = site.get(&format!("{DEAD}?error_class=Even&limit=2{parameter}")).await.json(200);
        let ids = page["dead_letters"].as_array().unwrap().iter().map(|one| one["msg_id"].as_i64().unwrap());
        pages.push(ids.collect::<Vec<_>>());
        cursor = page["next_cursor"].as_str().map(|next| format!("&cursor={next}"));
    }

    assert_eq!(pages, [vec![6, 4], vec![2]]);
    assert_eq!(
        site.get(&format!("{DEAD}?error_contains=ROR%203")).await.json(200)["dead_letters"][0]["msg_id"],
        3
    );
    for query in ["cursor=x", "limit=0", "limit=1001", "eror_class=Even"] {
        site.get(&format!("{DEAD}?{query}")).await.problem(400, "invalid_request");
    }
}

#[tokio::test]
async fn retry_respects_the_filter_and_the_limit() {
    let site = site().await;

    let retried =
        site.post(&format!("{DEAD}/retry"), json!({"filter": {"error_class": "Odd"}, "limit": 2})).await;

    assert_eq!(retried.json(200), json!({"msg_ids": [1, 3], "skipped": 0}));
    assert_eq!(
        site.post(&format!("{DEAD}/retry"), json!({"msg_ids": [3, 4]})).await.json(200)["msg_ids"],
        json!([4])
    );
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "3");
}

#[tokio::test]
async fn purge_needs_confirmation_and_a_valid_selection() {
    let site = site().await;
    let purge = format!("{DEAD}/purge");

    for body in [
        json!({}),
        json!({"confirm": "other"}),
        json!({"confirm": "orders", "msg_ids": []}),
        json!({"confirm": "orders", "filter": {"eror_class": "Odd"}}),
    ] {
        site.post(&purge, body).await.problem(400, "invalid_request");
    }
    let purged = site.post(&purge, json!({"confirm": "orders", "filter": {"error_class": "Odd"}})).await;

    assert_eq!(purged.json(200), json!({"purged": 3}));
    assert_eq!(site.sql("SELECT array_agg(msg_id ORDER BY msg_id) FROM vtq.orders_dlq").await, "{2,4,6}");
}

#[tokio::test]
async fn misspelled_reason_is_rejected() {
    let site = Site::new().await;
    let (path, filter) = ("/queues/orders/dead-letters", json!({"reason": "permanent"}));

    for reply in [
        site.get(&format!("{path}?reason=permanent")).await,
        site.post(&format!("{path}/retry"), json!({"filter": filter})).await,
        site.post(&format!("{path}/purge"), json!({"filter": filter, "confirm": "orders"})).await,
    ] {
        assert!(reply.problem(400, "invalid_request").contains("permanent_failure"));
    }
}
