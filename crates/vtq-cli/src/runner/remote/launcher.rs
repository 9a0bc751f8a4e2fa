//! Starts one handler process, and reads from it until it has ended.

use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vtq::events;

use super::command::HandlerCommand;
use super::frame::Address;
use super::overlap::Overlap;
use super::ports::{Cause, EXIT_WITHIN, Holder};
use super::preload::Preloaded;
use super::probation::STARTUP;
use super::process::{Crash, End, Kinds, Process, Role};
use super::socket::{self, Descriptor, Reader, Writer};
use super::{Remote, State};
use crate::manifest::Manifest;
use crate::runner::child::{Child, Groups};
use crate::runner::log::Line;
use crate::runner::memory::Meter;
use crate::runner::run_result;
use crate::runner::shutdown::is_stop_signal;

/// How long a later process may take to send its manifest.
const START_LIMIT: Duration = Duration::from_secs(300);
/// How long a process may take to exit if it has stuck handlers or has closed its socket.
const EXIT_LIMIT: Duration = Duration::from_secs(1);
/// Lets an application omit its servers in an extra process.
const EXTRA_PROCESS: &str = "VTQ_EXTRA_PROCESS";

/// A process that has sent its manifest.
#[derive(Debug)]
pub(super) struct Started {
    child: Child,
    /// The process that runs the handlers. It differs from `child` if that is a stand-in.
    pid: u32,
    reader: Reader,
    writer: Writer,
    kinds: Kinds,
    role: Role,
}

impl State {
    /// Returns an address that has ended a normal process, and that another process still holds.
    pub(super) fn contested_address(&self) -> Option<String> {
        match &self.overlaps.normal {
            Overlap::Fails(address) if self.ports.is_held(address) => Some(address.clone()),
            _ => None,
        }
    }
}

impl Started {
    /// Waits briefly if the process has had a conflict or will have one, so that it gets no job if it is about to exit.
    async fn outlive_conflict(&mut self, remote: &Remote) -> Result<(), String> {
        let mut frames = self.reader.unread().split(|byte| *byte == b'\n');
        let conflict = frames.find_map(|line| match serde_json::from_slice(line) {
            Ok(Address::InUse { address }) if remote.state().ports.is_held(&address) => Some(address),
            _ => None,
        });
        let expected = remote.state().contested_address().filter(|_| self.role == Role::Normal);
        let conflict = conflict.or(expected);
        let Some(address) = conflict.filter(|_| !remote.state().ports.survives_conflicts(Instant::now()))
        else {
            return Ok(());
        };
        let time = EXIT_WITHIN + STARTUP.min(remote.state().overlaps.time_to_conflict);
        if timeout(time, self.child.wait()).await.is_err() {
            remote.state().ports.set_survived();
            return Ok(());
        }
        self.writer.close();
        let why = describe_conflict(&address);
        remote.state().overlaps.record_conflict(self.role, address);
        Err(why)
    }

    async fn pass_probation(&mut self, remote: &Remote) -> Result<(), String> {
        let Some((address, time)) = remote.state().probation.pending.clone() else { return Ok(()) };
        if timeout(time, self.child.wait()).await.is_ok() {
            self.writer.close();
            return Err(format!("another program has bound {address}"));
        }
        remote.state().probation.pass(address);
        Ok(())
    }
}

/// A process that belongs to the worker.
#[derive(Debug)]
pub(super) struct Serving {
    pub(super) id: u64,
    /// Cancelled when the process needs a replacement.
    pub(super) outgoing: CancellationToken,
    /// Ends with the process.
    pub(super) task: JoinHandle<Exit>,
}

/// What the end of a process means for its replacement.
#[derive(Debug)]
pub(super) enum Exit {
    Used,
    /// It had not been sent a job.
    Unused,
    /// Another process holds an address that it needs.
    Conflict,
}

#[derive(Debug, Clone)]
pub(super) struct Launcher {
    pub(super) command: HandlerCommand,
    pub(super) preloaded: Option<Arc<Preloaded>>,
    pub(super) grace: Duration,
    pub(super) groups: Groups,
    pub(super) max_memory_mb: Option<u64>,
    pub(super) is_once: bool,
    /// The value of `--processes`.
    pub(super) seat_ct: usize,
    /// One task per process, including retired ones.
    pub(super) tasks: TaskTracker,
}

