//! Where messages go, which ids they get, and what is refused.

use std::collections::BTreeSet;

use vtq::admin::Exact;
use vtq::{ErrorKind, OnConflict, SendOptions, SendOutcome};
use vtq_tests::wait_until;

use super::{LIMIT, Shards, handle, message};

#[tokio::test]
async fn messages_without_a_key_reach_every_shard_and_are_counted_once() {
    let shards = Shards::joined(3).await;
    let mut ids = BTreeSet::new();

    wait_until(LIMIT, "the first id of each shard", async || {
        ids.insert(shards.queue.send(&1).await.unwrap());
        (0..3).all(|shard| ids.contains(&((shard << 45) + 1)))
    })
    .await;

    let (metrics, sent) = (shards.queue.metrics(Exact::Yes).await.unwrap(), Some(ids.len() as u64));
    assert_eq!((metrics.ready, metrics.sent_total, metrics.error), (sent, sent, None));
}

#[tokio::test]
async fn keys_hash_evenly_and_move_only_to_new_shards() {
    let shards = Shards::unjoined(1).await;
    let keys = "FROM generate_series(1, 5000) AS n, vtq.shard_of(n::text, 4) AS old, vtq.shard_of(n::text, 5) AS new";

    let is_even = format!(
        "SELECT bool_and(ct BETWEEN 900 AND 1100) FROM (SELECT count(*) AS ct {keys} GROUP BY new) AS c"
    );
    assert_eq!(shards.sql(0, &is_even).await, "t");
    assert_eq!(shards.sql(0, &format!("SELECT bool_and(new IN (old, 4)) {keys}")).await, "t");
    // The library's own test has the same keys.
    let known = "SELECT array_agg(vtq.shard_of(k, 256)) FROM unnest(ARRAY['ann', '{ann}7', '{}ann', '{ann', 'Zoë']) AS k";
    assert_eq!(shards.sql(0, known).await, "{84,84,76,209,41}");
}

#[tokio::test]
async fn send_each_routes_every_key_to_its_shard_and_returns_results_in_order() {
    let shards = Shards::unjoined(3).await;
    for n in 0..10 {
        shards.send_unique(&n.to_string()).await;
    }
    assert!(shards.vtq.join_shards().await.unwrap() > 0);
    let messages = (0..40).map(|n| message().unique_key(n.to_string())).chain([message()]).map(Ok).collect();

    let (queue, options) = (shards.queue.clone(), SendOptions::new().on_conflict(OnConflict::Skip));
    let answers =
        tokio::spawn(async move { queue.send_each(messages, &options).await }).await.unwrap().unwrap();

    let reports: Vec<_> = answers.into_iter().map(Result::unwrap).collect();
    for (n, report) in reports[..40].iter().enumerate() {
        assert_eq!(report.outcome, if n < 10 { SendOutcome::Skipped } else { SendOutcome::Sent });
        assert_eq!(shards.send_unique(&n.to_string()).await, report.id);
    }
    assert_eq!(reports[..40].iter().map(|report| report.id >> 45).collect::<BTreeSet<_>>().len(), 3);
    assert_eq!(shards.queue.metrics(Exact::Yes).await.unwrap().ready, Some(41));
}

