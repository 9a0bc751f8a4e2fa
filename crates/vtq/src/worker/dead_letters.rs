//! Runs the application's hooks for the messages that this worker has dead-lettered.
//!
//! Only IDs wait in memory. Each dead letter is looked up when its turn comes, so slow hooks do not hold payloads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::admin::dead_letters::DeadLetterDetail;
use crate::client::Vtq;
use crate::error::{Result, chain};
use crate::job::kindless;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::worker::builder::WorkerBuilder;
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::dead_letter_hook::DeadLetterHook;
use crate::worker::log;
use crate::worker::mutex::lock;

/// How long a hook may run.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);
/// How many dead letters may have their hooks running.
const CONCURRENCY: usize = 32;
/// A sweep reports its dead letters before it commits. So the first lookup is repeated, at this interval and this often.
const COMMIT_WAIT: (Duration, u32) = (Duration::from_millis(20), 250);

/// Messages that one statement has dead-lettered.
#[derive(Debug)]
struct Report {
    queue: QueueName,
    ids: Vec<MessageId>,
    is_swept: bool,
    /// Whether there are more messages than `ids` lists.
    is_truncated: bool,
}

impl WorkerBuilder {
    /// Adds a hook for the dead letters of one job type.
    pub(crate) fn on_dead_letter_of(
        mut self,
        job: (&'static str, Option<&'static str>),
        run: impl Fn(DeadLetterDetail) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        self.dead_letter_hooks
            .push(DeadLetterHook { job: Some(job), run: Arc::new(move |_, letter| run(letter)) });
        self
    }

    /// Adds a hook for the messages that this worker dead-letters without running them. For `vtq start`.
    #[doc(hidden)]
    pub fn on_swept<R: Future<Output = ()> + Send + 'static>(
        mut self,
        run: impl Fn(QueueName, DeadLetterDetail) -> R + Send + Sync + 'static,
    ) -> Self {
        let run = Arc::new(move |queue, letter| run(queue, letter).boxed());
        self.dead_letter_hooks.push(DeadLetterHook { job: None, run });
        self
    }
}

/// The task that runs a worker's hooks. Dropping it stops them, and logs those that have not finished.
pub(super) struct Runner {
    /// `None` ends the task.
    reports: mpsc::UnboundedSender<Option<Report>>,
    task: AbortOnDropHandle<()>,
    grace: Duration,
    hooks: Arc<Hooks>,
}

impl Runner {
    /// Subscribes to the worker's events. Returns `None` if it has no hooks.
    pub(super) fn start(builder: &mut WorkerBuilder) -> Option<Self> {
        if builder.dead_letter_hooks.is_empty() {
            return None;
        }
        let (reports, mut received) = mpsc::unbounded_channel();
        let hooks = Arc::new(Hooks::of(builder));
        let (sender, observing, running) = (reports.clone(), hooks.clone(), hooks.clone());
        builder.settings.events.observe(move |event| {
            if let Some(report) = Report::of(event).filter(|report| observing.wanted(report).next().is_some())
            {
                observing.owe(&report.queue, &report.ids);
                // This fails if the worker has stopped.
                let _ = sender.send(Some(report));
            }
        });
        let task = tokio::spawn(async move {
            stream::poll_fn(|task| received.poll_recv(task).map(Option::flatten))
                .then(|report| running.letters(report))
                .flat_map(stream::iter)
                .for_each_concurrent(CONCURRENCY, |(report, id)| running.run_all(report, id))
                .await;
        });
        Some(Self { reports, task: AbortOnDropHandle::new(task), grace: builder.settings.grace, hooks })
    }

