//! Table growth without compaction: autovacuum bounds it, and `vtq.doctor` names the cause when it cannot.

use tokio_postgres::Client;
use vtq_dev::{Cluster, StopMode};
use vtq_tests::{connect, install, own_cluster, wait_until};

use crate::sql::findings::{LIMIT, found, is_reported, only, remedy};
use crate::sql::role::Role;
use crate::sql::session::Session;

const CHURN: &str =
    "INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 15000); DELETE FROM vtq.q";

async fn start(settings: &[(&str, &str)]) -> Cluster {
    let cluster = own_cluster(|builder| {
        settings.iter().fold(builder, |builder, (name, value)| builder.setting(name, value))
    });
    install(&cluster.url()).await;
    run(&connect(&cluster.url()).await, "SELECT vtq.create_queue('q')").await;
    cluster
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}"));
}

async fn is_true(client: &Client, condition: &str) -> bool {
    client.query_one(&format!("SELECT {condition}"), &[]).await.unwrap().get(0)
}

/// Leaves dead rows. A session reports its statistics when it ends.
async fn churn(cluster: &Cluster) {
    run(&connect(&cluster.url()).await, CHURN).await;
}

/// The severity and the remedy of the finding that blames this object for the growth of `vtq.q`.
async fn blame(client: &Client, object: &str) -> Option<(String, String)> {
    let sql = "SELECT severity, remedy FROM vtq.doctor()
        WHERE object = $1 AND says LIKE '%vacuum cannot remove %: vtq.q has % dead rows in %'";
    client.query_opt(sql, &[&object]).await.unwrap().map(|row| (row.get(0), row.get(1)))
}

