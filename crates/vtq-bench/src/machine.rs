//! Describes the machine that ran the benchmark, without its host name or any path.

use std::fs;

use anyhow::{Context, Result};
use nix::sys::utsname::uname;
use tokio_postgres::Client;

/// One line: cores, memory, kernel, PostgreSQL and its settings that matter.
pub(crate) async fn describe(client: &Client) -> Result<String> {
    let cores = std::thread::available_parallelism().context("cannot count the cores")?;
    let system = uname().context("cannot ask for the kernel")?;
    let kernel = system.release().to_string_lossy().into_owned();
    let row = client
        .query_one(
            "SELECT current_setting('server_version'), current_setting('fsync'), \
             current_setting('synchronous_commit'), current_setting('shared_buffers')",
            &[],
        )
        .await?;
    let [version, fsync, commit, buffers] = [0, 1, 2, 3].map(|at| row.get::<_, String>(at));
    Ok(format!(
        "{}, {cores} cores shared by server and clients, {} GiB of memory, {} {kernel}; PostgreSQL {version}, \
         fsync {fsync}, synchronous_commit {commit}, shared_buffers {buffers}.",
        system.machine().to_string_lossy(),
        memory_gib()?,
        system.sysname().to_string_lossy(),
    ))
}

fn memory_gib() -> Result<u64> {
    let text = fs::read_to_string("/proc/meminfo").context("cannot ask for the memory")?;
    let total = kib(&text, "MemTotal:").context("/proc/meminfo does not say how much memory there is")?;
    Ok(total.div_ceil(1024 * 1024))
}

/// Reads a size from a file of `/proc` with lines such as `MemTotal:  8000 kB`.
fn kib(text: &str, label: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
}
