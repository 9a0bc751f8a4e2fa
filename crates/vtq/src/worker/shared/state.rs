//! The state that the parts of the engine share.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use crate::client::Vtq;
use crate::error::Result;
use crate::name::QueueName;
use crate::worker::attempt::Attempt;
use crate::worker::availability::Availability;
use crate::worker::builder::{Settings, WakeUp, WorkerBuilder};
use crate::worker::handler::remote::Readiness;
use crate::worker::handler::step_requests::StepRequests;
use crate::worker::log::Events;
use crate::worker::mutex::lock;
use crate::worker::other_kinds::OtherKinds;
use crate::worker::pattern::QueuePattern;
use crate::worker::shared::connectivity::Connectivity;
use crate::worker::shared::gate::SuspectGate;
use crate::worker::shared::held::HeldDeliveries;
use crate::worker::shared::hint::Heard;
use crate::worker::shared::keys::Keys;
use crate::worker::shared::queues::ServedQueues;
use crate::worker::shared::report::Report;
use crate::worker::shared::served::{QueueSetting, ServedQueue, Source};
use crate::worker::shared::slots::Slots;
use crate::worker::shared::stats::Stats;
use crate::worker::shared::stopped::Stopped;
use crate::worker::shared::suspend::Suspensions;
use crate::worker::shared::wake::{News, Wake, WakeReason};

/// With n workers on a queue each of them polls 1/n as often, but at least 1/8.
pub(crate) const MAX_POLLERS: u32 = 8;
/// How many notifications may wait for the fetcher.
const MAX_HEARD: usize = 10_000;

/// The engine's shared state.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) vtq: Vtq,
    pub(crate) worker_id: Arc<str>,
    pub(crate) settings: Settings,
    pub(crate) events: Events,
    pub(crate) queues: ServedQueues,
    pub(crate) capsules: Vec<Slots>,
    /// Where handlers run.
    pub(crate) handlers: Handle,
    /// Held only briefly, and never across an await.
    pub(crate) deliveries: Mutex<HeldDeliveries>,
    /// Notified when a read has added deliveries.
    pub(crate) has_attempts: Notify,
    pub(crate) keys: Keys,
    /// Set when the engine has ended or was dropped. No handler may start then.
    pub(crate) is_orphaned: AtomicBool,
    /// Why stuck handlers have stopped the worker. All shards share it.
    pub(crate) stuck_reason: Arc<OnceLock<String>>,
    /// The channel to the settler.
    pub(crate) reports: mpsc::UnboundedSender<Report>,
    pub(crate) step_requests: StepRequests,
    pub(crate) other_kinds: OtherKinds,
    /// Wakes the fetcher.
    pub(crate) wake: Wake,
    /// Wakes the scheduler: a schedule was added or resumed.
    pub(crate) schedules_changed: Notify,
    /// Cancelled when the worker must stop reading.
    pub(crate) stop: CancellationToken,
    /// Cancelled when all attempts have finished or were released. The settler then records the last outcomes and
    /// stops, as does the listener.
    pub(crate) close: CancellationToken,
    pub(crate) connectivity: Connectivity,
    pub(crate) gate: Arc<SuspectGate>,
    /// Which shard this engine serves, where the worker has several.
    pub(crate) shard: Option<Shard>,
    /// Held by the part of the worker that waits to reconnect. The parts take turns, so that they do not all keep
    /// trying an unreachable server.
    pub(crate) connecting: tokio::sync::Mutex<()>,
    /// Each claim shares it from its start until its messages are in `deliveries`.
    pub(crate) claiming: tokio::sync::RwLock<()>,
    /// The engine's totals so far.
    tally: Mutex<Stopped>,
    /// The statistics that have not been sent to the database yet.
    pub(crate) stats: Mutex<Stats>,
    pub(crate) last_claim: Mutex<Option<Instant>>,
    /// When an invalid trace header was last reported.
    pub(crate) last_trace_warning: Mutex<Option<Instant>>,
    pub(crate) suspensions: Suspensions,
    /// This worker's number in the database.
    holder: AtomicI32,
    /// Whether the listener receives notifications; `None` until that is known.
    listening: Mutex<Option<bool>>,
    /// What the listener has received for each queue, in order.
    heard: Mutex<Vec<(usize, Heard)>>,
    /// Whether another worker has started since the last heartbeat.
    pub(crate) has_new_peer: AtomicBool,
}

