//! The handler of a worker pool whose jobs run in other processes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use serde::Deserialize;
use tokio::sync::oneshot;
use vtq::worker::{Blame, CancelCause, Location, Outcome, QueuePattern, select_kind};
use vtq::{Context, Failure, Message};

use super::frame::{Limit, Outbound};
use super::outcome::{Attempt, Origin};
use super::process::{Call, Company, Crash, End, Link, Process, Reply, Role, Work};
use super::request::Request;
use super::sharing::Sharing;
use super::{Remote, Sent, Target, steps};
use crate::args::start::{CapsuleArg, StartArgs};
use crate::manifest::Manifest;
use crate::runner::log::Line;
use crate::runner::reply;
use crate::runner::run_result::{ErrorInfo, RunResult};

/// Explains SIGABRT, after which a process cannot report its error.
const ABORT_ADVICE: &str = ". Node.js aborts like this when its heap is out of memory: use less, or raise \
    --max-old-space-size. Native code can also abort. The worker's standard error has the cause";
/// How many messages are remembered whose process has crashed before it started them.
const MAX_UNSTARTED: usize = 10_000;

#[derive(Debug, Clone)]
pub(in crate::runner) struct Pool {
    remote: Remote,
    /// The kinds of the first manifest, for each queue or pattern.
    kinds: Arc<[(QueuePattern, Vec<String>)]>,
    /// Whether the pool reads every queue, and so may get the messages of other programs.
    reads_all: bool,
    /// Whether a process is also asked to run the kinds that its manifest lacks.
    finds_kinds: bool,
    /// Whether a message without a kind has run as the only kind of its queue.
    has_assumed_kind: Arc<AtomicBool>,
    defer: Duration,
    /// The number of jobs after which a process is replaced.
    max_jobs: Option<u64>,
    /// Whether that number is exact, although no job starts until the next process is ready.
    is_exact: bool,
    /// Set if the process enforces the concurrency.
    limit: Option<Limit>,
}

impl Pool {
    pub(in crate::runner) fn new(
        remote: &Remote,
        manifest: &Manifest,
        spec: &CapsuleArg,
        args: &StartArgs,
    ) -> anyhow::Result<Self> {
        let kinds = manifest.kinds()?;
        for queue in &spec.queues {
            ensure!(
                kinds.iter().any(|(entry, _)| entry.matches(queue.as_ref()) || queue.matches(entry.as_ref())),
                "cannot process queue `{queue}`: the application defines no job for it"
            );
        }
        // Several processes share the slots, so none of them knows when one is free.
        let has_one_process = args.processes.unwrap_or(1) == 1 && remote.0.sharing == Sharing::Many;
        // Two spares can overtake each other, and a single slot must run its messages in order.
        let limit = (manifest.worker.holds_spares && has_one_process && spec.slots > 1).then(|| {
            let mut state = remote.state();
            state.last_pool += 1;
            Limit { pool: state.last_pool, slots: spec.slots }
        });
        let finds_kinds = manifest.worker.finds_kinds;
        Ok(Self {
            remote: remote.clone(),
            reads_all: finds_kinds
                && kinds.iter().any(|(queue, _)| is_any(queue))
                && spec.queues.iter().any(is_any),
            kinds: kinds.into(),
            finds_kinds,
            has_assumed_kind: Arc::default(),
            defer: args.defer,
            max_jobs: args.max_jobs,
            is_exact: args.once || args.max_jobs == Some(1),
            limit,
        })
    }

    pub(in crate::runner) fn holds_spares(&self) -> bool {
        self.limit.is_some()
    }

    pub(in crate::runner) fn can_revoke(&self) -> Arc<AtomicBool> {
        self.remote.0.can_revoke.clone()
    }

    /// The queues and patterns for which the application defines jobs.
    pub(in crate::runner) fn queues(&self) -> Vec<QueuePattern> {
        self.kinds.iter().map(|(queue, _)| queue.clone()).collect()
    }

    /// The kinds that keep other workers from assuming theirs. A process that takes any queue cannot tell which are its own.
    pub(in crate::runner) fn own_kinds(&self) -> Vec<(QueuePattern, Vec<String>)> {
        self.kinds.iter().filter(|(queue, _)| !(self.finds_kinds && is_any(queue))).cloned().collect()
    }

    pub(in crate::runner) fn location(&self) -> Location {
        self.remote.location()
    }

