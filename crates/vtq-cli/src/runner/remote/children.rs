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
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use vtq::events;
use vtq::worker::Location;

use super::blocking::Verdict;
use super::command::HandlerCommand;
use super::launcher::{Launcher, Started};
use super::preload::Preloaded;
use super::process::{End, Process, Role};
use super::seat::Seat;
use super::sharing::Sharing;
use super::{Remote, State, TICK, isolation};
use crate::args::start::StartArgs;
use crate::manifest::Manifest;
use crate::runner::child::Groups;
use crate::runner::log::{Line, Log};
use crate::runner::shutdown::Shutdown;

/// How many processes may exist for each of `--processes`, including those that start or are retired.
const PLACES_PER_SEAT: usize = 3;
/// How long code outside any handler may block the event loop while jobs wait.
const IDLE_BLOCKED_LIMIT: Duration = Duration::from_secs(10);
/// How long after a signal for a handler process the worker may get its own. If it gets none, it replaces the process.
const SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// The first processes, before the worker exists.
#[derive(Debug)]
pub(crate) struct Starting {
    launcher: Launcher,
    sharing: Sharing,
    processes: Vec<Started>,
}

/// The running processes.
#[derive(Debug)]
pub(crate) struct Children {
    pub(crate) remote: Remote,
    launcher: Launcher,
    /// One task per process that should be running, one per forwarded signal, and one each for suspects, ports and the parent.
    seats: JoinSet<()>,
}

impl Starting {
    /// Waits for all processes, so that the first one does not get every job. Also returns their manifest.
    pub(crate) async fn new(command: &[OsString], args: &StartArgs) -> anyhow::Result<(Self, Manifest)> {
        let command = HandlerCommand::new(command)?;
        let groups = Groups::default();
        let launcher = Launcher {
            preloaded: Preloaded::start(&command, &groups, args.grace)?.map(Arc::new),
            command,
            grace: args.grace,
            groups,
            max_memory_mb: args.max_memory_mb,
            is_once: args.once,
            seat_ct: args.processes.unwrap_or(1).into(),
            tasks: TaskTracker::new(),
        };
        let starts = (0..launcher.seat_ct).map(|_| launcher.clone());
        let mut starts: JoinSet<_> =
            starts.map(|launcher| async move { launcher.start(Role::Normal).await }).collect();
        let first = tokio::select! {
            biased;
            exit = launcher.parent_exit() => anyhow::bail!("{exit} at startup"),
            first = starts.join_next() => first,
        };
        let (first, manifest) = first.context("--processes must be at least 1")???;
        let mut processes = vec![first];
        while let Some(started) = starts.join_next().await {
            processes.push(started??.0);
        }
        Ok((Self { launcher, sharing: Sharing::of(args), processes }, manifest))
    }

    /// Lets the processes receive jobs, and replaces them from now on.
    pub(crate) fn supervise(self, grace: Duration, log: &Log, shutdown: &Shutdown) -> Children {
        let Self { launcher, sharing, processes } = self;
        let remote = Remote::new(Location::Supervised, sharing, grace, log, shutdown);
        let mut place_ct = PLACES_PER_SEAT * launcher.seat_ct;
        if let Sharing::OnlyOne { slots } = sharing {
            place_ct = place_ct.max(slots + 1);
        }
        let places = Arc::new(Semaphore::new(place_ct));
        let seat = Seat {
            remote: remote.clone(),
            launcher: launcher.clone(),
            places: places.clone(),
            turn: Arc::default(),
        };
        let mut seats = JoinSet::new();
        for started in processes {
            let first = launcher.serve(&remote, started, places.clone().try_acquire_owned().ok());
            seats.spawn(seat.clone().keep_filled(first));
        }
        seats.spawn(isolation::serve(remote.clone(), launcher.clone(), seat.turn));
        seats.spawn(restore_ports(remote.clone(), launcher.seat_ct));
        seats.spawn(stop_without_parent(remote.clone(), launcher.clone()));
        let replacement =
            Replacement { places, is_slow: launcher.seat_ct == 1 && launcher.preloaded.is_none() };
        tokio::spawn(
            remote.clone().watch(move |remote, process, now| check(remote, process, &replacement, now)),
        );
        Children { remote, launcher, seats }
    }
}

