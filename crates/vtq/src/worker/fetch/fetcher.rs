//! One round of fetching reads each due queue, up to its worker pool's free capacity. All reads share one connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::client::CachingClient;
use crate::error::Error;
use crate::worker::connection::{Part, Session};
use crate::worker::fetch::announce::{Announcement, COUNTED_FOR};
use crate::worker::fetch::discover::{Changes, Discovery};
use crate::worker::fetch::order::ReadOrder;
use crate::worker::fetch::pace::{Polling, slowest_poll};
use crate::worker::fetch::plan::Plan;
use crate::worker::fetch::quiet::{self, ACTIVE_AFTER_CHECK, Activity, BLOCK, FAR_FUTURE, Finding};
use crate::worker::fetch::reader::{Fetched, Reader};
use crate::worker::log;
use crate::worker::mutex::lock;
use crate::worker::run::feed;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason::{self, HasNews, Missed, Recorded, SlotFree};

/// The maximum number of messages per read. A larger read would delay its first message.
const MAX_READ_SIZE: usize = 1000;
/// The worker counts as idle after this long without a message.
const LINGER: Duration = Duration::from_secs(1);
/// How often the fetcher reports that it is alive while it may not read.
const ISOLATION_CHECK: Duration = Duration::from_secs(10);
/// How often the fetcher checks for a free handler process while its messages are about to take the last ones.
const PROCESS_CHECK: Duration = Duration::from_millis(50);

/// The fetcher's state between rounds.
pub(super) struct Fetcher<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) session: Session,
    /// One for each index of `Shared::queues`.
    pub(super) readers: Vec<Reader<'a>>,
    /// One for each worker pool.
    orders: Vec<ReadOrder>,
    /// The worker pool that reads first. The pools take turns while handler processes are scarce.
    first_capsule: usize,
    discovery: Discovery<'a>,
    pub(super) announcement: Announcement<'a>,
    /// When the current series of empty rounds with free capacity began.
    pub(super) idle_since: Option<Instant>,
    /// When the parked queues are checked next.
    pub(super) next_check: Instant,
    /// Whether a check or a notification has made a queue active since a sleep was last announced.
    pub(super) has_activated: bool,
    /// The last permanent error. A worker that runs once returns it; any other keeps retrying.
    pub(super) permanent_error: Option<Error>,
}

