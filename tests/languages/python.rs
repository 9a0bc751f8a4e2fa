//! Provides a server and the `vtq` program for the tests in `clients/python/tests`.

use std::path::Path;
use std::process::Command;

use vtq_tests::TestDb;

use super::vtq_binary;

#[tokio::test(flavor = "multi_thread")]
async fn the_package_passes_its_tests() {
    let db = TestDb::new().await;
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python");
    let mut command = Command::new(package.join("tests/python"));
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider"]).current_dir(package);
    // The tests mostly wait. Each process runs whole files, and creates its own databases.
    command.args(["--numprocesses=2", "--dist=loadfile"]);

    let output = command.env("DATABASE_URL", db.url()).env("VTQ_BINARY", vtq_binary()).output().unwrap();

    let log = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&log));
}
