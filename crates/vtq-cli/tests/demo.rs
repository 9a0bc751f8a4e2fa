//! `vtq demo`, run as a newcomer runs it.

#![allow(clippy::unwrap_used, missing_docs)]
#![cfg_attr(not(feature = "all-tests"), allow(dead_code, unused_imports))]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

/// A temporary directory of its own, in which nothing may remain.
struct Temporary(PathBuf);

impl Temporary {
    fn new() -> Self {
        static COUNTER: AtomicU32 = AtomicU32::new(0);
        vtq_tests::let_children_be_interrupted();
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        // Not under a longer path: a socket's is short.
        let path = PathBuf::from(format!("/tmp/vtq-demo-{}-{number}", std::process::id()));
        fs::create_dir(&path).unwrap();
        Self(path)
    }

    fn entries(&self) -> Vec<PathBuf> {
        fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    fn demo(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vtq"));
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("PG")) {
            command.env_remove(name);
        }
        command
            .env_remove("VTQ_SHARD_URLS")
            .env_remove("DATABASE_URL")
            .env_remove("RUST_LOG")
            .env("TMPDIR", &self.0);
        command.arg("demo").args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn code(output: &Output) -> Option<i32> {
    if output.status.code() != Some(0) {
        eprintln!("{}", text(&output.stderr));
    }
    output.status.code()
}

fn sum<'a>(counts: impl Iterator<Item = &'a Value>) -> u64 {
    counts.map(|count| count.as_u64().unwrap()).sum()
}

/// Reads lines until one holds the words.
fn wait_for(child: &mut Child, words: &str) {
    let lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains(words)), "`{words}` was not said");
}

fn interrupt(child: &Child) {
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
}

#[test]
fn totals_are_consistent_and_no_files_remain() {
    let temporary = Temporary::new();

    let output = temporary.demo(&["--json"]).output().unwrap();

    assert_eq!(code(&output), Some(0));
    let story: Value = serde_json::from_slice(&output.stdout).unwrap();
    let count = |key: &str| story[key].as_u64().unwrap();
    assert_eq!(count("sent"), 77);
    assert_eq!(count("handled") + count("dead"), 77, "{story:#}");
    assert_eq!((count("left"), count("different")), (0, 77), "{story:#}");
    let outcomes = story["outcomes"].as_array().unwrap();
    assert_eq!(sum(outcomes.iter().map(|outcome| &outcome["messages"])), 77, "{story:#}");
    let reasons = story["dead_by_reason"].as_object().unwrap();
    assert_eq!(sum(reasons.values()), count("dead"), "{story:#}");
    let expected = json!({"attempts_exhausted": 3, "permanent_failure": 3, "worker_died": 1});
    assert_eq!(story["dead_by_reason"], expected, "{story:#}");
    for how in ["first_delivery", "after_failing", "after_given_back", "after_worker_died"] {
        assert!(outcomes.iter().any(|outcome| outcome["how"] == how), "none {how}: {story:#}");
    }
    let deliveries = story["deliveries"].as_array().unwrap();
    for outcome in ["done", "failed", "deferred", "permanent", "abandoned"] {
        assert!(deliveries.iter().any(|row| row["outcome"] == outcome), "none {outcome}: {story:#}");
    }
    assert!(count("workers_died") >= 5, "{story:#}");
    assert!(story["history"]["deliveries"].as_array().unwrap().len() >= 2, "{story:#}");
    assert_eq!(story["dead_letter"]["block"]["reason"], "attempts_exhausted", "{story:#}");
    assert_eq!(temporary.entries(), Vec::<PathBuf>::new());
}

