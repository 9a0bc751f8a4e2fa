//! The real PGMQ: the SQL that crate `pgmq` ships. It is fetched as one of the benchmarks' peers, and nothing of it is kept
//! here.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The SQL that installs PGMQ. Cargo knows where the package lies, and fetches it the first time.
///
/// # Panics
/// If cargo cannot fetch it.
pub fn pgmq_itself() -> &'static str {
    static SQL: OnceLock<String> = OnceLock::new();
    SQL.get_or_init(|| fetch().unwrap_or_else(|error| panic!("no PGMQ to test with: {error:?}")))
}

fn fetch() -> Result<String> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/vtq-bench/Cargo.toml");
    let answer = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["metadata", "--format-version", "1", "--locked", "--manifest-path", manifest])
        .output()?;
    ensure!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    let metadata: Value = serde_json::from_slice(&answer.stdout)?;
    let packages = metadata["packages"].as_array().context("no packages")?;
    let package = packages.iter().find(|package| package["name"] == "pgmq").context("no package pgmq")?;
    let path = package["manifest_path"].as_str().context("no path")?;
    let sql = Path::new(path).with_file_name("src/install/embedded/sql/pgmq.sql");
    fs::read_to_string(&sql).with_context(|| sql.display().to_string())
}
