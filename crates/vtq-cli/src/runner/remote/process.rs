//! The calls in flight in one process, and the rules that decide which of them are stuck.
//!
//! A call that is overdue is not always at fault, because another one may block the event loop. So the worker pings the
//! loop. While a ping is unanswered, only the call that is known to block the loop can become stuck. If that call is
//! unknown, all are suspects.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use vtq::Context;
use vtq::worker::{Blame, CancelCause};

use super::frame::{Limit, Outbound, RunsOn};
use super::marker::Marker;
use super::socket::Writer;

const PING_INTERVAL: Duration = Duration::from_millis(250);
/// The event loop counts as blocked when a ping has been unanswered for this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// How long the event loop may be blocked while no handler has started. A debugger can also cause that.
const IDLE_BLOCKED_LIMIT: Duration = Duration::from_secs(120);
/// How long a process is kept for the outcome of a stuck job, whose hooks need the job's context. The worker records that
/// outcome within a second, unless the message has a key.
const OUTCOME_WAIT: Duration = Duration::from_secs(2);
/// How long a spare may wait for a slot before it returns to its queue.
const SPARE_LIMIT: Duration = Duration::from_secs(1);

/// A job, or the hooks for an outcome.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) job: Option<Context>,
    pub(super) timeout: Option<Duration>,
    /// Whether the worker runs no other job.
    pub(super) is_isolated: bool,
    /// Set for a job that the process may hold as a spare.
    pub(super) limit: Option<Limit>,
}

#[derive(Debug)]
struct InFlight {
    job: Option<Context>,
    timeout: Option<Duration>,
    grace: Duration,
    is_isolated: bool,
    pool: Option<usize>,
    /// When the job is recalled if it has not started.
    recall_at: Option<Instant>,
    reply: oneshot::Sender<Reply>,
    /// `None` until the handler has started.
    runs_on: Option<RunsOn>,
    /// When its timeout would elapse if no other call blocked it.
    due_at: Option<Instant>,
    overdue_at: Option<Instant>,
    is_stuck: bool,
    /// Until when the process is kept for this call's outcome.
    kept_until: Option<Instant>,
}

/// How a call has ended.
#[derive(Debug)]
pub(super) enum Reply {
    /// The result frame. The process is kept while the link exists.
    Result(Vec<u8>, Arc<Link>),
    /// The process has returned a spare without starting it.
    Returned,
    /// The process has ended, and the handler had not started.
    NotStarted(End),
    /// The handler was stuck, and its process has ended.
    Stuck,
    /// The process has ended while the handler was running.
    Lost(End, Option<Blame>),
}

/// Why a process has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// It has exited or was killed by another process.
    Crashed { description: String, code: String },
    /// The worker has ended it for a known reason, such as a stuck handler.
    Replaced,
    /// The worker has ended it, because an unknown handler blocked its event loop.
    Blocked,
}

/// What a job's task shares with its process.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The last call that was sent before the process received a stop signal.
    last_signalled: AtomicU64,
}

impl Link {
    /// Returns whether a stop signal has reached the process while it had this call.
    pub(super) fn was_signalled(&self, id: u64) -> bool {
        id <= self.last_signalled.load(Ordering::Relaxed)
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Healthy,
    /// A handler is stuck, but the event loop responds.
    HasStuck,
    /// The event loop is blocked beyond any handler's limit.
    Frozen(End),
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) id: u64,
    pub(super) pid: u32,
    pub(super) writer: Writer,
    /// Cancelled when the process gets no more jobs.
    pub(super) retired: CancellationToken,
    /// Cancelled when the process must exit. `end` is then set.
    pub(super) dismissed: CancellationToken,
    pub(super) end: Option<End>,
    pub(super) job_ct: u64,
    /// When a stop signal has reached it, and when the drain timeout has cancelled its jobs.
    pub(super) signalled_at: Option<Instant>,
    pub(super) interrupted_at: Option<Instant>,
    /// In protocol 1, a handler starts when it is sent, and the process answers no pings.
    is_legacy: bool,
    calls: HashMap<u64, InFlight>,
    last_call: u64,
    link: Arc<Link>,
    is_frozen: bool,
    blocker: Option<u64>,
    marker: Option<Marker>,
    /// For each word of the marker, the calls that it has not passed, with the times at which they were sent.
    unmarked: Vec<VecDeque<(u64, Instant)>>,
    /// The call that the marker shows on the stack.
    on_stack: Option<u64>,
    marker_read_at: Instant,
    checked_at: Instant,
    heard_at: Instant,
    pinged_at: Instant,
    /// When the oldest unanswered ping was sent.
    unanswered_since: Option<Instant>,
    /// A time after which the event loop has run.
    free_after: Instant,
}

