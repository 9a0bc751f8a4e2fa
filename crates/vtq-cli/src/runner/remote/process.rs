//! The calls in flight in one process. It reports their starts, and the time in which they could not run, to their attempts.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use vtq::Context;
use vtq::worker::{Blame, CancelCause, QueuePattern};

use super::blocking::{CallFacts, Progress, Pulse, Sample, Verdict};
use super::frame::{Fatal, FatalError, Limit, Outbound, RunsOn};
use super::marker::Marker;
use super::socket::Writer;
use crate::runner::shutdown::Shutdown;

/// How long a process is kept for the outcome of a stuck job, whose hooks need the job's context. This applies only if
/// the worker records that outcome while the job runs.
const OUTCOME_WAIT: Duration = Duration::from_secs(2);
/// A signal for a process group can end a handler's subprocess this much earlier than the worker learns of it.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// How long a spare may wait for a slot before it returns to its queue.
const SPARE_LIMIT: Duration = Duration::from_secs(1);
/// A process looks for a revocation at least every 10 ms while it starts jobs.
const REVOCATION_DELAY: Duration = Duration::from_millis(50);

/// The kinds that a process has declared, for each queue or pattern.
pub(super) type Kinds = Arc<[(QueuePattern, Vec<String>)]>;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every call is a job")]
pub(super) enum Work {
    Job(Context),
    /// The hooks for an outcome. They are stuck after `limit`.
    Hooks {
        limit: Duration,
        started_at: Option<Instant>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Normal,
    /// It runs only suspects, one at a time.
    Extra,
}

/// Which other jobs could be at fault if the process ends during a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Company {
    Shared,
    /// Only jobs that have finished.
    Earlier,
    None,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) work: Work,
    pub(super) company: Company,
    /// Set for a job that the process may hold as a spare.
    pub(super) limit: Option<Limit>,
    /// Whether the worker can take the job back without an answer from the process.
    pub(super) is_revocable: bool,
}

#[derive(Debug)]
struct InFlight {
    call: Call,
    /// When the job is recalled if it has not started.
    recall_at: Option<Instant>,
    reply: oneshot::Sender<Reply>,
    runs_on: RunsOn,
    /// The excused time in which this call may itself have blocked the process.
    doubt: Duration,
    /// The part of that time which is charged if the current block ends soon.
    slice: Duration,
    /// Whether the process has been sent the job's outcome.
    is_reported: bool,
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
    Crashed(Arc<Crash>),
    /// It has exited, because another process of the worker holds this address.
    Conflict(String),
    /// The worker has ended it for a known reason, such as a stuck handler.
    Replaced,
    /// The worker has ended it, because an unknown handler blocked its event loop.
    Blocked,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Crash {
    pub(super) description: String,
    pub(super) code: String,
    /// Whether the process has exited with a code, and not by a signal.
    pub(super) has_exited: bool,
    /// Whether a stop signal can explain it.
    pub(super) may_be_stopped: bool,
    /// Whether it follows another crash closely: see `crashes.rs`.
    pub(super) is_repeat: bool,
    pub(super) error: Option<FatalError>,
}

/// What a job's task shares with its process.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The last call that was sent before the process received a stop signal.
    last_signalled: AtomicU64,
    /// The calls and steps of which that signal has interrupted a try.
    interrupted_steps: Mutex<HashSet<(u64, String)>>,
}

impl Link {
    /// Returns whether a stop signal has reached the process while it had this call.
    pub(super) fn was_signalled(&self, id: u64) -> bool {
        id <= self.last_signalled.load(Ordering::Relaxed)
    }

    /// Returns whether a failure may be due to a stop signal that also reached the handler's subprocesses.
    pub(super) async fn was_stopped(&self, id: u64, shutdown: &Shutdown, context: &Context) -> bool {
        if shutdown.has_begun() && !self.was_signalled(id) {
            sleep(SIGNAL_DELAY).await;
        }
        // A job can also signal its own process group.
        self.was_signalled(id) && shutdown.begins_soon(context).await
    }

    /// Returns true once for each step of a call. A further try has begun after the signal.
    pub(super) fn interrupt_step(&self, id: u64, step: &str) -> bool {
        self.interrupted_steps.lock().unwrap_or_else(PoisonError::into_inner).insert((id, step.to_owned()))
    }
}