impl Children {
    /// Passes a signal that the application handles on to every process.
    pub(crate) fn forward(&mut self, signal: Signal, mut received: unix::Signal) {
        let remote = self.remote.clone();
        let preloaded = self.launcher.preloaded.clone();
        self.seats.spawn(async move {
            while received.recv().await.is_some() {
                // Later processes inherit the parent's state, such as a log file that the signal reopens.
                let parent = preloaded.as_deref().and_then(Preloaded::pid);
                let state = remote.state();
                let pids = parent.into_iter().chain(state.processes.iter().map(|process| process.pid));
                for pid in pids.filter_map(|pid| pid.try_into().ok()) {
                    let _ = kill(Pid::from_raw(pid), signal);
                }
            }
        });
    }

    /// Lets every process exit, and kills those that do not.
    pub(crate) async fn stop(&mut self) {
        self.seats.shutdown().await;
        self.remote.close();
        for process in &mut self.remote.state().processes {
            // With `--once`, no shutdown has preceded this.
            process.announce_stop(self.launcher.grace);
            process.dismiss(End::Replaced);
        }
        self.launcher.tasks.close();
        self.launcher.tasks.wait().await;
        self.launcher.dismiss_parent(&self.remote).await;
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        self.launcher.groups.kill_all();
    }
}

/// Stops the worker when the parent of `--preload` has exited. The running jobs finish.
async fn stop_without_parent(remote: Remote, launcher: Launcher) {
    let exit = launcher.parent_exit().await;
    // A worker that is still connecting cannot be stopped yet.
    while !remote.0.shutdown.has_begun() {
        if let Some(health) = remote.0.health.get() {
            health.give_up(format!("{exit}, so no handler process can start"));
        }
        sleep(TICK).await;
    }
}

/// Replaces a process that has survived a conflict, when the address is free and no other process will bind it.
async fn restore_ports(remote: Remote, seat_ct: usize) {
    while !remote.0.shutdown.has_begun() {
        let changed = remote.0.changed.notified();
        restore_port(&remote, &mut remote.state(), seat_ct);
        changed.await;
    }
}

fn restore_port(remote: &Remote, state: &mut State, seat_ct: usize) {
    let stays = |process: &Process| process.accepts_calls() && !process.outgoing.is_cancelled();
    let ids: Vec<u64> =
        state.processes.iter().filter(|process| stays(process)).map(|process| process.id).collect();
    if ids.len() == seat_ct
        && let Some(address) = state.ports.take_lost(&ids)
        && let Some(process) = state.processes.iter_mut().find(|process| stays(process))
    {
        remote.replace(process, "port", &format!("it could not bind {address}, which is now free"));
    }
}

/// The conditions under which a process is replaced.
struct Replacement {
    /// Has a permit for each further process that may run.
    places: Arc<Semaphore>,
    /// Whether no job starts until a new process has loaded the application.
    is_slow: bool,
}

/// Replaces a process that is unfit, and dismisses a retired one that has nothing left to do.
fn check(remote: &Remote, process: &mut Process, replacement: &Replacement, now: Instant) {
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
        Verdict::HasStuck if replacement.is_slow => Some((
            "stuck",
            "a handler ignores its cancellation; --processes 2 or Python's --preload shortens the pause of other jobs",
        )),
        Verdict::HasStuck => Some(("stuck", "a handler ignores its cancellation")),
        _ => Some(("blocked", "its event loop has been blocked for too long")),
    };
    if unfit.is_some() && process.role == Role::Extra {
        process.retire();
    }
    let mut must_make_room = false;
    if let Some((cause, why)) = unfit.filter(|_| process.accepts_calls()) {
        let has_place = process.has_successor || replacement.places.available_permits() > 0;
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
        remote.0.log.emit(Line::new(events::PROCESS_KILLED, text).with("process_id", process.pid));
    }
    if must_make_room || !process.is_active() && !process.has_work(now) {
        process.dismiss(verdict.end().unwrap_or(End::Replaced));
    }
}