impl Process {
    pub(super) fn new(id: u64, pid: u32, writer: Writer, protocol: u32) -> Self {
        let now = Instant::now();
        let marker = Marker::new().filter(|_| protocol >= 2);
        if let Some(path) = marker.as_ref().and_then(Marker::path) {
            writer.send(&Outbound::Marker { path: &path });
        }
        Self {
            id,
            pid,
            writer,
            retired: CancellationToken::new(),
            dismissed: CancellationToken::new(),
            end: None,
            job_ct: 0,
            signalled_at: None,
            interrupted_at: None,
            is_legacy: protocol == 1,
            calls: HashMap::new(),
            last_call: 0,
            link: Arc::default(),
            is_frozen: false,
            blocker: None,
            marker,
            unmarked: vec![VecDeque::new()],
            on_stack: None,
            marker_read_at: now,
            checked_at: now,
            heard_at: now,
            pinged_at: now,
            unanswered_since: None,
            free_after: now,
        }
    }

    pub(super) fn accepts_calls(&self) -> bool {
        !self.retired.is_cancelled()
    }

    pub(super) fn is_responsive(&self) -> bool {
        self.end.is_none() && !self.is_frozen
    }

    /// Orders the processes by how soon they would start another call.
    pub(super) fn load(&self) -> (bool, usize) {
        (self.blocked_for(Instant::now()) >= BLOCKED_AFTER, self.calls.len())
    }

    /// Returns whether the process needs no checks.
    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.signalled_at.is_none() && (self.accepts_calls() || self.end.is_some())
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub(super) fn blocked_for(&self, now: Instant) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Registers a call that is about to be sent.
    pub(super) fn expect(&mut self, id: u64, call: Call, grace: Duration) -> oneshot::Receiver<Reply> {
        let (Call { job, timeout, is_isolated, limit }, (reply, receiver), now) =
            (call, oneshot::channel(), Instant::now());
        let (runs_on, due_at, overdue_at, is_stuck, kept_until) = Default::default();
        let pool = limit.map(|limit| limit.pool);
        self.calls.insert(
            id,
            InFlight {
                job,
                timeout,
                grace,
                is_isolated,
                pool,
                recall_at: pool.map(|_| now + SPARE_LIMIT),
                reply,
                runs_on,
                due_at,
                overdue_at,
                is_stuck,
                kept_until,
            },
        );
        self.last_call = id;
        if self.is_legacy {
            self.start(id, RunsOn::Thread, now);
        } else if self.marker.is_some() {
            let word = pool.unwrap_or_default();
            self.unmarked.resize_with(self.unmarked.len().max(word + 1), VecDeque::new);
            self.unmarked[word].push_back((id, now));
        }
        receiver
    }

    /// Starts the calls that the marker has passed.
    pub(super) fn read_marker(&mut self, now: Instant) {
        let Some(words) = self.marker.as_ref().and_then(|marker| marker.read(self.unmarked.len())) else {
            return;
        };
        self.on_stack = None;
        for (word, (last, is_on_stack)) in words.enumerate() {
            while let Some(&(id, sent_at)) = self.unmarked[word].front() {
                let is_waiting = self.calls.get(&id).is_some_and(|call| call.runs_on.is_none());
                if is_waiting && id > last {
                    break;
                } else if is_waiting {
                    self.start(id, RunsOn::Loop, sent_at.max(self.marker_read_at));
                }
                self.unmarked[word].pop_front();
            }
            self.on_stack = self.on_stack.or(is_on_stack.then_some(last));
        }
        self.marker_read_at = now;
    }

    /// Returns the number of a pool's jobs in flight.
    pub(super) fn jobs_of(&self, pool: usize) -> usize {
        self.calls.values().filter(|call| call.pool == Some(pool)).count()
    }

    /// Asks for the spares that have waited too long, or for all of them if the worker is stopping.
    pub(super) fn recall_spares(&mut self, now: Instant, is_stopping: bool) {
        for (id, call) in self.calls.iter_mut().filter(|(_, call)| call.runs_on.is_none()) {
            if call.recall_at.take_if(|at| is_stopping || now >= *at).is_some() {
                self.writer.send(&Outbound::Cancel { id: *id, cause: "recall" });
            }
        }
    }

    /// Ends the call of a spare that the process will not start.
    pub(super) fn take_back(&mut self, id: u64) {
        if let Some(call) = self.calls.remove(&id) {
            let _ = call.reply.send(Reply::Returned);
        }
    }

