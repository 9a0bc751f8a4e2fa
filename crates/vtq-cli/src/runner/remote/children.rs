//! `--spawn`: the handler processes are children of the worker, which replaces them.
//!
//! A process is first *retired*: it gets no more jobs, and its replacement starts. When it has nothing left that could finish,
//! it is *dismissed*: its socket is closed, and it is killed if it does not exit.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::signal::unix;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vtq::worker::Location;

use super::Remote;
use super::blocking::Verdict;
use super::memory::Meter;
use super::process::{End, Process};
use super::socket::{self, Descriptor, Reader, Writer};
use crate::args::start::StartArgs;
use crate::manifest::Manifest;
use crate::runner::child::{self, Child, Groups};
use crate::runner::log::{Level, Line, Log};
use crate::runner::run_result;
use crate::runner::shutdown::Shutdown;

/// A JSON object with the variables that differ for the handler processes. Null removes one. It is not an argument,
/// because `ps` shows those.
const ENVIRONMENT: &str = "VTQ_HANDLER_ENV";
/// How long a replacement may take to send its manifest.
const START_LIMIT: Duration = Duration::from_secs(300);
/// The worker stops when this many replacements in a row fail to start. The pause between them doubles.
const MAX_FAILED_STARTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// A process that exits this soon without having had a job has failed to start.
const STARTUP: Duration = Duration::from_secs(1);
/// How long a process may take to exit if it has stuck handlers or has closed its socket.
const EXIT_LIMIT: Duration = Duration::from_secs(1);
/// How long after a signal for a handler process the worker may get its own. If it gets none, it replaces the process.
const SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// A process that has sent its manifest.
#[derive(Debug)]
struct Started {
    child: Child,
    reader: Reader,
    writer: Writer,
}

/// The first processes, before the worker exists.
#[derive(Debug)]
pub(crate) struct Starting {
    launcher: Launcher,
    processes: Vec<Started>,
}

/// The running processes.
#[derive(Debug)]
pub(crate) struct Children {
    pub(crate) remote: Remote,
    launcher: Launcher,
    /// One task per process that should be running, and per forwarded signal.
    seats: JoinSet<()>,
}

/// The command of `--spawn`, with the environment that the application has started with.
#[derive(Debug, Clone)]
pub(crate) struct HandlerCommand {
    program: OsString,
    arguments: Vec<OsString>,
    environment: BTreeMap<String, Option<String>>,
}

impl HandlerCommand {
    pub(crate) fn new(command: &[OsString]) -> anyhow::Result<Self> {
        let (program, arguments) = command.split_first().context("--spawn needs a program")?;
        // The parser's error may quote a secret.
        let environment = env::var(ENVIRONMENT)
            .map_or(Some(BTreeMap::new()), |text| serde_json::from_str(&text).ok())
            .with_context(|| format!("{ENVIRONMENT} must be a JSON object of strings and nulls"))?;
        Ok(Self { program: program.clone(), arguments: arguments.to_vec(), environment })
    }

    pub(crate) fn build(&self) -> tokio::process::Command {
        let mut command = child::command(&self.program);
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.env_remove(ENVIRONMENT).args(&self.arguments);
        command
    }
}

#[derive(Debug, Clone)]
struct Launcher {
    command: HandlerCommand,
    grace: Duration,
    groups: Groups,
    max_memory_mb: Option<u64>,
    /// One task per process, including retired ones.
    tasks: TaskTracker,
}

impl Starting {
    /// Waits for all processes, so that the first one does not get every job. Also returns their manifest.
    pub(crate) async fn new(command: &[OsString], args: &StartArgs) -> anyhow::Result<(Self, Manifest)> {
        let launcher = Launcher {
            command: HandlerCommand::new(command)?,
            grace: args.grace,
            groups: Groups::default(),
            max_memory_mb: args.max_memory_mb,
            tasks: TaskTracker::new(),
        };
        let starts = (0..args.processes.unwrap_or(1)).map(|_| launcher.clone());
        let mut starts: JoinSet<_> = starts.map(|launcher| async move { launcher.start().await }).collect();
        let (first, manifest) = starts.join_next().await.context("--processes must be at least 1")???;
        let mut processes = vec![first];
        while let Some(started) = starts.join_next().await {
            processes.push(started??.0);
        }
        Ok((Self { launcher, processes }, manifest))
    }

    /// Lets the processes receive jobs, and replaces them from now on.
    pub(crate) fn supervise(
        self,
        manifest: &Manifest,
        grace: Duration,
        log: &Log,
        shutdown: &Shutdown,
    ) -> Children {
        let remote = Remote::new(Location::Supervised, manifest, grace, log, shutdown);
        let Self { launcher, processes } = self;
        let mut seats = JoinSet::new();
        for started in processes {
            let retired = launcher.serve(&remote, started);
            seats.spawn(launcher.clone().replace(remote.clone(), retired));
        }
        tokio::spawn(remote.clone().watch(check));
        Children { remote, launcher, seats }
    }
}

impl Children {
    /// Passes a signal that the application handles on to every process.
    pub(crate) fn forward(&mut self, signal: Signal, mut received: unix::Signal) {
        let remote = self.remote.clone();
        self.seats.spawn(async move {
            while received.recv().await.is_some() {
                for pid in remote.state().processes.iter().filter_map(|process| process.pid.try_into().ok()) {
                    let _ = kill(Pid::from_raw(pid), signal);
                }
            }
        });
    }

    /// Lets every process exit, and kills those that do not.
    pub(crate) async fn stop(&mut self) {
        self.seats.shutdown().await;
        self.remote.close();
        self.remote.state().processes.iter_mut().for_each(|process| dismiss(process, End::Replaced));
        self.launcher.tasks.close();
        self.launcher.tasks.wait().await;
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        self.launcher.groups.kill_all();
    }
}