    pub(in crate::runner) async fn run(&self, message: Message, context: &Context) -> RunResult {
        let refusal = match message.is_without_kind() {
            true => Box::pin(self.check_assumed_kind(&message, context)).await.err(),
            false => None,
        };
        let (target, kept) = match self.prepare(&message, context).await {
            Some(prepared) => prepared,
            None => {
                return context
                    .cancel_cause()
                    .map_or_else(|| released("no extra handler process has started"), cancelled);
            }
        };
        let sent = self.remote.dispatch(target, self.limit, |process, id, limit| {
            self.send(process, id, limit, message, refusal, context)
        });
        // The call keeps the process from here on, but only until it is stuck.
        drop(kept);
        let Some(Dispatched { attempt, sent, unknown }) = sent else {
            return released("no handler process is ready");
        };
        let Some(sent) = sent else {
            self.remote.report_outcome(attempt, context, None).await;
            return match unknown {
                Some(unknown) => without_handler(unknown, self.reads_all, context).await,
                None => released("no handler process is ready"),
            };
        };
        let ended = self.follow(Run { sent, is_reported: false }, attempt, context).await;
        let class = if let Outcome::Failed(failure) = &ended.outcome { failure.error_class() } else { None };
        let is_foreign = class == Some("ForeignMessage");
        match unknown.filter(|_| is_foreign || class == Some("UnknownKind")) {
            Some(unknown) => without_handler(unknown, is_foreign && self.reads_all, context).await,
            None => ended,
        }
    }

    /// Checks that a message without a kind may run as the only job of its queue, if there is only one.
    async fn check_assumed_kind(&self, message: &Message, context: &Context) -> Result<(), Outcome> {
        match kinds_of(&self.kinds, context)[..] {
            [only] => context.check_assumed_kind(message, only).await,
            _ => Ok(()),
        }
    }

    /// Returns where a message runs, with the link that keeps a suspect's process. Returns `None` if it is not to run.
    async fn prepare(&self, message: &Message, context: &Context) -> Option<(Target, Option<Arc<Link>>)> {
        if !message.is_suspect {
            let target = if self.remote.0.sharing == Sharing::Many { Target::Any } else { Target::Vacant };
            return Some((target, None));
        }
        let isolated = async {
            let Some(requests) = self.remote.0.isolation.get() else {
                // A crash would otherwise lose the hooks in progress, and could be their fault.
                self.remote.0.reports.none_in_progress().await;
                return Some((Target::Any, None));
            };
            let (answer, process) = oneshot::channel();
            requests.send(Request { needs_fresh: message.needs_fresh_process(), answer }).ok()?;
            process.await.ok().map(|(id, link)| (Target::Only(id), Some(link)))
        };
        tokio::select! {
            prepared = isolated => prepared,
            _ = context.until_cancel_cause() => None,
            () = self.remote.0.shutdown.begun() => None,
        }
    }

    /// Sends a job, unless the process lacks its kind. A replacement may have loaded other code than its predecessor.
    fn send(
        &self,
        process: &mut Process,
        id: u64,
        limit: Option<Limit>,
        message: Message,
        refusal: Option<Outcome>,
        context: &Context,
    ) -> Dispatched {
        let kinds = kinds_of(&process.kinds, context);
        let selected = select_kind(&message, kinds.iter().map(|kind| Some(kind.as_str())));
        let (kind, unknown) = match refusal.map_or(selected, Err) {
            Ok(position) => {
                if message.is_without_kind() {
                    self.warn_of_assumed_kind(kinds[position], context);
                }
                (Some(kinds[position].clone()), None)
            }
            Err(outcome) => (message.kind(), Some(unknown_kind(&message, outcome))),
        };
        let may_know_kind = unknown.is_none() || self.finds_kinds && kind.is_some();
        let company = match process.role {
            _ if !message.is_suspect => Company::Shared,
            Role::Extra if process.job_ct > 0 => Company::Earlier,
            _ => Company::None,
        };
        let is_revocable = self.limit.is_some_and(|limit| process.is_next_revocable(limit));
        let call = Call { work: Work::Job(context.clone()), company, limit, is_revocable };
        let attempt = Arc::new(Attempt::new(message, kind.unwrap_or_default(), context));
        let sent = may_know_kind.then(|| {
            let sent = Sent::new(process, id, call);
            let mut job = attempt.frame(id);
            (job.limit, job.revocable) = (limit, is_revocable);
            process.writer.send_with(&Outbound::Job(job), Some(attempt.clone()));
            process.job_ct += 1;
            if Some(process.job_ct) == self.max_jobs {
                let why = format!("it has been sent {} jobs", process.job_ct);
                self.remote.replace(process, "max_jobs", &why);
                if self.is_exact {
                    self.remote.retire(process);
                }
            }
            sent
        });
        Dispatched { attempt, sent, unknown }
    }