    pub(super) fn job(&self, id: u64) -> Option<&Context> {
        self.calls.get(&id)?.job.as_ref()
    }

    pub(super) fn start(&mut self, id: u64, runs_on: RunsOn, now: Instant) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        // The marker can pass a call before its frame is read.
        call.runs_on = Some(runs_on);
        call.due_at = call.timeout.and_then(|timeout| now.checked_add(timeout));
        call.overdue_at = call.due_at.and_then(|at| at.checked_add(call.grace));
        if let Some(job) = &call.job {
            job.set_started(now);
        }
        if runs_on == RunsOn::Stack {
            self.blocker = Some(id);
        }
    }

    /// Passes on a result. Returns whether the call was in flight.
    pub(super) fn finish(&mut self, id: u64, line: &[u8]) -> bool {
        let Some(call) = self.calls.remove(&id) else { return false };
        self.blocker.take_if(|blocker| *blocker == id);
        // This fails if nothing waits for a hook any more.
        let _ = call.reply.send(Reply::Result(line.to_vec(), self.link.clone()));
        true
    }

    pub(super) fn heard(&mut self, now: Instant) {
        self.heard_at = now;
    }

    pub(super) fn set_blocker(&mut self, id: Option<u64>) {
        self.blocker = id.filter(|id| self.calls.contains_key(id));
    }

    pub(super) fn answered(&mut self) {
        self.free_after = self.unanswered_since.take().unwrap_or(self.free_after);
        self.blocker = None;
    }

    /// Records that a stop signal has reached the process, and with it the subprocesses of its handlers.
    pub(super) fn signal(&self) {
        self.link.last_signalled.store(self.last_call, Ordering::Relaxed);
    }

    /// Pings the event loop, and marks the calls that have become stuck.
    pub(super) fn check(&mut self, now: Instant, grace: Duration) -> Verdict {
        if !self.is_legacy
            && self.has_calls()
            && now.saturating_duration_since(self.pinged_at) >= PING_INTERVAL
        {
            self.writer.send(&Outbound::Ping);
            self.pinged_at = now;
            self.unanswered_since.get_or_insert(now);
        }
        let is_blocked = self.blocked_for(now) >= BLOCKED_AFTER;
        self.read_marker(now);
        let blocker = self.on_stack.filter(|id| self.calls.contains_key(id)).or(self.blocker);
        self.excuse_others(blocker, now);
        let blocker = blocker.filter(|_| is_blocked);
        let (heard_at, free_after) = (if self.is_legacy { now } else { self.heard_at }, self.free_after);
        let mut has_unexplained = false;
        for (id, call) in self.calls.iter_mut().filter(|(_, call)| !call.is_stuck) {
            call.note_interruption(now);
            let (Some(runs_on), Some(overdue_at)) = (call.runs_on, call.overdue_at) else { continue };
            // The last moment at which the handler could have made progress.
            let could_run_at = match runs_on {
                _ if blocker == Some(*id) => now,
                RunsOn::Thread => heard_at,
                _ if blocker.is_some() => {
                    call.overdue_at = now.checked_add(grace).map(|later| later.max(overdue_at));
                    continue;
                }
                _ => free_after,
            };
            if could_run_at >= overdue_at {
                call.set_stuck();
            } else if is_blocked && now >= overdue_at + BLOCKED_AFTER * u32::from(runs_on == RunsOn::Thread) {
                has_unexplained = true;
            }
        }
        let verdict = self.verdict(now, blocker, has_unexplained);
        self.is_frozen = matches!(verdict, Verdict::Frozen(_));
        verdict
    }

    /// Pauses the timeouts of the calls that wait for a blocker, until the event loop has run after they were due.
    fn excuse_others(&mut self, blocker: Option<u64>, now: Instant) {
        let since = std::mem::replace(&mut self.checked_at, now);
        let Some((blocker, blocked_at)) = blocker.zip(self.unanswered_since) else { return };
        let waited = now.saturating_duration_since(since.max(blocked_at));
        for (_, call) in
            self.calls.iter_mut().filter(|(id, call)| **id != blocker && call.runs_on != Some(RunsOn::Thread))
        {
            if call.due_at.is_some_and(|due_at| self.free_after < due_at) {
                call.overdue_at = call.overdue_at.and_then(|at| at.checked_add(waited));
                call.job.iter().for_each(|job| job.excuse(waited));
            }
        }
    }

    /// `has_unexplained`: whether a call is overdue, but may only be waiting for a blocked event loop.
    fn verdict(&mut self, now: Instant, blocker: Option<u64>, has_unexplained: bool) -> Verdict {
        let blocked_for = self.blocked_for(now);
        let has_stuck = self.calls.values().any(|call| call.is_stuck);
        if blocker.and_then(|id| self.calls.get(&id)).is_some_and(|call| call.is_stuck) {
            return Verdict::Frozen(End::Replaced);
        }
        let mut candidates =
            self.calls.iter_mut().filter(|(_, call)| call.runs_on.is_some() && !call.is_stuck);
        match (candidates.next(), candidates.next()) {
            (Some((id, only)), None) if has_unexplained && !has_stuck => {
                only.job.iter().for_each(|job| job.set_blame(Blame::Culprit));
                only.set_stuck();
                self.blocker = Some(*id);
                Verdict::Frozen(End::Replaced)
            }
            _ if has_unexplained => Verdict::Frozen(End::Blocked),
            (None, _) if blocked_for >= if has_stuck { BLOCKED_AFTER } else { IDLE_BLOCKED_LIMIT } => {
                Verdict::Frozen(End::Replaced)
            }
            _ if has_stuck => Verdict::HasStuck,
            _ => Verdict::Healthy,
        }
    }

    /// Returns whether waiting would let a call finish, or would let hooks see an exception of this process.
    pub(super) fn has_work(&self, now: Instant) -> bool {
        let awaits_outcome = Arc::strong_count(&self.link) > 1
            || self.calls.values().any(|call| call.kept_until.is_some_and(|until| now < until));
        self.calls.values().any(|call| self.can_finish(call, now)) || !self.is_frozen && awaits_outcome
    }

    /// Records that the process has been sent the outcome of a job.
    pub(super) fn set_reported(&mut self, id: u64) {
        self.calls.entry(id).and_modify(|call| call.kept_until = None);
    }

    fn can_finish(&self, call: &InFlight, now: Instant) -> bool {
        let has_running_threads = now.saturating_duration_since(self.heard_at) < BLOCKED_AFTER;
        !call.is_stuck && (!self.is_frozen || call.runs_on == Some(RunsOn::Thread) && has_running_threads)
    }

    /// Returns whether the drain timeout has cancelled a job.
    pub(super) fn is_interrupted(&self) -> bool {
        self.calls
            .values()
            .flat_map(|call| &call.job)
            .any(|job| job.cancelled() == Some(CancelCause::Shutdown))
    }

    /// Ends all calls, because the process has ended.
    pub(super) fn end_calls(&mut self, end: &End) {
        self.read_marker(Instant::now());
        // A job that has finished can also crash its process, with a timer or a thread that it has left behind.
        let is_alone = self.calls.values().filter(|call| call.runs_on.is_some()).count() == 1;
        for (_, call) in self.calls.drain() {
            let is_culprit = is_alone && (call.is_isolated || self.job_ct == 1);
            call.end(end, is_culprit);
        }
    }

    /// Ends the calls that wait for a frozen process that cannot be replaced. Stuck ones keep their keys.
    pub(super) fn abandon_calls(&mut self, end: &End, now: Instant) {
        let is_waiting = |call: &InFlight| !call.is_stuck && !self.can_finish(call, now);
        let ids: Vec<u64> =
            self.calls.iter().filter(|(_, call)| is_waiting(call)).map(|(id, _)| *id).collect();
        ids.iter().filter_map(|id| self.calls.remove(id)).for_each(|call| call.end(end, false));
    }
}

