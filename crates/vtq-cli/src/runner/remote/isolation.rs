//! Runs suspects in extra processes, one after another. Only the first job of such a process can be proven at fault,
//! because a finished job may have left a timer or a thread behind.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{RwLock, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;
use vtq::events;
use vtq::worker::ISOLATED_PROCESSES;

use super::launcher::Launcher;
use super::overlap::Overlap;
use super::process::Role;
use super::request::Request;
use super::{Remote, TICK};
use crate::runner::log::Line;

/// How long a suspect whose process has failed to start is kept. It is then released, and may be read again at once.
const FAILED_START_PAUSE: Duration = Duration::from_secs(5);
/// How long a free process waits for the next suspect, which first needs a slot and a statement.
const LINGER: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    BesideOthers,
    /// Only one process of the worker can exist.
    Alone,
}

struct Extras {
    remote: Remote,
    launcher: Launcher,
    requests: mpsc::UnboundedReceiver<Request>,
    waiting: VecDeque<Request>,
}

/// Answers the requests of the pools. No other process may start while `turn` is held for writing.
pub(super) fn serve(remote: Remote, launcher: Launcher, turn: Arc<RwLock<()>>) -> impl Future<Output = ()> {
    let requests = remote.isolation_requests();
    let mut extras = Extras { remote, launcher, requests, waiting: VecDeque::new() };
    async move {
        while let Some(request) = extras.requests.recv().await {
            extras.waiting.push_back(request);
            if let Err(why) = extras.run(Mode::BesideOthers).await {
                extras.run_alone(&turn, &why).await;
            }
        }
    }
}

impl Extras {
    async fn run_alone(&mut self, turn: &RwLock<()>, why: &str) {
        let text = format!(
            "cannot start an extra handler process for a suspect, so the others must end first: {why}"
        );
        self.remote.0.log.emit(Line::new(events::PROCESS_NOT_STARTED, text));
        let _turn = turn.write().await;
        self.remote.retire_all().await;
        if let Err(why) = self.run(Mode::Alone).await {
            self.log_failed_start(&why);
            self.waiting.clear();
        }
    }

    /// Returns when no suspect waits and all extra processes have ended, or with the reason why none starts in this mode.
    async fn run(&mut self, mode: Mode) -> Result<(), String> {
        let limit = if mode == Mode::Alone { 1 } else { ISOLATED_PROCESSES };
        let mut starts = JoinSet::new();
        loop {
            let process_ct = self.assign(Instant::now()) + starts.len();
            if process_ct == 0 && self.waiting.is_empty() {
                return Ok(());
            }
            if process_ct < limit && starts.len() < self.waiting.len() {
                if let (Mode::BesideOthers, Overlap::Fails(address)) =
                    (mode, &self.remote.state().overlaps.extra)
                {
                    return Err(format!("only one process can bind {address}"));
                }
                let (remote, launcher) = (self.remote.clone(), self.launcher.clone());
                starts.spawn(async move { launcher.start_another(&remote, Role::Extra).await });
                continue;
            }
            tokio::select! {
                Some(request) = self.requests.recv() => self.waiting.push_back(request),
                Some(Ok(started)) = starts.join_next() => match started {
                    Ok(started) => drop(self.launcher.serve(&self.remote, started, None)),
                    Err(why) => self.handle_failed_start(mode, why)?,
                },
                () = sleep(TICK) => {}
            }
        }
    }

    /// Gives the free processes to waiting suspects, and retires those that are of no use. Returns how many exist.
    fn assign(&mut self, now: Instant) -> usize {
        self.waiting.retain(|request| !request.answer.is_closed());
        let mut process_ct = 0;
        for process in self.remote.state().processes.iter_mut().filter(|process| process.role == Role::Extra)
        {
            process_ct += 1;
            if !process.is_free() {
                continue;
            }
            let is_fresh = process.job_ct == 0;
            let best = self.waiting.iter().position(|request| request.needs_fresh == is_fresh);
            if let Some(request) = best.or(is_fresh.then_some(0)).and_then(|at| self.waiting.remove(at)) {
                let _ = request.answer.send(process.reserve());
            } else if !self.waiting.is_empty() || now >= *process.free_since.get_or_insert(now) + LINGER {
                self.remote.retire(process);
            }
        }
        process_ct
    }

    fn handle_failed_start(&mut self, mode: Mode, why: String) -> Result<(), String> {
        self.waiting.retain(|request| !request.answer.is_closed());
        if self.waiting.is_empty() {
            return Ok(());
        }
        if mode == Mode::Alone || self.remote.state().overlaps.extra != Overlap::Works {
            return Err(why);
        }
        self.log_failed_start(&why);
        let request = self.waiting.pop_front();
        tokio::spawn(async move {
            sleep(FAILED_START_PAUSE).await;
            drop(request);
        });
        Ok(())
    }

    fn log_failed_start(&self, why: &str) {
        let text = format!("cannot start an extra handler process for a suspect: {why}");
        self.remote.0.log.emit(Line::new(events::PROCESS_NOT_STARTED, text));
    }
}
