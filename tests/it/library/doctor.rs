//! `Vtq::doctor`: what a client adds to `vtq.doctor`, and what only a server of the test's own can be in.

use std::time::Duration;

use vtq::Vtq;
use vtq::admin::{Diagnosis, Severity};
use vtq_tests::{TestDb, connect, own_cluster, wait_until};

const LIMIT: Duration = Duration::from_secs(30);

/// What is found by a client at this address, but for the settings of the tests' server.
async fn found(url: &str) -> Vec<Diagnosis> {
    let mut found = Vtq::connect(url).await.unwrap().doctor(&[]).await.unwrap();
    found.retain(|diagnosis| {
        !["setting fsync", "setting full_page_writes"].contains(&diagnosis.object.as_str())
    });
    found
}

#[track_caller]
fn about<'a>(found: &'a [Diagnosis], object: &str) -> &'a Diagnosis {
    let diagnosis = found.iter().find(|diagnosis| diagnosis.object == object);
    diagnosis.unwrap_or_else(|| panic!("nothing about {object}: {found:#?}"))
}

#[tokio::test]
async fn missing_outdated_or_newer_schema_is_reported() {
    let db = TestDb::empty().await;
    let missing = found(db.url()).await;
    vtq_tests::install(db.url()).await;
    let client = db.client().await;

    let whole = found(db.url()).await;
    client.batch_execute("UPDATE vtq._migration SET checksum = 'of before' WHERE version = 0").await.unwrap();
    let old = found(db.url()).await;
    let unsupported = "UPDATE vtq._migration
        SET vtq_version = '99.0.0', revision = revision + 1, oldest_revision = revision + 1 WHERE version = 0";
    client.batch_execute(unsupported).await.unwrap();
    let new = found(db.url()).await;

    assert_eq!(whole, []);
    for found in [missing, old] {
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!((found[0].severity, found[0].remedy.as_deref()), (Severity::Error, Some("vtq migrate")));
    }
    assert!(about(&new, "schema vtq").says.contains("install vtq 99.0.0 or newer"), "{new:?}");
}

