//! Third-party programs against `vtq serve`: curl, jq, nginx, Schemathesis, generated clients and webhook libraries.
//!
//! `tests/api/run` installs the libraries and runs these tests.

#![allow(clippy::unwrap_used)]

#[path = "http_clients/libraries.rs"]
mod libraries;
#[path = "http_clients/nginx.rs"]
mod nginx;
#[path = "http/server.rs"]
mod server;

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs, iter};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use vtq::admin::Scope;
use vtq::{Backoff, QueueOptions, Vtq};
use vtq_tests::{TestDb, code_blocks, wait_until};

use crate::server::Server;

const MANUAL: &str = include_str!("../../../docs/manual/http-api.md");

/// Returns the `sh` blocks of a section of the manual.
fn example(heading: &str) -> String {
    let (_, rest) = MANUAL.split_once(&format!("\n## {heading}\n")).expect(heading);
    code_blocks(rest.split("\n## ").next().unwrap(), "sh").concat()
}

/// A process group, which is killed when the test ends.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.0.id().try_into().unwrap()), Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

/// Parses lines of JSON, and sorts them.
fn sorted(lines: &str) -> Vec<String> {
    let mut all: Vec<_> =
        lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap().to_string()).collect();
    all.sort();
    all
}

/// `VTQ_WEBHOOKS` names another file of webhooks, one JSON object per line.
#[tokio::test]
async fn manual_worker_processes_every_webhook() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/webhooks.ndjson");
    let webhooks = env::var_os("VTQ_WEBHOOKS").map_or(sample, PathBuf::from);
    let (db, directory) = (TestDb::new().await, tempfile::tempdir().unwrap());
    let server = Server::start(db.url(), &[]);
    fs::copy(&webhooks, directory.path().join("webhooks.ndjson")).unwrap();
    let shell = |script: &str| {
        let bin = Path::new(env!("CARGO_BIN_EXE_vtq")).parent().unwrap().to_owned();
        let path =
            env::join_paths(iter::once(bin).chain(env::split_paths(&env::var_os("PATH").unwrap()))).unwrap();
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(script.replace("http://127.0.0.1:7979", &server.address));
        shell.current_dir(&directory).env_clear().env("PATH", path).env("DATABASE_URL", db.url());
        shell.stdin(Stdio::null());
        shell
    };
    let setup =
        format!("set -e\n{}{}export -p > variables", example("Quick start"), example("Send messages"));
    let output = shell(&setup).output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), server.log());
    let client = db.client().await;
    let delays = Backoff::fixed(Duration::from_millis(1));
    let queue = Vtq::connect(db.url()).await.unwrap().queue("webhooks").unwrap();
    queue.set(&QueueOptions::new().backoff(&delays)).await.unwrap();
    // The handler fails its first call, so that the worker also has to record a failure.
    let handler = "#!/bin/sh\n[ -e has-failed ] || { touch has-failed; exit 1; }\ncat >> processed\n";
    fs::write(directory.path().join("handle"), handler).unwrap();

    let script = format!("chmod +x handle\n. ./variables\n{}", example("Write a worker"));
    let _worker = Group(shell(&script).process_group(0).spawn().unwrap());

    let count = async |table: &str| -> i64 {
        client.query_one(&format!("SELECT count(*) FROM vtq.{table}"), &[]).await.unwrap().get(0)
    };
    wait_until(Duration::from_secs(600), "an empty queue", async || count("webhooks").await == 0).await;
    assert_eq!((count("webhooks_dlq").await, count("webhooks_attempts").await), (0, 1));
    // The worker passes payloads through jq, which may change how numbers are written.
    let sent = shell("jq -c . webhooks.ndjson").output().unwrap().stdout;
    let mut expected = sorted(&String::from_utf8(sent).unwrap());
    expected.push(r#"{"event":"ping"}"#.into());
    expected.sort();
    let processed = sorted(&fs::read_to_string(directory.path().join("processed")).unwrap());
    assert!(
        processed == expected,
        "{} of {} payloads arrived, or some differ",
        processed.len(),
        expected.len()
    );
}

/// `VTQ_API_EXAMPLES` and `VTQ_API_SEED` select a longer or another run.
#[tokio::test]
async fn schemathesis_finds_no_server_error_and_no_contradiction() {
    let program = env::var_os("VTQ_SCHEMATHESIS").expect("run this test with tests/api/run");
    let (db, directory) = (TestDb::new().await, tempfile::tempdir().unwrap());
    let fill = include_str!("../../../tests/api/fill.sql");
    db.client().await.batch_execute(fill).await.unwrap();
    let token = Vtq::connect(db.url()).await.unwrap().create_token("fuzzer", Scope::ALL, None).await.unwrap();
    let server = Server::start(db.url(), &["--require-token"]);
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/api");
    let setting = |name: &str, default: &str| env::var(name).unwrap_or_else(|_| default.to_owned());

    let output = Command::new(program)
        .arg("--config-file")
        .arg(tests.join("schemathesis.toml"))
        .args(["run", &format!("{}/api/v1/openapi.json", server.address)])
        .args(["--header", &format!("Authorization: Bearer {token}")])
        .args(["--seed", &setting("VTQ_API_SEED", "1"), "--max-examples", &setting("VTQ_API_EXAMPLES", "6")])
        .args(["--phases", &setting("VTQ_API_PHASES", "fuzzing")])
        .current_dir(&directory)
        .env_clear()
        .env("PYTHONHASHSEED", "0")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("SCHEMATHESIS_HOOKS", tests.join("hooks.py"))
        .output()
        .unwrap();

    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{report}\n{}", server.log());
    let sends = "SELECT count(*) FROM vtq.audit_log(actor => 'fuzzer', action => 'send')";
    assert_ne!(db.client().await.query_one(sends, &[]).await.unwrap().get::<_, i64>(0), 0, "{report}");
}
