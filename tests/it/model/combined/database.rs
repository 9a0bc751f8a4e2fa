//! The model's PostgreSQL cluster and its sessions.
//!
//! The cluster is private and has no autovacuum. Under a snapshot, a commit anywhere in a cluster changes what a read
//! delivers, so a history would not be repeatable in a shared one.
//!
//! The process of a waiting statement is stopped with a signal until the history resumes it. So statements that one commit
//! unblocks continue in a chosen order, and never race.

use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::{Client, Error, SimpleQueryMessage, Statement};
use vtq::Vtq;
use vtq_dev::Cluster;
use vtq_tests::{connect, install, own_cluster};

use super::batches::Observed;
use super::change::Changes;
use super::generator::Marks;
use super::jobs;
use super::step::{SESSIONS, Session};
use super::world::Time;
use crate::library::backup::shell;

/// How often to check whether a running statement is blocked.
const POLL: Duration = Duration::from_millis(5);

const HISTORIES_PER_VACUUM: usize = 10;

/// Creating and dropping queues leaves dead rows in the system catalogs.
const HISTORIES_PER_CATALOG_VACUUM: usize = 100;

/// A statement that was sent, and has not returned yet.
pub(super) struct Running(JoinHandle<Result<Vec<SimpleQueryMessage>, Error>>);

/// The rows that a call returned as JSON, and the rows that it changed.
pub(super) struct Response {
    pub(super) rows: Vec<Value>,
    pub(super) changes: Changes,
}

pub(super) struct Database {
    /// Each session's connection and process ID.
    sessions: Vec<(Arc<Client>, i32)>,
    pub(super) observer: Client,
    violations: Statement,
    blockers: Statement,
    steps: Statement,
    history_ct: usize,
    cluster: Cluster,
}

impl Database {
    pub(super) async fn start() -> Self {
        let settings = [
            ("autovacuum", "off"),
            ("synchronous_commit", "off"),
            ("jit", "off"),
            // The test resolves deadlocks itself, so that the victim does not depend on timing.
            ("deadlock_timeout", "1h"),
        ];
        let cluster =
            own_cluster(|cluster| settings.iter().fold(cluster, |c, (name, value)| c.setting(name, value)));
        let url = cluster.socket_url_for("postgres");
        install(&url).await;
        let observer = connect(&url).await;
        let extra =
            env::var("VTQ_MODEL_SQL").map(|path| fs::read_to_string(path).expect("VTQ_MODEL_SQL is a file"));
        let (harness, invariants) = (include_str!("harness.sql"), include_str!("../invariants.sql"));
        let (results, jobs) = (include_str!("results.sql"), include_str!("jobs.sql"));
        for sql in [&*Vtq::pgmq_sql(), &extra.unwrap_or_default(), harness, invariants, results, jobs] {
            observer.batch_execute(sql).await.unwrap();
        }
        let mut sessions = Vec::new();
        for _ in SESSIONS {
            let client = connect(&url).await;
            let pid = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
            sessions.push((Arc::new(client), pid));
        }
        let violations = observer.prepare("SELECT * FROM model.violations($1, $2, $3, $4)").await.unwrap();
        let blockers = observer.prepare("SELECT model.blockers($1)").await.unwrap();
        let steps = observer.prepare("SELECT to_jsonb(s) FROM model.steps AS s").await.unwrap();
        Self { sessions, observer, violations, blockers, steps, history_ct: 0, cluster }
    }

    /// Empties both queues and sets their options.
    pub(super) async fn reset(&mut self, options: &str, marks: Marks, has_pgmq: bool) {
        let reset = format!("SELECT model.reset('{options}', {}, {has_pgmq})", marks as u8);
        self.observer.batch_execute(&reset).await.unwrap();
        self.history_ct += 1;
        if self.history_ct.is_multiple_of(HISTORIES_PER_CATALOG_VACUUM) {
            self.observer.batch_execute("VACUUM").await.unwrap();
        } else if self.history_ct.is_multiple_of(HISTORIES_PER_VACUUM) {
            let tables = "SELECT 'VACUUM ' || string_agg(oid::regclass::text, ', ') FROM pg_class
                WHERE relnamespace = 'vtq'::regnamespace AND relkind = 'r' AND pg_relation_size(oid) > 16384";
            let vacuum: Option<String> = self.observer.query_one(tables, &[]).await.unwrap().get(0);
            self.observer.batch_execute(&vacuum.unwrap_or_default()).await.unwrap();
        }
    }

    /// Replaces the database's contents with their dump, and returns the remarks of the repairs that `vtq migrate` runs.
    pub(super) async fn restore(&self) -> Vec<String> {
        let commands = r#"pg_dump -f dump.sql "$URL"
            psql -Xq -o /dev/null -v ON_ERROR_STOP=1 -c 'SET client_min_messages = error' -c 'DROP SCHEMA vtq, pgmq, model CASCADE' -f dump.sql "$URL""#;
        shell(&self.cluster, &[("URL", self.cluster.socket_url_for("postgres"))], commands);
        let repairs =
            "SELECT vtq._repair_catalog() UNION ALL SELECT vtq._repair_queue(queue, false) FROM vtq._queue";
        let remarks = self.observer.query(repairs, &[]).await.unwrap();
        remarks.iter().map(|row| row.get(0)).collect()
    }