impl Launcher {
    pub(super) async fn start(&self, role: Role) -> anyhow::Result<(Started, Manifest)> {
        let (ours, theirs) = UnixStream::pair().context("cannot create a socket")?;
        let (program, mut command) = (&self.command.program, self.child_command()?);
        command.env("VTQ_SOCKET_FD", theirs.as_raw_fd().to_string());
        match role {
            Role::Normal => command.env_remove(EXTRA_PROCESS),
            Role::Extra => command.env(EXTRA_PROCESS, "1"),
        };
        let mut child = Child::start(&mut command, Some(theirs.into()), &self.groups, self.grace)
            .with_context(|| format!("cannot start the handler process {}", program.display()))?;
        let (mut reader, writer, _) =
            socket::open(Descriptor::Owned(ours)).context("cannot use the socket")?;
        let manifest = tokio::select! {
            Ok(Some(line)) = reader.line() => Manifest::parse(line),
            status = child.wait() => Err(anyhow::anyhow!("the handler process {} at startup", describe(status?))),
        };
        let manifest = manifest.inspect_err(|_| writer.close())?;
        let pid = manifest.worker.pid.map_or(child.pid(), NonZeroU32::get);
        Ok((Started { child, pid, reader, writer, kinds: manifest.kinds()?.into(), role }, manifest))
    }

    fn child_command(&self) -> anyhow::Result<tokio::process::Command> {
        if let Some(preloaded) = &self.preloaded {
            return preloaded.stand_in().context("cannot use the socket to the parent process");
        }
        let mut command = self.command.build();
        command.stdin(Stdio::null());
        Ok(command)
    }

    /// Waits until the parent of `--preload` has exited, and returns a sentence about that. Without one, it never returns.
    pub(super) async fn parent_exit(&self) -> String {
        let Some(preloaded) = &self.preloaded else { return std::future::pending().await };
        let how = preloaded.exited().await.map_or_else(|| "was lost".to_owned(), describe);
        format!("the parent process of --preload {how}")
    }

    /// Lets the parent of `--preload` run the application's exit functions. Dropping the groups kills it.
    pub(super) async fn dismiss_parent(&self, remote: &Remote) {
        let Some(preloaded) = &self.preloaded else { return };
        preloaded.dismiss(self.grace.max(EXIT_LIMIT)).await;
        if let Some(pid) = preloaded.pid() {
            let text = format!("killing parent process {pid}: it has not exited within --grace");
            remote.0.log.emit(Line::new(events::PROCESS_KILLED, text).with("process_id", pid));
        }
    }

    /// Starts a process while the worker runs. The error is a reason for the log.
    pub(super) async fn start_another(&self, remote: &Remote, role: Role) -> Result<Started, String> {
        let (mut started, _) = timeout(START_LIMIT, self.start(role))
            .await
            .map_err(|_| "it has sent no manifest for 5 min")?
            .map_err(|error| format!("{error:#}"))?;
        started.outlive_conflict(remote).await?;
        started.pass_probation(remote).await?;
        Ok(started)
    }

    /// Adds a process to the worker. The process has `place` until it has ended.
    pub(super) fn serve(
        &self,
        remote: &Remote,
        Started { mut child, pid, mut reader, writer, kinds, role }: Started,
        place: Option<OwnedSemaphorePermit>,
    ) -> Serving {
        let (id, dismissed, outgoing) = remote.add(writer, pid, kinds, |process| {
            process.role = role;
            (process.id, process.dismissed.clone(), process.outgoing.clone())
        });
        let (remote, max_memory_mb, is_once) = (remote.clone(), self.max_memory_mb, self.is_once);
        let task = self.tasks.spawn(async move {
            let mut connection =
                Connection { remote, id, pid, meter: Meter::new(pid), max_memory_mb, is_once };
            let crash = connection.run(&mut child, &mut reader, &dismissed).await;
            drop(place);
            connection.remove(crash)
        });
        Serving { id, outgoing, task }
    }
}

/// The worker's side of one process.
struct Connection {
    remote: Remote,
    id: u64,
    pid: u32,
    meter: Meter,
    max_memory_mb: Option<u64>,
    is_once: bool,
}

impl Connection {
    /// Handles frames until the process has exited. Returns what has ended it, unless it was dismissed.
    async fn run(&mut self, child: &mut Child, reader: &mut Reader, dismissed: &CancellationToken) -> Crash {
        let (remote, id) = (self.remote.clone(), self.id);
        let must_exit = async {
            dismissed.cancelled().await;
            let has_calls = remote.with(id, |process| process.has_calls()).unwrap_or_default();
            sleep(if has_calls { EXIT_LIMIT } else { remote.0.grace.max(EXIT_LIMIT) }).await;
        };
        let mut violation = None;
        tokio::select! {
            _ = child.wait() => {}
            () = must_exit => {}
            read = self.read(reader) => match read {
                Ok(()) => {
                    remote.with(id, |process| process.is_connected = false);
                    remote.0.outbox.changed.notify_one();
                    let _ = timeout(remote.0.grace.max(EXIT_LIMIT), child.wait()).await;
                }
                Err(error) => violation = Some(error),
            },
        }
        let is_dismissed_idle = remote.with(id, |process| process.end.is_some() && !process.has_calls());
        if child.is_running() && is_dismissed_idle == Some(true) {
            let text = format!("killing handler process {}: it has not exited within --grace", self.pid);
            remote.0.log.emit(Line::new(events::PROCESS_KILLED, text).with("process_id", self.pid));
        }
        let status = child.kill().await;
        if let Some(error) = violation {
            return Crash {
                description: format!("was killed after a {error}"),
                code: "bad-frame".to_owned(),
                ..Crash::default()
            };
        }
        // Results that were written before the exit still count.
        let _ = timeout(EXIT_LIMIT, self.read(reader)).await;
        // An application's own listener for the signal may exit with any code.
        let may_be_stopped = status.as_ref().is_ok_and(|status| status.success() || is_stop_signal(*status))
            || remote.with(id, |process| process.was_signalled()).unwrap_or_default();
        let has_exited = status.as_ref().is_ok_and(|status| status.code().is_some());
        let (description, code) = status.map_or_else(
            |_| ("was lost".to_owned(), "lost".to_owned()),
            |status| (describe(status), run_result::name(status).1),
        );
        Crash { description, code, has_exited, may_be_stopped, ..Crash::default() }
    }

