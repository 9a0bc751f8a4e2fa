//! Provides a server and the `vtq` program for the tests in `clients/python/tests`.

use std::path::{Path, PathBuf};
use std::process::Command;

use vtq_tests::TestDb;

use super::vtq_binary;

const EXAMPLE: &str = "test_example.py";

fn package() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python")
}

/// Returns every other test file. The tests mostly wait for processes, so the two halves run at the same time.
fn half(first: usize) -> Vec<String> {
    let entries = std::fs::read_dir(package().join("tests")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    files.retain(|file| file.starts_with("test_") && file.ends_with(".py") && file != EXAMPLE);
    files.sort();
    files.into_iter().skip(first).step_by(2).collect()
}

async fn pytest(files: Vec<String>) {
    let (db, package) = (TestDb::new().await, package());
    let args = files.iter().map(|file| format!("tests/{file}"));
    let mut command = Command::new(package.join("tests/python"));
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider"]).args(args).current_dir(package);

    let output = command.env("DATABASE_URL", db.url()).env("VTQ_BINARY", vtq_binary()).output().unwrap();

    let log = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&log));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_passes_the_first_half_of_its_tests() {
    pytest(half(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_passes_the_second_half_of_its_tests() {
    pytest(half(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_service_runs() {
    pytest(vec![EXAMPLE.to_owned()]).await;
}
