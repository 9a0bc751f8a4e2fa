//! The database of one scenario.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;
use tokio_postgres::Client;
use vtq_tests::{TestDb, connect, wait_until};

use crate::program::{LIMIT, Language, Process};

/// The interval between queries while waiting. It is long, because many scenarios wait concurrently.
const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Stage {
    language: Language,
    /// The URL that the programs use.
    pub(crate) url: String,
    pub(crate) client: Client,
    folder: TempDir,
    _db: Option<TestDb>,
}

impl Stage {
    pub(crate) async fn new(language: Language) -> Self {
        let db = TestDb::new().await;
        let stage = Self::at(language, db.url()).await;
        Self { _db: Some(db), ..stage }
    }

    /// Migrates the database at `url` with the language's program.
    pub(crate) async fn at(language: Language, url: &str) -> Self {
        let mut migrate = Process::start(language.command(url).arg("migrate"));
        assert!(migrate.exit().await.success());
        let client = connect(url).await;
        client.batch_execute("CREATE TABLE effect (attempt integer)").await.unwrap();
        Self { language, url: url.to_owned(), client, folder: TempDir::new().unwrap(), _db: None }
    }

    pub(crate) async fn shorten_leases(&self) {
        self.execute(r#"SELECT vtq.set_queue('conformance', '{"visibility_timeout": 4}')"#).await;
    }

    pub(crate) fn work(&self) -> Process {
        if self.language.preloads() {
            return Process::start(self.language.worker_command(&self.url).arg("--drain-timeout=60s"));
        }
        self.work_in_process()
    }

    /// Starts a worker whose handlers run in the program's own process.
    pub(crate) fn work_in_process(&self) -> Process {
        Process::start(self.language.command(&self.url).arg("work"))
    }

    /// Starts the language's worker command.
    pub(crate) fn start(&self) -> Process {
        Process::start(&mut self.language.worker_command(&self.url))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) async fn send(&self, kind: &str, payload: Value) -> i64 {
        self.send_from(self.language, kind, &payload.to_string(), "commit").await
    }

    pub(crate) async fn send_from(&self, sender: Language, kind: &str, payload: &str, end: &str) -> i64 {
        let mut send = Process::start(sender.command(&self.url).args(["send", kind, payload, end]));
        assert!(send.exit().await.success());
        send.stdout().trim().parse().unwrap()
    }

    /// Sends a job that runs until [`let_finish`](Self::let_finish) is called.
    pub(crate) async fn send_unfinished(&self, kind: &str) -> i64 {
        self.send(kind, json!({"until": self.path("finish")})).await
    }

    pub(crate) fn let_finish(&self) {
        fs::write(self.path("finish"), "").unwrap();
    }

    pub(crate) async fn execute(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    /// Returns the only value of a query, or null if it has no row.
    pub(crate) async fn value(&self, sql: &str) -> Value {
        let sql = format!("SELECT coalesce(to_jsonb(({sql})), 'null')");
        self.client.query_one(&sql, &[]).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")).get(0)
    }

    /// Waits until a query has a row, and returns its only value.
    pub(crate) async fn wait_for(&self, sql: &str) -> Value {
        let mut value = Value::Null;
        wait_until(LIMIT, sql, async || {
            sleep(POLL).await;
            value = self.value(sql).await;
            !value.is_null()
        })
        .await;
        value
    }

    /// Waits until a message is acknowledged, and returns how often it was delivered.
    pub(crate) async fn done(&self, id: i64) -> Value {
        self.wait_for(&format!("SELECT read_ct FROM vtq.conformance_archive WHERE msg_id = {id}")).await
    }

    /// Waits until a message is dead-lettered, and returns its header `vtq_dead_letter`.
    pub(crate) async fn dead(&self, id: i64) -> Value {
        self.wait_for(&format!(
            "SELECT headers -> 'vtq_dead_letter' FROM vtq.conformance_dlq WHERE msg_id = {id}"
        ))
        .await
    }

    /// Waits until the outcome of an unsuccessful delivery is recorded, and returns its row.
    pub(crate) async fn delivery(&self, id: i64, read_ct: i64) -> Value {
        self.wait_for(&format!(
            "SELECT a FROM vtq.attempts('conformance', {id}) AS a WHERE read_ct = {read_ct}"
        ))
        .await
    }

    /// Returns the process that holds the leases of the only worker.
    pub(crate) async fn engine(&self) -> Pid {
        Pid::from_raw(serde_json::from_value(self.wait_for("SELECT pid FROM vtq.workers()").await).unwrap())
    }
}
