//! The queries behind the web UI, cached and shared by all viewers.

pub(crate) mod blocked;
mod cache;
pub(crate) mod completions;
pub(crate) mod counts;
pub(crate) mod delayed;
mod errors;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod outage;
mod snapshot;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use tokio::time::{sleep, timeout};
use vtq::admin::{
    Cause, Common, DeadLetter, DeadLetterCounts, Deaths, Diagnosis, Exact, KindTotals, RedriveFilter,
    ShardDifference, TimeToDeadLetter, Totals,
};
use vtq::schedule::ScheduleOutcome;
use vtq::worker::WorkerHealth;
use vtq::{MessageId, Queue, ShardCounters, Vtq};

use self::blocked::Blocked;
use self::cache::{Cached, REFRESH_WAIT};
use self::completions::Completions;
use self::history::{History, Period};
use self::outage::{Hour, Outage, RECOVERY};
use self::snapshot::serving;
pub(crate) use self::snapshot::{QueueSnapshot, Snapshot};
use crate::mutex::lock;
use crate::privileges::Privileges;
use crate::query_error::QueryError;
use crate::redrive::{Driver, filter_for};
use crate::search::TimeLimits;

/// The dead letters of one queue, grouped by cause.
#[derive(Debug)]
pub(crate) struct DlqSummary {
    /// When the queries began.
    pub(crate) at: DateTime<Utc>,
    /// The number of dead letters and of their causes, from the same query as `causes`.
    pub(crate) total: u64,
    pub(crate) total_causes: u64,
    /// The number of attempts of each cause's example.
    pub(crate) attempts: HashMap<MessageId, i32>,
    /// The largest causes in descending order, followed by further causes of the last hour.
    pub(crate) causes: Vec<Cause>,
    /// By cause and minute, within the last hour.
    pub(crate) deaths: Vec<Deaths>,
    pub(crate) max_attempts: Option<u64>,
    pub(crate) dead_after: Option<TimeToDeadLetter>,
}

impl DlqSummary {
    /// Returns the cause with the most dead letters during an outage.
    pub(crate) fn cause_of(&self, outage: &Outage) -> Option<&Cause> {
        let letters = |cause: &&Cause| -> u64 {
            let in_time = |deaths: &&Deaths| {
                deaths.cause == cause.cause
                    && deaths.minute >= outage.from
                    && outage.to.is_none_or(|to| deaths.minute < to)
            };
            self.deaths.iter().filter(in_time).map(|deaths| deaths.letters).sum()
        };
        self.causes.iter().filter(|cause| letters(cause) > 0).max_by_key(letters)
    }
}

/// Sample dead letters of a cause, and the fields that its messages have in common.
#[derive(Debug)]
pub(crate) struct Example {
    pub(crate) letters: Vec<DeadLetter>,
    pub(crate) common: Vec<Common>,
}

/// The caches of causes are cleared above this number, because new causes keep appearing.
const MAX_CACHED_CAUSES: usize = 1_000;

/// How long a database may take to respond to a trivial statement before it counts as unavailable.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How many IDs of recent changes are remembered.
const MAX_CHANGES: usize = 1_000;
/// The most causes that one query returns.
pub(crate) const MAX_COUNTED_CAUSES: u16 = 10_000;

/// The example of a cause, and whether it is still failing.
type CauseCaches = (Cached<Example>, Cached<bool>);