impl Verdict {
    /// Returns why a frozen process is ended.
    pub(super) fn end(self) -> Option<End> {
        match self {
            Self::Healthy | Self::HasStuck => None,
            Self::Frozen => Some(End::Replaced),
            Self::FrozenByUnknown => Some(End::Blocked),
        }
    }
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) id: u64,
    pub(super) pid: u32,
    pub(super) writer: Writer,
    pub(super) kinds: Kinds,
    pub(super) role: Role,
    pub(super) ready_at: Instant,
    /// Since when an extra process has waited for a suspect.
    pub(super) free_since: Option<Instant>,
    /// The error that is ending it, and when it was reported.
    pub(super) fatal: Option<(Fatal, Instant)>,
    /// Whether it has been sent `stopping`.
    knows_of_stop: bool,
    /// Cancelled when the process needs a replacement.
    pub(super) outgoing: CancellationToken,
    /// Whether that replacement is starting.
    pub(super) has_successor: bool,
    /// False once the process has closed its socket.
    pub(super) is_connected: bool,
    /// Whether the process gets no more jobs.
    is_retired: bool,
    /// Cancelled when the process must exit. `end` is then set.
    pub(super) dismissed: CancellationToken,
    pub(super) end: Option<End>,
    pub(super) job_ct: u64,
    /// When a stop signal has reached it.
    pub(super) signalled_at: Option<Instant>,
    pub(super) pulse: Pulse,
    calls: HashMap<u64, InFlight>,
    /// The number of jobs in flight for each pool that has spares.
    job_cts: Vec<usize>,
    last_call: u64,
    link: Arc<Link>,
    is_frozen: bool,
    marker: Option<Marker>,
    /// For each word of the marker, the calls that it has not passed, with the times at which they were sent.
    unmarked: Vec<VecDeque<(u64, Instant)>>,
    /// The call that the marker shows on the stack.
    on_stack: Option<u64>,
    marker_read_at: Instant,
    pub(super) allows_revocation: bool,
    /// The last revoked call, and the time from which the process starts no such job.
    revocation: Option<(u64, Instant)>,
}

impl Process {
    pub(super) fn new(id: u64, pid: u32, writer: Writer, kinds: Kinds) -> Self {
        let now = Instant::now();
        let marker = Marker::new();
        if let Some(path) = marker.as_ref().and_then(Marker::path) {
            writer.send(&Outbound::Marker { path: &path });
        }
        Self {
            id,
            pid,
            writer,
            kinds,
            role: Role::Normal,
            ready_at: now,
            free_since: None,
            fatal: None,
            knows_of_stop: false,
            outgoing: CancellationToken::new(),
            has_successor: false,
            is_connected: true,
            is_retired: false,
            dismissed: CancellationToken::new(),
            end: None,
            job_ct: 0,
            signalled_at: None,
            pulse: Pulse::new(now),
            calls: HashMap::new(),
            job_cts: Vec::new(),
            last_call: 0,
            link: Arc::default(),
            is_frozen: false,
            marker,
            unmarked: vec![VecDeque::new()],
            on_stack: None,
            marker_read_at: now,
            allows_revocation: false,
            revocation: None,
        }
    }

    /// Returns whether it takes ordinary jobs, the hooks of other processes' jobs, and the log.
    pub(super) fn accepts_calls(&self) -> bool {
        self.role == Role::Normal && self.is_active()
    }

    pub(super) fn is_active(&self) -> bool {
        !self.is_retired && self.is_connected
    }

    pub(super) fn retire(&mut self) {
        self.is_retired = true;
        self.outgoing.cancel();
    }

    /// Returns whether it could run a job alone.
    pub(super) fn is_free(&self) -> bool {
        self.is_active() && self.calls.is_empty() && Arc::strong_count(&self.link) == 1
    }

    /// Keeps the process for one job, until the link is dropped.
    pub(super) fn reserve(&mut self) -> (u64, Arc<Link>) {
        self.free_since = None;
        (self.id, self.link.clone())
    }

    /// The process is kept while the link exists.
    pub(super) fn link(&self) -> Arc<Link> {
        self.link.clone()
    }

