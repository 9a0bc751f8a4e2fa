//! The primary dies, and its standby takes over.

use std::time::Duration;

use tokio_postgres::Client;
use vtq::worker::WorkerEvent;
use vtq::{ConnectOptions, Vtq};
use vtq_dev::{Cluster, StopMode};
use vtq_tests::{connect, wait_until};

use crate::clock::now;
use crate::harness::{Dice, RECOVERY, Stage, short_lease};
use crate::producer::{Load, Producer, send_one};
use crate::verdict::{Doubles, number};

/// A standby that streams, and has to have a commit on its disk before the commit is acknowledged.
pub(crate) async fn synchronous_standby(cluster: &mut Cluster) -> Cluster {
    let standby = cluster.standby().unwrap();
    let client = connect(&cluster.url()).await;
    // After the copy was made: the standby, once promoted, must wait for nobody.
    client.batch_execute("ALTER SYSTEM SET synchronous_standby_names = '*'").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    wait_until(RECOVERY, "the standby to be synchronous", async || is_synchronous(&client).await).await;
    standby
}

async fn is_synchronous(client: &Client) -> bool {
    let sql =
        "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming')";
    client.query_one(sql, &[]).await.unwrap().get(0)
}

fn url_of_both(first: &Cluster, second: &Cluster) -> String {
    let hosts = format!("@127.0.0.1:{},127.0.0.1:{}/", first.port(), second.port());
    let url = first.url().replace(&format!("@127.0.0.1:{}/", first.port()), &hosts);
    format!("{url}?target_session_attrs=read-write")
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn workers_follow_a_failover_to_the_promoted_standby() {
    let mut stage = Stage::new("failover", short_lease(5)).await;
    let mut standby = synchronous_standby(&mut stage.cluster).await;
    let url = url_of_both(&stage.cluster, &standby);
    stage.work(&url);
    stage.work(&url);
    let dice: Dice = stage.dice.fork();
    let producer = Producer::start(&url, Load::default(), dice);
    stage.warm(200).await;

    stage.dice.wait(300, 2000).await;
    stage.cluster.kill().unwrap();
    // Somebody has to notice first.
    tokio::time::sleep(Duration::from_secs(1)).await;
    standby.promote().unwrap();
    stage.recovered(now()).await;

    stage.verify_at(&standby.url(), producer, Doubles::Never).await;
}

/// So it is when Patroni dies and PostgreSQL lives.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn workers_leave_a_running_old_primary_for_the_promoted_standby() {
    let mut stage = Stage::new("two primaries", short_lease(5)).await;
    let mut standby = synchronous_standby(&mut stage.cluster).await;
    let url = url_of_both(&stage.cluster, &standby);
    stage.work(&url);
    stage.work(&url);
    let producer = Producer::start(&url, Load::default(), stage.dice.fork());
    stage.warm(200).await;
    stage.all_at_work().await;

    standby.promote().unwrap();

    for worker in &stage.workers {
        let has_told = async || worker.events.count(|e| matches!(e, WorkerEvent::PrimaryChanged { .. })) == 1;
        wait_until(RECOVERY, "the worker to tell of the new primary", has_told).await;
    }
    stage.verify_at(&standby.url(), producer, Doubles::Never).await;
}

/// Nothing fails on the old primary here, and it stands first in the list.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn sleeping_worker_and_new_sender_find_the_newer_of_two_primaries() {
    let mut stage = Stage::new("two primaries, idle", short_lease(5)).await;
    let grant = "CREATE ROLE plain LOGIN PASSWORD 'plain'; SELECT vtq.grant('q', 'plain', 'work')";
    stage.client().await.batch_execute(grant).await.unwrap();
    let mut standby = stage.cluster.standby().unwrap();
    let url = url_of_both(&stage.cluster, &standby);
    let plain = ConnectOptions::from_url(&url).unwrap().param("user", "plain").unwrap();
    stage.work_with(plain.param("password", "plain").unwrap(), |builder| builder);
    let is_asleep = async || stage.workers[0].events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0;
    wait_until(RECOVERY, "the worker to sleep", is_asleep).await;

    standby.promote().unwrap();
    let (sender, _) = Vtq::connect(&url).await.unwrap().dedicated().await.unwrap().spawn();
    send_one(&sender).await;

    let promoted = connect(&standby.url()).await;
    stage.settled(&promoted).await;
    assert_eq!(number(&promoted, "SELECT count(*) FROM vtq.q_archive").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_without_its_synchronous_standby_delivers_nothing() {
    let mut stage = Stage::new("no standby", short_lease(30)).await;
    let mut standby = synchronous_standby(&mut stage.cluster).await;
    stage.work_with(ConnectOptions::from_url(&stage.cluster.url()).unwrap(), |builder| builder);
    let is_asleep = async || stage.workers[0].events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0;
    wait_until(RECOVERY, "the worker to sleep", is_asleep).await;
    let client = stage.client().await;

    standby.stop(StopMode::Fast).unwrap();
    client.batch_execute("SET synchronous_commit = local").await.unwrap();
    send_one(&client).await;

    let claims =
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%_q.claim%'";
    wait_until(RECOVERY, "the claim to wait", async || number(&client, claims).await == 1).await;
    assert_eq!(stage.runs.len(), 0);
    standby.start_again().unwrap();
    stage.settled(&client).await;
}

/// The first ack is given up while it waits for the standby. From then on the old primary knows the message no more.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn ack_that_never_reached_the_standby_is_repeated_there() {
    let mut stage = Stage::new("ack without a standby", short_lease(60)).await;
    let mut standby = synchronous_standby(&mut stage.cluster).await;
    stage.work(&url_of_both(&stage.cluster, &standby));
    let client = stage.client().await;
    client.batch_execute(r#"SELECT vtq.send('q', '{"takes_ms": 6000, "fate": "done"}')"#).await.unwrap();
    let started = "SELECT count(*) FROM vtq.q WHERE started_read_ct = 1";
    wait_until(RECOVERY, "the run's start to be on record", async || number(&client, started).await == 1)
        .await;
    let successor = connect(&standby.url()).await;

    successor.batch_execute("ALTER SYSTEM SET primary_conninfo = ''").await.unwrap();
    successor.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'UPDATE vtq._worker%'";
    let is_waiting = async || number(&client, waiting).await > 0;
    wait_until(RECOVERY, "the worker to ask for the standby", is_waiting).await;
    standby.promote().unwrap();

    stage.settled(&successor).await;
    assert_eq!(stage.runs.len(), 1);
}
