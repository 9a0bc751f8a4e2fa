//! Provides a server and the `vtq` program for the chaos test in `tests/supervised`.

use std::path::Path;
use std::process::Command;

use vtq_tests::TestDb;

use super::vtq_binary;

async fn chaos(language: &str, short_seed: &str) {
    let (db, tests) = (TestDb::new().await, Path::new(env!("CARGO_MANIFEST_DIR")));
    let mut command = Command::new(tests.join("supervised/run"));
    command.arg(language);
    if std::env::var_os("VTQ_CHAOS_LONG").is_some() {
        command.args(["--rounds=3", "11", "12", "13", "14", "15", "16"]);
    } else {
        command.arg(short_seed);
    }

    let output = command.env("DATABASE_URL", db.url()).env("VTQ_BINARY", vtq_binary()).output().unwrap();

    let log = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&log));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_worker_charges_only_the_bad_jobs() {
    chaos("python", "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typescript_worker_charges_only_the_bad_jobs() {
    chaos("typescript", "1").await;
}
