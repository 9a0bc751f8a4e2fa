//! `--pipe`: long-lived child processes that read one message per line and write one reply per line.
//!
//! This file decides which process gets a message, and what follows if it does not reply.
//!
//! | file | job |
//! |---|---|
//! | `pool.rs` | keeps the idle processes, and starts and retires processes |
//! | `starts.rs` | backs off while new processes fail |
//! | `process.rs` | exchanges a request and a reply with one process |
//! | `stdin.rs` | writes a request, and tells whether it was read |
//! | `stdout.rs` | separates replies from log lines |
//! | `forward.rs` | forwards log lines |
//! | `group_memory.rs` | measures a process together with its descendants |

mod forward;
mod group_memory;
mod pool;
mod process;
mod starts;
mod stdin;
mod stdout;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::timeout;
use vtq::worker::{Availability, Outcome};
use vtq::{Context, Failure, Message};

use self::pool::{Pool, Wanted};
use self::process::{Exited, POLL_INTERVAL, Process, ReplyError, Request};
pub(crate) use self::starts::WorkerControl;
use super::child::Program;
use super::log::Log;
use super::reply;
use super::run_result::RunResult;
use super::shutdown::{Shutdown, is_stop_signal};
use crate::args::start::{Output, StartArgs};

/// Sends the messages of one worker pool to child processes.
#[derive(Debug, Clone)]
pub(super) struct Pipe {
    pool: Arc<Pool>,
    defer: Duration,
    output: Output,
    log: Log,
    shutdown: Shutdown,
}

/// What follows after a process was sent a message.
enum Next {
    Return(RunResult),
    SendTo(Wanted),
}

impl Pipe {
    pub(super) fn new(program: Program, args: &StartArgs, log: &Log, shutdown: &Shutdown) -> Self {
        Self {
            pool: Arc::new(Pool::new(program, args, log, WorkerControl::new(args, shutdown))),
            defer: args.defer,
            output: args.output,
            log: log.clone(),
            shutdown: shutdown.clone(),
        }
    }

    /// Returns a handler for the same command with a separate set of children.
    pub(super) fn sibling(&self) -> Self {
        Self { pool: Arc::new(self.pool.sibling()), ..self.clone() }
    }

    pub(super) fn worker_control(&self) -> &WorkerControl {
        &self.pool.starts.worker
    }

    pub(super) fn availability(&self) -> &Availability {
        &self.pool.starts.availability
    }

    pub(super) async fn run(&self, message: Message, context: &Context) -> RunResult {
        let line = reply::request(&message, context);
        let request = Request {
            line: &line,
            context,
            timeout: message.timeout,
            log: &self.log,
            shutdown: &self.shutdown,
        };
        let mut wanted = Wanted::Any;
        loop {
            let process = tokio::select! {
                biased;
                cause = context.until_cancelled() => return RunResult::cancelled(cause, ""),
                process = excused(context, self.pool.take(wanted)) => match process {
                    Ok(process) => process,
                    Err(error) => return RunResult::not_started(&error, context, self.availability()).await,
                },
                () = self.shutdown.begun() => return unread_at_shutdown(),
            };
            match self.send(process, &request).await {
                Next::Return(result) => return result,
                Next::SendTo(other) => wanted = other,
            }
        }
    }

    async fn send(&self, mut process: Process, request: &Request<'_>) -> Next {
        let context = request.context;
        let answer = tokio::select! {
            biased;
            answer = process.ask(request) => answer,
            cause = context.until_cancelled() => {
                return Next::Return(RunResult::cancelled(cause, &process.stop().await));
            }
        };
        match answer.and_then(|reply| self.result_of(&reply, context).map_err(ReplyError::Bad)) {
            Ok(result) => {
                self.pool.put_back(process).await;
                Next::Return(result)
            }
            Err(ReplyError::Bad(text)) => {
                if process.reply_ct == 0 {
                    self.pool.starts.count_death();
                }
                process.stop().await;
                Next::Return(bad_reply(text))
            }
            Err(ReplyError::Gone) => {
                self.after_exit(excused(context, process.end(context)).await, context).await
            }
        }
    }