/// The state that all requests share: the database handle, the caches and the task that advances redrives.
#[derive(Debug)]
pub(crate) struct Watch {
    /// The handle for pages. Their queries can be slow, so it leaves one connection free.
    pub(crate) vtq: Vtq,
    /// The handle for the API and for the queries that `/metrics` needs. It may use every connection.
    pub(crate) priority_vtq: Vtq,
    pub(crate) redrives: Driver,
    pub(crate) jobs: jobs::Jobs,
    /// The worker in this process, if there is one.
    pub(crate) worker: Option<WorkerHealth>,
    pub(crate) search_limits: TimeLimits,
    snapshot: Cached<Snapshot>,
    findings: Cached<Vec<Diagnosis>>,
    schedule_outcomes: Cached<Vec<ScheduleOutcome>>,
    totals: Cached<Vec<Totals>>,
    kind_totals: Cached<Vec<KindTotals>>,
    dead_letter_counts: Cached<Vec<DeadLetterCounts>>,
    completions: Cached<Completions>,
    privileges: Cached<Privileges>,
    counters: Arc<ShardCounters>,
    shard_differences: Cached<Vec<ShardDifference>>,
    /// Whether the last ping failed.
    is_down: Arc<AtomicBool>,
    /// Which shards were available at the last check.
    available_shards: Mutex<Vec<bool>>,
    dlq_summaries: Mutex<HashMap<String, Cached<DlqSummary>>>,
    /// By queue and period.
    histories: Mutex<HashMap<(String, &'static str), Cached<History>>>,
    /// By queue and cause.
    causes: Mutex<HashMap<(String, String), CauseCaches>>,
    /// The IDs of the changes for which the caches were invalidated, the oldest first.
    changes: Mutex<VecDeque<u64>>,
    /// How many microseconds the database's clock was ahead of the local one at the last snapshot.
    ahead: Arc<AtomicI64>,
}

impl Watch {
    pub(crate) fn new(vtq: Vtq, worker: Option<WorkerHealth>) -> Self {
        Self {
            vtq: vtq.leaving_one_connection(),
            priority_vtq: vtq,
            redrives: Driver::default(),
            jobs: jobs::Jobs::default(),
            worker,
            search_limits: TimeLimits::default(),
            snapshot: Cached::default(),
            findings: Cached::with_weight(|_| 2),
            schedule_outcomes: Cached::default(),
            totals: Cached::default(),
            kind_totals: Cached::default(),
            dead_letter_counts: Cached::default(),
            completions: Cached::default(),
            privileges: Cached::default(),
            counters: Arc::default(),
            shard_differences: Cached::default(),
            is_down: Arc::default(),
            available_shards: Mutex::default(),
            dlq_summaries: Mutex::default(),
            histories: Mutex::default(),
            causes: Mutex::default(),
            changes: Mutex::default(),
            ahead: Arc::default(),
        }
    }

    /// Returns a snapshot of all queues. It is at most two seconds old, unless the queries are slow.
    pub(crate) async fn snapshot(&self) -> Result<Arc<Snapshot>, QueryError> {
        self.redrives.note_visit();
        let query = take_snapshot(self.priority_vtq.clone(), self.ahead.clone(), self.snapshot.last());
        self.unless_unavailable(self.snapshot.get(query)).await
    }

    /// Returns a snapshot that has the queue `name` if it exists now. A cached one may be from before it was created,
    /// renamed or dropped.
    pub(crate) async fn snapshot_for(&self, name: &str) -> Result<Arc<Snapshot>, QueryError> {
        let snapshot = self.snapshot().await?;
        let names = self.unless_unavailable(async { Ok(self.vtq.queue_names().await?) }).await?;
        if snapshot.queue(name).is_some() == names.iter().any(|known| known.as_str() == name) {
            return Ok(snapshot);
        }
        self.snapshot.discard();
        self.snapshot().await
    }

    /// Awaits a query that may be slow, but fails early if the database does not respond at all.
    async fn unless_unavailable<T>(
        &self,
        query: impl Future<Output = Result<T, QueryError>>,
    ) -> Result<T, QueryError> {
        let check = async {
            sleep(REFRESH_WAIT * 2).await;
            self.ping().await
        };
        tokio::select! {
            biased;
            answer = query => answer,
            Err(error) = check => Err(error),
        }
    }

    /// Checks that the database responds, or with shards, that any does. After a failed check it waits only briefly, and
    /// a slower response counts for the next check.
    async fn ping(&self) -> Result<(), QueryError> {
        let (vtq, is_down) = (self.priority_vtq.clone(), self.is_down.clone());
        let max_wait = if is_down.load(Ordering::Relaxed) { REFRESH_WAIT } else { PING_TIMEOUT };
        let ping = tokio::spawn(async move {
            let answer = timeout(PING_TIMEOUT, vtq.now()).await.ok();
            is_down.store(!matches!(answer, Some(Ok(_))), Ordering::Relaxed);
            answer
        });
        match timeout(max_wait, ping).await {
            Ok(Ok(Some(answer))) => Ok(answer.map(drop)?),
            _ => Err(QueryError::no_answer(PING_TIMEOUT)),
        }
    }

    /// Returns the last snapshot without querying the database.
    pub(crate) fn last_snapshot(&self) -> Option<Arc<Snapshot>> {
        self.snapshot.last()
    }

    /// Returns the current time by the database's clock, from which all displayed timestamps come.
    pub(crate) fn now(&self) -> DateTime<Utc> {
        Utc::now() + TimeDelta::microseconds(self.ahead.load(Ordering::Relaxed))
    }