impl InFlight {
    /// Makes an interrupted job overdue after the grace period, as if its timeout had elapsed.
    fn note_interruption(&mut self, now: Instant) {
        let is_interrupted =
            self.job.as_ref().is_some_and(|job| job.cancelled() == Some(CancelCause::Interrupted));
        if is_interrupted && self.runs_on.is_some() && self.due_at.is_none_or(|due_at| now < due_at) {
            (self.due_at, self.overdue_at) = (Some(now), now.checked_add(self.grace));
        }
    }

    fn set_stuck(&mut self) {
        self.is_stuck = true;
        self.kept_until = self.job.as_ref().map(|_| Instant::now() + OUTCOME_WAIT);
        self.job.iter().for_each(Context::set_stuck);
    }

    fn end(self, end: &End, is_culprit: bool) {
        let reply = match end {
            _ if self.runs_on.is_none() => Reply::NotStarted(end.clone()),
            _ if self.is_stuck => Reply::Stuck,
            End::Replaced => Reply::Lost(End::Replaced, None),
            End::Crashed { .. } if is_culprit => Reply::Lost(end.clone(), Some(Blame::Culprit)),
            _ => Reply::Lost(end.clone(), Some(Blame::Suspect)),
        };
        let _ = self.reply.send(reply);
    }
}