/// All engines of a worker, once it runs: one for each shard.
pub(crate) type Engines = Arc<OnceLock<Vec<Weak<Shared>>>>;

/// An engine's position among the shards of a worker.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) position: usize,
    /// The handle on all shards.
    pub(crate) all: Vtq,
    pub(crate) engines: Engines,
}

impl Shared {
    pub(crate) fn new(
        builder: WorkerBuilder,
        handlers: Handle,
        reports: mpsc::UnboundedSender<Report>,
        stop: CancellationToken,
    ) -> Result<Self> {
        let WorkerBuilder { vtq, capsules, settings, .. } = builder;
        let other_kinds =
            OtherKinds::new(capsules.iter().flat_map(|capsule| capsule.kinds.clone()).collect());
        let mut named = Vec::new();
        let mut slots: Vec<Slots> = Vec::new();
        for capsule in capsules {
            let mut pool = Slots::new(capsule.concurrency, capsule.handler);
            (pool.allowed, pool.location) = (capsule.allowed, capsule.location);
            pool.holds_spares = capsule.holds_spares;
            pool.can_revoke = capsule.can_revoke;
            pool.availability = capsule.availability;
            for (rank, entry) in capsule.queues.iter().enumerate() {
                let pattern: QueuePattern = entry.parse()?;
                match pattern.name() {
                    Some(name) => {
                        named.push((name, Source { capsule: slots.len(), rank, is_pattern: false }))
                    }
                    None => pool.patterns.push((rank, pattern)),
                }
            }
            slots.push(pool);
        }
        let (events, drain_timeout) = (settings.events.clone(), settings.drain_timeout);
        let shared = Self {
            vtq,
            worker_id: worker_id().into(),
            connectivity: Connectivity::new(events.clone()),
            events,
            settings,
            deliveries: Mutex::default(),
            has_attempts: Notify::new(),
            keys: Keys::default(),
            is_orphaned: AtomicBool::new(false),
            stuck_reason: Arc::default(),
            stats: Mutex::default(),
            queues: ServedQueues::default(),
            capsules: slots,
            handlers,
            reports,
            step_requests: StepRequests::new(stop.clone(), drain_timeout),
            other_kinds,
            wake: Wake::default(),
            schedules_changed: Notify::new(),
            stop,
            close: CancellationToken::new(),
            gate: Arc::default(),
            shard: None,
            connecting: tokio::sync::Mutex::default(),
            claiming: tokio::sync::RwLock::default(),
            tally: Mutex::default(),
            last_claim: Mutex::default(),
            last_trace_warning: Mutex::default(),
            suspensions: Suspensions::default(),
            holder: AtomicI32::new(0),
            listening: Mutex::default(),
            heard: Mutex::default(),
            has_new_peer: AtomicBool::default(),
        };
        for (name, source) in named {
            shared.queues.set_current(shared.add_queue(name, source, QueueSetting::default()), true);
        }
        Ok(shared)
    }

    /// Creates the state for another queue, and returns its index.
    pub(crate) fn add_queue(&self, name: QueueName, source: Source, setting: QueueSetting) -> usize {
        self.deliveries().add_queue();
        lock(&self.stats).add_queue(name.as_str());
        self.queues.push(ServedQueue::new(name, source, setting))
    }

    pub(crate) fn has_patterns(&self) -> bool {
        self.capsules.iter().any(|capsule| !capsule.patterns.is_empty())
    }