async fn until_blamed(client: &Client, object: &str) -> (String, String) {
    let mut finding = None;
    let is_named = async || {
        finding = blame(client, object).await;
        finding.is_some()
    };
    wait_until(LIMIT, &format!("{object} to be named"), is_named).await;
    finding.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn autovacuum_makes_the_space_of_dead_rows_reusable() {
    let cluster = start(&[("autovacuum_naptime", "1s")]).await;
    let client = connect(&cluster.url()).await;
    // An ANALYZE that overlaps the next round would reset the number of dead rows without removing them.
    run(&client, "ALTER TABLE vtq.q SET (autovacuum_analyze_threshold = 1000000)").await;
    let mut sizes = Vec::new();

    for round in 1..=3 {
        churn(&cluster).await;
        let is_vacuumed = format!(
            "n_tup_del = {round} * 15000 AND n_dead_tup = 0 FROM pg_stat_user_tables WHERE relid = 'vtq.q'::regclass"
        );
        wait_until(LIMIT, "autovacuum", async || is_true(&client, &is_vacuumed).await).await;
        sizes.push(client.query_one("SELECT pg_relation_size('vtq.q')", &[]).await.unwrap().get::<_, i64>(0));
    }

    assert!(sizes[2] < sizes[0] * 3 / 2, "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_transactions_that_cause_growth_in_any_database() {
    let cluster = start(&[("max_prepared_transactions", "1"), ("autovacuum_naptime", "1h")]).await;
    let client = connect(&cluster.url()).await;
    run(&client, "CREATE DATABASE other").await;
    run(&client, "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'forgotten'").await;
    let other = connect(&cluster.url_for("other")).await;
    run(&other, "BEGIN; SELECT pg_current_xact_id()").await;
    let pid: i32 = other.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    // Many later transactions make both old enough for a warning.
    run(
        &client,
        "DO $$ BEGIN FOR n IN 0..100000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$",
    )
    .await;
    churn(&cluster).await;

    let session = format!("session {pid}");
    let (severity, terminate) = until_blamed(&client, &session).await;
    assert_eq!(severity, "warning");
    run(&client, &terminate).await;
    wait_until(LIMIT, "the session to be gone", async || blame(&client, &session).await.is_none()).await;

    let (severity, advice) = until_blamed(&client, "prepared transaction forgotten").await;
    assert_eq!(severity, "warning");
    run(&client, advice.rsplit(" or ").next().unwrap()).await;
    assert_eq!(blame(&client, "prepared transaction forgotten").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_standby_and_the_slot_that_cause_growth() {
    let settings = [
        ("hot_standby_feedback", "on"),
        ("wal_receiver_status_interval", "1s"),
        ("autovacuum_naptime", "1h"),
    ];
    let mut primary = start(&settings).await;
    let mut standby = primary.standby().unwrap();
    let (client, reader) = (connect(&primary.url()).await, connect(&standby.url()).await);
    run(&reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    churn(&primary).await;

    until_blamed(&client, "standby vtq-dev").await;
    run(&reader, "COMMIT").await;
    wait_until(LIMIT, "the standby to catch up", async || blame(&client, "standby vtq-dev").await.is_none())
        .await;

    run(&client, "SELECT pg_create_physical_replication_slot('replica')").await;
    run(&reader, "ALTER SYSTEM SET primary_slot_name = 'replica'").await;
    standby.restart(StopMode::Fast).unwrap();
    let has_feedback = "xmin IS NOT NULL FROM pg_replication_slots";
    wait_until(LIMIT, "feedback to reach the slot", async || is_true(&client, has_feedback).await).await;
    standby.stop(StopMode::Immediate).unwrap();
    wait_until(LIMIT, "the slot to be inactive", async || {
        is_true(&client, "NOT active FROM pg_replication_slots").await
    })
    .await;

    let (severity, advice) = until_blamed(&client, "replication slot replica").await;
    assert_eq!(severity, "warning");
    run(&client, advice.rsplit(": ").next().unwrap()).await;
    assert_eq!(blame(&client, "replication slot replica").await, None);
}

/// Since PostgreSQL 18, `pg_stat_activity` lists such a client with a snapshot and without a database, like a WAL sender.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn a_connecting_client_is_not_reported_as_a_standby() {
    let cluster = start(&[("autovacuum_naptime", "1h")]).await;
    let client = connect(&cluster.url()).await;
    churn(&cluster).await;
    let is_counted = "pg_stat_get_dead_tuples('vtq.q'::regclass) = 15000";
    wait_until(LIMIT, "the dead rows to be counted", async || is_true(&client, is_counted).await).await;
    // An open transaction makes every snapshot old.
    let writer = connect(&cluster.url()).await;
    run(&writer, "BEGIN; SELECT pg_current_xact_id()").await;
    // A new session reads pg_database, so this lock suspends it before it has a database.
    run(&client, "BEGIN; SELECT pg_current_xact_id(); LOCK TABLE pg_database").await;
    let url = cluster.url();
    let connecting = tokio::spawn(async move { connect(&url).await });
    let is_waiting = "EXISTS (SELECT FROM pg_locks WHERE relation = 'pg_database'::regclass AND NOT granted)";
    wait_until(LIMIT, "the client to wait", async || is_true(&client, is_waiting).await).await;

    let has_standby = is_true(&client, "EXISTS (SELECT FROM vtq.doctor() WHERE object ~ '^standby')").await;

    assert!(!has_standby);
    run(&client, "ROLLBACK").await;
    connecting.await.unwrap();
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn doctor_reports_a_large_table_that_is_mostly_empty() {
    let s = Session::with_queue("{}").await;
    let writer = s.another().await;
    writer
        .run(
            "ALTER TABLE vtq.q SET (fillfactor = 10);
            INSERT INTO vtq.q (message) SELECT to_jsonb(repeat('x', 800)) FROM generate_series(1, 8500); DELETE FROM vtq.q",
        )
        .await;
    drop(writer);
    // Statistics that arrive after the vacuum would count the removed rows as dead again.
    let is_counted = "SELECT pg_stat_get_tuples_deleted('vtq.q'::regclass) = 8500";
    wait_until(LIMIT, "the deleted rows to be counted", async || s.value(is_counted).await).await;
    let is_noticed = async || {
        s.run("VACUUM vtq.q").await;
        is_reported(&s, "table.mostly_empty").await
    };
    wait_until(LIMIT, "the empty space to be reported", is_noticed).await;

    s.run(remedy(only(&found(&s).await))).await;

    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_role_that_cannot_see_the_cause_of_growth_gets_the_privilege() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "monitor").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'read')", role.name())).await;
    s.run("ALTER TABLE vtq.q SET (autovacuum_vacuum_threshold = 1000000, autovacuum_vacuum_insert_threshold = -1)").await;
    s.another().await.run(CHURN).await;
    let monitor = s.another().await;
    monitor.run(&format!("SET ROLE {}", role.name())).await;
    let code = "vacuum.cause_not_visible";
    wait_until(LIMIT, "the dead rows to be counted", async || is_reported(&monitor, code).await).await;

    let fix = "SELECT remedy FROM vtq.doctor() WHERE says LIKE '%The cause may be missing%'";
    s.run(&monitor.value::<String>(fix).await).await;

    assert!(!is_reported(&monitor, code).await);
    role.drop(&s).await;
}
