//! An `Idempotency-Key` belongs to one request.

use serde_json::json;
use vtq::admin::Scope;
use vtq::{QueueOptions, Vtq};
use vtq_tests::TestDb;
use vtq_web::Page;

use crate::site::{Reply, Site, api, call};

async fn send(site: &Site, path: &str, key: &str, body: impl ToString) -> Reply {
    let request = api("POST", &format!("/queues/{path}"), Some(&site.admin));
    site.call(request.header("idempotency-key", key), body.to_string()).await
}

async fn payloads(site: &Site) -> String {
    site.sql("SELECT string_agg(message::text, ' ' ORDER BY msg_id) FROM vtq.orders").await
}

#[tokio::test]
async fn key_with_another_request_is_rejected_and_stores_nothing() {
    let site = Site::new().await;
    let bulk = |payloads: &[i32]| json!({"messages": Vec::from_iter(payloads.iter().map(|n| json!({"payload": n})))});
    send(&site, "orders/messages", "one", r#"{"payload": 1, "kind": "a"}"#).await.json(201);
    send(&site, "orders/messages/bulk", "many", bulk(&[3, 4])).await.json(201);

    for (path, key, body) in [
        ("orders/messages", "one", json!({"payload": 2, "kind": "a"})),
        ("orders/messages", "one", json!({"payload": 1, "kind": "b"})),
        ("orders/messages", "one", json!({"payload": 1, "kind": "a", "options": {"delay_seconds": 5}})),
        ("orders/messages/raw?kind=a", "one", json!(2)),
        ("orders/messages/bulk", "many", bulk(&[3])),
        ("orders/messages/bulk", "many", bulk(&[3, 4, 5])),
    ] {
        assert!(send(&site, path, key, body).await.problem(422, "idempotency_key_reused").contains(key));
    }

    send(&site, "orders/messages", "one", r#"{ "kind":"a","payload":1 }"#).await.json(200);
    send(&site, "orders/messages/raw?kind=a", "one", 1).await.json(200);
    send(&site, "orders/messages/bulk", "many", bulk(&[3, 4])).await.json(200);
    send(&site, "other/messages/raw", "one", 2).await.json(201);
    assert_eq!(payloads(&site).await, "1 3 4");
}

#[tokio::test]
async fn request_is_compared_after_its_message_is_deleted_and_its_queue_renamed() {
    let site = Site::new().await;
    site.sql(r#"SELECT vtq.set_queue('orders', '{"on_ack": "delete"}')"#).await;
    send(&site, "orders/messages/raw", "k", 1).await.json(201);
    site.post(&format!("/queues/orders/leases/{}/ack", site.lease().await), "").await.json(204);
    site.sql("SELECT vtq.rename_queue('orders', 'sales')").await;

    send(&site, "sales/messages/raw", "k", 2).await.problem(422, "idempotency_key_reused");
    send(&site, "sales/messages/raw", "k", 1).await.json(200);

    assert_eq!(
        site.sql("SELECT vtq.drop_queue('sales'); SELECT count(*) FROM vtq._idempotency_key").await,
        "0"
    );
}

#[tokio::test]
async fn key_is_free_after_a_rejection() {
    let site = Site::new().await;
    send(&site, "orders/messages", "k", r#"{"payload": 1, "options": {"priority": 9}}"#).await.json(400);

    send(&site, "orders/messages/raw", "k", 2).await.json(201);
}

#[tokio::test]
async fn repetition_gets_the_first_ids_however_the_messages_have_ended() {
    let site = Site::new().await;
    let bulk = json!({"messages": [{"payload": 1}, {"payload": 2}, {"payload": 3, "unique_key": "u"}, {"payload": 4}]});
    send(&site, "orders/messages/bulk", "k", &bulk).await.json(201);
    site.sql(
        r#"SELECT vtq.read('orders', qty => 2); SELECT vtq.ack_one('orders', 1, 1), vtq.dead_letter('orders', 2, 1);
        SELECT vtq.cancel('orders', 3), vtq.move_all('orders', 'other', '{"msg_id": [4]}')"#,
    )
    .await;

    let repeated = send(&site, "orders/messages/bulk", "k", &bulk).await.json(200);

    assert_eq!(
        repeated["messages"],
        json!([1, 2, 3, 4].map(|id| json!({"msg_id": id, "outcome": "skipped"})))
    );
    send(&site, "orders/messages", "new", json!({"payload": 5, "unique_key": "u"})).await.json(201);
    assert_eq!(payloads(&site).await, "5");
}

#[tokio::test]
async fn key_belongs_to_the_name_of_its_token() {
    let site = Site::new().await;
    send(&site, "orders/messages/raw", "k", 1).await.json(201);
    let send_with_new_secret = async || {
        site.vtq.revoke_token("shop").await.unwrap();
        let token = site.token("shop", &[Scope::Send], None).await;
        site.call(
            api("POST", "/queues/orders/messages/raw", Some(&token)).header("idempotency-key", "k"),
            "1",
        )
        .await
    };

    assert_eq!(send_with_new_secret().await.json(201)["msg_id"], 2);
    assert_eq!(send_with_new_secret().await.json(200)["msg_id"], 2);
}

#[tokio::test]
async fn request_that_the_previous_release_has_received_is_not_sent_again() {
    let site = Site::new().await;
    let requests = [
        ("orders/messages", "one", json!({"payload": 1})),
        ("orders/messages/bulk", "many", json!({"messages": [{"payload": 2}, {"payload": 3}]})),
    ];
    for (path, key, body) in &requests {
        send(&site, path, key, body).await.json(201);
    }
    site.sql(
        r#"CREATE TEMPORARY TABLE request AS TABLE vtq._idempotency_key; TRUNCATE vtq._idempotency_key, vtq.orders;
        SELECT vtq._enqueue_once(m.messages, '{"queue": "orders"}', r.digest) FROM request AS r JOIN (VALUES
            (1, '[{"payload": 1, "unique_key": "one"}]'::jsonb),
            (2, '[{"payload": 2, "unique_key": "{many}:0"}, {"payload": 3, "unique_key": "{many}:1"}]')
        ) AS m (length, messages) ON m.length = cardinality(r.msg_ids)"#,
    )
    .await;

    for (path, key, body) in &requests {
        send(&site, path, key, body).await.json(200);
    }

    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "3");
}

#[tokio::test]
async fn one_of_several_concurrent_requests_gets_the_key() {
    let site = Site::new().await;
    let sends = (1..=8).map(|n| {
        send(&site, "orders/messages/bulk", "k", json!({"messages": vec![json!({"payload": n}); n]}))
    });

    let statuses: Vec<_> =
        futures_util::future::join_all(sends).await.iter().map(|reply| reply.status).collect();

    assert_eq!(statuses.iter().filter(|status| **status == 422).count(), 7, "{statuses:?}");
    let winner = statuses.iter().position(|status| *status == 201).unwrap() + 1;
    assert_eq!(payloads(&site).await, vec![winner.to_string(); winner].join(" "));
}

#[tokio::test]
async fn key_stays_in_use_for_a_day_after_its_message_has_ended() {
    let site = Site::new().await;
    for key in ["ended", "queued", "unused"] {
        send(&site, "orders/messages/raw", key, 1).await.json(201);
    }
    let pass = async |time: &str| {
        let sql = format!("UPDATE vtq._idempotency_key SET check_at = check_at - '{time}'::interval");
        site.sql(&sql).await
    };
    site.sql("SELECT vtq.cancel('orders', 1), vtq.cancel('orders', 3)").await;
    for time in ["30 days", "23 hours"] {
        pass(time).await;
        site.queue.maintain().await.unwrap();
        send(&site, "orders/messages/raw", "ended", 1).await.json(200);
    }

    pass("1 hour").await;

    send(&site, "orders/messages/raw", "ended", 2).await.json(201);
    send(&site, "orders/messages/raw", "queued", 1).await.json(200);
    assert_eq!(site.sql("SELECT count(*) FROM vtq._idempotency_key").await, "2");
}

#[tokio::test]
async fn requests_are_compared_on_every_shard_by_a_limited_role() {
    let dbs = [TestDb::new().await, TestDb::new().await];
    let role = format!("{}_api", dbs[0].name());
    let connect = |options: &str| {
        let shard = |db: &TestDb| {
            vtq::ConnectOptions::from_url(&format!("{}{options}", db.url())).unwrap().lazy().unwrap()
        };
        Vtq::sharded(dbs.iter().map(shard)).unwrap()
    };
    let owner = connect("");
    owner.queue("orders").unwrap().create(&QueueOptions::new()).await.unwrap();
    owner.join_shards().await.unwrap();
    dbs[0].client().await.batch_execute(&format!("CREATE ROLE {role}")).await.unwrap();
    for db in &dbs {
        let grants =
            format!("SELECT vtq.grant('orders', '{role}', p) FROM unnest('{{serve,send}}'::text[]) AS p");
        db.client().await.batch_execute(&grants).await.unwrap();
    }
    let token = owner.create_token("app", &[Scope::Send], None).await.unwrap();
    let router = Page::new(&connect(&format!("?options=-c%20role%3D{role}"))).router();

    for key in 0..8 {
        for (body, status) in [("1", 201), ("1", 200), ("2", 422)] {
            let request =
                api("POST", "/queues/orders/messages/raw", Some(&token)).header("idempotency-key", key);

            call(router.clone(), request.body(body.into()).unwrap()).await.json(status);
        }
    }
}