#[test]
#[cfg(feature = "all-tests")]
fn custom_file_is_reported_in_plain_text_within_80_columns() {
    let temporary = Temporary::new();
    let file = temporary.0.join("own.ndjson");
    fs::write(&file, "{\"n\":1}\n\n[2]\n\"three\"\n4\nnull\n").unwrap();

    let mut demo = temporary.demo(&["--file", file.to_str().unwrap()]);

    // Without a terminal, the demo ignores the environment's database. This one does not exist.
    let output = demo.env("PGHOST", &temporary.0).output().unwrap();

    assert_eq!(code(&output), Some(0));
    let (story, remarks) = (text(&output.stdout), text(&output.stderr));
    assert!(story.contains("Outcomes of the 5 messages"), "{story}");
    assert!(story.contains("None was lost or duplicated"), "{story}");
    for line in story.lines().chain(remarks.lines()) {
        assert!(line.chars().count() <= 80, "longer than 80 columns: {line}");
        assert!(!line.contains('\x1b'), "coloured: {line}");
    }
}

#[test]
fn a_bad_line_is_named_before_anything_is_started() {
    let temporary = Temporary::new();
    let file = temporary.0.join("bad.ndjson");
    fs::write(&file, "{}\n{\"a\":\n").unwrap();

    let output = temporary.demo(&["--file", file.to_str().unwrap()]).output().unwrap();

    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("line 2"), "{}", text(&output.stderr));
}

#[test]
#[cfg(feature = "all-tests")]
fn ctrl_c_leaves_nothing_behind() {
    for words in ["messages sent", "worker 2 takes over"] {
        let temporary = Temporary::new();
        let mut child = temporary.demo(&[]).spawn().unwrap();
        wait_for(&mut child, words);

        interrupt(&child);

        assert_eq!(child.wait().unwrap().code(), Some(130));
        assert_eq!(temporary.entries(), Vec::<PathBuf>::new());
    }
}

#[test]
fn ctrl_c_while_postgres_starts_leaves_nothing_behind() {
    let temporary = Temporary::new();
    let mut child = temporary.demo(&[]).spawn().unwrap();
    let started = Instant::now();
    while temporary.entries().is_empty() && started.elapsed() < Duration::from_secs(20) {
        sleep(Duration::from_millis(20));
    }

    interrupt(&child);

    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert_eq!(temporary.entries(), Vec::<PathBuf>::new());
}

#[test]
#[cfg(feature = "all-tests")]
fn kept_database_stays_until_ctrl_c() {
    let temporary = Temporary::new();
    let mut child = temporary.demo(&["--keep"]).spawn().unwrap();
    wait_for(&mut child, "stays up until Ctrl-C");
    assert_eq!(temporary.entries().len(), 1);

    interrupt(&child);

    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(temporary.entries(), Vec::<PathBuf>::new());
}

#[test]
#[cfg(feature = "all-tests")]
fn queue_with_messages_is_not_dropped_without_confirmation() {
    let temporary = Temporary::new();
    let cluster = vtq_dev::Cluster::builder().fetch_if_missing().start().unwrap();
    let file = temporary.0.join("two.ndjson");
    fs::write(&file, "1\n2\n").unwrap();
    let run = |args: &[&str]| {
        let mut command = temporary.demo(&["--file", file.to_str().unwrap()]);
        command.args(args).env("DATABASE_URL", cluster.url()).output().unwrap()
    };

    let first = run(&["--database-url", &cluster.url()]);
    let second = run(&["--database-url", &cluster.url()]);
    let third = run(&["--yes"]);

    assert_eq!(code(&first), Some(0));
    assert_eq!(second.status.code(), Some(2));
    let refusal = text(&second.stderr);
    assert!(refusal.contains("queue `demo`") && refusal.contains("vtq demo --yes"), "{refusal}");
    assert_eq!(code(&third), Some(0));
    for output in [&first, &second, &third] {
        let password = cluster.url().split([':', '@']).nth(2).unwrap().to_owned();
        assert!(!text(&output.stderr).contains(&password) && !text(&output.stdout).contains(&password));
    }
}

const QUESTION: &str = "instead of using a temporary server? [y/N]";

/// A demo with one message, whose standard input and standard error are a terminal.
struct OnTerminal {
    child: Child,
    terminal: File,
}

