//! Handlers in other processes that speak the worker protocol, each with many jobs in flight.
//!
//! With `--socket-fd`, the only such process is the parent. With `--spawn`, they are children that the worker replaces.
//!
//! | file | job |
//! |---|---|
//! | `pool.rs` | passes a message to a process, and converts the reply to an outcome |
//! | `outcome.rs` | tells the application what was recorded |
//! | `process.rs` | tracks the calls of one process |
//! | `blocking.rs` | decides which calls could run, and whether the event loop is frozen |
//! | `parent.rs`, `children.rs` | read from the processes, and handle their end |
//! | `steps.rs` | answers the requests for steps |
//! | `outbox.rs` | passes the log to the application |

mod blocking;
pub(crate) mod children;
mod frame;
mod marker;
mod memory;
mod outbox;
mod outcome;
pub(crate) mod parent;
mod pool;
mod process;
mod reports;
mod socket;
mod steps;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};
use vtq::worker::{Location, Stopped, WorkerHealth};

use self::frame::{Inbound, Limit, Outbound};
use self::outbox::Outbox;
pub(super) use self::pool::Pool;
use self::process::{Call, Process, Reply};
use self::reports::Reports;
use self::socket::Writer;
use super::log::Log;
use super::progress::Progress;
use super::shutdown::Shutdown;
use crate::manifest::Manifest;

/// How often the calls in flight are checked.
const TICK: Duration = Duration::from_millis(100);
/// How long the last log lines may take to reach the application.
const LOG_LIMIT: Duration = Duration::from_secs(1);

/// The processes that run handlers. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct Remote(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    location: Location,
    protocol: u32,
    grace: Duration,
    log: Log,
    shutdown: Shutdown,
    health: OnceLock<WorkerHealth>,
    reports: Reports,
    outbox: Arc<Outbox>,
    state: Mutex<State>,
    /// Notified when a process is added, or when no process will be added any more.
    added: Notify,
}

#[derive(Debug, Default)]
struct State {
    processes: Vec<Process>,
    last_id: u64,
    last_pool: usize,
    is_closed: bool,
    /// Whether the checks have paused, because nothing is in flight.
    is_idle: bool,
    /// Whether the process that ended last had not been sent a job.
    has_unused_exit: bool,
}

/// A call that a process has been sent.
#[derive(Debug)]
struct Sent {
    process: u64,
    id: u64,
    reply: oneshot::Receiver<Reply>,
}

impl Remote {
    fn new(location: Location, manifest: &Manifest, grace: Duration, log: &Log, shutdown: &Shutdown) -> Self {
        let outbox = Arc::new(Outbox::default());
        if manifest.protocol >= 2 {
            let outbox = outbox.clone();
            log.forward(move |line| outbox.push(line));
        }
        Self(Arc::new(Inner {
            location,
            protocol: manifest.protocol,
            grace,
            log: log.clone(),
            shutdown: shutdown.clone(),
            health: OnceLock::new(),
            reports: Reports::default(),
            outbox,
            state: Mutex::default(),
            added: Notify::new(),
        }))
    }

    pub(crate) fn location(&self) -> Location {
        self.0.location
    }

    /// Supplies the handle through which the worker is stopped when no process can run its jobs.
    pub(crate) fn set_health(&self, health: WorkerHealth) {
        let _ = self.0.health.set(health);
    }

    pub(crate) fn send_ready(&self, worker_id: &str) {
        if let Some(process) = self.state().processes.first() {
            process.writer.send(&Outbound::Ready { protocol: self.0.protocol, worker_id });
        }
    }

    /// Waits until the application has been told about every outcome, up to the grace period, and has received the log.
    pub(crate) async fn finish(&self) {
        let _ = timeout(self.0.grace, self.0.reports.all_finished()).await;
        let _ = timeout(LOG_LIMIT, self.0.outbox.emptied()).await;
        self.print_undelivered_log();
    }

    /// Prints the log lines that the application has not confirmed, and all later ones.
    pub(crate) fn print_undelivered_log(&self) {
        self.0.log.stop_forwarding(self.0.outbox.take_all());
    }

    fn add(&self, writer: Writer, pid: u32) -> u64 {
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        state.processes.push(Process::new(id, pid, writer, self.0.protocol));
        self.0.added.notify_waiters();
        self.0.outbox.changed.notify_one();
        id
    }

    /// Makes the pools release messages instead of sending them.
    fn close(&self) {
        self.state().is_closed = true;
        self.0.added.notify_waiters();
    }

    fn give_up(&self, reason: String) {
        self.close();
        if let Some(health) = self.0.health.get() {
            health.give_up(reason);
        }
    }

