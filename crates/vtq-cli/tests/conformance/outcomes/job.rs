//! The jobs of the table, and what the database says about them.
//!
//! A payload has `path`, `ending` and `watches`. Its handler creates the file `<path>.started`, and waits for
//! `<path>.end`. If it watches for a cancellation and sees one, it creates `<path>.cancelled`. It creates `<path>.ended`
//! just before it ends. A handler whose crash ends a shared process writes the process ID to `<path>.started`.

use std::fs;
use std::path::PathBuf;

use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_postgres::Client;
use vtq_tests::{TestDb, connect, wait_until};

use super::table::Meanwhile;
use crate::program::{LIMIT, wait_for_exit};

/// How a handler ends. A chosen delay is an hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Ending {
    Success,
    Deferral,
    Error,
    Delay,
    Crash,
}

pub(super) struct Job {
    id: i64,
    ending: Ending,
    /// The delivery whose handler has started.
    read_ct: i32,
    folder: TempDir,
}

impl Job {
    fn path(&self, event: &str) -> PathBuf {
        self.folder.path().join("job").with_extension(event)
    }

    pub(super) async fn wait_for(&self, event: &str) {
        let what = format!("the event `{event}` of job {} ({:?})", self.id, self.ending);
        wait_until(LIMIT, &what, async || self.path(event).exists()).await;
    }

    pub(super) fn let_end(&self) {
        fs::write(self.path("end"), "").unwrap();
    }
}

pub(super) struct Queue {
    db: TestDb,
    client: Client,
}

impl Queue {
    pub(super) async fn new() -> Self {
        let db = TestDb::new().await;
        vtq::Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();
        let client = connect(db.url()).await;
        // Most of these jobs fail, which would open the circuit breaker.
        let options = json!({"backoff": {"kind": "fixed", "base": 600}, "circuit_breaker": false});
        client.execute("SELECT vtq.create_queue('outcomes', $1)", &[&options]).await.unwrap();
        Self { db, client }
    }

    pub(super) fn url(&self) -> &str {
        self.db.url()
    }

    pub(super) async fn send(&self, ending: Ending, watches: bool, times_out: bool) -> Job {
        let folder = TempDir::new().unwrap();
        let payload = json!({"path": folder.path().join("job"), "ending": ending, "watches": watches});
        let policy = times_out.then(|| json!({"timeout": 4}));
        let send = r#"SELECT vtq.send('outcomes', $1, '{"vtq_kind": "job"}', policy => $2)"#;
        let id = self.client.query_one(send, &[&payload, &policy]).await.unwrap().get(0);
        Job { id, ending, read_ct: 1, folder }
    }

    /// An earlier delivery may have been sent to a process that had just crashed.
    pub(super) async fn wait_for_start(&self, job: &mut Job) {
        job.wait_for("started").await;
        let read_ct = "SELECT read_ct FROM vtq.outcomes WHERE msg_id = $1";
        job.read_ct = self.client.query_one(read_ct, &[&job.id]).await.unwrap().get(0);
    }

    pub(super) async fn cancel(&self, jobs: &[Job]) {
        let cancel = "SELECT vtq.cancel('outcomes', id) FROM unnest($1::bigint[]) AS id";
        self.client.execute(cancel, &[&ids(jobs)]).await.unwrap();
    }

    /// Ends the leases, and gives the messages to another consumer for six hours.
    pub(super) async fn redeliver(&self, jobs: &[Job]) {
        self.client.batch_execute("BEGIN").await.unwrap();
        let expire = "UPDATE vtq.outcomes SET vt = now() - interval '1 min' WHERE msg_id = ANY ($1)";
        self.client.execute(expire, &[&ids(jobs)]).await.unwrap();
        self.client.batch_execute("SELECT vtq.sweep('outcomes')").await.unwrap();
        let read =
            self.client.execute("SELECT FROM vtq.read('outcomes', '6 hours', 100)", &[]).await.unwrap();
        assert_eq!(read, jobs.len() as u64);
        self.client.batch_execute("COMMIT").await.unwrap();
    }

    pub(super) async fn wait_for_end(&self, job: &Job, meanwhile: Meanwhile) {
        job.wait_for("ended").await;
        if job.ending == Ending::Crash
            && let Ok(pid) = fs::read_to_string(job.path("started")).unwrap().parse()
        {
            wait_for_exit(Pid::from_raw(pid)).await;
        }
        let what = format!("the outcome of job {} ({:?})", job.id, job.ending);
        wait_until(LIMIT, &what, async || self.result(job, meanwhile).await != "Running").await;
    }

    /// Returns the word for the job's state that the table uses, or else a description.
    pub(super) async fn result(&self, job: &Job, meanwhile: Meanwhile) -> String {
        let state = "
            SELECT jsonb_build_object(
                'is_done', EXISTS (SELECT FROM vtq.outcomes_archive WHERE msg_id = $1),
                'is_dead', EXISTS (SELECT FROM vtq.outcomes_dlq WHERE msg_id = $1),
                'outcomes', ARRAY(
                    SELECT outcome FROM vtq.attempts('outcomes', $1) WHERE read_ct >= $2 AND outcome !~ '^late_'
                ),
                'used', (SELECT read_ct - refunded_ct FROM vtq.outcomes WHERE msg_id = $1),
                'hours', (SELECT round(extract(epoch FROM vt - now()) / 3600) FROM vtq.outcomes WHERE msg_id = $1)
            )";
        let json: Value = self.client.query_one(state, &[&job.id, &job.read_ct]).await.unwrap().get(0);
        let State { is_done, is_dead, mut outcomes, used, hours } = State::deserialize(&json).unwrap();
        // A worker command repeats the jobs of a crashed process until it knows which one is at fault.
        if job.ending == Ending::Crash && matches!(meanwhile, Meanwhile::Nothing | Meanwhile::Timeout) {
            outcomes.retain(|outcome| outcome != "released");
        }
        let outcomes: Vec<&str> = outcomes.iter().map(String::as_str).collect();
        let word = match (meanwhile, &outcomes[..], used, hours) {
            _ if is_dead => "Dead",
            _ if is_done => "Done",
            (Meanwhile::Cancel, [] | ["cancelled"], None, _) => "Ignored",
            (Meanwhile::LostLease, [] | ["abandoned" | "never_started"], _, Some(6)) => "Ignored",
            (_, [], ..) => "Running",
            (_, ["failed" | "panicked"], Some(1), Some(0)) => "Failed",
            (_, ["failed"], Some(1), Some(1)) => "Failed, with its delay",
            (_, ["timed_out"], Some(1), Some(0)) => "Timed out",
            (_, ["deferred"], Some(0), Some(1)) => "Deferred",
            (_, ["released"], Some(0), Some(0)) => "Released",
            _ => return json.to_string(),
        };
        word.to_owned()
    }
}

#[derive(Deserialize)]
struct State {
    is_done: bool,
    is_dead: bool,
    /// The outcomes in the job's history.
    outcomes: Vec<String>,
    /// The number of attempts that a queued job has used, and the time until it is visible.
    used: Option<i32>,
    hours: Option<i32>,
}

fn ids(jobs: &[Job]) -> Vec<i64> {
    jobs.iter().map(|job| job.id).collect()
}