    /// Makes the fetcher search for the queues that match the patterns.
    pub(crate) fn request_search(&self) {
        if self.has_patterns() {
            self.queues.is_stale.store(true, Ordering::SeqCst);
            self.wake.up(WakeReason::HasNews);
        }
    }

    /// An engine of one queue and one slot, which needs no database yet.
    #[cfg(test)]
    pub(crate) fn example() -> (Arc<Self>, mpsc::UnboundedReceiver<Report>) {
        use crate::worker::{Capsule, Worker, handler_fn};

        let vtq = crate::ConnectOptions::from_url("postgres://localhost/none").unwrap().lazy().unwrap();
        let capsule = Capsule::new(["q"], handler_fn(|_, _| async {})).concurrency(1);
        let (sender, reports) = mpsc::unbounded_channel();
        let builder = Worker::builder(&vtq).capsule(capsule);
        let shared = Self::new(builder, Handle::current(), sender, CancellationToken::new()).unwrap();
        (Arc::new(shared), reports)
    }

    /// The worker's other engines.
    pub(crate) fn of_other_shards(&self) -> Vec<Arc<Self>> {
        let engines = self.shard.iter().filter_map(|shard| shard.engines.get()).flatten();
        engines.filter_map(Weak::upgrade).filter(|shared| !std::ptr::eq(&**shared, self)).collect()
    }

    /// Returns whether the engine has started, and knows of no outage.
    pub(crate) fn is_connected(&self) -> bool {
        self.holder() != 0 && !self.connectivity.is_down()
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.settings.readiness.as_ref().map_or(Readiness::Ready, |readiness| *readiness.borrow())
    }

    /// Returns whether a message that is read now could start.
    pub(crate) fn may_read(&self) -> bool {
        !self.gate.has_suspect() && self.readiness().accepts_job()
    }

    /// Returns how many more messages could get a process, if each needs one for itself.
    pub(crate) fn free_process_ct(&self) -> Option<usize> {
        if !matches!(self.readiness(), Readiness::Limited(_)) {
            return None;
        }
        let count = |engine: &Self| engine.deliveries().attempts(Attempt::awaits_process).len();
        let waiting_ct = count(self) + self.of_other_shards().iter().map(|other| count(other)).sum::<usize>();
        // This is read again, because a message may have taken a process and started in the meantime.
        let Readiness::Limited(free_ct) = self.readiness() else { return None };
        Some(free_ct.saturating_sub(waiting_ct))
    }

    /// Stops the worker with an error, because stuck handlers keep it from processing messages.
    pub(crate) fn give_up(&self, reason: String) {
        // Only the first reason is kept.
        let _ = self.stuck_reason.set(reason);
        self.stop.cancel();
    }

    /// Stores the number that the database has assigned to this worker.
    pub(crate) fn set_holder(&self, holder: i32) {
        self.holder.store(holder, Ordering::Release);
    }

    pub(crate) fn holder(&self) -> i32 {
        self.holder.load(Ordering::Acquire)
    }

    /// Records whether PostgreSQL's notifications arrive. While they do, the worker asks senders to notify, and polls
    /// less often for messages and for changed schedules.
    pub(crate) fn set_listening(&self, receives_notifications: bool) {
        *lock(&self.listening) = Some(receives_notifications);
    }

    pub(crate) fn is_listening(&self) -> bool {
        *lock(&self.listening) == Some(true)
    }

    /// Passes a notification or a hint to the fetcher.
    pub(crate) fn hear(&self, queue: usize, heard: Heard) {
        let mut waiting = lock(&self.heard);
        if waiting.len() < MAX_HEARD {
            waiting.push((queue, heard));
            self.wake.up(WakeReason::HasNews);
        } else {
            self.wake.up(WakeReason::Missed);
        }
    }

    pub(crate) fn has_heard(&self) -> bool {
        !lock(&self.heard).is_empty()
    }

    pub(crate) fn take_heard(&self) -> Vec<(usize, Heard)> {
        std::mem::take(&mut lock(&self.heard))
    }