#[tokio::test]
async fn keys_of_one_message_or_batch_need_one_tag() {
    let (shards, options) = (Shards::joined(2).await, SendOptions::new());
    let both = |unique| message().group_key("ann").unique_key(unique);

    let error = shards.queue.send_with(&both("7"), &options).await.unwrap_err();
    assert!(error.to_string().starts_with(r#"keys "7" and "ann" of one message"#), "{error}");
    let error =
        shards.queue.send_batch(&[both("{ann}7"), message().group_key("bob")], &options).await.unwrap_err();
    assert_eq!((error.kind(), error.index()), (ErrorKind::InvalidArgument, Some(1)));

    shards.queue.send_batch(&[message(), both("{ann}7"), both("{ann}8")], &options).await.unwrap();
    assert_eq!(shards.queue.metrics(Exact::Yes).await.unwrap().sent_total, Some(3));
}

#[tokio::test]
async fn shard_rejects_foreign_keys_foreign_dead_letters_and_queue_wide_limits() {
    let shards = Shards::joined(2).await;
    let key = shards.key_of_last("k").await;
    shards.sql(1, "SELECT vtq.send('q', '1')").await;
    shards.kill_all(1).await;
    let letter = shards.sql(1, "SELECT letter FROM vtq.dlq_export('q')").await;

    for kind in ["unique_key", "group_key", "exclusive_key"] {
        let error =
            shards.answer(0, &format!("SELECT vtq.send('q', '1', {kind} => '{key}')")).await.unwrap_err();
        assert_eq!(error, format!("VT008 key \"{key}\" belongs to shard 1, and this is shard 0"));
    }
    let error =
        shards.answer(0, &format!("SELECT vtq.dlq_import('q', ARRAY['{letter}'::jsonb])")).await.unwrap_err();
    assert_eq!(error, "VT008 letter 1 has an ID of shard 1, and this is shard 0");
    for change in [
        r#"set_queue('q', '{"max_in_flight": 1}')"#,
        r#"set_defaults('{"rate": {"limit": 1, "interval": 1}}')"#,
    ] {
        let error = shards.answer(0, &format!("SELECT vtq.{change}")).await.unwrap_err();
        assert!(error.contains("cannot be enforced across shards"), "{error}");
    }
}

#[tokio::test]
async fn ids_stay_in_the_shards_range_when_a_queue_is_created_restarted_or_rebuilt() {
    let shards = Shards::joined(2).await;
    let next = async || shards.sql(1, "SELECT vtq.send('q', '1') - (1::bigint << 45)").await;
    assert_eq!(shards.sql(1, "SELECT vtq.create_queue('new'); SELECT vtq.send('new', '1') >> 45").await, "1");
    assert_eq!(next().await, "1");
    shards.kill_all(1).await;

    for harm in ["TRUNCATE vtq.q RESTART IDENTITY", "DROP TABLE vtq.q"] {
        shards.sql(1, harm).await;
        shards.vtq.migrate().await.unwrap();
        assert_eq!(next().await, "2", "{harm}");
    }
}

#[tokio::test]
async fn every_shard_sends_notices_for_its_dead_letters() {
    let shards = Shards::unjoined(2).await;
    shards.sql(0, r#"SELECT vtq.create_queue('told'), vtq.set_queue('q', '{"on_dead": {"queue": "told", "every": "1 h"}}')"#).await;
    shards.vtq.join_shards().await.unwrap();

    for shard in 0..2 {
        shards.sql(shard, "SELECT vtq.send_batch('q', '{1,2}')").await;
        shards.kill_all(shard).await;
        assert_eq!(shards.sql(shard, "SELECT count(*) FROM vtq.told").await, "1");
    }
    assert_eq!(shards.vtq.join_shards().await.unwrap(), 0);
}

#[tokio::test]
async fn incomplete_misordered_or_mixed_shard_list_is_rejected() {
    let (ours, theirs, none) = (Shards::joined(2).await, Shards::joined(2).await, Shards::unjoined(1).await);
    let [first, second] = [&ours.dbs[0], &ours.dbs[1]];

    for (list, says) in [
        (vec![first], "is one of 2 shards, but the list has 1"),
        (vec![second, first], "is shard 1: list the shards in order"),
        (vec![first, &theirs.dbs[1]], "belongs to a different set of shards"),
        (vec![first, &none.dbs[0]], "is not the one that joined the other shards"),
    ] {
        let error = handle(list).queue("q").unwrap().pause(None, None).await.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidConfig && error.to_string().contains(says), "{error}");
    }
    assert!(!ours.queue.metrics(Exact::No).await.unwrap().is_paused);
}

#[tokio::test]
async fn ordinary_grants_are_enough_on_a_shard() {
    let shards = Shards::joined(2).await;
    let (role, key) = (shards.dbs[1].name(), shards.key_of_last("k").await);

    // Roles belong to the whole server, so nothing of this is committed.
    let sent = format!(
        "BEGIN; CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'send_unique'); SET ROLE {role};
         SELECT vtq.send('q', '1', unique_key => '{key}') >> 45"
    );
    assert_eq!(shards.sql(1, &sent).await, "1");
}

#[tokio::test]
async fn a_key_is_looked_up_and_rescheduled_only_on_its_shard() {
    let shards = Shards::joined(2).await;
    let key = shards.key_of_last("k").await;
    shards.send_unique(&key).await;
    let id = Some((1 << 45) + 1);

    assert_eq!(shards.queue.lookup_by_key(&key).await.unwrap(), id);
    assert_eq!(shards.queue.reschedule_by_key(&key, LIMIT).await.unwrap().1, id);
    for call in [format!("lookup_by_key('q', '{key}')"), format!("reschedule_by_key('q', '{key}', '1 h')")] {
        let error = shards.answer(0, &format!("SELECT vtq.{call}")).await.unwrap_err();
        assert!(error.starts_with("VT008"), "{error}");
    }
}