/// The result of a round.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Round {
    pub(super) found: usize,
    /// Whether every worker pool still has free capacity.
    pub(super) all_have_room: bool,
    /// When the next read is due, among the worker pools with free capacity. `None` if all pools are full.
    pub(super) due: Option<Instant>,
    /// Whether every queue was read from its start, and returned fewer messages than requested.
    pub(super) is_drained: bool,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>) -> Self {
        let mut fetcher = Self {
            shared,
            session: Session::new(shared.clone(), Part::Fetch),
            readers: Vec::new(),
            orders: shared.capsules.iter().map(|_| ReadOrder::default()).collect(),
            first_capsule: 0,
            discovery: Discovery::new(shared),
            announcement: Announcement::new(shared),
            idle_since: None,
            next_check: Instant::now(),
            has_activated: false,
            permanent_error: None,
        };
        fetcher.apply(&Changes { added: shared.queues.current().collect(), removed: Vec::new() });
        fetcher
    }

    /// Searches for the queues that match the patterns. Returns `false` if that has failed.
    async fn discover(&mut self) -> bool {
        let Some(client) = self.connect().await else { return false };
        match self.discovery.search(&self.session, &client).await {
            Ok(changes) => {
                self.session.worked();
                if !changes.added.is_empty() || !changes.removed.is_empty() {
                    self.apply(&changes);
                    self.announcement.invalidate();
                    self.shared.schedules_changed.notify_one();
                }
                true
            }
            Err(error) => {
                if self.wait_if_outage(&error).await {
                    self.shared.request_search();
                } else {
                    log::search_failed(&error);
                    self.permanent_error = Some(error).filter(|error| !error.is_retryable());
                }
                false
            }
        }
    }

    /// Starts and stops reading queues.
    fn apply(&mut self, Changes { added, removed }: &Changes) {
        let shared: &'a Shared = self.shared;
        self.readers
            .extend(shared.queues.indexes().skip(self.readers.len()).map(|queue| Reader::new(shared, queue)));
        for &queue in added.iter().chain(removed) {
            self.readers[queue] = Reader::new(shared, queue);
            lock(&shared.queues[queue].breaker).reset(Instant::now());
        }
        for (queue, reader) in self.readers.iter_mut().enumerate() {
            // Quiet queues are checked, which a removed queue must not be. A worker with few queues reads all of them.
            if reader.activity.is_quiet() && !(shared.queues[queue].is_current() && shared.has_many_queues())
            {
                reader.activity = Activity::busy();
                reader.plan.rewind();
            }
        }
        for (capsule, order) in self.orders.iter_mut().enumerate() {
            order.update(shared, capsule, added);
        }
    }

    /// Reads for every worker pool that has free capacity.
    pub(super) async fn round(&mut self) -> Round {
        if !self.shared.may_read() {
            // The end of the isolation, or a ready handler process, wakes the fetcher.
            if self.shared.deliveries().len() == 0 {
                // A suspect of another shard may run for hours. This fetcher is not stalled meanwhile.
                *lock(&self.shared.last_claim) = Some(Instant::now());
            }
            return Round { due: Some(Instant::now() + ISOLATION_CHECK), ..Round::default() };
        }
        if self.shared.wake.take(&[Missed, HasNews]) == Some(Missed) {
            self.rewind();
        }
        let is_complete = !self.discovery.is_due() || self.discover().await;
        for reader in &mut self.readers {
            self.has_activated |= reader.take_news();
        }
        let mut round = Round { is_drained: is_complete, all_have_room: true, ..Round::default() };
        for capsule in (self.first_capsule..self.shared.capsules.len()).chain(0..self.first_capsule) {
            self.fill(capsule, &mut round).await;
        }
        self.announcement.count_messages(round.found);
        if round.found > 0 {
            self.idle_since = None;
        } else if round.due.is_some() {
            self.idle_since.get_or_insert_with(Instant::now);
        }
        round
    }

    /// Reads a worker pool's queues in priority order, until the pool is full.
    async fn fill(&mut self, capsule: usize, round: &mut Round) {
        let shared = self.shared;
        let slots = &shared.capsules[capsule];
        let mut order = std::mem::take(&mut self.orders[capsule]);
        let queues = order.queues();
        let held = shared.deliveries().of(queues);
        let (factor, share) = (shared.prefetch_factor(queues), shared.in_flight_share(queues));
        let mut room = slots.room(held, factor, share).min(MAX_READ_SIZE);
        let free_process_ct = shared.free_process_ct().filter(|free_ct| room > 0 && *free_ct <= room);
        room = free_process_ct.unwrap_or(room);
        let mut filled_by = None;
        for (position, &queue) in queues.iter().enumerate() {
            let may_read = room > 0 && !shared.stop.is_cancelled();
            if may_read && self.readers[queue].activity.is_quiet() {
                if self.readers[queue].due() <= Instant::now() && !self.check_quiet(queue).await {
                    round.is_drained = false;
                    break;
                }
                if self.readers[queue].activity.is_quiet() {
                    continue;
                }
            }
            let fetched = if may_read { self.read(queue, room).await } else { None };
            let Some(Fetched { found, is_drained }) = fetched else {
                round.is_drained = false;
                continue;
            };
            round.found += found;
            round.is_drained &= is_drained;
            room -= found.min(room);
            if room == 0 {
                filled_by = Some(position);
            }
            // The messages start before the sweep, which may take long.
            if found > 0 {
                feed(shared, capsule);
            }
            self.sweep(queue, is_drained).await;
        }
        round.all_have_room &= room > 0;
        if room > 0 {
            // Parked queues are not due for a long time, but the worker has to notice that it is idle. The same
            // applies to a pool whose patterns match no queue.
            let latest = (shared.has_many_queues() || queues.is_empty()).then(|| Instant::now() + LINGER);
            let reads = queues.iter().map(|&queue| self.readers[queue].due());
            round.due = reads.chain(round.due).chain(latest).min();
        } else if free_process_ct.is_some() {
            round.due = round.due.into_iter().chain([Instant::now() + PROCESS_CHECK]).min();
            if filled_by.is_some() {
                self.first_capsule = capsule + 1;
            }
        }
        if let Some(position) = filled_by {
            order.pass_turn(shared, position);
        }
        self.orders[capsule] = order;
    }

    /// Checks the quiet queues in the block of `queue`, and makes those active that need a read. Returns `false` if the
    /// database is unavailable.
    async fn check_quiet(&mut self, queue: usize) -> bool {
        let Some(client) = self.connect().await else { return false };
        let (shared, began) = (self.shared, Instant::now());
        if self.next_check <= began {
            self.next_check = began + slowest_poll(shared);
        }
        let first = queue - queue % BLOCK;
        let mut block: Vec<usize> = (first..self.readers.len().min(first + BLOCK)).collect();
        block.retain(|&queue| {
            let reader = &self.readers[queue];
            reader.activity.is_quiet() && (!reader.activity.is_parked() || reader.due() <= began)
        });
        let names: Vec<&str> = block.iter().map(|&queue| shared.queues[queue].name.as_str()).collect();
        let listener = (shared.is_listening() && self.announcement.is_active()).then_some(&*shared.worker_id);
        *lock(&shared.last_claim) = Some(began);
        let checking = quiet::check_quiet(&*client, &names, listener, self.next_check - began);
        let findings = match self.session.bounded("check idle queues", checking).await {
            Ok(findings) => {
                self.session.worked();
                findings
            }
            Err(error) if self.wait_if_outage(&error).await => return false,
            // The reads report the error, if it affects them too.
            Err(_) => vec![Finding { due_in: Some(Duration::ZERO), will_notify: false }; block.len()],
        };
        let now = Instant::now();
        let next_poll = now + self.polling().slowest;
        for (queue, Finding { due_in, will_notify }) in block.into_iter().zip(findings) {
            let reader = &mut self.readers[queue];
            if due_in == Some(Duration::ZERO) || lock(&shared.queues[queue].breaker).is_open() {
                reader.activity = Activity::Active { until: now + ACTIVE_AFTER_CHECK };
                reader.plan.rewind();
                self.has_activated = true;
            } else {
                let next_message = due_in.map(|due_in| now + due_in.min(FAR_FUTURE));
                let next_check = if will_notify { self.next_check } else { next_poll };
                reader.activity = Activity::Quiet { next_message, is_parked: will_notify };
                reader.plan.postpone(next_message.map_or(next_check, |due| due.min(next_check)));
                reader.forget_outage();
            }
        }
        true
    }

    /// The time until the first message of a quiet queue is due.
    pub(super) fn next_quiet_message_in(&self) -> Option<Duration> {
        let times = self.readers.iter().filter_map(|reader| match reader.activity {
            Activity::Quiet { next_message, .. } => next_message,
            Activity::Active { .. } => None,
        });
        Some(times.min()?.saturating_duration_since(Instant::now()))
    }

    /// Reads one queue if it is due. Returns `None` if it was not read.
    async fn read(&mut self, queue: usize, room: usize) -> Option<Fetched> {
        if self.readers[queue].due() > Instant::now() {
            return None;
        }
        let (client, polling) = (self.connect().await?, self.polling());
        match self.readers[queue].read(&mut self.session, &client, room, polling).await {
            Ok(fetched) => fetched,
            Err(error) => {
                self.back_off(queue, error).await;
                None
            }
        }
    }

    /// Sweeps one queue, if that is due.
    async fn sweep(&mut self, queue: usize, is_drained: bool) {
        if self.readers[queue].sweeper.is_due(is_drained)
            && let Some(client) = self.connect().await
            // Leases that expired in an outage still belong to their workers. The next read renews them first.
            && self.readers[queue].expired_since().is_none()
            && let Err(error) = self.readers[queue].sweeper.run(self.shared, queue, &self.session, &client).await
        {
            self.back_off(queue, error).await;
        }
    }

    /// Returns the connection. If this process was disconnected or suspended for so long that leases may have expired,
    /// it notifies all readers first.
    pub(super) async fn connect(&mut self) -> Option<Arc<CachingClient>> {
        let client = self.session.client().await?;
        let outages = [self.session.take_outage(), self.shared.suspensions.take(self.shared.half_lease())];
        if let Some(since) = outages.into_iter().flatten().max_by_key(|since| since.elapsed()) {
            self.readers.iter_mut().for_each(|reader| reader.record_outage(since));
        }
        Some(client)
    }

    /// Backs off after an error: an outage delays all queues, any other error only this queue.
    async fn back_off(&mut self, queue: usize, error: Error) {
        if self.wait_if_outage(&error).await {
            return;
        }
        if self.shared.queues[queue].source.is_pattern
            && let Some(client) = self.session.client().await
            && self.discovery.is_gone(queue, &self.session, &client).await
        {
            self.shared.request_search();
        } else if self.readers[queue].note_error(&error) && !error.is_retryable() {
            self.permanent_error = Some(error);
        }
    }

    /// Waits until another round is useful.
    pub(super) async fn wait_after(&mut self, round: Round) {
        // Unrecorded outcomes also use capacity.
        let (limit, reasons): (_, &[_]) =
            match round.due.map(|due| due.saturating_duration_since(Instant::now())) {
                // Wake up regularly to check the rate of notifications: senders pay for them even while no slot is free.
                None if self.announcement.is_active() => (COUNTED_FOR, &[SlotFree, Recorded]),
                None => (Duration::MAX, &[SlotFree, Recorded]),
                // A timer would take up to a millisecond, however short it is.
                Some(Duration::ZERO) => return tokio::task::yield_now().await,
                Some(poll) if round.all_have_room => (poll, &[Missed, HasNews]),
                Some(poll) => (poll, &[Missed, HasNews, SlotFree, Recorded]),
            };
        if self.wait(limit, reasons).await == Some(Missed) {
            self.rewind();
        }
    }

    /// Waits for one of these reasons. Returns `None` on a timeout or when the worker stops.
    pub(super) async fn wait(&self, limit: Duration, reasons: &[WakeReason]) -> Option<WakeReason> {
        tokio::select! {
            biased;
            () = self.shared.stop.cancelled() => None,
            reason = self.shared.wake.wait(reasons) => Some(reason),
            () = tokio::time::sleep(limit) => None,
        }
    }

    /// Backs off if the error means that the database is unreachable, and returns whether it does.
    pub(super) async fn wait_if_outage(&mut self, error: &Error) -> bool {
        let Some(wait) = self.session.failed(error) else { return false };
        // A server crash may have rolled back claims, and those messages are before the read position.
        self.rewind();
        self.wait(wait, &[]).await;
        true
    }

    pub(super) fn is_idle(&self) -> bool {
        self.idle_since.is_some_and(|since| since.elapsed() >= LINGER)
    }

    pub(super) fn polling(&self) -> Polling {
        Polling::new(self.announcement.is_active(), self.is_idle(), self.shared.slowdown())
    }

    /// The plans of the queues that are not parked.
    pub(super) fn plans(&mut self) -> impl Iterator<Item = &mut Plan<'a>> {
        self.readers.iter_mut().filter(|reader| !reader.activity.is_parked()).map(|reader| &mut reader.plan)
    }

    /// Stops relying on notifications for the quiet queues, until their next check.
    pub(super) fn unpark(&mut self) {
        self.readers.iter_mut().for_each(|reader| reader.activity.unpark());
        self.next_check = Instant::now();
    }

    /// Makes the next round read every queue from its start.
    pub(super) fn rewind(&mut self) {
        self.unpark();
        self.plans().for_each(Plan::rewind);
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;
    use vtq_dev::Cluster;

    use super::*;
    use crate::admin::workers::SILENCE;
    use crate::worker::shared::moment::Moment;
    use crate::worker::{Capsule, Condition, Worker, WorkerHealth, handler_fn};
    use crate::{QueueOptions, Vtq};

    #[tokio::test]
    async fn worker_that_waits_for_a_locked_catalogue_is_not_stalled() {
        let cluster = Cluster::builder().fetch_if_missing().start().unwrap();
        let vtq = Vtq::connect(&cluster.url()).await.unwrap();
        vtq.migrate().await.unwrap();
        vtq.queue("q").unwrap().create(&QueueOptions::new()).await.unwrap();
        let (locker, _) = vtq.dedicated().await.unwrap().spawn();
        locker.batch_execute("BEGIN; LOCK TABLE vtq._queue").await.unwrap();
        let builder = Worker::builder(&vtq).capsule(Capsule::new(["q"], handler_fn(|_, _| async {})));
        let (reports, _receiver) = mpsc::unbounded_channel();
        let shared = Shared::new(builder, Handle::current(), reports, CancellationToken::new()).unwrap();
        let (shared, health) = (Arc::new(shared), WorkerHealth::default());
        health.0.set(vec![Arc::downgrade(&shared)]).unwrap();
        let mut fetcher = Fetcher::new(&shared);
        // After such a long wait, each read begins with the renewal of expired leases.
        fetcher.readers[0].record_outage(Moment::now());
        *lock(&shared.last_claim) = Instant::now().checked_sub(SILENCE);
        assert_eq!(health.condition(), Condition::Stalled);

        fetcher.round().await;

        assert!(fetcher.readers[0].retry_in().is_some(), "the read has failed");
        assert_eq!(health.condition(), Condition::Working);
    }
}
