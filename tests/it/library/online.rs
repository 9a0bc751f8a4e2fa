//! An upgrade while the queues are in use.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use vtq::admin::{MigrateOptions, MigrateReport, SchemaState};
use vtq::{ErrorKind, Vtq};
use vtq_tests::wait_until;

use super::dumps::{Dump, FORMAT_2, FORMAT_3, restore};
use crate::sql::session::Session;

pub(super) const LIMIT: Duration = Duration::from_secs(90);

struct Upgrade {
    task: JoinHandle<vtq::Result<MigrateReport>>,
    progress: Arc<Mutex<String>>,
}

impl Upgrade {
    async fn start(s: &Session, timeout: Duration) -> Self {
        let progress = Arc::<Mutex<String>>::default();
        let (vtq, lines) = (Vtq::connect(s.url()).await.unwrap(), progress.clone());
        let options = MigrateOptions::new().timeout(timeout);
        let options = options.on_progress(move |line| lines.lock().unwrap().extend([line, "\n"]));
        Self { task: tokio::spawn(async move { vtq.migrate_with(&options).await }), progress }
    }

    /// Waits until the upgrade reports that this session blocks this step.
    async fn is_blocked(&self, step: &str, pid: i32) {
        let line = format!("waiting to {step}: blocked by session {pid} (role ");
        wait_until(LIMIT, &line, async || self.progress.lock().unwrap().contains(&line)).await;
    }

    async fn finish(self, s: &Session) {
        self.task.await.unwrap().unwrap();
        assert_eq!(state(s).await, SchemaState::Current);
    }
}

pub(super) async fn state(s: &Session) -> SchemaState {
    Vtq::connect(s.url()).await.unwrap().schema_state().await.unwrap()
}

pub(super) async fn restored(dump: Dump) -> Session {
    let s = Session::empty().await;
    restore(&vtq_tests::connect(s.url()).await, dump).await;
    s
}

/// Returns a session whose open transaction has run these statements, and its process ID.
async fn holding(s: &Session, statements: &str) -> (Session, i32) {
    let other = s.another().await;
    other.run(&format!("BEGIN; {statements}")).await;
    let pid = other.value("SELECT pg_backend_pid()").await;
    (other, pid)
}

