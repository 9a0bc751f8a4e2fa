//! Shards are added, and no key is ever in two places.

use std::cell::Cell;

use futures_util::future::join_all;
use vtq::SendOptions;
use vtq::admin::Exact;
use vtq_tests::wait_until;

use super::{LIMIT, Shards, handle, message};

#[tokio::test]
async fn keys_in_use_stay_until_a_later_join_finds_them_unused() {
    let shards = Shards::unjoined(2).await;
    let mut keys = Vec::new();
    for (name, then) in [
        ("dead", "SELECT vtq.dead_letter('q', msg_id, read_ct, 'permanent_failure') FROM vtq.read('q')"),
        ("taken", "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')"),
        ("cancelled", "SELECT vtq.cancel_all('q', '{}', act => 0)"),
        ("live", ""),
    ] {
        let key = shards.key_of_last(name).await;
        shards
            .sql(0, &format!("SELECT vtq.send('q', '1', unique_key => '{key}', unique_for => '1 h'); {then}"))
            .await;
        keys.push(key);
    }

    assert_eq!(shards.vtq.join_shards().await.unwrap(), 4);
    for key in &keys {
        assert_eq!(shards.send_unique(key).await >> 45, 0, "{key}");
        assert_eq!(
            shards.vtq.shard_for(Some(key)).await.unwrap().redacted(),
            shards.vtq.shards()[0].redacted()
        );
    }

    shards.sql(0, "TRUNCATE vtq.q, vtq.q_dlq, vtq._taken, vtq._q_removed").await;
    assert_eq!(shards.vtq.join_shards().await.unwrap(), 0);
    for key in &keys {
        assert_eq!(shards.send_unique(key).await >> 45, 1, "{key}");
    }
}

#[tokio::test]
async fn senders_keep_working_while_shards_are_added_one_by_one() {
    let shards = Shards::unjoined(4).await;
    let (is_over, sent) = (Cell::new(false), Cell::new(0));
    let send = async |_| {
        let (queue, mut ids) = (handle(&shards.dbs).queue("q").unwrap(), Vec::new());
        while !is_over.get() {
            ids.push(
                queue
                    .send_with(&message().unique_key(ids.len().to_string()), &SendOptions::new())
                    .await
                    .unwrap(),
            );
            sent.set(sent.get().max(ids.len()));
        }
        ids
    };
    let grow = async {
        for count in 2..=4 {
            handle(&shards.dbs[..count]).join_shards().await.unwrap();
            let before = sent.get();
            wait_until(LIMIT, "more keys", async || sent.get() > before + 60).await;
        }
        is_over.set(true);
    };

    let (all, ()) = tokio::join!(join_all((0..3).map(send)), grow);

    for n in 0..sent.get() {
        let id = shards.send_unique(&n.to_string()).await;
        assert!(all.iter().filter_map(|ids| ids.get(n)).all(|other| *other == id), "key {n}");
    }
    assert_eq!(shards.queue.metrics(Exact::Yes).await.unwrap().ready, Some(sent.get() as u64));
    assert_ne!(shards.sql(3, "SELECT count(*) FROM vtq.q").await, "0");
}

#[tokio::test]
async fn join_waits_for_a_key_that_is_not_committed_yet() {
    for joined in [1, 2] {
        let shards = Shards::unjoined(joined + 1).await;
        let key = shards.key_of_last("k").await;
        if joined > 1 {
            handle(&shards.dbs[..joined]).join_shards().await.unwrap();
        }
        let home: usize = shards.sql(0, &format!("SELECT vtq.shard_of('{key}')")).await.parse().unwrap();
        let sender = shards.dbs[home].client().await;
        sender
            .batch_execute(&format!("BEGIN; SELECT vtq.send('q', '1', unique_key => '{key}')"))
            .await
            .unwrap();
        let commit = async {
            let waits =
                "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
            wait_until(LIMIT, "the join waits", async || sender.execute(waits, &[]).await.unwrap() > 0).await;
            sender.batch_execute("COMMIT").await.unwrap();
        };

        let (pinned, ()) = tokio::join!(shards.vtq.join_shards(), commit);

        assert_eq!(pinned.unwrap(), 1);
        assert_eq!(shards.send_unique(&key).await, ((home as i64) << 45) + 1);
    }
}

