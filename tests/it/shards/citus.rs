//! The hooks for the Citus front end, without Citus. `tests/citus` tests the front end itself.

use super::Shards;

#[tokio::test]
async fn only_a_front_end_of_the_owner_is_called() {
    let shards = Shards::joined(2).await;
    let send = format!("SELECT vtq.send('q', '1', group_key => '{}')", shards.key_of_last("k").await);
    // This role exists on every server, and is not a member of vtq's owner.
    let foreign = "CREATE SCHEMA vtq_citus AUTHORIZATION pg_monitor; CREATE TABLE vtq_citus.node ()";
    shards.sql(0, foreign).await;

    assert!(shards.answer(0, &send).await.unwrap_err().starts_with("VT008"));
    assert_eq!(shards.sql(0, "SELECT vtq.cancel('q', 1)").await, "f");

    shards.sql(0, "ALTER SCHEMA vtq_citus OWNER TO CURRENT_USER").await;
    let error = shards.answer(0, &send).await.unwrap_err();
    assert!(error.starts_with("42883 function vtq_citus.send("), "{error}");
}

#[tokio::test]
async fn signal_by_the_key_of_another_shard_is_rejected() {
    let shards = Shards::joined(2).await;
    let key = shards.key_of_last("k").await;
    shards.send_unique(&key).await;
    let signal = format!("SELECT outcome FROM vtq.signal_by_key('q', '{key}', 'go')");

    let error = shards.answer(0, &signal).await.unwrap_err();

    assert!(error.starts_with("VT008") && error.contains("belongs to shard 1"), "{error}");
    assert_eq!(shards.sql(1, &signal).await, "stored");
}