impl Launcher {
    async fn start(&self) -> anyhow::Result<(Started, Manifest)> {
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
        Ok((Started { child, reader, writer }, manifest))
    }

    /// Starts another process whenever the last one is retired. Stops the worker if none will start.
    async fn replace(self, remote: Remote, mut retired: CancellationToken) {
        let (mut failed_ct, mut started_at) = (0, Instant::now());
        loop {
            retired.cancelled().await;
            let has_failed = started_at.elapsed() < STARTUP && remote.state().has_unused_exit;
            failed_ct = if has_failed { failed_ct + 1 } else { 0 };
            let mut why = "it exits immediately".to_owned();
            let started = loop {
                if failed_ct >= MAX_FAILED_STARTS {
                    return remote.give_up(format!(
                        "{failed_ct} handler processes in a row have failed to start: {why}"
                    ));
                } else if failed_ct > 0 {
                    sleep(FIRST_PAUSE * 2_u32.pow(failed_ct - 1)).await;
                }
                why = match timeout(START_LIMIT, self.start()).await {
                    Ok(Ok((started, _))) => break started,
                    Ok(Err(error)) => format!("{error:#}"),
                    Err(_) => "it has sent no manifest for 5 min".to_owned(),
                };
                // The retired process may still have something that the new one needs, such as a port.
                let has_predecessor = remote.state().processes.iter().any(|process| !process.accepts_calls());
                failed_ct = (failed_ct + 1).min(MAX_FAILED_STARTS - if has_predecessor { 2 } else { 0 });
                remote.0.log.emit(Line::warn(
                    "process_not_started",
                    format!("cannot replace a handler process: {why}"),
                ));
            };
            remote.state().has_unused_exit = false;
            (started_at, retired) = (Instant::now(), self.serve(&remote, started));
        }
    }

    /// Lets a process receive jobs. Returns the token that is cancelled when it is retired.
    fn serve(
        &self,
        remote: &Remote,
        Started { mut child, mut reader, writer }: Started,
    ) -> CancellationToken {
        let pid = child.pid();
        let id = remote.add(writer, pid);
        let tokens = remote.with(id, |process| (process.retired.clone(), process.dismissed.clone()));
        let (retired, dismissed) = tokens.unwrap_or_default();
        let (remote, max_memory_mb) = (remote.clone(), self.max_memory_mb);
        self.tasks.spawn(async move {
            let mut connection = Connection { remote, id, meter: Meter::new(pid), max_memory_mb };
            let end = connection.run(&mut child, &mut reader, &dismissed).await;
            connection.remove(end);
        });
        retired
    }
}

/// The worker's side of one process.
struct Connection {
    remote: Remote,
    id: u64,
    meter: Meter,
    max_memory_mb: Option<u64>,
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
                Ok(()) => drop(timeout(remote.0.grace.max(EXIT_LIMIT), child.wait()).await),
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
            };
        }
        // Results that were written before the exit still count.
        let _ = timeout(EXIT_LIMIT, self.read(reader)).await;
        let (description, code) = status.map_or_else(
            |_| ("was lost".to_owned(), "lost".to_owned()),
            |status| (describe(status), run_result::name(status).1),
        );
        End::Crashed { description, code }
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
                self.remote.retire(process, "max_memory", &format!("it uses {used} MB"));
            }
        });
    }

    fn remove(self, end: End) {
        let mut state = self.remote.state();
        let Some(position) = state.processes.iter().position(|process| process.id == self.id) else { return };
        let mut process = state.processes.remove(position);
        state.has_unused_exit = process.job_ct == 0;
        drop(state);
        let end = process.end.take().unwrap_or(end);
        if let End::Crashed { description, code } = &end {
            let text = format!("handler process {} {description}", process.pid);
            self.remote.0.log.emit(
                Line::warn("process_crashed", text)
                    .with("process_id", process.pid)
                    .with("code", code.as_str()),
            );
        }
        process.writer.close();
        process.retired.cancel();
        process.end_calls(&end);
        self.remote.0.outbox.changed.notify_one();
    }
}

impl Remote {
    /// Gives a process no more jobs, and starts its replacement.
    pub(super) fn retire(&self, process: &Process, cause: &'static str, why: &str) {
        if process.accepts_calls() {
            process.retired.cancel();
            let level = if matches!(cause, "stuck" | "blocked") { Level::Warn } else { Level::Info };
            let line = Line::new(
                level,
                "process_retired",
                format!("replacing handler process {}: {why}", process.pid),
            );
            self.0.log.emit(line.with("process_id", process.pid).with("cause", cause));
        }
    }
}

fn check(remote: &Remote, process: &mut Process, now: Instant) {
    if process.end.is_some() {
        return;
    }
    let verdict = process.check(now);
    match verdict {
        Verdict::Healthy => {}
        _ if process.is_cut_off() => process.retired.cancel(),
        Verdict::HasStuck => remote.retire(process, "stuck", "a handler ignores its cancellation"),
        _ => remote.retire(
            process,
            "blocked",
            "its event loop is blocked, and a handler has exceeded its timeout",
        ),
    }
    if process.signalled_at.take_if(|at| now >= *at + SIGNAL_DELAY).is_some()
        && !remote.0.shutdown.has_begun()
    {
        remote.retire(process, "signal", "it has received a signal");
    }
    if !process.accepts_calls() && !process.has_work(now) {
        dismiss(process, verdict.end().unwrap_or(End::Replaced));
    }
}

fn dismiss(process: &mut Process, end: End) {
    process.end.get_or_insert(end);
    process.retired.cancel();
    process.dismissed.cancel();
    process.writer.close();
}

fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(_) => format!("was killed by {}", run_result::name(status).0),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    }
}
