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
//! | `parent.rs`, `launcher.rs` | read from the processes, and handle their end |
//! | `children.rs` | decides when a child is replaced |
//! | `seat.rs` | starts the replacements |
//! | `preload.rs` | runs the parent that forks the children, with `--preload` |
//! | `readiness.rs` | tells the worker whether it may read |
//! | `crashes.rs` | decides whether a crash makes suspects |
//! | `isolation.rs` | runs suspects in extra children |
//! | `ports.rs`, `overlap.rs` | learn whether children can run side by side |
//! | `probation.rs` | withholds jobs while another program has the application's port |
//! | `steps.rs` | answers the requests for steps |
//! | `outbox.rs` | passes the log to the application |

mod blocking;
pub(crate) mod children;
pub(super) mod command;
mod crashes;
mod frame;
mod isolation;
mod launcher;
mod marker;
mod outbox;
mod outcome;
mod overlap;
pub(crate) mod parent;
mod pool;
mod ports;
mod preload;
mod probation;
mod process;
mod readiness;
mod reports;
mod request;
mod seat;
mod sharing;
mod socket;
mod steps;
mod unsent;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use vtq::worker::{Availability, Location, Readiness, Stopped, WorkerHealth};
use vtq::{MessageId, QueueName, events};

use self::crashes::Crashes;
use self::frame::{Address, Inbound, Limit, Outbound, Stack};
use self::outbox::Outbox;
use self::overlap::Overlaps;
pub(super) use self::pool::Pool;
use self::ports::Ports;
use self::probation::Probation;
use self::process::{Call, Kinds, Process, Reply, Role};
use self::reports::Reports;
use self::sharing::Sharing;
use self::socket::Writer;
use super::log::{Level, Line, Log};
use super::progress::Progress;
use super::reply::parse_as;
use super::shutdown::Shutdown;
use crate::manifest::PROTOCOL;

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
    sharing: Sharing,
    grace: Duration,
    log: Log,
    shutdown: Shutdown,
    health: OnceLock<WorkerHealth>,
    availability: Availability,
    /// Whether the latest normal process lets the worker revoke its spares.
    can_revoke: Arc<AtomicBool>,
    reports: Reports,
    outbox: Arc<Outbox>,
    state: Mutex<State>,
    /// Notified when a process is added or removed or reports an address, or when no process will be added any more.
    changed: Notify,
    readiness: watch::Sender<Readiness>,
    /// Set if the worker can start extra processes.
    isolation: OnceLock<mpsc::UnboundedSender<request::Request>>,
}

#[derive(Debug, Default)]
struct State {
    processes: Vec<Process>,
    last_id: u64,
    last_pool: usize,
    is_closed: bool,
    /// Whether the checks have paused, because nothing is in flight.
    is_idle: bool,
    /// Whether a process has had its only job, and the next one is starting as planned.
    is_recycling: bool,
    crashes: Crashes,
    ports: Ports,
    overlaps: Overlaps,
    probation: Probation,
    /// Since when no process has accepted jobs.
    missing_since: Option<Instant>,
    /// The messages whose process has crashed before it started them.
    unstarted_in_crash: HashSet<(QueueName, MessageId)>,
}

/// The process for a call.
#[derive(Debug, Clone, Copy)]
enum Target {
    /// The least busy one that accepts jobs.
    Any,
    /// The same, among those that have no job.
    Vacant,
    /// This one if it still responds.
    Preferably(u64),
    Only(u64),
}

/// A call that a process has been sent.
#[derive(Debug)]
struct Sent {
    process: u64,
    id: u64,
    reply: oneshot::Receiver<Reply>,
}

impl Sent {
    fn new(process: &mut Process, id: u64, call: Call) -> Self {
        Self { process: process.id, id, reply: process.expect(id, call) }
    }
}

impl Remote {
    fn new(location: Location, sharing: Sharing, grace: Duration, log: &Log, shutdown: &Shutdown) -> Self {
        let outbox = Arc::new(Outbox::default());
        let forwarded = outbox.clone();
        log.forward(move |line| forwarded.push(line));
        Self(Arc::new(Inner {
            location,
            sharing,
            grace,
            log: log.clone(),
            shutdown: shutdown.clone(),
            health: OnceLock::new(),
            availability: Availability::default(),
            can_revoke: Arc::default(),
            reports: Reports::default(),
            outbox,
            state: Mutex::default(),
            changed: Notify::new(),
            readiness: watch::Sender::new(Readiness::Ready),
            isolation: OnceLock::new(),
        }))
    }

