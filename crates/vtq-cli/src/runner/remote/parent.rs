//! `--socket-fd`: the parent process runs the handlers. The worker cannot replace it, and stops when it is blocked.

use std::os::fd::RawFd;
use std::os::unix::process::parent_id;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{UnixAddr, getsockname};
use nix::unistd::Pid;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use vtq::worker::{Location, Stopped};

use super::frame::Outbound;
use super::process::Process;
use super::sharing::Sharing;
use super::socket::{self, Descriptor, Reader, Writer};
use super::{Remote, stopped_frame};
use crate::manifest::Manifest;
use crate::output::{brief, print_error};
use crate::runner::log::Log;
use crate::runner::shutdown::Shutdown;

/// How often to check that the parent is alive. Its socket stays open if a process that it forked survives.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the event loop may be blocked, once a handler's time is up.
const BLOCKED_LIMIT: Duration = Duration::from_secs(30);
/// The same while no handler has started. The application or a debugger can also cause that.
const IDLE_BLOCKED_LIMIT: Duration = Duration::from_secs(120);
/// How long the last frame may take. A parent that is blocked does not read it.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// How long a blocked parent has to respond to the last frame.
const EXIT_LIMIT: Duration = Duration::from_secs(3);

/// Completes when the process that started this one has exited.
pub(crate) fn exited() -> impl Future<Output = ()> {
    let pid = parent_id();
    async move {
        while parent_id() == pid {
            sleep(LIVENESS_INTERVAL).await;
        }
    }
}

/// The connection to the parent process.
#[derive(Debug)]
pub(crate) struct Parent {
    pid: u32,
    reader: Reader,
    writer: Writer,
    writing: JoinHandle<()>,
    /// Set once the manifest has arrived, with the parent's ID among the processes.
    remote: Option<(Remote, u64)>,
    owns_process: bool,
}

impl Parent {
    pub(crate) fn open(fd: RawFd) -> anyhow::Result<Self> {
        getsockname::<UnixAddr>(fd)
            .with_context(|| format!("--socket-fd {fd} is not an open Unix socket"))?;
        let (reader, writer, writing) =
            socket::open(Descriptor::Inherited(fd)).context("cannot use the socket")?;
        Ok(Self { pid: parent_id(), reader, writer, writing, remote: None, owns_process: false })
    }

    /// Reads the first line.
    pub(crate) async fn manifest(&mut self) -> anyhow::Result<Manifest> {
        let line = self.reader.line().await.context("cannot read the socket")?;
        Manifest::parse(line.context("the socket was closed before the manifest arrived")?)
    }

    /// Returns the handle through which jobs are sent.
    pub(crate) fn attach(
        &mut self,
        manifest: &Manifest,
        grace: Duration,
        log: &Log,
        shutdown: &Shutdown,
    ) -> anyhow::Result<Remote> {
        let remote = Remote::new(Location::Parent, Sharing::Many, grace, log, shutdown);
        self.remote = Some((
            remote.clone(),
            remote.add(self.writer.clone(), self.pid, manifest.kinds()?.into(), |process| process.id),
        ));
        self.owns_process = manifest.worker.owns_process;
        tokio::spawn(remote.clone().watch(check));
        Ok(remote)
    }

    /// Handles frames until the socket is closed.
    pub(crate) async fn receive(&mut self) -> anyhow::Result<()> {
        while let Some(lines) = self.reader.lines().await.context("cannot read the socket")? {
            if let Some((remote, process)) = &self.remote
                && remote.receive(*process, lines)?
            {
                remote.0.shutdown.begin();
            }
        }
        Ok(())
    }

    /// Sends the totals or the error as the last frame. Kills a parent that is blocked and exists only for this worker.
    pub(crate) async fn finish(mut self, last: Result<&Stopped, &str>) {
        self.writer.send(&match last {
            Ok(stopped) => stopped_frame(stopped),
            Err(message) => Outbound::Error { message },
        });
        self.writer.close();
        let _ = timeout(FLUSH_LIMIT, &mut self.writing).await;
        if self.owns_process
            && self.is_blocked()
            && timeout(EXIT_LIMIT, self.receive()).await.is_err()
            && self.is_blocked()
        {
            let why = last.err().unwrap_or("the worker has stopped");
            print_error(&format!("{why}. Killing process {}, because its event loop is blocked", self.pid));
            if let (Ok(pid), true) = (i32::try_from(self.pid), parent_id() == self.pid) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }

    fn is_blocked(&self) -> bool {
        let is_blocked = |process: &mut Process| process.has_calls() && process.load().0;
        self.remote.as_ref().and_then(|(remote, process)| remote.with(*process, is_blocked)).unwrap_or(false)
    }
}

impl Remote {
    /// Records that a stop signal was sent to the parent's process group.
    pub(crate) fn signal_parent(&self) {
        self.state().processes.iter().for_each(Process::signal);
    }

    /// Makes the pools release messages, because the parent has exited. Running messages get no outcome.
    pub(crate) fn lose_parent(&self) {
        self.close();
        self.print_undelivered_log();
    }
}

fn check(remote: &Remote, process: &mut Process, now: Instant) {
    let Some(end) = process.check(now, IDLE_BLOCKED_LIMIT).end() else { return };
    let blocked_for = process.pulse.blocked_for(now);
    if blocked_for >= BLOCKED_LIMIT {
        let (remote, id) = (remote.clone(), process.id);
        // The caller has locked the state.
        tokio::spawn(async move {
            remote.give_up(format!("the event loop has been blocked for {}", brief(blocked_for)));
            remote.with(id, |process| process.abandon_calls(&end, now));
        });
    }
}