    fn result_of(&self, reply: &[u8], context: &Context) -> Result<RunResult, String> {
        reply::set_result(reply, context);
        reply::outcome(reply, context.lease().id, self.defer)
    }

    async fn after_exit(&self, exited: Exited, context: &Context) -> Next {
        let Some(read_for) = exited.read_for else { return self.after_unread_exit(&exited, context) };
        let is_success = exited.status.is_some_and(|status| status.success());
        // The process may have read ahead while it exited after its last message, as Node.js does. A fresh process
        // has not replied before, so the message is repeated only once.
        if is_success && exited.has_replied && !self.shutdown.has_begun() {
            context.excuse(read_for);
            return Next::SendTo(Wanted::Fresh);
        }
        if !exited.has_replied {
            self.pool.starts.count_death();
        }
        // A child that handles the signal may exit with 0 and leave its message unanswered.
        let may_be_stopped = is_success || exited.status.is_some_and(is_stop_signal);
        if may_be_stopped && excused(context, self.shutdown.begins_soon(context)).await {
            return Next::Return(self.shutdown.release());
        }
        let error = exited.into_error();
        Next::Return(RunResult::failed(error.word("lost"), error.into_failure()))
    }

    fn after_unread_exit(&self, exited: &Exited, context: &Context) -> Next {
        if self.shutdown.has_begun() {
            return Next::Return(unread_at_shutdown());
        }
        let why = exited.why_unread();
        if exited.has_replied && exited.stalled_for.is_some() {
            self.log.emit(pool::retired(exited.pid, "blocked", &why));
            // The other idle processes may be in the same state.
            return Next::SendTo(Wanted::Fresh);
        }
        if exited.has_replied {
            return Next::SendTo(Wanted::Any);
        }
        // The process has never read a message, so its error cannot quote one.
        let with_error = match &exited.printed.message {
            Some(error) => format!("{why}: {error}"),
            None => why.clone(),
        };
        let shown = if self.output == Output::Hide { &why } else { &with_error };
        self.pool.starts.count_failure(exited.spawned_at, &why, shown, &self.log);
        // An earlier process may have run the message. After a release, every other old process could run it too.
        if context.has_started() {
            let text = format!(
                "the --pipe process exited without replying, and the next failed to start: {with_error}"
            );
            return Next::Return(RunResult::failed(
                "exit 0",
                Failure::new(text).class("exit 0").code("exit-0"),
            ));
        }
        Next::Return(released(format!("the --pipe process failed to start: {with_error}")))
    }
}

/// Waits for something that is not the handler's work, and so must not count toward its timeout.
async fn excused<T>(context: &Context, future: impl Future<Output = T>) -> T {
    if !context.has_started() {
        return future.await;
    }
    let mut future = Box::pin(future);
    loop {
        let since = Instant::now();
        let output = timeout(POLL_INTERVAL, &mut future).await;
        context.excuse(since.elapsed());
        if let Ok(output) = output {
            return output;
        }
    }
}

fn bad_reply(text: String) -> RunResult {
    RunResult::failed("bad reply", Failure::new(text).class("bad reply").code("bad-reply"))
}

fn unread_at_shutdown() -> RunResult {
    // The engine stores the same reason for prefetched messages.
    released("not started before shutdown".to_owned())
}

fn released(reason: String) -> RunResult {
    RunResult::other("not started", Outcome::Released { reason: Some(reason) })
}

/// Closes all idle children.
pub(super) async fn close(pipes: &[Pipe]) {
    let pools = pipes.iter().map(|pipe| pipe.pool.clone());
    let mut ends: JoinSet<_> = pools.map(|pool| async move { pool.close().await }).collect();
    while ends.join_next().await.is_some() {}
}
