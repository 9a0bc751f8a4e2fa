//! The health of a queue that has several shards.

use vtq::ErrorKind;
use vtq::admin::HealthState;

use super::Shards;

#[tokio::test]
async fn the_worst_shard_decides_and_a_partial_pause_is_shown_as_partial() {
    let shards = Shards::joined(2).await;
    let health = async || {
        let health = shards.queue.health().await.unwrap();
        assert_eq!(shards.vtq.health_all().await.unwrap()[0].state, health.state);
        health
    };
    assert_eq!(health().await.state, HealthState::Healthy);

    shards.sql(0, "SELECT vtq.pause('q')").await;
    let partial = health().await;
    assert_eq!((&*partial.label(), partial.needs_attention()), ("partially paused", true));
    assert_eq!(partial.detail.as_deref(), Some("paused on shard 0 only"));

    shards.sql(1, "SELECT vtq.send('q', '1')").await;
    let unserved = health().await;
    assert_eq!((unserved.state, unserved.is_partially_paused), (HealthState::NoWorker, true));
    assert!(unserved.detail.unwrap().starts_with("shard 1: 1 message ready"));

    shards.sql(1, "SELECT vtq.pause('q')").await;
    let paused = health().await;
    assert_eq!((&*paused.label(), paused.needs_attention()), ("paused", false));

    shards.sql(1, "SELECT vtq.drop_queue('q')").await;
    let missing = health().await;
    assert_eq!((missing.state, missing.workers), (HealthState::Unreadable, None));
    assert_eq!(missing.detail.as_deref(), Some("shard 1: the queue is missing"));

    shards.sql(0, "SELECT vtq.drop_queue('q')").await;
    assert_eq!(shards.queue.health().await.unwrap_err().kind(), ErrorKind::QueueNotFound);
}