    /// Tells the process once that the worker has begun to drain.
    pub(super) fn announce_stop(&mut self, grace: Duration) {
        if !std::mem::replace(&mut self.knows_of_stop, true) {
            self.writer.send(&Outbound::Stopping { grace_ms: grace.as_millis() });
        }
    }

    /// Tells the process to exit.
    pub(super) fn dismiss(&mut self, end: End) {
        self.end.get_or_insert(end);
        self.retire();
        self.dismissed.cancel();
        self.writer.close();
    }

    pub(super) fn is_responsive(&self) -> bool {
        self.end.is_none() && self.is_connected && !self.is_frozen
    }

    /// Orders the processes by how soon they would start another call.
    pub(super) fn load(&self) -> (bool, bool, usize) {
        (self.pulse.is_blocked(Instant::now()), self.has_job(), self.calls.len())
    }

    /// Returns whether the process needs no checks.
    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.signalled_at.is_none() && (self.accepts_calls() || self.end.is_some())
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub(super) fn has_job(&self) -> bool {
        self.calls.values().any(|call| call.job().is_some())
    }

    pub(super) fn has_stuck_job(&self) -> bool {
        self.calls.values().filter_map(InFlight::job).any(|job| job.stuck_since().is_some())
    }

    /// Registers a call that is about to be sent.
    pub(super) fn expect(&mut self, id: u64, call: Call) -> oneshot::Receiver<Reply> {
        let ((reply, receiver), now) = (oneshot::channel(), Instant::now());
        let (pool, (runs_on, doubt, is_reported)) = (call.limit.map(|limit| limit.pool), Default::default());
        let recall_at = pool.map(|_| now + SPARE_LIMIT);
        self.calls.insert(
            id,
            InFlight { call, recall_at, reply, runs_on, doubt, slice: Duration::ZERO, is_reported },
        );
        if let Some(pool) = pool {
            self.job_cts.resize(self.job_cts.len().max(pool + 1), 0);
            self.job_cts[pool] += 1;
        }
        self.last_call = id;
        if self.marker.is_some() {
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
                let is_waiting = self.calls.get(&id).is_some_and(|call| !call.has_started());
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

    /// Returns the number of a pool's jobs in flight that are stuck, or that are not.
    pub(super) fn jobs_of(&self, pool: usize, are_stuck: bool) -> usize {
        let of_pool =
            self.calls.values().filter(|call| call.call.limit.is_some_and(|limit| limit.pool == pool));
        of_pool.filter_map(InFlight::job).filter(|job| job.stuck_since().is_some() == are_stuck).count()
    }

    /// Asks for the spares that have waited too long, or for all of them if the worker is stopping.
    pub(super) fn recall_spares(&mut self, now: Instant, is_stopping: bool) {
        if let Some((last, _)) = self.revocation.take_if(|(_, at)| now >= *at) {
            self.take_back_revoked(last, now);
        }
        let mut has_revocable = false;
        for (id, call) in &mut self.calls {
            if call.recall_at.take_if(|at| is_stopping || now >= *at).is_some() && !call.has_started() {
                self.writer.send(&Outbound::Cancel { id: *id, cause: "recall" });
                has_revocable |= call.call.is_revocable;
            }
        }
        // A blocked process answers no recall.
        if has_revocable && self.marker.as_ref().is_some_and(|marker| marker.revoke(self.last_call)) {
            self.revocation = Some((self.last_call, Instant::now() + REVOCATION_DELAY));
        }
    }

    /// Returns whether the next job of a pool would be more than one spare for each slot.
    pub(super) fn is_next_revocable(&self, limit: Limit) -> bool {
        self.allows_revocation && self.job_cts.get(limit.pool).is_some_and(|count| *count >= 2 * limit.slots)
    }

    fn take_back_revoked(&mut self, last: u64, now: Instant) {
        self.read_marker(now);
        let revoked = self
            .calls
            .iter()
            .filter(|(id, call)| **id <= last && call.call.is_revocable && !call.has_started());
        let ids: Vec<u64> = revoked.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.take_back(id));
    }

    fn remove_call(&mut self, id: u64) -> Option<InFlight> {
        let removed = self.calls.remove(&id)?;
        if let Some(limit) = removed.call.limit {
            self.job_cts[limit.pool] -= 1;
        }
        Some(removed)
    }

    /// Asks the process to stop a job.
    pub(super) fn cancel(&mut self, id: u64, cause: CancelCause) {
        let name = match cause {
            CancelCause::TimedOut => "timeout",
            CancelCause::Shutdown => "shutdown",
            _ => "lease_lost",
        };
        self.writer.send(&Outbound::Cancel { id, cause: name });
        // Earlier pauses were taken from the timeout, and must not shorten the grace period of another cause.
        if let Some(call) = self.calls.get_mut(&id).filter(|_| cause != CancelCause::TimedOut) {
            call.doubt = Duration::ZERO;
            call.slice = Duration::ZERO;
        }
    }

    /// Ends the call of a spare that the process will not start.
    pub(super) fn take_back(&mut self, id: u64) {
        if let Some(call) = self.remove_call(id) {
            let _ = call.reply.send(Reply::Returned);
        }
    }

    pub(super) fn job(&self, id: u64) -> Option<&Context> {
        self.calls.get(&id)?.job()
    }

    pub(super) fn start(&mut self, id: u64, runs_on: RunsOn, now: Instant) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        // The marker can pass a call before its frame is read.
        call.runs_on = runs_on;
        match &mut call.call.work {
            Work::Job(job) => job.set_started(now),
            Work::Hooks { started_at, .. } => *started_at = Some(now),
        }
        if runs_on == RunsOn::Stack {
            self.pulse.enter(id);
        }
    }