    fn warn_of_assumed_kind(&self, kind: &str, context: &Context) {
        if !self.has_assumed_kind.swap(true, Ordering::Relaxed) {
            let line = Line::of(vtq::events::KIND_ASSUMED).queue(context.queue()).with("kind", kind);
            self.remote.0.log.emit(line);
        }
    }

    /// Waits for the end of a job, and returns its result.
    async fn follow(&self, mut run: Run, attempt: Arc<Attempt>, context: &Context) -> RunResult {
        let shutdown = &self.remote.0.shutdown;
        let ended = match self.reply(&mut run, &attempt, context).await {
            Reply::Result(line, link) => return self.conclude(&line, link, run, &attempt, context).await,
            // Some supervisors signal every process of a service.
            Reply::Lost(End::Crashed(crash), _)
                if crash.may_be_stopped
                    && context.cancel_cause().is_none()
                    && shutdown.begins_soon(context).await =>
            {
                shutdown.release()
            }
            Reply::Lost(end, Some(Blame::Culprit)) if shutdown.has_begun() => {
                lost(end, Some(Blame::Alone), context)
            }
            Reply::Lost(end, blame) => lost(end, blame, context),
            // A payload that crashes a process while it is read must not be sent indefinitely.
            Reply::NotStarted(end @ End::Crashed(_)) if self.has_seen_crash(&attempt, context) => {
                lost(end, Some(Blame::Suspect), context)
            }
            Reply::NotStarted(_) => {
                context.cancel_cause().map_or_else(|| released("its handler process has ended"), cancelled)
            }
            Reply::Returned => released("no slot became free in time"),
            Reply::Stuck => cancelled(context.cancel_cause().unwrap_or(CancelCause::TimedOut)),
        };
        if !run.is_reported && matches!(ended.outcome, Outcome::Failed(_)) {
            self.remote.report_outcome(attempt, context, None).await;
        }
        ended
    }

    /// Records a crash before the start of a job. Returns whether it is the second one.
    fn has_seen_crash(&self, attempt: &Attempt, context: &Context) -> bool {
        let messages = &mut self.remote.state().unstarted_in_crash;
        if messages.len() >= MAX_UNSTARTED {
            messages.clear();
        }
        !messages.insert((context.queue().clone(), attempt.msg_id))
    }

    /// Waits for the end of a call, and passes on its cancellation.
    async fn reply(&self, run: &mut Run, attempt: &Arc<Attempt>, context: &Context) -> Reply {
        let Sent { process, id, reply } = &mut run.sent;
        let reply = tokio::select! {
            biased;
            reply = &mut *reply => reply,
            cause = context.until_cancel_cause() => {
                self.remote.with(*process, |one| one.cancel(*id, cause));
                // The outcome of a stuck handler is recorded while it still runs.
                run.is_reported = true;
                let origin = Origin { process: *process, job_id: *id, link: None };
                self.remote.report_outcome(attempt.clone(), context, Some(origin)).await;
                tokio::select! {
                    biased;
                    reply = &mut *reply => reply,
                    () = context.until_stuck() => {
                        // The next job must not go to this process.
                        self.remote.0.outbox.changed.notify_one();
                        reply.await
                    }
                }
            }
        };
        // The sender is only dropped when the worker exits.
        reply.unwrap_or(Reply::Lost(End::Replaced, None))
    }

    /// Converts a result frame.
    async fn conclude(
        &self,
        line: &[u8],
        link: Arc<Link>,
        run: Run,
        attempt: &Arc<Attempt>,
        context: &Context,
    ) -> RunResult {
        reply::set_result(line, context);
        let mut ended = reply::outcome(line, attempt.msg_id, self.defer).unwrap_or_else(|why| {
            steps::suspension(line, context).unwrap_or_else(|| {
                RunResult::failed("InvalidResult", Failure::new(why).class("InvalidResult"))
            })
        });
        let cause = context.cancel_cause();
        if cause.is_some() && !overrides_timeout(line) {
            context.set_cancellation_seen();
        }
        if let Outcome::Failed(failure) = &mut ended.outcome {
            *failure = steps::with_step(failure.clone(), line);
            if let Some(cause) = cause {
                ended = RunResult::cancelled(cause, &reply::error_text(line));
            } else if !failure.is_permanent()
                && link.was_stopped(run.sent.id, &self.remote.0.shutdown, context).await
            {
                ended = self.remote.0.shutdown.release();
            }
        } else if matches!(ended.outcome, Outcome::Deferred { .. }) {
            steps::note_deferral(line, context);
            reply::set_caught(line, context);
        } else if matches!(ended.outcome, Outcome::Done) && cause.is_none() && !wants_outcome(line) {
            return ended;
        }
        if !run.is_reported {
            let origin = Origin { process: run.sent.process, job_id: run.sent.id, link: Some(link) };
            self.remote.report_outcome(attempt.clone(), context, Some(origin)).await;
        }
        ended
    }
}