impl OnTerminal {
    fn start(temporary: &Temporary, args: &[&str], variables: &[(&str, &str)]) -> Self {
        let file = temporary.0.join("one.ndjson");
        fs::write(&file, "1\n").unwrap();
        let mut command = temporary.demo(&["--file", file.to_str().unwrap()]);
        let ends = openpty(None, None).unwrap();
        // Other tests' processes must not inherit the terminal, and only a clone is closed on exec.
        let terminal = File::from(ends.master.try_clone().unwrap());
        command.stdin(ends.slave.try_clone().unwrap()).stderr(ends.slave.try_clone().unwrap());
        drop(ends);
        let child = command.args(args).envs(variables.iter().copied()).stdout(Stdio::null()).spawn().unwrap();
        Self { child, terminal }
    }

    /// Types these keys, and returns what the terminal has shown when the demo has succeeded.
    fn answer(mut self, keys: &str) -> String {
        self.terminal.write_all(keys.as_bytes()).unwrap();
        let mut shown = Vec::new();
        // Linux reports the end of a terminal's output as an error.
        let _ = self.terminal.read_to_end(&mut shown);
        assert_eq!(self.child.wait().unwrap().code(), Some(0), "{}", text(&shown));
        text(&shown)
    }
}

#[test]
#[cfg(feature = "all-tests")]
fn default_on_a_terminal_is_a_temporary_server_whatever_the_environment_names() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    let url = format!("postgres://app:S3CRET@127.0.0.1:{port}/shop");
    let (enter, end_of_input) = ("\n", "\u{4}");
    for (keys, variables) in [
        (enter, &[("DATABASE_URL", url.as_str()), ("VTQ_DEV_PORT", &port)][..]),
        (
            end_of_input,
            &[("PGHOST", "127.0.0.1"), ("PGPORT", &port), ("PGUSER", "app"), ("PGSSLMODE", "require")],
        ),
    ] {
        let temporary = Temporary::new();

        let shown = OnTerminal::start(&temporary, &[], variables).answer(keys);

        assert!(shown.contains(QUESTION) && shown.contains(&format!("127.0.0.1:{port}")), "{shown}");
        assert!(shown.contains("The database was removed"), "{shown}");
        assert!(!shown.contains("S3CRET") && !shown.contains("warning"), "{shown}");
    }
    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err());
}

#[test]
#[cfg(feature = "all-tests")]
fn specified_database_is_used_on_a_terminal_after_a_yes_or_with_a_flag() {
    let cluster = vtq_dev::Cluster::builder().fetch_if_missing().start().unwrap();
    let (temporary, url) = (Temporary::new(), cluster.url());
    let start = |args: &[&str]| OnTerminal::start(&temporary, args, &[("DATABASE_URL", &url)]);

    let confirmed = start(&[]).answer("y\n");
    let with_yes = start(&["--yes"]).answer("\n");
    let mut drop_queue = Command::new(env!("CARGO_BIN_EXE_vtq"));
    drop_queue.args(["queue", "drop", "demo", "--yes", "--database-url", &url]);
    assert_eq!(code(&drop_queue.output().unwrap()), Some(0));
    let with_url = start(&["--database-url", &url]).answer("\n");

    for (shown, is_asked) in [(confirmed, true), (with_yes, false), (with_url, false)] {
        assert_eq!(shown.contains(QUESTION), is_asked, "{shown}");
        assert!(shown.contains("Queue demo was kept"), "{shown}");
    }
}

#[test]
#[cfg(feature = "all-tests")]
fn ctrl_c_ends_the_question() {
    let temporary = Temporary::new();
    let mut demo = OnTerminal::start(&temporary, &[], &[("PGHOST", temporary.0.to_str().unwrap())]);
    let mut shown = Vec::new();
    while !shown.ends_with(QUESTION.as_bytes()) {
        let mut byte = [0];
        demo.terminal.read_exact(&mut byte).unwrap();
        shown.extend(byte);
    }

    interrupt(&demo.child);

    assert_eq!(demo.child.wait().unwrap().signal(), Some(Signal::SIGINT as i32));
}
