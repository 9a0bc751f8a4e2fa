//! `vtq start --reload`: runs a package's worker command again whenever a source file changes.
//!
//! Replacing only the handler processes would miss new jobs and queues, because a worker reads the manifest once.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use tokio::time::sleep;
use vtq::events;
use vtq::signals::Signals;
use walkdir::{DirEntry, WalkDir};

use super::child::{Child, Groups};
use super::log::{Line, Log};
use super::remote::command::HandlerCommand;
use crate::args::start::StartArgs;
use crate::exit::Exit;

/// Set for the worker command that this process starts, which has `--reload` too.
const SUPERVISED: &str = "VTQ_RELOADING";
const EXTENSIONS: [&str; 9] = ["py", "js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];
const SKIPPED_DIRECTORIES: [&str; 3] = ["node_modules", "site-packages", "__pycache__"];
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The drain timeout and the grace period of a supervised worker.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// How long a worker command may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// The modification time and the size of each source file.
type Sources = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

/// Returns whether this process must call [`run`]. Otherwise, it adapts the arguments of a supervised worker.
pub(crate) fn is_needed(args: &mut StartArgs) -> bool {
    let is_supervised = args.reload && std::env::var_os(SUPERVISED).is_some();
    if is_supervised {
        args.drain_timeout = args.drain_timeout.min(SHORT_WAIT);
        args.grace = args.grace.min(SHORT_WAIT);
    }
    args.reload && !is_supervised
}

/// Runs the worker command until `stop` completes or a signal arrives, or until the command succeeds.
pub(crate) async fn run(
    command: &[OsString],
    log: &Log,
    mut signals: Signals,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Exit> {
    let (command, groups) = (HandlerCommand::new(command)?, Groups::default());
    let mut stop = std::pin::pin!(stop);
    let mut sources = scan().await?;
    loop {
        let mut child = Child::start(
            command.build().env(SUPERVISED, "1").stdin(Stdio::null()),
            None,
            &groups,
            STOP_LIMIT,
        )
        .context("cannot start the worker command")?;
        let succeeded = async {
            if !child.wait().await?.success() {
                log.emit(Line::new(
                    events::RELOAD_WAITING,
                    "the worker has failed: waiting for a source file to change",
                ));
                std::future::pending::<()>().await;
            }
            anyhow::Ok(())
        };
        let changed = tokio::select! {
            changed = next_change(&mut sources) => Some(changed?),
            result = succeeded => result.map(|()| None)?,
            _ = signals.next() => None,
            () = &mut stop => None,
        };
        if let Some(path) = &changed {
            log.emit(Line::new(
                events::RELOADING,
                format!("{} has changed: restarting the worker", path.display()),
            ));
        }
        if child.is_running() {
            tokio::select! {
                status = child.stop() => drop(status.context("cannot stop the worker command")?),
                _ = signals.next() => return Ok(Exit::Interrupted),
            }
        }
        if changed.is_none() {
            log.flush();
            return Ok(Exit::Done);
        }
    }
}

/// Waits until files have changed and then stayed the same for one interval, and returns one of them.
async fn next_change(known: &mut Sources) -> anyhow::Result<PathBuf> {
    let mut changed = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let current = scan().await?;
        let differing =
            current.keys().chain(known.keys()).find(|path| current.get(*path) != known.get(*path));
        match (differing, changed) {
            (None, Some(path)) => return Ok(path),
            (differing, earlier) => changed = earlier.or(differing.cloned()),
        }
        *known = current;
    }
}

async fn scan() -> anyhow::Result<Sources> {
    Ok(tokio::task::spawn_blocking(|| sources_in(Path::new("."))).await?)
}

/// Skips what cannot be read, because an editor can remove a file at any time.
fn sources_in(root: &Path) -> Sources {
    let is_skipped = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() > 0 && (name.starts_with('.') || SKIPPED_DIRECTORIES.contains(&&*name))
    };
    let is_source =
        |path: &PathBuf| path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known));
    let paths = WalkDir::new(root)
        .into_iter()
        .filter_entry(|entry| !is_skipped(entry))
        .flatten()
        .map(DirEntry::into_path);
    paths
        .filter(is_source)
        .filter_map(|path| path.metadata().ok().map(|file| (path, (file.modified().ok(), file.len()))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_applications_source_files_are_watched() {
        let root = tempfile::tempdir().unwrap();
        for name in
            ["a.py", "a.log", ".a.py", "src/b.ts", "node_modules/c.js", "env/site-packages/d.py", ".git/e.js"]
        {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }

        let found: Vec<_> = sources_in(root.path()).into_keys().collect();

        assert_eq!(found, ["a.py", "src/b.ts"].map(|name| root.path().join(name)));
    }
}
