//! Backups and standby readers while a queue is maintained.

use std::path::PathBuf;

use tokio::process::Command;
use tokio_postgres::Client;
use tokio_postgres::types::FromSqlOwned;
use vtq_dev::Cluster;
use vtq_tests::{connect, install, own_cluster, wait_until};

use crate::harness::RECOVERY;

/// The number of delayed messages, which stay in the queue throughout.
const WAITING: usize = 10;
/// The number of backups from each server.
const BACKUPS: usize = 3;

/// About 18 MB of messages pass through the queue, which is enough for a compaction.
const TRAFFIC: &str = "
    SELECT count(*) FROM vtq.send_batch('q', array_fill(to_jsonb(repeat('x', 1900)), '{4400}'));
    SELECT count(*) FROM vtq.read('q', qty => 4400) AS r, vtq.ack_one('q', r.msg_id, r.read_ct)";

/// An archive partition that is past its retention.
const EXPIRED: &str = r#"
    CREATE TABLE vtq."_q.20200101" PARTITION OF vtq.q_archive FOR VALUES FROM ('2020-01-01 00:00+00') TO ('2020-01-02 00:00+00')"#;

async fn value<T: FromSqlOwned>(client: &Client, sql: &str) -> T {
    client.query_one(sql, &[]).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}")).get(0)
}

/// A primary with a queue, and a standby that cancels a conflicting reader after `delay`.
async fn primary_and_standby(delay: &str) -> (Cluster, Cluster) {
    let mut primary = own_cluster(|builder| {
        builder
            .setting("hot_standby_feedback", "on")
            .setting("wal_receiver_status_interval", "1s")
            .setting("max_standby_streaming_delay", delay)
    });
    // pg_dump locks tables in the order of their creation.
    connect(&primary.url()).await.batch_execute("CREATE TABLE customers ()").await.unwrap();
    install(&primary.url()).await;
    let setup = format!(
        r#"SELECT vtq.create_queue('q', '{{"on_ack": "delete"}}'); {EXPIRED};
        SELECT vtq.send('q', jsonb_build_object('waiting', n), delay => '1 day') FROM generate_series(1, {WAITING}) AS n"#
    );
    connect(&primary.url()).await.batch_execute(&setup).await.unwrap();
    let standby = primary.standby().unwrap();
    let client = connect(&primary.url()).await;
    let has_feedback = "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE backend_xmin IS NOT NULL)";
    wait_until(RECOVERY, "the standby's feedback", async || value(&client, has_feedback).await).await;
    (primary, standby)
}

async fn until_replayed(primary: &Client, standby: &Cluster) {
    let position: String = value(primary, "SELECT pg_current_wal_lsn()::text").await;
    let observer = connect(&standby.url()).await;
    let is_replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{position}'");
    wait_until(RECOVERY, "the standby to replay", async || value(&observer, &is_replayed).await).await;
}

/// Waits until the standby reports that it has no snapshot from before this call.
async fn until_feedback_is_current(primary: &Client) {
    let marker: String = value(primary, "SELECT pg_current_xact_id()::xid::text").await;
    let has_passed = format!("SELECT age(backend_xmin) < age('{marker}'::xid) FROM pg_stat_replication");
    wait_until(RECOVERY, "the standby's feedback", async || value(primary, &has_passed).await).await;
}

/// Runs the server's own `pg_dump`, and returns the number of waiting messages in the dump, or the error output.
async fn back_up(cluster: &Cluster) -> Result<usize, String> {
    let client = connect(&cluster.url()).await;
    let folder: String = value(&client, "SELECT setting FROM pg_config WHERE name = 'BINDIR'").await;
    let output = Command::new(PathBuf::from(folder).join("pg_dump")).arg(cluster.url()).output().await;
    let output = output.expect("pg_dump, next to the server's programs");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(String::from_utf8_lossy(&output.stdout).matches(r#"{"waiting": "#).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_backup_from_a_primary_or_a_standby_has_the_live_messages() {
    let (primary, standby) = primary_and_standby("30s").await;
    let client = connect(&primary.url()).await;
    client.batch_execute(r#"DROP TABLE vtq."_q.20200101""#).await.unwrap();
    let (blocker, observer) = (connect(&primary.url()).await, connect(&standby.url()).await);
    // Compaction waits 10 s between two runs. Without the wait, every backup can meet one.
    let maintain = "UPDATE vtq._queue SET compacted_at = NULL; SELECT vtq.maintain('q')";
    let is_waiting =
        "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'customers'::regclass AND NOT granted)";

    for round in 0..BACKUPS {
        // This lock is replayed too. It stops both dumps after they take their snapshots and before they lock the queue.
        blocker.batch_execute("BEGIN; LOCK TABLE customers").await.unwrap();
        client.batch_execute(TRAFFIC).await.unwrap();
        until_replayed(&client, &standby).await;
        let load = async {
            for server in [&client, &observer] {
                wait_until(RECOVERY, "pg_dump to take its snapshot", async || {
                    value(server, is_waiting).await
                })
                .await;
            }
            client.batch_execute(maintain).await.unwrap();
            blocker.batch_execute("COMMIT").await.unwrap();
            client.batch_execute(TRAFFIC).await.unwrap();
            client.batch_execute(maintain).await.unwrap();
        };

        let ((), from_primary, from_standby) = tokio::join!(load, back_up(&primary), back_up(&standby));

        assert_eq!((from_primary, from_standby), (Ok(WAITING), Ok(WAITING)), "round {round}");
    }

    client.batch_execute(r#"SELECT vtq.set_queue('q', '{"compaction": true}')"#).await.unwrap();
    let compacts = "SELECT vtq.maintain('q') ->> 'compaction' = 'done'";
    wait_until(RECOVERY, "proof that this load triggers compaction", async || value(&client, compacts).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn maintenance_and_vacuum_do_not_cancel_a_reader_on_a_standby() {
    let (primary, standby) = primary_and_standby("0").await;
    let (client, reader) = (connect(&primary.url()).await, connect(&standby.url()).await);
    client.batch_execute(TRAFFIC).await.unwrap();
    // The reader starts after the traffic, so vacuum may empty the end of the table.
    until_feedback_is_current(&client).await;
    reader
        .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM vtq.q, vtq.q_archive")
        .await
        .unwrap();

    client.batch_execute("VACUUM (INDEX_CLEANUP ON) vtq.q").await.unwrap();
    for _ in 0..3 {
        client.batch_execute("SELECT vtq.maintain('q')").await.unwrap();
    }
    until_replayed(&client, &standby).await;

    assert_eq!(value::<i64>(&reader, "SELECT count(*) FROM vtq.q").await, WAITING as i64);
    reader.batch_execute("COMMIT").await.unwrap();
    let drops = "SELECT vtq.maintain('q') ->> 'partitions_dropped' = '1'";
    let is_dropped = async || {
        until_feedback_is_current(&client).await;
        value(&client, drops).await
    };
    wait_until(RECOVERY, "the expired partition to be dropped", is_dropped).await;
}
