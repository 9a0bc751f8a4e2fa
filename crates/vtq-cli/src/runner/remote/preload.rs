//! `--preload`: the command of `--spawn` runs once, as a parent that forks the handler processes.
//!
//! For each of them, the worker starts a stand-in, which passes its socket to the parent. The forked process joins the
//! stand-in's process group, and the stand-in repeats its exit status. So the worker treats a stand-in like any child.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::timeout;

use super::command::HandlerCommand;
use crate::runner::child::{Child, Groups};

/// Tells the process that its socket has the requests of stand-ins, and no frames.
const IS_PARENT: &str = "VTQ_PRELOAD_PARENT";

/// The parent process. It is never restarted.
#[derive(Debug)]
pub(super) struct Preloaded {
    pid: u32,
    stand_in: HandlerCommand,
    requests: UnixStream,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Preloaded {
    /// Returns `None` unless the package has named a stand-in.
    pub(super) fn start(
        handler: &HandlerCommand,
        groups: &Groups,
        grace: Duration,
    ) -> anyhow::Result<Option<Self>> {
        let Some(stand_in) = handler.stand_in()? else { return Ok(None) };
        let (requests, theirs) = UnixStream::pair().context("cannot create a socket")?;
        let mut command = handler.build();
        command.env("VTQ_SOCKET_FD", theirs.as_raw_fd().to_string()).env(IS_PARENT, "1");
        let mut child = Child::start(command.stdin(Stdio::null()), Some(theirs.into()), groups, grace)
            .with_context(|| format!("cannot start the parent process {}", handler.program.display()))?;
        let pid = child.pid();
        let (sender, status) = watch::channel(None);
        tokio::spawn(async move {
            tokio::select! {
                status = child.wait() => {
                    sender.send_replace(status.ok());
                }
                // Dropping the child kills its group.
                () = sender.closed() => {}
            }
        });
        Ok(Some(Self { pid, stand_in, requests, status }))
    }

    /// Returns `None` once the parent has exited, because its ID may be reused.
    pub(super) fn pid(&self) -> Option<u32> {
        self.status.borrow().is_none().then_some(self.pid)
    }

    /// Returns the command of a stand-in, whose standard input is the socket to the parent.
    pub(super) fn stand_in(&self) -> io::Result<Command> {
        let mut command = self.stand_in.build();
        command.stdin(OwnedFd::from(self.requests.try_clone()?));
        Ok(command)
    }

    /// Waits until the parent has exited. Returns `None` if its status is unknown.
    pub(super) async fn exited(&self) -> Option<ExitStatus> {
        *self.status.clone().wait_for(Option::is_some).await.ok()?
    }

    /// Tells the parent to exit, and waits for that up to `limit`.
    pub(super) async fn dismiss(&self, limit: Duration) {
        let _ = self.requests.shutdown(Shutdown::Write);
        let _ = timeout(limit, self.exited()).await;
    }
}
