//! A paced redrive covers all shards with one trial, one rate and one limit.

use std::time::Duration;

use vtq::ErrorKind;
use vtq::admin::{RedriveFilter, RedrivePace, RedrivePlan, RedriveState, RedriveStatus};

use super::Shards;

/// Two shards with two and five dead letters.
async fn with_dead_letters() -> Shards {
    let shards = Shards::joined(2).await;
    for (shard, number) in [(0, 2), (1, 5)] {
        shards.sql(shard, &format!("SELECT vtq.send('q', '1') FROM generate_series(1, {number})")).await;
        shards.kill_all(shard).await;
    }
    shards
}

/// Advances the redrive until it is no longer in progress, and completes its messages.
async fn run(shards: &Shards) -> RedriveStatus {
    for _ in 0..50 {
        let status = shards.queue.redrive_step().await.unwrap().unwrap();
        if !status.is_in_progress() {
            return status;
        }
        for shard in 0..2 {
            shards.sql(shard, "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 9)").await;
        }
    }
    panic!("the redrive does not end");
}

#[tokio::test]
async fn trial_and_limit_are_divided_among_the_shards() {
    let shards = with_dead_letters().await;
    let (queue, all) = (&shards.queue, RedriveFilter::new());

    assert_eq!(queue.redrive_start(&all, &RedrivePlan::new().trial(3).max_messages(6)).await.unwrap(), 6);

    let tried = run(&shards).await;
    assert_eq!((tried.state, tried.trial_ids.len(), tried.done), (RedriveState::Tried, 3, 3));
    assert!(queue.redrive_continue(RedrivePace::new(), Duration::ZERO).await.unwrap());
    let finished = run(&shards).await;
    assert_eq!((finished.state, finished.sent), (RedriveState::Finished, 6));
    assert_eq!(queue.dlq_count(&all).await.unwrap(), 1);
    assert_eq!(queue.acts().await.unwrap().len(), 1);
}

#[tokio::test]
async fn shards_take_turns_and_stop_together() {
    let shards = with_dead_letters().await;
    let (queue, all) = (&shards.queue, RedriveFilter::new());
    let slow = RedrivePlan::new().pace(RedrivePace::new().rate(1, Duration::from_secs(3600)));
    queue.redrive_start(&all, &slow).await.unwrap();

    for _ in 0..3 {
        assert_eq!(queue.redrive_step().await.unwrap().unwrap().sent, 1);
    }

    shards.sql(0, "UPDATE vtq._paced_redrive SET stepped_at = now() + interval '1 h'").await;
    assert_eq!(queue.redrive_start(&all, &slow).await.unwrap_err().kind(), ErrorKind::Refused);
    assert!(queue.redrive_stop().await.unwrap());
    assert_eq!(shards.vtq.redrives().await.unwrap()[0].state, RedriveState::Stopped);
    assert_eq!(queue.redrive_start(&all, &slow).await.unwrap(), 6);
}
