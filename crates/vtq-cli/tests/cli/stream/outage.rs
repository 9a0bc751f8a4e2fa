//! A streaming send while its database is unavailable.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStderr};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use vtq_dev::{Cluster, StopMode};
use vtq_tests::{TestDb, connect, own_cluster, wait_until};

use crate::support::{Cli, bare, run};

const PATIENCE: Duration = Duration::from_secs(60);

/// A running `vtq send q`.
struct Sender(Child, BufReader<ChildStderr>);

impl Sender {
    fn start(option: &str, url: &str) -> Self {
        let mut child = bare(&["send", "q", option, url]).spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        Self(child, stderr)
    }

    fn write(&mut self, message: u32) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{message}").unwrap();
    }

    fn expect_retry(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).unwrap();
        assert!(line.starts_with("vtq: retrying for up to"), "{line}");
        line
    }

    /// Closes the input, and returns the exit code and the rest of standard error.
    fn finish(mut self) -> (Option<i32>, String) {
        let (code, mut stderr) = (self.0.wait().unwrap().code(), String::new());
        self.1.read_to_string(&mut stderr).unwrap();
        (code, stderr)
    }
}

async fn wait_for(url: &str, query: &str, expected: &str) {
    let client = connect(url).await;
    let value = async || client.query_one(query, &[]).await.unwrap().get::<_, Option<String>>(0);
    wait_until(PATIENCE, expected, async || value().await.as_deref() == Some(expected)).await;
}

async fn stored(url: &str, messages: &str) {
    wait_for(url, "SELECT string_agg(message::text, ' ' ORDER BY msg_id) FROM vtq.q", messages).await;
}

/// Terminates the session that waits for this event.
async fn terminate(url: &str, event: &str) {
    let query = format!(
        "SELECT min(pg_terminate_backend(pid)::text) FROM pg_stat_activity
         WHERE datname = current_database() AND backend_type = 'client backend' AND wait_event = '{event}'"
    );
    wait_for(url, &query, "true").await;
}

fn create_queue(cluster: &Cluster) {
    for line in [&["migrate"][..], &["queue", "create", "q"]] {
        let mut command = bare(line);
        command.env("DATABASE_URL", cluster.url());
        run(command).done();
    }
}

/// Makes a database reject new connections, and closes the existing ones.
async fn set_available(db: &TestDb, is_available: bool) {
    let (other, name) = (TestDb::empty().await, db.name());
    let client = other.client().await;
    client.batch_execute(&format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {is_available}")).await.unwrap();
    let close = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = $1 AND NOT $2";
    client.execute(close, &[&name, &is_available]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_survives_a_planned_switchover_without_loss_or_duplicates() {
    let mut primary = own_cluster(|options| options);
    create_queue(&primary);
    let mut standby = primary.standby().unwrap();
    let both = primary.url().replace(
        &format!("127.0.0.1:{}", primary.port()),
        &format!("127.0.0.1:{},127.0.0.1:{}", primary.port(), standby.port()),
    );
    let mut sender = Sender::start("--database-url", &both);
    sender.write(1);
    stored(&standby.url(), "1").await;

    primary.stop(StopMode::Fast).unwrap();
    sender.write(2);
    sender.expect_retry();
    standby.promote().unwrap();
    sender.write(3);

    assert_eq!(sender.finish(), (Some(0), String::new()));
    stored(&standby.url(), "1 2 3").await;
}

#[tokio::test]
async fn refused_connection_is_retried_and_never_reported_as_possibly_sent() {
    let cli = Cli::with_queues(&["q"]).await;
    for (option, before, after) in [("--database-url", "1", "1 2"), ("--shard-urls", "1 2 1", "1 2 1 2")] {
        let mut sender = Sender::start(option, cli.db.url());
        sender.write(1);
        stored(cli.db.url(), before).await;
        set_available(&cli.db, false).await;
        sender.write(2);
        sender.expect_retry();
        set_available(&cli.db, true).await;
        stored(cli.db.url(), after).await;

        set_available(&cli.db, false).await;
        sender.write(3);
        sender.expect_retry();
        kill(Pid::from_raw(sender.0.id().cast_signed()), Signal::SIGINT).unwrap();

        let (code, stderr) = sender.finish();
        assert_eq!(code, Some(130));
        assert!(stderr.contains("2 messages were sent, and nothing from line 3 on"), "{stderr}");
        assert!(!stderr.contains("may have"), "{stderr}");
        set_available(&cli.db, true).await;
    }
}

#[tokio::test]
async fn connection_lost_before_the_commit_is_retried() {
    let cli = Cli::with_queues(&["q"]).await;
    let locker = cli.db.client().await;
    locker.batch_execute("BEGIN; LOCK TABLE vtq.q").await.unwrap();
    let mut sender = Sender::start("--database-url", cli.db.url());
    sender.write(1);

    terminate(cli.db.url(), "relation").await;
    sender.expect_retry();
    locker.batch_execute("ROLLBACK").await.unwrap();

    assert_eq!(sender.finish().0, Some(0));
    stored(cli.db.url(), "1").await;
}

#[tokio::test]
async fn commit_that_was_rolled_back_with_its_connection_is_retried() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql(
        "CREATE FUNCTION crash() RETURNS trigger LANGUAGE plpgsql
         AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60); RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER crash AFTER INSERT ON vtq.q INITIALLY DEFERRED
         FOR EACH ROW WHEN (NEW.msg_id = 1) EXECUTE FUNCTION crash()",
    )
    .await;
    let mut sender = Sender::start("--database-url", cli.db.url());

    sender.write(7);

    sender.expect_retry();
    assert_eq!(sender.finish().0, Some(0));
    stored(cli.db.url(), "7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_without_a_response_is_reported_as_unknown_and_not_retried() {
    let cluster = own_cluster(|options| {
        options.setting("synchronous_standby_names", "absent").setting("synchronous_commit", "local")
    });
    create_queue(&cluster);
    let url = cluster.url();
    // From here on, each commit succeeds locally and then waits for the standby.
    connect(&url).await.batch_execute("ALTER DATABASE postgres SET synchronous_commit = on").await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "3\n").unwrap();

    for source in [&["-"][..], &["2"], &["--file", file.path().to_str().unwrap()]] {
        let mut child = bare(&[&["send", "q", "--database-url", &url], source].concat()).spawn().unwrap();
        writeln!(child.stdin.take().unwrap(), "1").unwrap();
        terminate(&url, "SyncRep").await;

        let output = child.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("may have been sent") && !error.contains("nothing"), "{error}");
    }
    stored(&url, "1 2 3").await;
}
