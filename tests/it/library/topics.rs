//! Publish and subscribe through the library.

use serde_json::json;
use vtq::topic::Subscription;
use vtq::{Created, ErrorKind, Outgoing, ReadOptions, SendOptions, Vtq};
use vtq_tests::TestDb;

#[tokio::test]
async fn a_published_message_is_delivered_when_its_transaction_commits() {
    let db = TestDb::with_queue().await;
    let (vtq, mut client) = (Vtq::connect(db.url()).await.unwrap(), db.client().await);
    let subscription = Subscription::new("q", "order.*").kind("mail").max_attempts(2).timeout(None);
    assert_eq!(vtq.subscribe(&subscription).await.unwrap(), Created::New);
    assert_eq!(vtq.subscribe(&subscription).await.unwrap(), Created::Existing);
    let listed = vtq.subscriptions(Some("order.paid")).await.unwrap();
    assert_eq!((listed[0].max_attempts, &listed[0].policy), (Some(2), &Some(json!({"timeout": null}))));
    let queue = vtq.queue("q").unwrap();

    let tx = client.transaction().await.unwrap();
    let copies = vtq.on(&tx).publish("order.paid", &7).await.unwrap();
    assert!(queue.peek(1).await.unwrap().is_empty());
    tx.commit().await.unwrap();

    let message = queue.read(&ReadOptions::new()).await.unwrap().remove(0);
    assert_eq!((copies.len(), copies[0].queue.as_str(), copies[0].id), (1, "q", message.id()));
    assert_eq!((message.topic().as_deref(), message.kind().as_deref()), (Some("order.paid"), Some("mail")));
    assert!(vtq.unsubscribe(&subscription).await.unwrap());
    assert_eq!(vtq.publish("order.paid", &8).await.unwrap(), []);
}

#[tokio::test]
async fn options_that_a_publisher_cannot_set_are_rejected() {
    let db = TestDb::with_queue().await;
    let (vtq, message) = (Vtq::connect(db.url()).await.unwrap(), Outgoing::new(&1).unwrap());

    for (options, name) in [
        (SendOptions::new().priority(0), "priority"),
        (SendOptions::new().unique_key("k").on_conflict(vtq::OnConflict::Replace), "on_conflict"),
        (SendOptions::new().timeout(None), "timeout"),
    ] {
        let error = vtq.publish_with("a", &message, &options).await.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidArgument && error.to_string().contains(name), "{error}");
    }
}
