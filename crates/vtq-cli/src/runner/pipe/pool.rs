//! The `--pipe` processes of one worker pool. Each handles one message at a time, so they never outnumber its slots.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout_at;
use tokio_util::task::TaskTracker;
use vtq::events;

use super::process::Process;
use super::starts::{Starts, WorkerControl};
use super::stdout::IdleState;
use crate::args::start::{Output, StartArgs};
use crate::runner::child::Program;
use crate::runner::log::{Level, Line, Log};

/// The process that a message needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Any,
    Fresh,
}

#[derive(Debug)]
pub(super) struct Pool {
    settings: Settings,
    pub(super) starts: Arc<Starts>,
    state: Mutex<State>,
    /// Notified when a process has replied.
    replied: Notify,
    closing: TaskTracker,
}

#[derive(Debug, Clone)]
struct Settings {
    program: Program,
    output: Output,
    max_jobs: Option<u64>,
    max_memory_mb: Option<u64>,
    log: Log,
}

#[derive(Debug, Default)]
struct State {
    idle: Vec<Process>,
    /// The exits of the retired processes that have no replacement yet.
    retired: VecDeque<JoinHandle<()>>,
}

impl Pool {
    pub(super) fn new(program: Program, args: &StartArgs, log: &Log, worker: WorkerControl) -> Self {
        let StartArgs { output, max_jobs, max_memory_mb, .. } = *args;
        Self::empty(Settings { program, output, max_jobs, max_memory_mb, log: log.clone() }, worker)
    }

    pub(super) fn sibling(&self) -> Self {
        Self::empty(self.settings.clone(), self.starts.worker.clone())
    }

    fn empty(settings: Settings, worker: WorkerControl) -> Self {
        Self {
            settings,
            starts: Arc::new(Starts::new(worker)),
            state: Mutex::default(),
            replied: Notify::new(),
            closing: TaskTracker::new(),
        }
    }

    /// Takes the idle process that was used last, or starts one.
    pub(super) async fn take(&self, wanted: Wanted) -> io::Result<Process> {
        let mut start_at = None;
        loop {
            let replied = self.replied.notified();
            if wanted == Wanted::Any
                && let Some(process) = self.take_idle().await
            {
                return Ok(process);
            }
            let Some(paused_until) = self.starts.paused_until() else { break };
            // Later failures must not keep this message waiting for longer than one pause.
            if timeout_at((*start_at.get_or_insert(paused_until)).into(), replied).await.is_err() {
                break;
            }
        }
        // The old process may have something that the new one needs, such as a port.
        let predecessor = self.state().retired.pop_front();
        if let Some(exit) = predecessor {
            let _ = exit.await;
        }
        Process::start(&self.settings.program, self.settings.output, self.starts.clone())
    }

    async fn take_idle(&self) -> Option<Process> {
        loop {
            let mut process = self.state().idle.pop()?;
            match process.idle_state().await {
                IdleState::Waiting => return Some(process),
                // The process exited while idle, so no message is affected.
                IdleState::Gone => {}
                IdleState::ExtraReply => self.settings.log.emit(Line::new(
                    events::UNASKED,
                    "replacing a --pipe process that replied with more than one line for a message",
                )),
                IdleState::UnfinishedLine => {
                    let text =
                        "replacing a --pipe process that printed text without a newline after its reply";
                    self.settings.log.emit(Line::new(events::UNASKED, text));
                    self.retire(process.close());
                }
            }
        }
    }

    /// Keeps a process that has replied for the next message, unless it has reached a limit.
    pub(super) async fn put_back(&self, mut process: Process) {
        process.reply_ct += 1;
        self.starts.count_reply();
        if let Some((cause, why)) = self.reached_limit(&mut process).await {
            self.settings.log.emit(retired(process.pid(), cause, &why));
            self.retire(process.recycle());
        } else if process.is_reusable() {
            self.state().idle.push(process);
        } else {
            self.retire(process.close());
        }
        self.replied.notify_waiters();
    }

    async fn reached_limit(&self, process: &mut Process) -> Option<(&'static str, String)> {
        if self.settings.max_jobs == Some(process.reply_ct) {
            return Some(("max_jobs", format!("it has reached --max-jobs {}", process.reply_ct)));
        }
        let limit = self.settings.max_memory_mb?;
        let used = process.memory.measure().await;
        (used > limit).then(|| ("max_memory", format!("it uses {used} MB")))
    }

    /// Closes a process in the background, so that its exit delays no outcome.
    fn retire(&self, closing: impl Future<Output = ()> + Send + 'static) {
        let exit = self.closing.spawn(closing);
        self.state().retired.push_back(exit);
    }

    /// Closes the idle processes, and waits until they and the retired ones have exited.
    pub(super) async fn close(&self) {
        let idle = std::mem::take(&mut self.state().idle);
        for process in idle {
            self.retire(process.close());
        }
        self.closing.close();
        self.closing.wait().await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the log line for a process that is replaced.
pub(super) fn retired(pid: u32, cause: &'static str, why: &str) -> Line {
    let level = if cause == "blocked" { Level::Warn } else { Level::Info };
    Line::new(events::PROCESS_RETIRED, format!("replacing --pipe process {pid}: {why}"))
        .at(level)
        .with("process_id", pid)
        .with("cause", cause)
}