    pub(super) async fn set_clock(&self, now: Time) {
        self.observer.batch_execute(&format!("SELECT setval('model.clock', {now}000)")).await.unwrap();
    }

    /// Runs a statement that never waits for a lock.
    pub(super) async fn run(&self, session: Session, sql: &str) -> Result<(), Error> {
        self.sessions[session].0.batch_execute(sql).await
    }

    pub(super) fn send(&self, session: Session, call: &str, role: Option<&str>, now: Time) -> Running {
        let client = Arc::clone(&self.sessions[session].0);
        let role = role.unwrap_or("none");
        let sql = format!(
            "SELECT setval('model.clock', {now}000), set_config('model.changes', '', true), set_config('role', '{role}', true);
            SELECT to_jsonb(r) FROM {call} AS r;
            SHOW model.changes"
        );
        Running(tokio::spawn(async move { client.simple_query(&sql).await }))
    }

    /// Lets the statement run until it returns. Returns `None` as soon as it waits for another session's lock, and stops it.
    pub(super) async fn response(
        &self,
        session: Session,
        running: &mut Running,
    ) -> Option<Result<Response, Error>> {
        self.signal(session, Signal::SIGCONT);
        loop {
            if let Ok(messages) = timeout(POLL, &mut running.0).await {
                return Some(messages.unwrap().map(|messages| parse(&messages)));
            }
            if !self.blockers(session).await.is_empty() {
                self.signal(session, Signal::SIGSTOP);
                return None;
            }
        }
    }

    /// The sessions that a session waits for.
    pub(super) async fn blockers(&self, session: Session) -> Vec<Session> {
        let row = self.observer.query_one(&self.blockers, &[&self.sessions[session].1]).await.unwrap();
        let pids: Vec<i32> = row.get(0);
        (0..SESSIONS.len()).filter(|other| pids.contains(&self.sessions[*other].1)).collect()
    }

    /// Whether a session waits for itself, through other sessions.
    pub(super) async fn is_deadlocked(&self, session: Session) -> bool {
        let mut awaited = self.blockers(session).await;
        for index in 0..SESSIONS.len() {
            let Some(&next) = awaited.get(index) else { break };
            let further = self.blockers(next).await;
            awaited.extend(further.iter().filter(|other| !awaited.contains(other)).collect::<Vec<_>>());
        }
        awaited.contains(&session)
    }

    /// Cancels a stopped statement, and rolls back its transaction.
    pub(super) async fn cancel(&self, session: Session, running: Running) {
        self.signal(session, Signal::SIGINT);
        self.signal(session, Signal::SIGCONT);
        running.0.await.unwrap().expect_err("the blocked statement is cancelled");
        self.run(session, "ROLLBACK").await.unwrap();
    }

    fn signal(&self, session: Session, signal: Signal) {
        kill(Pid::from_raw(self.sessions[session].1), signal).unwrap();
    }

    /// Makes the invariants check the queues with these names.
    pub(super) async fn observe(&self, names: &[&str]) {
        self.observer.execute("SELECT model.observe($1)", &[&names]).await.unwrap();
    }

    pub(super) async fn batches(&self) -> Vec<Observed> {
        let rows = self.observer.query("SELECT to_jsonb(b) FROM model.batches AS b", &[]).await.unwrap();
        rows.iter().map(|row| serde_json::from_value(row.get(0)).unwrap()).collect()
    }

    pub(super) async fn steps(&self) -> Vec<jobs::Observed> {
        let rows = self.observer.query(&self.steps, &[]).await.unwrap();
        rows.iter().map(|row| serde_json::from_value(row.get(0)).unwrap()).collect()
    }

    /// Calls `model.violations`, which `invariants.sql` defines.
    pub(super) async fn violations(
        &self,
        superseded: Vec<String>,
        needs_repair: Vec<String>,
        old_limit: i32,
        inspected: Vec<&str>,
    ) -> Vec<String> {
        match self
            .observer
            .query(&self.violations, &[&superseded, &needs_repair, &old_limit, &inspected])
            .await
        {
            Ok(rows) => rows.iter().map(|row| row.get(0)).collect(),
            Err(error) => vec![describe(&error)],
        }
    }
}

impl Drop for Database {
    /// A stopped process would delay the shutdown of the cluster.
    fn drop(&mut self) {
        for (_, pid) in &self.sessions {
            let _ = kill(Pid::from_raw(*pid), Signal::SIGCONT);
        }
    }
}

pub(super) const UNEXPECTED_ERROR: &str = "unexpected error";

pub(super) fn describe(error: &Error) -> String {
    let error = error.as_db_error().unwrap_or_else(|| panic!("the connection failed: {error:?}"));
    let functions = error.where_().unwrap_or_default().lines().filter(|line| line.starts_with("PL/pgSQL"));
    format!("{UNEXPECTED_ERROR}: {}\n{}", error.message(), functions.collect::<Vec<_>>().join("\n"))
}

/// The first row belongs to the statement that sets the clock, and the last row contains the changes.
fn parse(messages: &[SimpleQueryMessage]) -> Response {
    let mut values: Vec<&str> = Vec::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            values.push(row.get(0).unwrap_or("null"));
        }
    }
    let changes = Changes::parse(values.pop().unwrap());
    Response { rows: values[1..].iter().map(|json| serde_json::from_str(json).unwrap()).collect(), changes }
}
