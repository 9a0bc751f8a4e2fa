//! An upgrade supports the running workers of the previous release, and refuses older ones.

use vtq::admin::{MigrateOptions, SchemaState};
use vtq::{ErrorKind, Vtq};

use super::dumps::{FORMAT_1, FORMAT_12, FORMAT_13};
use super::online::restored;
use crate::sql::session::Session;

const RECORD: &str = "SELECT string_agg(m::text, ' ' ORDER BY version) FROM vtq._migration AS m";

async fn add_worker(s: &Session, id: &str, version: &str, silence: &str) {
    s.run(&format!(
        "INSERT INTO vtq._worker (worker_id, host, pid, version, queues, heartbeat_at)
        VALUES ('{id}', 'host', 1, '{version}', '{{orders}}', now() - interval '{silence}')"
    ))
    .await;
}

#[tokio::test]
async fn migrate_names_an_older_worker_and_changes_nothing_until_it_stops() {
    for dump in [FORMAT_1, FORMAT_12, FORMAT_13] {
        let s = restored(dump).await;
        add_worker(&s, "web-1:42:a", "0.6.0", "1 min").await;
        let before: String = s.value(RECORD).await;
        let vtq = Vtq::connect(s.url()).await.unwrap();

        let error = vtq.migrate().await.unwrap_err();

        assert_eq!(error.kind(), ErrorKind::Refused);
        assert!(
            error.to_string().contains("older than 0.7.0 are running: web-1:42:a (vtq 0.6.0). Stop them"),
            "{error}"
        );
        assert_eq!(s.value::<String>(RECORD).await, before);
        s.run("DELETE FROM vtq._worker").await;
        vtq.migrate().await.unwrap();
        assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    }
}

#[tokio::test]
async fn script_refuses_an_older_worker_that_polls_rarely() {
    let s = restored(FORMAT_13).await;
    add_worker(&s, "nightly", "0.5.0", "30 min").await;
    s.run("UPDATE vtq._worker SET poll_interval = '1 h' WHERE worker_id = 'nightly'").await;

    let refusal = s.refusal(&Vtq::upgrade_sql("0.7.0", &MigrateOptions::new()).unwrap()).await;

    assert!(refusal.starts_with("VT005") && refusal.contains("nightly (vtq 0.5.0)"), "{refusal}");
}

#[tokio::test]
async fn supported_and_dead_workers_do_not_prevent_an_upgrade() {
    let s = restored(FORMAT_13).await;
    add_worker(&s, "previous", "0.7.0", "0").await;
    add_worker(&s, "later", "0.10.0-rc.1", "0").await;
    add_worker(&s, "php", "SQL", "0").await;
    add_worker(&s, "killed", "0.6.0", "3 min").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();

    assert!(vtq.migrate().await.unwrap().installed_functions);

    let oldest = "SELECT oldest_revision FROM vtq._migration WHERE version = 0";
    assert_eq!(s.value::<i32>(oldest).await, 29);
    add_worker(&s, "late", "0.6.0", "0").await;
    assert!(!vtq.migrate().await.unwrap().installed_functions, "a current schema needs no refusal");
}
