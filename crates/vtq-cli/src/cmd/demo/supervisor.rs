//! Runs the demo's worker process and restarts it when it is killed, as a service manager would.

use std::env;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;

use super::database::Database;
use crate::development::PORT_VARIABLE;

/// How long a worker may take to stop before it is killed.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Owns the current worker process, and kills it when dropped.
#[derive(Debug)]
pub(super) struct Supervisor {
    url: Option<String>,
    pace: Duration,
    child: Option<Child>,
    /// Closing this stops the worker. It is stored separately because `Child::wait` would close it.
    stdin: Option<ChildStdin>,
    /// How many worker processes have been started.
    pub(super) started: u32,
}

impl Supervisor {
    /// Creates a supervisor without starting a worker.
    pub(super) fn new(database: &Database, pace: Duration) -> Self {
        Self { url: database.throwaway_url(), pace, child: None, stdin: None, started: 0 }
    }

    /// Starts the next worker; returns its process id.
    pub(super) fn start(&mut self) -> anyhow::Result<u32> {
        let mut command = Command::new(program()?);
        match &self.url {
            // The variables of libpq and `vtq dev` describe the user's database, not the temporary one.
            Some(url) => {
                for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("PG")) {
                    command.env_remove(name);
                }
                command.env_remove(PORT_VARIABLE).env("DATABASE_URL", url).arg("demo");
            }
            // Reusing our arguments selects the same database and exposes nothing new in `ps`.
            None => {
                command.args(env::args_os().skip(1));
            }
        }
        // The worker's warnings would clutter the demo's output.
        if env::var_os("RUST_LOG").is_none() {
            command.env("RUST_LOG", "error");
        }
        let pace = self.pace.as_millis().to_string();
        let mut child = command
            .arg0("vtq")
            .args(["--worker-child", &pace])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // A separate process group keeps Ctrl-C from the worker, so that the demo decides when it stops.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start a worker process")?;
        let pid = child.id().unwrap_or_default();
        self.stdin = child.stdin.take();
        self.child = Some(child);
        self.started += 1;
        Ok(pid)
    }

    /// Waits until the worker process exits. Fails unless SIGKILL ended it.
    pub(super) async fn killed(&mut self) -> anyhow::Result<()> {
        let Some(child) = &mut self.child else { return std::future::pending().await };
        let status = child.wait().await.context("cannot wait for the worker process")?;
        self.child = None;
        check(status)
    }

    /// Keeps a worker running. Returns only if that fails.
    pub(super) async fn keep_running(&mut self) -> anyhow::Error {
        loop {
            let ended = match self.start() {
                Ok(_) => self.killed().await,
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                return error;
            }
        }
    }

    /// Tells the worker to stop, and waits for it.
    pub(super) async fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        self.stdin = None;
        if timeout(STOP_LIMIT, child.wait()).await.is_err() {
            let _ = child.kill().await;
        }
    }
}

/// Returns the path of the running executable, even if its file has since been replaced.
fn program() -> anyhow::Result<PathBuf> {
    let running = PathBuf::from("/proc/self/exe");
    if running.exists() { Ok(running) } else { env::current_exe().context("cannot find the vtq executable") }
}

fn check(status: ExitStatus) -> anyhow::Result<()> {
    match (status.signal(), status.code()) {
        (Some(9), _) => Ok(()),
        (Some(signal), _) => bail!("the worker process was killed by signal {signal}"),
        // The worker has already printed its error.
        (None, code) => bail!("the worker process exited with code {}", code.unwrap_or_default()),
    }
}