async fn has_column(s: &Session, table: &str, column: &str) -> bool {
    s.count(&format!("pg_attribute WHERE attrelid = 'vtq.{table}'::regclass AND attname = '{column}'")).await
        == 1
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_delays_only_its_own_table_and_can_still_send() {
    let s = restored(FORMAT_2).await;
    let (reader, pid) = holding(&s, "SELECT FROM vtq.mails_dlq").await;

    let upgrade = Upgrade::start(&s, LIMIT).await;

    upgrade.is_blocked("add columns to vtq.mails_dlq", pid).await;
    wait_until(LIMIT, "a later queue", async || has_column(&s, "paused_dlq", "batch_id").await).await;
    s.run("SELECT vtq.send('orders', '1'), vtq.send('mails', '1', unique_key => 'a')").await;
    // If the upgrade kept its locks while it waits, this would be a deadlock.
    reader.run("SELECT vtq.send('mails', '1'), vtq.send('orders', '1'); COMMIT").await;
    upgrade.finish(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_fails_after_its_timeout_and_continues_later() {
    let s = restored(FORMAT_3).await;
    let (reader, pid) = holding(&s, "SELECT FROM vtq._worker").await;

    let error = Upgrade::start(&s, Duration::from_secs(2)).await.task.await.unwrap().unwrap_err();

    assert_eq!((error.kind(), state(&s).await), (ErrorKind::Timeout, SchemaState::Behind));
    assert!(error.to_string().contains(&format!("has waited 2 s for session {pid} ")), "{error}");
    reader.run("SELECT vtq.send('orders', '1'); COMMIT").await;
    Upgrade::start(&s, LIMIT).await.finish(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_that_meets_a_lock_is_not_skipped() {
    let s = Session::empty().await;
    Upgrade::start(&s, LIMIT).await.finish(&s).await;
    s.run("SELECT vtq.create_queue('ids'), vtq.send('ids', '1'); ALTER SEQUENCE vtq._ids_seq RESTART").await;
    let (holder, pid) = holding(&s, "LOCK vtq.ids_attempts").await;

    let upgrade = Upgrade::start(&s, LIMIT).await;

    upgrade.is_blocked("repair queue ids", pid).await;
    holder.run("COMMIT").await;
    upgrade.finish(&s).await;
    assert_eq!(s.value::<i64>("SELECT vtq.send('ids', '1')").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_index_is_built_without_blocking_sends_and_again_after_an_interruption() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send_batch('q', array_fill(to_jsonb(repeat('x', 500)), '{3000}')); DROP INDEX vtq._q_members;
        UPDATE vtq._migration SET checksum = 'older' WHERE version = 0",
    )
    .await;
    let (sender, pid) = holding(&s, "SELECT vtq.send('q', '1')").await;
    let upgrade = Upgrade::start(&s, LIMIT).await;
    upgrade.is_blocked("build the index vtq._q_members", pid).await;
    s.send().await;

    upgrade.task.abort();

    let builds = "pg_stat_progress_create_index WHERE datname = current_database()";
    wait_until(LIMIT, "the build to be cancelled", async || s.count(builds).await == 0).await;
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'vtq._q_members'::regclass";
    assert_eq!((s.value(is_valid).await, state(&s).await), (false, SchemaState::Behind));
    sender.run("COMMIT").await;
    Upgrade::start(&s, LIMIT).await.finish(&s).await;
    assert!(s.value::<bool>(is_valid).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_that_is_created_during_the_upgrade_is_upgraded_too() {
    let s = restored(FORMAT_3).await;
    let create = r#"SELECT vtq.create_queue('late'); ALTER TABLE vtq.late_dlq DROP COLUMN batch_id; DROP FUNCTION vtq."_late.ack""#;
    let (creator, pid) = holding(&s, create).await;
    let upgrade = Upgrade::start(&s, LIMIT).await;
    upgrade.is_blocked("install the migrations and functions", pid).await;

    creator.run("COMMIT").await;

    upgrade.finish(&s).await;
    assert!(has_column(&s, "late_dlq", "batch_id").await);
    assert_eq!(s.count("pg_indexes WHERE indexname = '_late_dlq_members'").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_began_before_the_upgrade_succeed_after_it() {
    let s = restored(FORMAT_3).await;
    s.run("SELECT vtq.create_queue('q'), vtq.subscribe('q', 'news'), vtq.send_batch('q', '{1,2,3,4,5,6}'); SELECT vtq.read('q', '1 h', 6)").await;
    // The lock on the queue would block its new columns, so the upgrade adds them first.
    let (creator, pid) = holding(&s, "SELECT vtq.create_queue('late')").await;
    let upgrade = Upgrade::start(&s, LIMIT).await;
    upgrade.is_blocked("install the migrations and functions", pid).await;
    let (holder, _) = holding(&s, "LOCK vtq.q").await;
    // A waiting `fan_out` has written to `vtq._batch`, so migration 14 would wait for it.
    let calls = [
        "send('q', '1')",
        "send('q', '1', unique_key => 'a')",
        "send_batch('q', '{1}', group_keys => '{g}')",
        "publish('news', '1')",
        "read('q')",
        "ack('q', '{1}', '{1}')",
        "fail('q', 2, 1, 'no')",
        "defer('q', 3, 1, '1 h')",
        "release('q', '{4}', '{1}')",
        "dead_letter('q', 5, 1)",
        "extend('q', '{6}', '{1}', '1 h')",
    ];
    let running = calls.map(|call| {
        let url = s.url().to_owned();
        tokio::spawn(async move {
            vtq_tests::connect(&url).await.batch_execute(&format!("SELECT vtq.{call}")).await
        })
    });
    let waiting = "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
    wait_until(LIMIT, "the calls to wait", async || s.count(waiting).await == calls.len() as i64).await;

    creator.run("ROLLBACK").await;
    wait_until(LIMIT, "the new functions", async || state(&s).await == SchemaState::Current).await;
    holder.run("COMMIT").await;

    upgrade.finish(&s).await;
    for (call, task) in calls.iter().zip(running) {
        task.await.unwrap().unwrap_or_else(|error| panic!("{call}: {error:?}"));
    }
}
