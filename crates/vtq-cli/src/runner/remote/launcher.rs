//! Starts one handler process, and reads from it until it has ended.

use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Remote;
use super::command::HandlerCommand;
use super::memory::Meter;
use super::process::{End, Kinds, Process};
use super::socket::{self, Descriptor, Reader, Writer};
use crate::manifest::Manifest;
use crate::runner::child::{Child, Groups};
use crate::runner::log::Line;
use crate::runner::run_result;
use crate::runner::shutdown::is_stop_signal;

/// How long a later process may take to send its manifest.
const START_LIMIT: Duration = Duration::from_secs(300);
/// How long a process may take to exit if it has stuck handlers or has closed its socket.
const EXIT_LIMIT: Duration = Duration::from_secs(1);

/// A process that has sent its manifest.
#[derive(Debug)]
pub(super) struct Started {
    child: Child,
    reader: Reader,
    writer: Writer,
    kinds: Kinds,
}

#[derive(Debug, Clone)]
pub(super) struct Launcher {
    pub(super) command: HandlerCommand,
    pub(super) grace: Duration,
    pub(super) groups: Groups,
    pub(super) max_memory_mb: Option<u64>,
    pub(super) is_once: bool,
    /// One task per process, including retired ones.
    pub(super) tasks: TaskTracker,
}

impl Launcher {
    pub(super) async fn start(&self) -> anyhow::Result<(Started, Manifest)> {
        let (ours, theirs) = UnixStream::pair().context("cannot create a socket")?;
        let (program, mut command) = (&self.command.program, self.command.build());
        command.env("VTQ_SOCKET_FD", theirs.as_raw_fd().to_string());
        let mut child =
            Child::start(command.stdin(Stdio::null()), Some(theirs.into()), &self.groups, self.grace)
                .with_context(|| format!("cannot start the handler process {}", program.display()))?;
        let (mut reader, writer, _) =
            socket::open(Descriptor::Owned(ours)).context("cannot use the socket")?;
        let manifest = tokio::select! {
            Ok(Some(line)) = reader.line() => Manifest::parse(line),
            status = child.wait() => Err(anyhow::anyhow!("the handler process {} at startup", describe(status?))),
        };
        let manifest = manifest.and_then(|manifest| {
            anyhow::ensure!(
                manifest.protocol >= 2,
                "--spawn needs protocol 2, but the package uses protocol 1"
            );
            Ok(manifest)
        });
        let manifest = manifest.inspect_err(|_| writer.close())?;
        Ok((Started { child, reader, writer, kinds: manifest.kinds()?.into() }, manifest))
    }

    /// Starts a process while the worker runs. The error is a reason for the log.
    pub(super) async fn start_another(&self) -> Result<Started, String> {
        match timeout(START_LIMIT, self.start()).await {
            Ok(started) => started.map(|(started, _)| started).map_err(|error| format!("{error:#}")),
            Err(_) => Err("it has sent no manifest for 5 min".to_owned()),
        }
    }

    /// Adds a process to the worker, after `prepare` has seen it. The process has `place` until it has ended, which also
    /// ends the returned task.
    pub(super) fn serve<T>(
        &self,
        remote: &Remote,
        Started { mut child, mut reader, writer, kinds }: Started,
        place: Option<OwnedSemaphorePermit>,
        prepare: impl FnOnce(&mut Process) -> T,
    ) -> (T, JoinHandle<()>) {
        let pid = child.pid();
        let (id, dismissed, prepared) = remote
            .add(writer, pid, kinds, |process| (process.id, process.dismissed.clone(), prepare(process)));
        let (remote, max_memory_mb, is_once) = (remote.clone(), self.max_memory_mb, self.is_once);
        let task = self.tasks.spawn(async move {
            let mut connection = Connection { remote, id, meter: Meter::new(pid), max_memory_mb, is_once };
            let end = connection.run(&mut child, &mut reader, &dismissed).await;
            drop(place);
            connection.remove(end);
        });
        (prepared, task)
    }
}

/// The worker's side of one process.
struct Connection {
    remote: Remote,
    id: u64,
    meter: Meter,
    max_memory_mb: Option<u64>,
    is_once: bool,
}

impl Connection {
    /// Handles frames until the process has exited. Returns what has ended it, unless it was dismissed.
    async fn run(&mut self, child: &mut Child, reader: &mut Reader, dismissed: &CancellationToken) -> End {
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
            let text = format!("killing handler process {}: it has not exited within --grace", child.pid());
            remote.0.log.emit(Line::warn("process_killed", text).with("process_id", child.pid()));
        }
        let status = child.kill().await;
        if let Some(error) = violation {
            return End::Crashed {
                description: format!("was killed after a {error}"),
                code: "bad-frame".to_owned(),
                may_be_stopped: false,
            };
        }
        // Results that were written before the exit still count.
        let _ = timeout(EXIT_LIMIT, self.read(reader)).await;
        // An application's own listener for the signal may exit with any code.
        let may_be_stopped = status.as_ref().is_ok_and(|status| status.success() || is_stop_signal(*status))
            || remote.with(id, |process| process.was_signalled()).unwrap_or_default();
        let (description, code) = status.map_or_else(
            |_| ("was lost".to_owned(), "lost".to_owned()),
            |status| (describe(status), run_result::name(status).1),
        );
        End::Crashed { description, code, may_be_stopped }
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

    fn remove(self, end: End) {
        let mut state = self.remote.state();
        let Some(position) = state.processes.iter().position(|process| process.id == self.id) else { return };
        let mut process = state.processes.remove(position);
        state.has_unused_exit = process.job_ct == 0;
        self.remote.publish_readiness(&mut state);
        drop(state);
        self.remote.0.changed.notify_waiters();
        let end = process.end.take().unwrap_or(end);
        if let End::Crashed { description, code, may_be_stopped } = &end {
            let text = format!("handler process {} {description}", process.pid);
            let line = match *may_be_stopped && self.remote.0.shutdown.has_begun() {
                true => Line::info("process_stopped", text),
                false => Line::warn("process_crashed", text),
            };
            self.remote.0.log.emit(line.with("process_id", process.pid).with("code", code.as_str()));
        }
        process.writer.close();
        process.outgoing.cancel();
        process.end_calls(&end);
        self.remote.0.outbox.changed.notify_one();
    }
}

fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(_) => format!("was killed by {}", run_result::name(status).0),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    }
}