    /// Sends a call to the least busy process, or to `preferred` if that can still run it. Waits until there is a
    /// process, and returns `None` if there will be none. `write` gets the process, the ID of the call, and its
    /// limit without the slots that other processes may be using.
    async fn send(
        &self,
        call: Call,
        preferred: Option<u64>,
        write: impl FnOnce(&mut Process, u64, Option<Limit>),
    ) -> Option<Sent> {
        loop {
            let added = {
                let mut state = self.state();
                let State { processes, last_id, is_closed, is_idle, .. } = &mut *state;
                let is_preferred = |process: &Process| Some(process.id) == preferred;
                let usable = |(_, process): &(usize, &Process)| match is_preferred(process) {
                    true => process.is_responsive(),
                    false => process.accepts_calls() && !*is_closed,
                };
                let candidates = processes.iter().enumerate().filter(usable);
                if let Some((chosen, _)) = candidates.min_by_key(|(_, one)| (!is_preferred(one), one.load()))
                {
                    let limit = call.limit.map(|Limit { pool, slots }| {
                        let others = processes.iter().enumerate().filter(|(other, _)| *other != chosen);
                        let in_use = others.map(|(_, other)| other.jobs_of(pool)).sum();
                        Limit { pool, slots: slots.saturating_sub(in_use) }
                    });
                    let process = &mut processes[chosen];
                    *last_id += 1;
                    let reply = process.expect(*last_id, call);
                    write(process, *last_id, limit);
                    if std::mem::take(is_idle) {
                        self.0.outbox.changed.notify_one();
                    }
                    return Some(Sent { process: process.id, id: *last_id, reply });
                }
                if *is_closed {
                    return None;
                }
                self.0.added.notified()
            };
            added.await;
        }
    }

    /// Calls `act` with a process, unless that has ended.
    fn with<T>(&self, process: u64, act: impl FnOnce(&mut Process) -> T) -> Option<T> {
        self.state().processes.iter_mut().find(|one| one.id == process).map(act)
    }

    /// Handles the complete lines of one read. Returns whether one of them was a `stop` frame.
    fn receive(&self, process: u64, lines: &[u8]) -> anyhow::Result<bool> {
        let now = Instant::now();
        let mut state = self.state();
        let is_closed = state.is_closed;
        let Some(process) = state.processes.iter_mut().find(|one| one.id == process) else {
            return Ok(false);
        };
        let mut has_stop = false;
        process.pulse.heard();
        process.read_marker(now);
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            // The parser's error may quote the line, which may contain a payload.
            let frame: Inbound<'_> = serde_json::from_slice(line)
                .ok()
                .context("protocol error: a frame must be a JSON object with a type")?;
            match (&*frame.r#type, frame.id) {
                ("result", None) => anyhow::bail!("protocol error: a result has no id"),
                ("result", Some(id)) => {
                    // A closed worker has abandoned the calls of a blocked process, which may still finish them.
                    let is_expected = process.finish(id, line) || is_closed;
                    anyhow::ensure!(is_expected, "protocol error: job {id} is not running");
                }
                ("started", Some(id)) => process.start(id, frame.runs_on, now),
                ("returned", Some(id)) => process.take_back(id),
                ("blocking", id) => process.pulse.name(id),
                ("pong", _) => process.pulse.answered(),
                ("logged", Some(id)) => self.0.outbox.confirm(id),
                ("progress", Some(id)) => {
                    // Progress is only informative, so an invalid or late frame is ignored.
                    if let (Ok(progress), Some(context)) =
                        (serde_json::from_slice::<Progress>(line), process.job(id))
                    {
                        progress.report(context);
                    }
                }
                ("load" | "save" | "start", Some(id)) => {
                    let request =
                        frame.request.context("protocol error: a request for steps has no number")?;
                    steps::answer(line, request, process.job(id).cloned(), process.writer.clone());
                }
                ("stop", _) => has_stop = true,
                // A newer package may send optional frames.
                _ => {}
            }
        }
        Ok(has_stop)
    }

    /// Passes on the log, and calls `check` for each process at every tick while anything is in flight. It never returns.
    async fn watch(self, check: impl Fn(&Self, &mut Process, Instant)) {
        loop {
            let is_idle = {
                let mut state = self.state();
                self.0.outbox.send(&state.processes);
                for process in &mut state.processes {
                    check(&self, process, Instant::now());
                    process.recall_spares(Instant::now(), self.0.shutdown.has_begun());
                }
                state.is_idle = state.processes.iter().all(Process::is_idle);
                state.is_idle
            };
            tokio::select! {
                () = self.0.outbox.changed.notified() => {}
                () = sleep(TICK), if !is_idle => {}
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn stopped_frame(stopped: &Stopped) -> Outbound<'static> {
    let Stopped { done, retried, dead, given_back, interrupted, .. } = *stopped;
    Outbound::Stopped { done, retried, dead, released: given_back, interrupted }
}