#[tokio::test]
async fn role_without_access_gets_the_required_grant() {
    let db = TestDb::new().await;
    let role = format!("{}_stranger", db.name());
    let client = db.client().await;
    client.batch_execute(&format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role}")).await.unwrap();
    client.batch_execute("REVOKE SELECT ON pg_class FROM public").await.unwrap();
    client.batch_execute(&format!("SET ROLE {role}")).await.unwrap();
    let options = vtq::ConnectOptions::from_url(db.url())
        .unwrap()
        .param("options", &format!("-c role={role}"))
        .unwrap();

    let found = options.connect().await.unwrap().doctor(&[]).await.unwrap();

    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].says.contains("permission denied for schema vtq"), "{found:?}");
    assert!(
        found[0].remedy.as_deref().unwrap().contains(&format!("vtq grant {role} --to read")),
        "{found:?}"
    );
    client.batch_execute(&format!("RESET ROLE; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn standbys_prepared_transactions_and_a_full_server_are_reported() {
    let mut primary = own_cluster(|builder| {
        let builder =
            builder.durable().setting("max_prepared_transactions", "5").setting("max_connections", "20");
        builder.setting("hot_standby_feedback", "on").setting("wal_receiver_status_interval", "1")
    });
    vtq_tests::install(&primary.url()).await;
    let standby = primary.standby().unwrap();
    let client = connect(&primary.url()).await;
    let run =
        async |sql: &str| client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    run("SELECT vtq.create_queue('q')").await;
    assert_eq!(found(&primary.url()).await, []);

    let reader = connect(&standby.url()).await;
    let has_come =
        async || reader.query_one("SELECT to_regclass('vtq.q') IS NOT NULL", &[]).await.unwrap().get(0);
    wait_until(LIMIT, "the queue to reach the standby", has_come).await;
    let there = found(&standby.url()).await;
    assert_eq!(there.len(), 1, "{there:?}");
    assert!(about(&there, "server").says.starts_with("it is a standby"));

    reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM vtq.q").await.unwrap();
    run("BEGIN; CREATE TABLE public.t (); PREPARE TRANSACTION 'left behind'").await;
    run("INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 20000)").await;
    run("DELETE FROM vtq.q").await;
    // How long the standby's query runs is told in transactions alone.
    run("DO 'BEGIN FOR i IN 1..100001 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END'").await;
    run("VACUUM vtq.q").await;

    // The server counts rows and vacuums a little later than they happen.
    let is_counted = async || {
        let held = found(&primary.url()).await;
        held.iter().filter(|diagnosis| diagnosis.severity == Severity::Warning).count() > 1
    };
    wait_until(LIMIT, "the vacuum to be counted", is_counted).await;
    let held = found(&primary.url()).await;
    let prepared = about(&held, "prepared transaction left behind");
    let remedy = prepared.remedy.as_deref().unwrap();
    assert!(remedy.starts_with("Ask its coordinator"), "{remedy}");
    assert!(remedy.ends_with("or ROLLBACK PREPARED 'left behind';"), "{remedy}");
    // It is recent, but 100,000 transactions old.
    assert!(prepared.says.contains("vtq.q has ") && prepared.severity == Severity::Warning, "{prepared:?}");
    let feedback = held.iter().find(|diagnosis| diagnosis.object.starts_with("standby "));
    assert!(
        feedback.is_some_and(|diagnosis| diagnosis.says.contains("reports a snapshot that is 100")),
        "{held:#?}"
    );

    run("ROLLBACK PREPARED 'left behind'").await;
    let mut crowd = Vec::new();
    for _ in 0..14 {
        crowd.push(connect(&primary.url()).await);
    }
    let full = found(&primary.url()).await;
    assert!(about(&full, "server").says.contains(" of 17 connections are in use"), "{full:#?}");

    drop(crowd);
    run("ALTER SYSTEM SET synchronous_standby_names = 'nobody'").await;
    run("SELECT pg_reload_conf()").await;
    let is_missed =
        async || found(&primary.url()).await.iter().any(|diagnosis| diagnosis.says.contains("'nobody'"));
    wait_until(LIMIT, "the synchronous standby to be missed", is_missed).await;
    // A commit that waits for ever, as that of a notification does, is no sign of a pooler.
    let stuck = found(&primary.url()).await;
    let missed = about(&stuck, "setting synchronous_standby_names");
    assert!(
        missed.remedy.as_deref().unwrap().starts_with("Reconnect the standby. If it is permanently lost"),
        "{missed:?}"
    );
    assert!(stuck.iter().all(|diagnosis| diagnosis.object != "connection"), "{stuck:?}");
}

#[tokio::test]
async fn time_limit_grows_with_the_number_of_checked_queues() {
    let db = TestDb::new().await;
    let client = db.client().await;
    let names: Vec<_> = (0..201).map(|number| vtq::QueueName::new(&format!("q{number}")).unwrap()).collect();
    for name in &names {
        client.execute("SELECT vtq.create_queue($1)", &[&name.as_str()]).await.unwrap();
    }
    let options = vtq::ConnectOptions::from_url(db.url()).unwrap();
    let vtq = options.statement_limit(Duration::from_secs(3)).connect().await.unwrap();
    // The check of the schema version waits for the first lock. Counting the queues must not wait for the second.
    client.batch_execute("BEGIN; LOCK vtq._migration, vtq._queue").await.unwrap();

    let (all, named, fewer) = tokio::join!(vtq.doctor(&[]), vtq.doctor(&names), vtq.doctor(&names[1..]));

    for (result, limit) in [(all, "6 s"), (named, "6 s"), (fewer, "3 s")] {
        assert_eq!(
            result.unwrap_err().to_string(),
            format!("run the doctor checks: timed out after {limit}")
        );
    }
}