    /// Wakes the fetcher for one queue.
    pub(crate) fn wake_for(&self, queue: usize, news: News) {
        self.queues[queue].add(news);
        self.wake.up(WakeReason::HasNews);
    }

    /// How this worker detects new messages when it is idle, as stored in `vtq._worker`.
    pub(crate) fn listener_state(&self) -> Option<&'static str> {
        match self.settings.wake_up {
            WakeUp::Poll => Some("polling"),
            WakeUp::Listen | WakeUp::ListenAt(_) => {
                lock(&self.listening).map(|is_listening| if is_listening { "listening" } else { "deaf" })
            }
        }
    }

    pub(crate) fn deliveries(&self) -> MutexGuard<'_, HeldDeliveries> {
        lock(&self.deliveries)
    }

    pub(crate) fn tally(&self) -> MutexGuard<'_, Stopped> {
        lock(&self.tally)
    }

    pub(crate) fn availability(&self, queue: usize) -> &Availability {
        &self.capsules[self.queues[queue].source.capsule].availability
    }

    pub(crate) fn queue_names(&self) -> Vec<&str> {
        self.queues.iter().map(|served| served.name.as_str()).collect()
    }

    /// The last known number of workers that process this queue.
    pub(crate) fn workers_of(&self, queue: usize) -> u32 {
        lock(&self.queues[queue].setting).workers
    }

    /// The number of workers that share the polling of this queue.
    pub(crate) fn pollers_of(&self, queue: usize) -> u32 {
        self.workers_of(queue).clamp(1, MAX_POLLERS)
    }

    /// The factor, 1 to 10, by which the maintenance of quiet queues slows down, so that 100 queues cost no more
    /// than 10.
    pub(crate) fn slowdown(&self) -> f64 {
        self.queues.current_ct().clamp(10, 100) as f64 / 10.0
    }

    /// The prefetch multiplier for a worker pool with these queues.
    pub(crate) fn prefetch_factor(&self, queues: &[usize]) -> u32 {
        queues.iter().map(|&queue| self.pollers_of(queue)).max().unwrap_or(1)
    }

    /// How many messages a worker pool with these queues may prefetch up to, if a `max_in_flight` applies. The workers of
    /// a queue get equal shares, so that prefetched messages block no other worker. A pool with several queues gets none.
    pub(crate) fn in_flight_share(&self, queues: &[usize]) -> Option<usize> {
        let share = queues.iter().find_map(|&queue| {
            let setting = lock(&self.queues[queue].setting);
            Some(setting.max_in_flight? / setting.workers.max(1) as usize)
        })?;
        Some(if queues.len() == 1 { share } else { 0 })
    }

    /// The duration of a lease in this queue, counted from a read or a renewal.
    pub(crate) fn visibility_timeout(&self, queue: usize) -> Duration {
        self.settings
            .visibility_timeout
            .unwrap_or_else(|| lock(&self.queues[queue].setting).visibility_timeout)
    }

    pub(crate) fn shortest_lease(&self) -> Duration {
        let leases = self.queues.indexes().map(|queue| self.visibility_timeout(queue));
        leases.min().unwrap_or(Duration::from_secs(30))
    }

    /// How long this process may be suspended without losing a lease. Leases are extended every third of their
    /// duration, so at least two thirds are always left.
    pub(crate) fn half_lease(&self) -> Duration {
        self.shortest_lease() / 2
    }

    /// The interval between lease extensions. It defaults to one third of the shortest visibility timeout.
    pub(crate) fn renew_interval(&self) -> Duration {
        let third = self.shortest_lease() / 3;
        self.settings.renew_interval.map_or(third, |set| set.min(third)).max(Duration::from_millis(1))
    }
}

/// Host, pid and a random part, so that a restarted process with the same pid gets a different id.
fn worker_id() -> String {
    let host = whoami::hostname().unwrap_or_else(|_| "unknown".into());
    format!("{host}:{}:{:08x}", std::process::id(), rand::random::<u32>())
}
