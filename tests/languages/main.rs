//! Runs the programs in `examples/` and the tests of the language packages.
//!
//! `cargo test -p vtq-tests --test languages`; what they need is in `tests/README.md`.
#![allow(clippy::unwrap_used)]

mod clients;
mod metrics;
mod pgmq;
mod pipe;
mod plpgsql_check;
mod plproxy;
mod python;
mod supervised;
mod typescript;

use std::path::Path;
use std::process::Child;
use std::time::Duration;

use tokio_postgres::Client;
use vtq_tests::wait_until;

/// Far more than any step takes.
const LIMIT: Duration = Duration::from_secs(60);

fn example(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").join(path)
}

/// The program belongs to another package, so Cargo does not provide its path.
fn vtq_binary() -> std::path::PathBuf {
    let test = std::env::current_exe().unwrap();
    let found = test.ancestors().map(|folder| folder.join("vtq")).find(|program| program.is_file());
    found.expect("the program vtq is missing: build it with `cargo test --no-run --test demo`")
}

/// A worker that is killed if its test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn is(client: &Client, sql: &str) -> bool {
    client.query_one(sql, &[]).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}")).get(0)
}

async fn until(client: &Client, sql: &str) {
    wait_until(LIMIT, sql, async || is(client, sql).await).await;
}