#[tokio::test]
async fn snapshot_from_before_a_join_cannot_send_a_key_that_has_moved() {
    let shards = Shards::unjoined(2).await;
    let key = shards.key_of_last("k").await;
    let id = shards.send_unique(&key).await;
    shards.vtq.join_shards().await.unwrap();
    shards.queue.cancel(id).await.unwrap();
    let sender = shards.dbs[0].client().await;
    sender.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();

    assert_eq!(shards.vtq.join_shards().await.unwrap(), 0);

    let error =
        sender.batch_execute(&format!("SELECT vtq.send('q', '1', group_key => '{key}')")).await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "40001");
}

#[tokio::test]
async fn key_belongs_to_no_shard_until_an_interrupted_join_is_repeated() {
    let shards = Shards::unjoined(2).await;
    let key = shards.key_of_last("k").await;
    shards.sql(1, "DROP FUNCTION vtq._open_shard").await;
    shards.vtq.join_shards().await.unwrap_err();

    for shard in 0..2 {
        let error = shards
            .answer(shard, &format!("SELECT vtq.send('q', '1', unique_key => '{key}')"))
            .await
            .unwrap_err();
        assert!(error.starts_with("VT008"), "{error}");
    }
    // The old handle would learn of the second shard only when it asks the first one again.
    let found = handle(&shards.dbs).doctor(&[]).await.unwrap();
    assert!(found.iter().any(|one| one.remedy.as_deref() == Some("vtq shards join")), "{found:?}");
    assert!(found.iter().any(|one| one.code == "shard.not_joined"), "{found:?}");

    shards.vtq.migrate().await.unwrap();
    let (id, joined) = tokio::join!(shards.send_unique(&key), shards.vtq.join_shards());
    assert_eq!((id >> 45, joined.unwrap()), (1, 0));
    let found = handle(&shards.dbs).doctor(&[]).await.unwrap();
    assert!(found.iter().all(|one| one.code != "shard.not_joined"), "{found:?}");
}

#[tokio::test]
async fn new_shard_gets_the_queues_with_their_options_and_pauses() {
    let shards = Shards::unjoined(2).await;
    shards.sql(0, r#"SELECT vtq.set_defaults('{"timeout": 7}'), vtq.pause('q', 'why')"#).await;
    shards.sql(0, "SELECT vtq.create_queue('q' || n) FROM generate_series(1, 11) AS n").await;

    shards.vtq.join_shards().await.unwrap();

    let queues = "SELECT array_agg((queue, options, timeout, pause_reason) ORDER BY queue) FROM vtq._queue";
    assert_eq!(shards.sql(1, queues).await, shards.sql(0, queues).await);
}

#[tokio::test]
async fn join_is_rejected_if_it_would_break_a_guarantee() {
    let shards = Shards::unjoined(2).await;
    let twice = handle([&shards.dbs[0], &shards.dbs[1], &shards.dbs[1]]).join_shards().await.unwrap_err();
    assert_eq!(twice.to_string(), "shards 1 and 2 are the same database");

    for (shard, obstacle, says) in [
        (1, "vtq.send('x', '1')", "only the first database may have been in use"),
        (0, r#"vtq.set_queue('x', '{"max_in_flight": 1}')"#, "cannot be enforced across shards"),
        (0, "vtq.send('x', '1', unique_key => 'a', group_key => 'b')", "give them the same tag"),
    ] {
        shards.sql(shard, &format!("SELECT vtq.create_queue('x'); SELECT {obstacle}")).await;
        let error = shards.vtq.join_shards().await.unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
        shards.sql(shard, "SELECT vtq.drop_queue('x')").await;
    }
    assert_eq!(shards.sql(0, "SELECT count(*) FROM vtq.shard()").await, "0");
    assert_eq!(shards.sql(1, "SELECT count(*) FROM vtq._queue").await, "0");
}