    /// The name of the database.
    pub(crate) fn database(&self) -> String {
        let address = self.vtq.redacted();
        address.rsplit_once('/').map_or_else(String::new, |(_, name)| name.to_owned())
    }

    /// Returns the findings of `vtq doctor`.
    pub(crate) async fn findings(&self) -> Result<Arc<Vec<Diagnosis>>, QueryError> {
        let vtq = self.priority_vtq.clone();
        self.unless_unavailable(self.findings.get(async move { vtq.doctor(&[]).await })).await
    }

    /// Returns the outcome of each schedule.
    pub(crate) async fn schedule_outcomes(&self) -> Result<Arc<Vec<ScheduleOutcome>>, QueryError> {
        let vtq = self.priority_vtq.clone();
        self.schedule_outcomes.get(async move { vtq.schedule_outcomes().await }).await
    }

    /// Returns the cumulative statistics that workers have recorded.
    pub(crate) async fn totals(&self) -> Result<Arc<Vec<Totals>>, QueryError> {
        let (vtq, counters) = (self.priority_vtq.clone(), self.counters.clone());
        self.totals.get(async move { counters.totals(&vtq).await }).await
    }

    /// Like `totals`, for each job kind.
    pub(crate) async fn kind_totals(&self) -> Result<Arc<Vec<KindTotals>>, QueryError> {
        let (vtq, counters) = (self.priority_vtq.clone(), self.counters.clone());
        self.kind_totals.get(async move { counters.kind_totals(&vtq).await }).await
    }

    /// How many messages each queue has dead-lettered.
    pub(crate) async fn dead_letter_counts(&self) -> Result<Arc<Vec<DeadLetterCounts>>, QueryError> {
        let (vtq, counters) = (self.priority_vtq.clone(), self.counters.clone());
        self.dead_letter_counts.get(async move { counters.dead_letter_counts(&vtq).await }).await
    }

    /// Returns what each queue has completed in the last hour.
    pub(crate) async fn completions(&self, snapshot: Arc<Snapshot>) -> Result<Arc<Completions>, QueryError> {
        self.unless_unavailable(self.completions.get(Completions::fetch(self.vtq.clone(), snapshot))).await
    }

    /// Returns the last completions without querying the database.
    pub(crate) fn last_completions(&self) -> Option<Arc<Completions>> {
        self.completions.last()
    }

    /// Returns the privileges of the database role. If the query fails or is slow, the last known ones apply.
    pub(crate) async fn privileges(&self) -> Arc<Privileges> {
        let refresh = self.privileges.get(Privileges::fetch(self.priority_vtq.clone()));
        let _ = timeout(REFRESH_WAIT * 2, refresh).await;
        self.privileges.last().unwrap_or_default()
    }

    /// Checks which shards are available. A single database is shard 0. A change invalidates the cached results that
    /// cover all shards.
    pub(crate) async fn shard_availability(&self) -> Vec<bool> {
        let mut available = self.priority_vtq.shard_availability().await;
        if available.is_empty() {
            available.push(self.ping().await.is_ok());
        }
        let before = std::mem::replace(&mut *lock(&self.available_shards), available.clone());
        if before != available && (!before.is_empty() || available.contains(&false)) {
            self.invalidate();
            self.snapshot.discard();
            self.findings.discard();
            self.completions.invalidate();
            self.totals.invalidate();
            self.kind_totals.invalidate();
            self.dead_letter_counts.invalidate();
        }
        available
    }

    /// Returns the differences between the configurations of the shards.
    pub(crate) async fn shard_differences(&self) -> Result<Arc<Vec<ShardDifference>>, QueryError> {
        let vtq = self.priority_vtq.clone();
        self.shard_differences.get(async move { vtq.shard_differences().await }).await
    }

    /// Returns a queue's dead letters, grouped by cause.
    pub(crate) async fn dlq_summary(&self, queue: &Queue) -> Result<Arc<DlqSummary>, QueryError> {
        let cached = self.dlq_summary_cache(queue);
        cached.get(summarize_dlq(self.vtq.clone(), queue.clone(), Hour::until(self.now()).from)).await
    }

    /// Like `dlq_summary`, but returns `None` while a slow first query is still running.
    pub(crate) async fn dlq_summary_soon(
        &self,
        queue: &Queue,
    ) -> Result<Option<Arc<DlqSummary>>, QueryError> {
        let cached = self.dlq_summary_cache(queue);
        cached.get_soon(summarize_dlq(self.vtq.clone(), queue.clone(), Hour::until(self.now()).from)).await
    }

