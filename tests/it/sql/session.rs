//! A session of a test's own database, and the shortest way to ask it something.

use std::future::poll_fn;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio_postgres::types::FromSqlOwned;
use tokio_postgres::{AsyncMessage, Client, NoTls};
use vtq_tests::{TestDb, explain};

/// One connection; the database goes with the last of its sessions. SQL is passed as text with its values in it.
pub(crate) struct Session {
    pub(crate) client: Client,
    db: Arc<TestDb>,
}

impl Session {
    /// A session in a database with vtq and without a queue.
    pub(crate) async fn new() -> Self {
        Self::of(TestDb::new().await).await
    }

    /// A session in a database with queue `q`.
    pub(crate) async fn with_queue(options: &str) -> Self {
        let session = Self::of(TestDb::with_queue().await).await;
        // After midnight, the template's archive has no partition for today. The new queue gets the default options
        // first, as the template's did, because some options decide which partitions it starts with.
        session
            .run("SELECT vtq.drop_queue('q'), vtq.create_queue('q') FROM vtq._queue WHERE archive_until <= now()")
            .await;
        let statement = if options.contains("unlogged") {
            "SELECT vtq.drop_queue('q'), vtq.create_queue('q', $1::text::jsonb)"
        } else {
            "SELECT vtq.set_queue('q', $1::text::jsonb) WHERE $1 <> '{}'"
        };
        session.client.execute(statement, &[&options]).await.unwrap();
        session
    }

    /// A session in an empty database.
    pub(crate) async fn empty() -> Self {
        Self::of(TestDb::empty().await).await
    }

    async fn of(db: TestDb) -> Self {
        let session = Self { client: db.client().await, db: Arc::new(db) };
        // Many tests count or name the partitions of an archive, which go by the day.
        session.stay_within("1 day", "1 min").await;
        session
    }

    /// Waits for the next minute, hour or day of UTC, if less than `needed` is left of this one. Both are intervals.
    pub(crate) async fn stay_within(&self, period: &str, needed: &str) {
        self.run(&format!(
            "SELECT pg_sleep_until(date_bin('{period}', now() + interval '{needed}', timestamptz 'epoch'))"
        ))
        .await;
    }

    /// A second session in the same database.
    pub(crate) async fn another(&self) -> Self {
        Self { client: self.db.client().await, db: self.db.clone() }
    }