    /// Passes on a result. Returns whether the call was in flight.
    pub(super) fn finish(&mut self, id: u64, line: &[u8]) -> bool {
        let Some(call) = self.remove_call(id) else { return false };
        call.job().into_iter().for_each(|job| job.set_blame(None));
        // This fails if nothing waits for a hook any more.
        let _ = call.reply.send(Reply::Result(line.to_vec(), self.link.clone()));
        true
    }

    /// Records that a stop signal has reached the process, and with it the subprocesses of its handlers.
    pub(super) fn signal(&self) {
        self.link.last_signalled.store(self.last_call, Ordering::Relaxed);
    }

    pub(super) fn was_signalled(&self) -> bool {
        self.link.was_signalled(1)
    }

    /// Pings the event loop, and excuses the jobs that could not run since the last check.
    pub(super) fn check(&mut self, now: Instant, idle_limit: Duration) -> Verdict {
        self.read_marker(now);
        let named = [self.on_stack, self.pulse.blocker(now), self.isolated_call()];
        let sample =
            self.pulse.sample(now, named.into_iter().flatten().find(|id| self.calls.contains_key(id)));
        if self.has_calls() {
            self.writer.send(&Outbound::Ping);
            self.pulse.pinged(now);
        }
        let started_ct = self.calls.values().filter(|call| call.has_started()).count();
        let facts = self.calls.iter_mut().map(|(id, call)| {
            let progress = sample.progress(*id, call.runs_on);
            if let Work::Job(job) = &call.call.work {
                job.set_blame(sample.is_blocked_by(*id).then_some(Blame::Culprit));
                if let Progress::Waited(time) | Progress::Unknown(time) = progress {
                    job.excuse(time);
                }
            }
            if let (Progress::Unknown(time), true) = (progress, call.has_started()) {
                call.doubt += time;
            }
            if started_ct == 1 && call.has_started() {
                call.charge_slices(&sample, progress);
            } else {
                call.slice = Duration::ZERO;
            }
            let time_left = call.stuck_at().map(|at| at.saturating_duration_since(now));
            let (has_started, is_stuck) = (call.has_started(), call.is_stuck(now));
            CallFacts { id: *id, runs_on: call.runs_on, has_started, is_stuck, time_left, doubt: call.doubt }
        });
        let verdict = sample.verdict(&facts.collect::<Vec<_>>(), idle_limit);
        self.is_frozen = verdict.end().is_some();
        verdict
    }

    /// Returns the only call, if it is a job that runs in isolation.
    fn isolated_call(&self) -> Option<u64> {
        let (id, only) = self.calls.iter().next().filter(|_| self.calls.len() == 1)?;
        (only.call.company == Company::None && only.has_started()).then_some(*id)
    }