fn is_any(queue: &impl AsRef<str>) -> bool {
    queue.as_ref() == "*"
}

/// Returns the distinct kinds that are declared for a message's queue.
fn kinds_of<'a>(declared: &'a [(QueuePattern, Vec<String>)], context: &Context) -> Vec<&'a String> {
    let of_queue = declared.iter().filter(|(queue, _)| queue.matches(context.queue().as_str()));
    let mut kinds: Vec<&String> = of_queue.flat_map(|(_, kinds)| kinds).collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

/// Returns the result for a message that has no handler. Only its first delivery logs a warning.
fn unknown_kind(message: &Message, outcome: Outcome) -> RunResult {
    let warning = match &outcome {
        Outcome::Deferred { reason: Some(reason), .. } if message.lease.read_ct == 1 => {
            Some((vtq::events::UNKNOWN_KIND, format!("deferred because {reason}")))
        }
        _ => None,
    };
    RunResult { warning, ..RunResult::other("unknown kind", outcome) }
}

/// Marks a delivery as one without a handler. A kind that the manifest lacks is not enough, because a process may find it.
///
/// The message of another program is deferred without a limit, because only its own worker may use its attempts.
async fn without_handler(unknown: RunResult, is_foreign: bool, context: &Context) -> RunResult {
    let outcome = match unknown.outcome {
        Outcome::Failed(failure) if is_foreign => {
            Outcome::Deferred { delay: Duration::ZERO, reason: Some(failure.message().to_owned()) }
        }
        outcome => outcome,
    };
    // A future with a database call is large, and every attempt would otherwise copy it.
    let outcome = Box::pin(context.excuse_suspensions(outcome)).await;
    RunResult { outcome, ..unknown }
}

/// The result of passing a message to a process.
struct Dispatched {
    attempt: Arc<Attempt>,
    sent: Option<Sent>,
    /// The result if the process does not know the kind.
    unknown: Option<RunResult>,
}

/// A job that a process has been sent.
struct Run {
    sent: Sent,
    /// Whether its outcome will be reported.
    is_reported: bool,
}

fn wants_outcome(line: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Frame {
        wants_outcome: bool,
    }
    // Few results have this key, and a search costs less than parsing.
    str::from_utf8(line).is_ok_and(|text| text.contains("wants_outcome"))
        && serde_json::from_slice(line).is_ok_and(|Frame { wants_outcome }| wants_outcome)
}

/// Returns whether a result frame says that its handler has not seen a cancellation.
fn overrides_timeout(line: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Frame {
        overrides_timeout: bool,
    }
    serde_json::from_slice(line).is_ok_and(|Frame { overrides_timeout }| overrides_timeout)
}

/// Returns the result of a job whose process has ended.
fn lost(end: End, blame: Option<Blame>, context: &Context) -> RunResult {
    if let Some(cause) = context.cancel_cause().filter(|cause| *cause != CancelCause::TimedOut) {
        return cancelled(cause);
    }
    context.set_blame(blame);
    match (end, blame) {
        (End::Crashed(crash), Some(Blame::Culprit)) => RunResult::failed("crashed", failure_of(&crash)),
        (End::Crashed(crash), _) => released(&format!("the handler process {}", crash.description)),
        (End::Conflict(address), _) => released(&format!("the handler process could not bind {address}")),
        (End::Blocked, _) => released("an unknown job blocked the handler process"),
        (End::Replaced, _) => released("another job blocked the handler process"),
    }
}

fn failure_of(crash: &Crash) -> Failure {
    let mut message = format!("the handler process {}", crash.description);
    for part in crash.error.iter().flat_map(|error| [&error.class, &error.message]).flatten() {
        message.push_str(": ");
        message.push_str(part);
    }
    if crash.error.is_none() && crash.code == "SIGABRT" {
        message.push_str(ABORT_ADVICE);
    }
    let error = ErrorInfo {
        class: Some("crashed".to_owned()),
        code: Some(crash.code.clone()),
        message: Some(message),
        detail: crash.error.as_ref().and_then(|error| error.detail.clone()),
    };
    error.into_failure()
}

fn cancelled(cause: CancelCause) -> RunResult {
    RunResult::cancelled(cause, "")
}

fn released(reason: &str) -> RunResult {
    RunResult::other(reason, Outcome::Released { reason: Some(reason.to_owned()) })
}