    /// Grouping reads every dead letter, so it is done less often the more there are: a million every ten minutes.
    fn dlq_summary_cache(&self, queue: &Queue) -> Cached<DlqSummary> {
        let weight = |dlq_summary: &DlqSummary| (dlq_summary.total / 100_000).clamp(1, 10) as u32;
        lock(&self.dlq_summaries)
            .entry(queue.name().to_string())
            .or_insert_with(|| Cached::with_weight(weight))
            .clone()
    }

    /// Returns a queue's statistics over a period, or `None` while a slow first query is running.
    pub(crate) async fn history(
        &self,
        queue: &Queue,
        period: Period,
    ) -> Result<Option<Arc<History>>, QueryError> {
        let weight =
            |history: &History| if history.steps.iter().any(|step| step.is_estimated) { 10 } else { 1 };
        let cached = lock(&self.histories)
            .entry((queue.name().to_string(), period.name))
            .or_insert_with(|| Cached::with_weight(weight))
            .clone();
        cached.get_soon(history::fetch(queue.clone(), period)).await
    }

    /// Returns three dead letters of a cause, and the fields that its messages have in common.
    pub(crate) async fn example(&self, queue: &Queue, cause: &Cause) -> Result<Arc<Example>, QueryError> {
        let (cached, _) = self.cause_caches(queue, cause);
        let (queue, filter) = (queue.clone(), filter_for(cause));
        cached
            .get(async move {
                let letters = queue.dlq_find(&filter, 3, None).await?;
                Ok(Example { letters, common: queue.dlq_common(&filter).await? })
            })
            .await
    }

    /// Returns whether an attempt has failed with the error of a cause since its last dead letter. A failure no longer
    /// counts once it is old and a job has succeeded after it.
    pub(crate) async fn is_still_failing(
        &self,
        queue: &Queue,
        snapshot: &QueueSnapshot,
        cause: &Cause,
    ) -> Result<bool, QueryError> {
        let recovered_at = snapshot.last_done_at().map(|at| at.min(self.now() - RECOVERY));
        let since = recovered_at.map_or(cause.last_dead_at, |at| at.max(cause.last_dead_at));
        let (_, cached) = self.cause_caches(queue, cause);
        let (queue, cause) = (queue.clone(), cause.clone());
        Ok(*cached.get(async move { queue.has_failed_with(&cause, since).await }).await?)
    }

    fn cause_caches(&self, queue: &Queue, cause: &Cause) -> CauseCaches {
        let mut causes = lock(&self.causes);
        if causes.len() > MAX_CACHED_CAUSES {
            causes.clear();
        }
        let new = || (Cached::with_weight(|_| 5), Cached::default());
        causes.entry((queue.name().to_string(), cause.cause.clone())).or_insert_with(new).clone()
    }

    /// Invalidates the caches once for a change, which any replica may have made.
    pub(crate) fn note_change(&self, id: u64) {
        let mut changes = lock(&self.changes);
        if changes.contains(&id) {
            return;
        }
        if changes.len() == MAX_CHANGES {
            changes.pop_front();
        }
        changes.push_back(id);
        self.invalidate();
        self.snapshot.discard();
    }

    /// Discards the results that count a queue's dead letters, if they are from before `at`.
    pub(crate) fn invalidate_before(&self, queue: &Queue, at: DateTime<Utc>) {
        if self.snapshot.last().is_some_and(|snapshot| snapshot.at < at) {
            self.snapshot.discard();
        }
        let cached = self.dlq_summary_cache(queue);
        if cached.last().is_some_and(|summary| summary.at < at) {
            cached.discard();
        }
    }

