//! Runs each command as the leader of a separate process group.
//!
//! The group lets vtq stop a command together with its descendants. It also shields commands from Ctrl-C at the
//! terminal: only vtq receives the signal, and it lets them finish.
//!
//! If vtq is killed with SIGKILL, the [`Guard`] kills the groups.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::guard::Guard;
use crate::environment::{URL_HEADERS, URL_SECRET};
use crate::{huge_pages, traceparent};

/// How often to check whether a group has exited. The kernel only reports the exit of its leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// All running process groups, tracked so that they can be killed together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups(Arc<Mutex<Live>>);

#[derive(Debug, Default)]
struct Live {
    pids: HashSet<Pid>,
    /// Started with the first command.
    guard: Option<Guard>,
    is_closed: bool,
}

impl Groups {
    /// Kills every group, and prevents new ones from starting.
    pub(crate) fn kill_all(&self) {
        let mut live = self.lock();
        live.is_closed = true;
        for pid in live.pids.drain() {
            let _ = killpg(pid, Signal::SIGKILL);
        }
    }

    /// Returns when the guard last received a stop signal.
    pub(super) async fn signalled_at(&self) -> Option<Instant> {
        let answer = self.lock().guard.as_mut()?.signalled_at();
        answer.await
    }

    /// Starts a command under the lock, so that [`kill_all`](Self::kill_all) cannot miss the new group. The lock also keeps
    /// other commands from inheriting `passed`.
    fn spawn(
        &self,
        command: &mut Command,
        passed: Option<OwnedFd>,
    ) -> io::Result<(tokio::process::Child, Group)> {
        let mut live = self.lock();
        if live.is_closed {
            return Err(io::Error::other("the worker is shutting down"));
        }
        let Live { pids, guard, .. } = &mut *live;
        // Start the guard first. Otherwise a worker killed between the two would leave the command running.
        let guard = guard.get_or_insert_with(Guard::start);
        if let Some(fd) = &passed {
            fcntl(fd, FcntlArg::F_SETFD(FdFlag::empty()))?;
        }
        let child = huge_pages::pass_on(|| command.spawn());
        drop(passed);
        let child = child?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).map(Pid::from_raw);
        let pid = pid.ok_or_else(|| io::Error::other("the new process has no id"))?;
        pids.insert(pid);
        guard.began(pid);
        Ok((child, Group { pid, groups: self.clone(), is_over: false }))
    }

    fn lock(&self) -> MutexGuard<'_, Live> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The process group of one command. Dropping it kills the processes that are left in the group.
#[derive(Debug)]
struct Group {
    pid: Pid,
    groups: Groups,
    /// Set once the group is gone. Its id may then be reused, so it must not be signalled again.
    is_over: bool,
}

impl Group {
    fn signal(&self, signal: Signal) {
        if !self.is_over {
            // This fails if the group has already exited, which is fine.
            let _ = killpg(self.pid, signal);
        }
    }

    fn is_alive(&self) -> bool {
        !self.is_over && killpg(self.pid, None).is_ok()
    }

    fn end(&mut self) {
        if self.is_over {
            return;
        }
        self.signal(Signal::SIGKILL);
        self.is_over = true;
        let mut live = self.groups.lock();
        live.pids.remove(&self.pid);
        if let Some(guard) = &mut live.guard {
            guard.ended(self.pid);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.end();
    }
}

/// A command line, ready to be started any number of times.
#[derive(Debug, Clone)]
pub(super) struct Program {
    line: String,
    groups: Groups,
    grace: Duration,
}

impl Program {
    /// `grace` is how long a command has between SIGTERM and SIGKILL.
    pub(super) fn new(line: String, groups: Groups, grace: Duration) -> Self {
        Self { line, groups, grace }
    }

    pub(super) fn line(&self) -> &str {
        &self.line
    }

    pub(super) fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Builds the command. The caller adds its environment and its standard streams.
    ///
    /// The command runs through a shell, as in cron, make or a Dockerfile, because users expect pipes, `&&` and
    /// `$VTQ_MSG_ID` to work. A simple command needs no extra process, because dash and bash `exec` it.
    pub(super) fn command(&self) -> Command {
        let mut command = command("sh");
        command.arg("-c").arg(&self.line);
        command
    }

    /// Starts a command that was built by [`command`](Self::command).
    pub(super) fn start(&self, command: &mut Command) -> io::Result<Child> {
        Child::start(command, None, &self.groups, self.grace)
    }
}

/// Builds a command for [`Child::start`].
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.process_group(0).kill_on_drop(true);
    command.env_remove(URL_SECRET).env_remove(URL_HEADERS);
    // The worker's own trace context is not the parent of its messages.
    for name in traceparent::NAMES {
        command.env_remove(name.to_uppercase());
    }
    command
}

/// A running command. Dropping it kills its process group.
#[derive(Debug)]
pub(super) struct Child {
    // This field must drop first: the group id is only reserved until the process is reaped.
    group: Group,
    process: tokio::process::Child,
    grace: Duration,
}

impl Child {
    /// Starts a command, which inherits the descriptor `passed`.
    pub(super) fn start(
        command: &mut Command,
        passed: Option<OwnedFd>,
        groups: &Groups,
        grace: Duration,
    ) -> io::Result<Self> {
        let (process, group) = groups.spawn(command, passed)?;
        Ok(Self { process, group, grace })
    }

    pub(super) fn pid(&self) -> u32 {
        self.group.pid.as_raw().unsigned_abs()
    }

    pub(super) fn stdin(&mut self) -> Option<ChildStdin> {
        self.process.stdin.take()
    }

    pub(super) fn stdout(&mut self) -> Option<ChildStdout> {
        self.process.stdout.take()
    }

    pub(super) fn stderr(&mut self) -> Option<ChildStderr> {
        self.process.stderr.take()
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Waits for the command to exit, and then kills any processes left in its group.
    ///
    /// Cancel safe.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.process.wait().await;
        self.group.end();
        status
    }

    /// Returns how long the command has between SIGTERM and SIGKILL.
    pub(super) fn grace(&self) -> Duration {
        self.grace
    }

    /// Sends SIGTERM to the group.
    pub(super) fn terminate(&self) {
        self.group.signal(Signal::SIGTERM);
    }

    /// Sends SIGTERM to the group, and SIGKILL after the grace period.
    ///
    /// It waits for the entire group, because a shell exits on SIGTERM immediately but its children may need longer.
    pub(super) async fn stop(&mut self) -> io::Result<ExitStatus> {
        self.terminate();
        let all_ended = async {
            let _ = self.process.wait().await;
            while self.group.is_alive() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(self.grace, all_ended).await;
        self.kill().await
    }

    /// Kills the group, unless it has exited.
    pub(super) async fn kill(&mut self) -> io::Result<ExitStatus> {
        self.group.signal(Signal::SIGKILL);
        self.wait().await
    }
}