    /// Waits for the remaining hooks, up to the grace period.
    pub(super) async fn finish(mut self) {
        let _ = self.reports.send(None);
        if timeout(self.grace, &mut self.task).await.is_err() {
            self.task.abort();
            let _ = (&mut self.task).await;
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        let lost = Vec::from_iter(std::mem::take(&mut *lock(&self.hooks.owed)));
        for of_queue in lost.chunk_by(|one, next| one.0 == next.0) {
            log::hooks_unfinished(&of_queue[0].0, &Vec::from_iter(of_queue.iter().map(|(_, id)| *id)));
        }
    }
}

impl Report {
    fn of(event: &WorkerEvent) -> Option<Self> {
        match event {
            WorkerEvent::Failed { queue, lease, ending: Ending::Dead, .. } => {
                Some(Self { queue: queue.clone(), ids: vec![lease.id], is_swept: false, is_truncated: false })
            }
            WorkerEvent::FoundDead { queue, ids, dead, .. } => {
                let is_truncated = *dead > ids.len() as u64;
                Some(Self { queue: queue.clone(), ids: ids.clone(), is_swept: true, is_truncated })
            }
            _ => None,
        }
    }
}

struct Hooks {
    vtq: Vtq,
    all: Vec<DeadLetterHook>,
    /// The queues with a single job type, which also runs their messages without a kind.
    single_type_queues: Vec<String>,
    /// The dead letters whose hooks have not ended.
    owed: Mutex<BTreeSet<(QueueName, MessageId)>>,
}

impl Hooks {
    fn of(builder: &WorkerBuilder) -> Self {
        let pools = builder.capsules.iter().filter(|capsule| capsule.jobs.types.len() == 1);
        let single_type_queues = pools.flat_map(|capsule| capsule.queues.clone()).collect();
        Self {
            vtq: builder.vtq.clone(),
            all: builder.dead_letter_hooks.clone(),
            single_type_queues,
            owed: Mutex::default(),
        }
    }

    fn wanted(&self, report: &Report) -> impl Iterator<Item = &DeadLetterHook> {
        self.all
            .iter()
            .filter(|hook| hook.job.map_or(report.is_swept, |(queue, _)| queue == report.queue.as_str()))
    }

    fn owe(&self, queue: &QueueName, ids: &[MessageId]) {
        lock(&self.owed).extend(ids.iter().map(|id| (queue.clone(), *id)));
    }

    /// Lists the dead letters of a report. After an error, only those that the report names are tried.
    async fn letters(&self, report: Report) -> Vec<(Arc<Report>, MessageId)> {
        let (Ok(queue), Some(&last)) = (self.vtq.queue(&report.queue), report.ids.last()) else {
            return Vec::new();
        };
        let ids = all_ids(&queue, &report, last).await.unwrap_or_else(|error| {
            log::hook_failed(&report.queue, last, &chain(&error));
            report.ids.clone()
        });
        self.owe(&report.queue, &ids);
        let report = Arc::new(report);
        ids.into_iter().map(|id| (report.clone(), id)).collect()
    }

    async fn run_all(&self, report: Arc<Report>, id: MessageId) {
        match async { self.vtq.queue(&report.queue)?.dlq_show(id).await }.await {
            Ok(Some(letter)) => self.run(&Vec::from_iter(self.wanted(&report)), &report.queue, letter).await,
            // It was retried or purged in the meantime.
            Ok(None) => {}
            Err(error) => log::hook_failed(&report.queue, id, &chain(&error)),
        }
        lock(&self.owed).remove(&(report.queue.clone(), id));
    }

    async fn run(&self, hooks: &[&DeadLetterHook], queue: &QueueName, letter: DeadLetterDetail) {
        let kind = letter.kind();
        let runs_as_any = kind.is_none()
            && self.single_type_queues.iter().any(|name| name == queue.as_str())
            && !kindless::is_known(queue.as_str());
        for hook in
            hooks.iter().filter(|hook| hook.job.is_none_or(|(_, own)| own == kind.as_deref() || runs_as_any))
        {
            let (run, arguments) = (hook.run.clone(), (queue.clone(), letter.clone()));
            // A separate task catches panics.
            let task =
                AbortOnDropHandle::new(tokio::spawn(async move { run(arguments.0, arguments.1).await }));
            match timeout(HOOK_TIMEOUT, task).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => log::hook_failed(queue, letter.id, "it panicked"),
                Err(_) => log::hook_failed(queue, letter.id, "it ran for over a minute"),
            }
        }
    }
}

/// Waits until the dead letters are committed, and returns all of their IDs.
async fn all_ids(queue: &Queue, report: &Report, last: MessageId) -> Result<Vec<MessageId>> {
    let (interval, tries) = COMMIT_WAIT;
    for _ in 0..if report.is_swept { tries } else { 0 } {
        if queue.dlq_show(last).await?.is_some() {
            break;
        }
        sleep(interval).await;
    }
    let mut ids = report.ids.clone();
    if report.is_truncated {
        ids.extend(queue.dead_lettered_with(last).await?);
    }
    Ok(ids)
}