    /// A session whose notices and notifications arrive at the receiver.
    pub(crate) async fn overheard(&self) -> (Self, UnboundedReceiver<AsyncMessage>) {
        let (client, mut connection) = tokio_postgres::connect(self.db.url(), NoTls).await.unwrap();
        let (heard, receiver) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                let _ = heard.send(message);
            }
        });
        (Self { client, db: self.db.clone() }, receiver)
    }

    /// Where the database is.
    pub(crate) fn url(&self) -> &str {
        self.db.url()
    }

    /// The name of the database, which no other test has.
    pub(crate) fn database(&self) -> &str {
        self.db.name()
    }

    /// Runs statements.
    pub(crate) async fn run(&self, sql: &str) {
        if let Err(error) = self.client.batch_execute(sql).await {
            panic!("{sql}\n{error:?}");
        }
    }

    /// The one value that a query answers.
    pub(crate) async fn value<T: FromSqlOwned>(&self, sql: &str) -> T {
        match self.client.query_one(sql, &[]).await {
            Ok(row) => row.get(0),
            Err(error) => panic!("{sql}\n{error:?}"),
        }
    }

    /// The first column of all rows.
    pub(crate) async fn values<T: FromSqlOwned>(&self, sql: &str) -> Vec<T> {
        match self.client.query(sql, &[]).await {
            Ok(rows) => rows.iter().map(|row| row.get(0)).collect(),
            Err(error) => panic!("{sql}\n{error:?}"),
        }
    }

    /// All rows as an array of objects.
    pub(crate) async fn rows(&self, sql: &str) -> Value {
        self.value(&format!("SELECT coalesce(jsonb_agg(to_jsonb(r)), '[]') FROM ({sql}) AS r")).await
    }

    /// The one row as an object.
    pub(crate) async fn row(&self, sql: &str) -> Value {
        let mut rows = self.rows(sql).await;
        assert_eq!(rows.as_array().map(Vec::len), Some(1), "{sql}\n{rows}");
        rows[0].take()
    }

    /// The SQLSTATE and the sentence of a refusal, such as `22023 qty 0 is not allowed: ...`.
    pub(crate) async fn refusal(&self, sql: &str) -> String {
        match self.client.query(sql, &[]).await {
            Ok(rows) => panic!("not refused, {} rows: {sql}", rows.len()),
            Err(error) => match error.as_db_error() {
                Some(answer) => format!("{} {}", answer.code().code(), answer.message()),
                None => panic!("{sql}\n{error:?}"),
            },
        }
    }

    /// The SQLSTATE of a refusal.
    pub(crate) async fn code(&self, sql: &str) -> String {
        let mut code = self.refusal(sql).await;
        code.truncate(5);
        code
    }

    /// Sends `{}` to queue `q`.
    pub(crate) async fn send(&self) -> i64 {
        self.value("SELECT vtq.send('q', '{}')").await
    }

    /// Reads up to `qty` messages of queue `q` for a minute, and returns their ids in the order of the answer.
    pub(crate) async fn read(&self, qty: i32) -> Vec<i64> {
        self.values(&format!("SELECT msg_id FROM vtq.read('q', '1 min', {qty})")).await
    }

    /// Makes a message of queue `q` visible; see [`vtq_tests::make_visible`].
    pub(crate) async fn make_visible(&self, msg_id: i64) {
        vtq_tests::make_visible(&self.client, "q", msg_id).await;
    }

    /// The number of the last act on queue `q`, as `vtq.undo` takes it.
    pub(crate) async fn last_act(&self) -> i64 {
        self.value("SELECT max(act) FROM vtq.acts('q')").await
    }

    /// Counts the rows of a table.
    pub(crate) async fn count(&self, table: &str) -> i64 {
        self.value(&format!("SELECT count(*) FROM {table}")).await
    }

    /// Replaces text in an installed function of schema `vtq`, to change a constant.
    pub(crate) async fn rewrite(&self, function: &str, old: &str, new: &str) {
        let definition: String =
            self.value(&format!("SELECT pg_get_functiondef('vtq.{function}'::regproc)")).await;
        assert!(definition.contains(old), "{function} does not contain {old}");
        self.run(&definition.replace(old, new)).await;
    }

    /// Makes every read of the queue `q` one of those that begin with the aged messages.
    pub(crate) async fn lead_with_aged(&self) {
        self.rewrite("\"_q.claim\"", "random() < 0.25", "true").await;
    }

    /// The major version of the server.
    pub(crate) async fn major(&self) -> i32 {
        self.value("SELECT current_setting('server_version_num')::integer / 10000").await
    }
}

/// A seed for `setseed`, printed so that a failure can be run again.
pub(crate) async fn seed(session: &Session) -> f64 {
    let seed: f64 = session.value("SELECT random()").await;
    eprintln!("seed {seed}");
    seed
}

/// The buffers that a statement and the functions in it touch, when it runs for the second time in its session.
///
/// DDL in other tests' databases can overflow the server's invalidation queue, which resets this session's caches. The
/// statement then reads the catalog again, so the measurement is repeated.
pub(crate) async fn buffers(s: &Session, sql: &str) -> u64 {
    let mut repeats_left = 5;
    let plan = loop {
        // The literal gets a new value when the statement is analyzed again, as it is after a reset.
        let probe = s.client.prepare("SELECT timestamptz 'now'::text").await.unwrap();
        let analyzed_at = async || s.client.query_one(&probe, &[]).await.unwrap().get::<_, String>(0);
        let before = analyzed_at().await;
        // The first run in a session also reads the catalogue, and compiles the functions.
        // Some reads take a path by chance, so both runs have the same seed.
        s.run(&format!("BEGIN; SELECT setseed(0.5); {sql}; ROLLBACK")).await;
        s.run("BEGIN; SELECT setseed(0.5)").await;
        let plan = explain(&s.client, sql, &[]).await;
        if analyzed_at().await == before || repeats_left == 0 {
            s.run("COMMIT").await;
            break plan;
        }
        s.run("ROLLBACK").await;
        repeats_left -= 1;
    };
    let of = |key: &str| plan["Plan"][key].as_u64().unwrap();
    of("Shared Hit Blocks") + of("Shared Read Blocks")
}