    /// Invalidates the caches that an operator's action can affect.
    pub(crate) fn invalidate(&self) {
        self.snapshot.invalidate();
        self.findings.invalidate();
        self.jobs.invalidate();
        self.shard_differences.invalidate();
        lock(&self.dlq_summaries).values().for_each(Cached::invalidate);
        for (example, is_still_failing) in lock(&self.causes).values() {
            example.invalidate();
            is_still_failing.invalidate();
        }
    }
}

async fn summarize_dlq(vtq: Vtq, queue: Queue, hour: DateTime<Utc>) -> vtq::Result<DlqSummary> {
    let of_hour = RedriveFilter::new().dead_after(hour);
    let at = vtq.now().await?;
    let mut causes = queue.dlq_causes(&RedriveFilter::new(), MAX_COUNTED_CAUSES).await?;
    let total = match causes.len() < usize::from(MAX_COUNTED_CAUSES) {
        true => causes.iter().map(|cause| cause.letters).sum(),
        false => queue.dlq_count(&RedriveFilter::new()).await?,
    };
    let total_causes = causes.len() as u64;
    let rare = causes.split_off(causes.len().min(20));
    for cause in queue.dlq_causes(&of_hour, 20).await? {
        causes.extend(rare.iter().find(|known| known.cause == cause.cause).cloned());
    }
    let ids: Vec<MessageId> = causes.iter().map(|cause| cause.example).collect();
    let examples = match ids.is_empty() {
        true => Vec::new(),
        false => queue.dlq_find(&RedriveFilter::new().ids(&ids), 40, None).await?,
    };
    let options = queue.options().await?;
    Ok(DlqSummary {
        at,
        total,
        total_causes,
        attempts: examples.iter().map(|letter| (letter.id, letter.attempts)).collect(),
        causes,
        deaths: queue.dlq_minutes(&of_hour).await?,
        max_attempts: options.get("max_attempts").and_then(|most| most.as_u64()),
        dead_after: queue.time_to_dead_letter().await.ok(),
    })
}

/// Takes a snapshot. Failure counts of completed minutes do not change, so they are copied from the previous snapshot.
async fn take_snapshot(
    vtq: Vtq,
    ahead: Arc<AtomicI64>,
    before: Option<Arc<Snapshot>>,
) -> vtq::Result<Snapshot> {
    let at = vtq.now().await?;
    ahead.store((at - Utc::now()).num_microseconds().unwrap_or(0), Ordering::Relaxed);
    let metrics = vtq.metrics_all(Exact::No).await?;
    let mut health: HashMap<_, _> =
        vtq.health_all().await?.into_iter().map(|health| (health.queue.clone(), health)).collect();
    let workers = vtq.workers().await?;
    let hour = Hour::until(at);
    // Query its last two minutes again: the last was incomplete, and the one before may have received late records.
    let known_to = before.as_ref().map(|before| Hour::until(before.at).last() - TimeDelta::minutes(1));
    let failures = vtq.failures(Some(known_to.map_or(hour.from, |known_to| known_to.max(hour.from)))).await?;
    let throughput = vtq.throughput().await?;
    let mut queues = Vec::new();
    for metrics in metrics {
        // The queue may have been dropped between the two queries.
        let Some(health) = health.remove(&metrics.queue) else { continue };
        let before = before.as_ref().and_then(|before| before.queue(&metrics.queue));
        let mut hour = hour.clone();
        if let Some((before, known_to)) = before.zip(known_to) {
            hour.copy(&before.hour, known_to);
        }
        for minute in failures.iter().filter(|minute| minute.queue == metrics.queue) {
            hour.set(minute.minute, minute.retried, minute.died);
        }
        let throughput = throughput.iter().find(|throughput| throughput.queue == metrics.queue).cloned();
        let mut outage = hour.outage(throughput.as_ref().and_then(|throughput| throughput.done));
        let queue = vtq.queue(&metrics.queue)?;
        if let Some(outage) = &mut outage {
            // If this fails, the outage is shown without details.
            let _ = add_outage_details(&queue, &hour, outage).await;
        }
        let common_error = errors::most_common(&queue, &health, outage.as_ref(), at).await;
        let blocked = Blocked::fetch(&queue, &metrics, &workers).await;
        let workers = serving(&workers, &metrics.queue).count();
        queues.push(QueueSnapshot {
            metrics,
            health,
            hour,
            throughput,
            workers,
            outage,
            common_error,
            blocked,
        });
    }
    Ok(Snapshot { at, queues, workers })
}

/// Adds the errors of an outage, the number of its remaining dead letters, and its job kind.
async fn add_outage_details(queue: &Queue, hour: &Hour, outage: &mut Outage) -> vtq::Result<()> {
    outage.errors = errors::by_class(queue, outage.from, outage.to).await?;
    let mut from = RedriveFilter::new().dead_after(outage.from);
    // Count only the main error class, because fixing the outage does not help messages that failed with other errors.
    if let Some(class) = outage.errors.first().and_then(|error| error.error_class.clone()) {
        from = from.error_class(class);
    }
    outage.left = queue.dlq_count(&outage.to.into_iter().fold(from, RedriveFilter::dead_before)).await?;
    if outage.to.is_none() {
        outage.kind = hour.failing_kind(outage, &queue.kind_figures(outage.period()).await?);
    }
    Ok(())
}
