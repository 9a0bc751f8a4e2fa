//! `--spawn`: the handler processes are children of the worker, which replaces them.
//!
//! A process is first *outgoing*: its replacement starts. It is *retired* when that is ready, or sooner if it is unfit, and
//! then gets no more jobs. When it has nothing left that could finish, it is *dismissed*: its socket is closed, and it is
//! killed if it does not exit.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::signal::unix;
use tokio::sync::{OwnedSemaphorePermit, RwLock, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vtq::worker::Location;

use super::blocking::Verdict;
use super::command::HandlerCommand;
use super::launcher::{Launcher, Started};
use super::process::{End, Process};
use super::{Remote, isolation};
use crate::args::start::StartArgs;
use crate::manifest::Manifest;
use crate::runner::child::Groups;
use crate::runner::log::{Line, Log};
use crate::runner::shutdown::Shutdown;

/// How many processes may exist for each of `--processes`, including those that start or are retired.
const PLACES_PER_SEAT: usize = 3;
/// The worker stops when this many replacements in a row fail to start. The pause between them doubles.
const MAX_FAILED_STARTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// A process that exits this soon without having had a job has failed to start.
const STARTUP: Duration = Duration::from_secs(1);
/// How long code outside any handler may block the event loop while jobs wait.
const IDLE_BLOCKED_LIMIT: Duration = Duration::from_secs(10);
/// How long after a signal for a handler process the worker may get its own. If it gets none, it replaces the process.
const SIGNAL_DELAY: Duration = Duration::from_secs(1);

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
    /// One task per process that should be running, one per forwarded signal, and one for the suspects.
    seats: JoinSet<()>,
}

impl Starting {
    /// Waits for all processes, so that the first one does not get every job. Also returns their manifest.
    pub(crate) async fn new(command: &[OsString], args: &StartArgs) -> anyhow::Result<(Self, Manifest)> {
        let launcher = Launcher {
            command: HandlerCommand::new(command)?,
            grace: args.grace,
            groups: Groups::default(),
            max_memory_mb: args.max_memory_mb,
            is_once: args.once,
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
        let places = Arc::new(Semaphore::new(PLACES_PER_SEAT * processes.len()));
        let seat = Seat {
            remote: remote.clone(),
            launcher: launcher.clone(),
            places: places.clone(),
            turn: Arc::default(),
        };
        let mut seats = JoinSet::new();
        for started in processes {
            let first = seat.serve(started, places.clone().try_acquire_owned().ok());
            seats.spawn(seat.clone().keep_filled(first));
        }
        seats.spawn(isolation::serve(remote.clone(), launcher.clone(), seat.turn));
        tokio::spawn(remote.clone().watch(move |remote, process, now| check(remote, process, &places, now)));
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
        self.remote.state().processes.iter_mut().for_each(|process| process.dismiss(End::Replaced));
        self.launcher.tasks.close();
        self.launcher.tasks.wait().await;
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        self.launcher.groups.kill_all();
    }
}

/// Keeps one of `--processes` running.
#[derive(Debug, Clone)]
struct Seat {
    remote: Remote,
    launcher: Launcher,
    places: Arc<Semaphore>,
    /// Held for writing while a suspect's process cannot exist beside any other.
    turn: Arc<RwLock<()>>,
}

impl Seat {
    /// Returns the ID of the process, and the token that is cancelled when it needs a replacement.
    fn serve(&self, started: Started, place: Option<OwnedSemaphorePermit>) -> (u64, CancellationToken) {
        self.launcher.serve(&self.remote, started, place, |process| (process.id, process.outgoing.clone())).0
    }

    /// Starts another process whenever the last one is outgoing. Stops the worker if none will start.
    async fn keep_filled(self, (mut id, mut outgoing): (u64, CancellationToken)) {
        let remote = &self.remote;
        let (mut failed_ct, mut started_at) = (0, Instant::now());
        loop {
            outgoing.cancelled().await;
            let has_failed = started_at.elapsed() < STARTUP && remote.state().has_unused_exit;
            failed_ct = if has_failed { failed_ct + 1 } else { 0 };
            let place = self.take_place().await;
            remote.with(id, |process| process.has_successor = true);
            let mut why = "it exits immediately".to_owned();
            let (started, _turn) = loop {
                if failed_ct >= MAX_FAILED_STARTS {
                    return remote.give_up(format!(
                        "{failed_ct} handler processes in a row have failed to start: {why}"
                    ));
                } else if failed_ct > 0 {
                    sleep(FIRST_PAUSE * 2_u32.pow(failed_ct - 1)).await;
                }
                let turn = self.turn.read().await;
                why = match self.launcher.start_another().await {
                    Ok(started) => break (started, turn),
                    Err(why) => why,
                };
                // The old process may still have something that the new one needs, such as a port.
                let can_coexist = remote.state().can_coexist;
                let has_predecessor = remote
                    .with(id, |process| {
                        if !can_coexist {
                            remote.retire(process)
                        }
                    })
                    .is_some()
                    || !can_coexist
                        && remote.state().processes.iter().any(|process| !process.accepts_calls());
                failed_ct = (failed_ct + 1).min(MAX_FAILED_STARTS - if has_predecessor { 2 } else { 0 });
                remote.0.log.emit(Line::warn(
                    "process_not_started",
                    format!("cannot replace a handler process: {why}"),
                ));
            };
            remote.state().has_unused_exit = false;
            let old_id = id;
            (started_at, (id, outgoing)) = (Instant::now(), self.serve(started, place));
            remote.with(old_id, |process| remote.retire(process));
        }
    }

    async fn take_place(&self) -> Option<OwnedSemaphorePermit> {
        if self.places.available_permits() == 0 {
            let text = "cannot replace a handler process until a retired one has finished its jobs";
            self.remote.0.log.emit(Line::warn("process_limit", text));
        }
        self.places.clone().acquire_owned().await.ok()
    }
}

/// Replaces a process that is unfit, and dismisses a retired one that has nothing left to do.
fn check(remote: &Remote, process: &mut Process, places: &Semaphore, now: Instant) {
    if process.end.is_some() || !process.is_connected {
        return;
    }
    let verdict = process.check(now, IDLE_BLOCKED_LIMIT);
    let is_signalled = process.signalled_at.take_if(|at| now >= *at + SIGNAL_DELAY).is_some();
    let unfit = match verdict {
        Verdict::Healthy if is_signalled && !remote.0.shutdown.has_begun() => {
            Some(("signal", "it has received a signal"))
        }
        Verdict::Healthy => None,
        Verdict::HasStuck => Some(("stuck", "a handler ignores its cancellation")),
        _ => Some(("blocked", "its event loop has been blocked for too long")),
    };
    let mut must_make_room = false;
    if let Some((cause, why)) = unfit.filter(|_| process.accepts_calls()) {
        let has_place = process.has_successor || places.available_permits() > 0;
        if process.is_cut_off() {
            remote.retire(process);
        } else {
            remote.replace(process, cause, why);
        }
        // Without room for a replacement, a process that responds keeps working, and a frozen one ends immediately.
        if has_place || verdict.end().is_some() {
            remote.retire(process);
            must_make_room = !has_place;
        }
    }
    if must_make_room {
        let text = format!(
            "killing handler process {}: it is blocked, and there is no room for another",
            process.pid
        );
        remote.0.log.emit(Line::warn("process_killed", text).with("process_id", process.pid));
    }
    if must_make_room || !process.accepts_calls() && !process.has_work(now) {
        process.dismiss(verdict.end().unwrap_or(End::Replaced));
    }
}