    /// Returns whether waiting would let a call finish, or would let hooks see an exception of this process.
    pub(super) fn has_work(&self, now: Instant) -> bool {
        let awaits_outcome =
            Arc::strong_count(&self.link) > 1 || self.calls.values().any(|call| call.awaits_outcome(now));
        self.calls.values().any(|call| self.can_finish(call, now)) || !self.is_frozen && awaits_outcome
    }

    /// Records that the process has been sent the outcome of a job.
    pub(super) fn set_reported(&mut self, id: u64) {
        self.calls.entry(id).and_modify(|call| call.is_reported = true);
    }

    fn can_finish(&self, call: &InFlight, now: Instant) -> bool {
        !call.is_stuck(now)
            && (!self.is_frozen || call.runs_on == RunsOn::Thread && !self.pulse.is_silent(now))
    }

    /// Returns whether the drain timeout has cancelled a job.
    pub(super) fn is_cut_off(&self) -> bool {
        self.calls
            .values()
            .filter_map(InFlight::job)
            .any(|job| job.cancel_cause() == Some(CancelCause::Shutdown))
    }

    /// Ends all calls, because the process has ended.
    pub(super) fn end_calls(&mut self, end: &End) {
        let now = Instant::now();
        self.read_marker(now);
        self.calls.drain().for_each(|(_, call)| call.end(end, now));
    }

    /// Ends the calls that wait for a frozen process that cannot be replaced. Stuck ones keep their keys.
    pub(super) fn abandon_calls(&mut self, end: &End, now: Instant) {
        let is_waiting = |call: &InFlight| !call.is_stuck(now) && !self.can_finish(call, now);
        let ids: Vec<u64> =
            self.calls.iter().filter(|(_, call)| is_waiting(call)).map(|(id, _)| *id).collect();
        ids.iter().filter_map(|id| self.remove_call(*id)).for_each(|call| call.end(end, now));
    }
}

impl InFlight {
    fn job(&self) -> Option<&Context> {
        if let Work::Job(job) = &self.call.work { Some(job) } else { None }
    }

    /// Charges the only running call for a block that has ended soon. Its length is known only then.
    fn charge_slices(&mut self, sample: &Sample, progress: Progress) {
        let slice = std::mem::take(&mut self.slice);
        match progress {
            Progress::Unknown(time) if !sample.is_long(self.runs_on) => self.slice = slice + time,
            Progress::Ran if !slice.is_zero() => {
                self.doubt = self.doubt.saturating_sub(slice);
                self.job().into_iter().for_each(|job| job.charge(slice));
            }
            _ => {}
        }
    }

    fn has_started(&self) -> bool {
        match &self.call.work {
            Work::Job(job) => job.has_started(),
            Work::Hooks { started_at, .. } => started_at.is_some(),
        }
    }

    fn stuck_at(&self) -> Option<Instant> {
        match &self.call.work {
            Work::Job(job) => job.stuck_at(),
            Work::Hooks { limit, started_at } => started_at.and_then(|at| at.checked_add(*limit)),
        }
    }

    fn is_stuck(&self, now: Instant) -> bool {
        self.job()
            .map_or_else(|| self.stuck_at().is_some_and(|at| now >= at), |job| job.stuck_since().is_some())
    }

    fn awaits_outcome(&self, now: Instant) -> bool {
        let job =
            self.job().filter(|job| !self.is_reported && job.cancel_cause() == Some(CancelCause::TimedOut));
        job.filter(|job| !job.needs_outcome())
            .and_then(Context::stuck_since)
            .is_some_and(|since| now < since + OUTCOME_WAIT)
    }

    fn end(self, end: &End, now: Instant) {
        let lost = |blame| Reply::Lost(end.clone(), Some(blame));
        let reply = match end {
            _ if self.is_stuck(now) => Reply::Stuck,
            End::Crashed(_) if self.call.company == Company::None => lost(Blame::Culprit),
            End::Crashed(_) | End::Blocked if self.call.company == Company::Earlier => lost(Blame::Alone),
            _ if !self.has_started() => Reply::NotStarted(end.clone()),
            End::Replaced | End::Conflict(_) => Reply::Lost(end.clone(), None),
            End::Crashed(crash) if !crash.is_repeat => lost(Blame::Present),
            End::Crashed(_) | End::Blocked => lost(Blame::Suspect),
        };
        let _ = self.reply.send(reply);
    }
}