    pub(crate) fn location(&self) -> Location {
        self.0.location
    }

    pub(crate) fn readiness(&self) -> watch::Receiver<Readiness> {
        self.0.readiness.subscribe()
    }

    /// Supplies the handle through which the worker is stopped when no process can run its jobs.
    pub(crate) fn set_health(&self, health: WorkerHealth) {
        let _ = self.0.health.set(health);
    }

    pub(crate) fn send_ready(&self, worker_id: &str) {
        if let Some(process) = self.state().processes.first() {
            process.writer.send(&Outbound::Ready { protocol: PROTOCOL, worker_id });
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

    /// Adds a process, which `prepare` sees before it can get a call.
    fn add<T>(&self, writer: Writer, pid: u32, kinds: Kinds, prepare: impl FnOnce(&mut Process) -> T) -> T {
        let state = &mut *self.state();
        state.last_id += 1;
        let mut process = Process::new(state.last_id, pid, writer, kinds);
        let prepared = prepare(&mut process);
        for other in state.processes.iter().filter(|other| other.end.is_none() && other.is_connected) {
            state.overlaps.record_start(process.role, other.role);
        }
        state.is_recycling &= process.role == Role::Extra;
        self.0.can_revoke.fetch_and(process.role == Role::Extra, Ordering::Relaxed);
        state.processes.push(process);
        self.0.changed.notify_waiters();
        self.0.outbox.changed.notify_one();
        prepared
    }

    /// Starts the replacement of a process, which keeps getting jobs until it is retired.
    fn replace(&self, process: &mut Process, cause: &'static str, why: &str) {
        if process.role == Role::Extra {
            // The next suspect starts another one.
            self.retire(process);
        } else if !process.outgoing.is_cancelled() {
            process.outgoing.cancel();
            let level = if matches!(cause, "stuck" | "blocked") { Level::Warn } else { Level::Info };
            let line = Line::new(
                events::PROCESS_RETIRED,
                format!("replacing handler process {}: {why}", process.pid),
            );
            self.0.log.emit(line.at(level).with("process_id", process.pid).with("cause", cause));
        }
    }

    /// Gives a process no more jobs.
    fn retire(&self, process: &mut Process) {
        process.retire();
        self.0.outbox.changed.notify_one();
    }

    /// Retires all processes, and waits until they have ended.
    async fn retire_all(&self) {
        self.until(|state| {
            state.processes.iter_mut().for_each(|process| self.retire(process));
            state.processes.is_empty()
        })
        .await;
    }

    /// Waits for a condition that changes when a process is added or removed.
    async fn until(&self, holds: impl Fn(&mut State) -> bool) {
        loop {
            let changed = self.0.changed.notified();
            if holds(&mut self.state()) {
                return;
            }
            changed.await;
        }
    }

    fn isolation_requests(&self) -> mpsc::UnboundedReceiver<request::Request> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let _ = self.0.isolation.set(sender);
        receiver
    }

    /// Makes the pools release messages instead of sending them.
    fn close(&self) {
        self.state().is_closed = true;
        self.0.changed.notify_waiters();
    }

    fn give_up(&self, reason: String) {
        self.close();
        if let Some(health) = self.0.health.get() {
            health.give_up(reason);
        }
    }

    /// Calls `act` with a process for the target, unless there is none. `act` also gets a new call ID, and the limit
    /// without the slots that other processes are using.
    fn dispatch<T>(
        &self,
        target: Target,
        limit: Option<Limit>,
        act: impl FnOnce(&mut Process, u64, Option<Limit>) -> T,
    ) -> Option<T> {
        let mut state = self.state();
        let State { processes, last_id, is_closed, is_idle, .. } = &mut *state;
        let is_named = |process: &Process| matches!(target, Target::Only(id) | Target::Preferably(id) if id == process.id);
        let usable = |(_, process): &(usize, &Process)| match is_named(process) {
            true => process.is_responsive(),
            false if matches!(target, Target::Vacant) && process.has_job() => false,
            false => process.accepts_calls() && !*is_closed && !matches!(target, Target::Only(_)),
        };
        let candidates = processes.iter().enumerate().filter(usable);
        let (chosen, process) = candidates.min_by_key(|(_, one)| (!is_named(one), one.load()))?;
        let limit = limit.map(|Limit { pool, slots }| {
            let others = processes.iter().filter(|other| other.id != process.id);
            let in_use = others.map(|other| other.jobs_of(pool, false)).sum();
            // A stuck job has given up its slot, but its process still counts it.
            let stuck_ct = if process.outgoing.is_cancelled() { process.jobs_of(pool, true) } else { 0 };
            Limit { pool, slots: if is_named(process) { 1 } else { slots.saturating_sub(in_use) + stuck_ct } }
        });
        if std::mem::take(is_idle) {
            self.0.outbox.changed.notify_one();
        }
        *last_id += 1;
        let process = &mut processes[chosen];
        let acted = act(process, *last_id, limit);
        if matches!((self.0.sharing, target), (Sharing::OnlyOne { .. }, Target::Vacant))
            && !process.accepts_calls()
        {
            state.is_recycling = true;
        }
        self.publish_free_processes(&mut state);
        Some(acted)
    }

    /// Like [`dispatch`](Self::dispatch), but waits for a process. Returns `None` if there will be none.
    async fn dispatch_later<T>(&self, target: Target, act: impl Fn(&mut Process, u64) -> T) -> Option<T> {
        loop {
            let changed = self.0.changed.notified();
            match self.dispatch(target, None, |process, id, _| act(process, id)) {
                None if !self.state().is_closed => changed.await,
                sent => return sent,
            }
        }
    }

    /// Calls `act` with a process, unless that has ended.
    fn with<T>(&self, process: u64, act: impl FnOnce(&mut Process) -> T) -> Option<T> {
        self.state().processes.iter_mut().find(|one| one.id == process).map(act)
    }

    /// Handles the complete lines of one read. Returns whether one of them was a `stop` frame.
    fn receive(&self, process: u64, lines: &[u8]) -> anyhow::Result<bool> {
        let now = Instant::now();
        let state = &mut *self.state();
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
                ("revocable", _) if process.role == Role::Normal => {
                    process.allows_revocation = true;
                    self.0.can_revoke.store(true, Ordering::Relaxed);
                }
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
                (kind, Some(id)) if steps::is_request(kind) => {
                    let request =
                        frame.request.context("protocol error: a request for steps has no number")?;
                    steps::answer(line, request, steps::Caller::new(process, id, &self.0.shutdown));
                }
                ("stack", Some(id)) => {
                    if let (Ok(Stack { detail }), Some(context)) = (parse_as(line), process.job(id)) {
                        context.set_stack(&detail);
                    }
                }
                ("fatal", _) => process.fatal = parse_as(line).ok().map(|fatal| (fatal, now)),
                ("bound" | "in_use", _) => {
                    match serde_json::from_slice(line) {
                        Ok(Address::Bound { address }) => state.ports.bind(process.id, address),
                        Ok(Address::InUse { address }) => state.ports.refuse(process.id, address, now),
                        Err(_) => {}
                    }
                    self.0.changed.notify_waiters();
                }
                ("stop", _) => has_stop = true,
                // A newer package may send optional frames.
                _ => {}
            }
        }
        self.publish_free_processes(state);
        Ok(has_stop)
    }

    /// Passes on the log, and calls `check` for each process at every tick while anything is in flight. It never returns.
    async fn watch(self, check: impl Fn(&Self, &mut Process, Instant)) {
        loop {
            let is_stopping = self.0.shutdown.has_begun();
            let is_idle = {
                let mut state = self.state();
                self.0.outbox.send(&state.processes);
                for process in &mut state.processes {
                    check(&self, process, Instant::now());
                    process.recall_spares(Instant::now(), is_stopping);
                    if is_stopping {
                        process.announce_stop(self.0.grace);
                    }
                }
                self.publish_readiness(&mut state);
                state.is_idle = state.missing_since.is_none() && state.processes.iter().all(Process::is_idle);
                state.is_idle
            };
            tokio::select! {
                () = self.0.outbox.changed.notified() => {}
                () = self.0.shutdown.begun(), if !is_stopping => {}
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