    /// Handles frames until the socket is closed.
    async fn read(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        while let Ok(Some(lines)) = reader.lines().await {
            // This precedes the results, so that the jobs after them go to the replacement.
            self.check_memory().await;
            if self.remote.receive(self.id, lines)? {
                self.remote.with(self.id, |process| {
                    process.signal();
                    process.signalled_at.get_or_insert_with(Instant::now);
                });
                self.remote.0.outbox.changed.notify_one();
            }
        }
        Ok(())
    }

    async fn check_memory(&mut self) {
        let Some(limit) = self.max_memory_mb else { return };
        let Some(used) = self.meter.measure().await.filter(|used| *used > limit) else { return };
        // A process that has had no job is kept, because its replacement would be as large.
        self.remote.with(self.id, |process| {
            if process.job_ct > 0 {
                self.remote.replace(process, "max_memory", &format!("it uses {used} MB"));
                // A fast leak must not grow for as long as the replacement takes to start.
                if self.is_once || used > limit.saturating_mul(2) {
                    self.remote.retire(process);
                }
            }
        });
    }

    fn remove(self, crash: Crash) -> Exit {
        let mut state = self.remote.state();
        let Some(position) = state.processes.iter().position(|process| process.id == self.id) else {
            return Exit::Used;
        };
        let mut process = state.processes.remove(position);
        let end = record_end(&mut state, &mut process, crash);
        self.remote.publish_readiness(&mut state);
        drop(state);
        self.remote.0.changed.notify_waiters();
        self.log_end(process.pid, &end);
        process.writer.close();
        process.outgoing.cancel();
        process.end_calls(&end);
        self.remote.0.outbox.changed.notify_one();
        match end {
            End::Conflict(_) => Exit::Conflict,
            _ if process.job_ct == 0 => Exit::Unused,
            _ => Exit::Used,
        }
    }

    fn log_end(&self, pid: u32, end: &End) {
        let line = match end {
            End::Crashed(crash) => {
                let text = format!("handler process {pid} {}", crash.description);
                let line = match crash.may_be_stopped && self.remote.0.shutdown.has_begun() {
                    true => Line::new(events::PROCESS_STOPPED, text),
                    false => Line::new(events::PROCESS_CRASHED, text),
                };
                line.with("code", crash.code.as_str())
            }
            End::Conflict(address) => {
                let text =
                    format!("handler process {pid} has failed to start: {}", describe_conflict(address));
                Line::new(events::PROCESS_NOT_STARTED, text)
            }
            End::Replaced | End::Blocked => return,
        };
        self.remote.0.log.emit(line.with("process_id", pid));
    }
}

/// Decides whether a process has ended by its dismissal, a conflict or a crash, and records that for later decisions.
fn record_end(state: &mut State, process: &mut Process, crash: Crash) -> End {
    let now = Instant::now();
    let cause = match &process.fatal {
        Some((fatal, at)) => fatal.address.as_deref().map_or(Cause::Error { at: *at }, Cause::InUse),
        None if crash.has_exited => Cause::Unknown,
        None => Cause::Signal,
    };
    let holder = state.ports.remove(process.id, cause, now);
    if let Some(end) = process.end.take() {
        return end;
    }
    match holder {
        Some(Holder::Sibling(address)) => {
            state.overlaps.record_conflict(process.role, address.clone());
            state.overlaps.time_to_conflict = now - process.ready_at;
            return End::Conflict(address);
        }
        Some(Holder::OtherProgram(address)) => state.probation.begin(address, now - process.ready_at),
        None => {}
    }
    let is_repeat = state.crashes.record(process.ready_at, now);
    let error = process.fatal.take().map(|(fatal, _)| fatal.error);
    End::Crashed(Arc::new(Crash { is_repeat, error, ..crash }))
}

fn describe_conflict(address: &str) -> String {
    format!("another handler process has bound {address}")
}

fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(_) => format!("was killed by {}", run_result::name(status).0),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    }
}
