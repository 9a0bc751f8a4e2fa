//! A worker pool's slots, the messages that wait for them, and the prefetch size.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::message::Message;
use crate::queue::read::Key;
use crate::worker::attempt::Location;
use crate::worker::availability::Availability;
use crate::worker::handler::AnyHandler;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::mutex::lock;
use crate::worker::pattern::QueuePattern;
use crate::worker::shared::distance::RecentJobs;
use crate::worker::shared::permits::Permits;

/// The worker prefetches as many messages as its handlers process in this time, multiplied by the number of workers
/// that poll the queue. Slow handlers get no prefetch, so that waiting messages stay visible to other workers.
const PREFETCH: Duration = Duration::from_millis(30);
const MAX_PREFETCHED: usize = 1000;
/// How long the measured rate still reflects a prefetch for distance that has ended.
const RATE_DECAY: Duration = Duration::from_secs(1);
/// The most spares for each slot, if they can be revoked. Otherwise it is one.
const SPARES_PER_SLOT: usize = 8;
/// How many outcomes may wait to be recorded before fetching pauses.
const MAX_UNSETTLED: usize = 2000;

/// The runtime state of a worker pool: its slots, and the messages that wait for one.
#[derive(Debug)]
pub(crate) struct Slots {
    /// The entries that have a wildcard, each with its position in the pool's list.
    pub(crate) patterns: Vec<(usize, QueuePattern)>,
    /// The only queues that the patterns may match, if there is such a limit.
    pub(crate) allowed: Option<Vec<QueuePattern>>,
    pub(crate) concurrency: usize,
    pub(crate) location: Location,
    /// Whether some prefetched messages may be passed to the handler, which starts them as its slots become free.
    pub(crate) holds_spares: bool,
    /// Whether the handler can take spares back from a blocked process.
    pub(crate) can_revoke: Arc<AtomicBool>,
    pub(crate) availability: Availability,
    pub(crate) handler: Arc<dyn AnyHandler>,
    /// The permits that the pool shares with the engines of other shards, if there are any.
    pub(crate) permits: Option<Arc<Permits>>,
    /// One permit for each suspect that may wait for an extra process. The shards share them.
    pub(crate) waiting_suspects: Arc<Semaphore>,
    state: Mutex<SlotState>,
}

#[derive(Debug)]
struct SlotState {
    waiting: VecDeque<Delivery>,
    /// Up to this many messages may wait while more are fetched.
    low_water: usize,
    /// Whether the last read returned a message on its last attempt. That suspends prefetching, because a crash would
    /// dead-letter such a message before it has started.
    has_last_attempts: bool,
    /// The messages that the handler has. Those beyond the concurrency are spares.
    running: usize,
    /// How many spares the handler may have.
    max_spares: usize,
    /// How many of those that count as running still wait for a permit.
    unpermitted: usize,
    ended: u64,
    /// Attempts per second, smoothed.
    rate: f64,
    measured_at: Instant,
    measured_ended: u64,
    recent: RecentJobs,
    /// Whether the latest read has prefetched because of the distance to the database.
    prefetches_for_distance: bool,
    /// When such a read last returned a message with few attempts left.
    overshot_at: Option<Instant>,
}

/// A message on its way to a handler.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) attempt: AttemptRecord,
    pub(crate) message: Message,
    pub(crate) key: Option<Key>,
    /// Set for a suspect that may run in an extra handler process.
    pub(crate) seat: Option<OwnedSemaphorePermit>,
}

impl Delivery {
    pub(crate) fn new(attempt: AttemptRecord, message: Message) -> Self {
        Self { attempt, message, key: None, seat: None }
    }
}

impl Slots {
    pub(crate) fn new(concurrency: usize, handler: Arc<dyn AnyHandler>) -> Self {
        let state = SlotState {
            waiting: VecDeque::new(),
            low_water: 0,
            has_last_attempts: false,
            running: 0,
            max_spares: 0,
            unpermitted: 0,
            ended: 0,
            rate: 0.0,
            measured_at: Instant::now(),
            measured_ended: 0,
            recent: RecentJobs::default(),
            prefetches_for_distance: false,
            overshot_at: None,
        };
        Self {
            patterns: Vec::new(),
            allowed: None,
            concurrency,
            location: Location::Local,
            holds_spares: false,
            can_revoke: Arc::default(),
            availability: Availability::default(),
            handler,
            permits: None,
            waiting_suspects: Arc::new(Semaphore::new(concurrency)),
            state: Mutex::new(state),
        }
    }

    /// How many messages to fetch now: none while more than half of the prefetch is still waiting, so that reads are
    /// few and large. Workers that share a queue poll less often, and prefetch more. `share` is this worker's part of a
    /// `max_in_flight`. If it exceeds the slots, the pool prefetches, and leases no more than the share.
    pub(crate) fn room(&self, held: usize, prefetch_factor: u32, share: Option<usize>) -> usize {
        let mut state = lock(&self.state);
        state.measure();
        let is_rate_inflated = state.overshot_at.is_some_and(|at| at.elapsed() < RATE_DECAY);
        let prefetch_factor = if state.has_last_attempts || is_rate_inflated { 0 } else { prefetch_factor };
        let spare = share.map_or(MAX_PREFETCHED, |share| share.saturating_sub(self.concurrency));
        let for_distance = if prefetch_factor > 0 { state.recent.prefetch(Instant::now()) } else { 0 };
        let near = (state.rate * (PREFETCH * prefetch_factor).as_secs_f64()) as usize;
        state.prefetches_for_distance = for_distance > 0;
        let prefetch = near.max(for_distance).min(MAX_PREFETCHED).min(spare);
        state.low_water = prefetch / 2;
        if state.unstarted() > state.low_water {
            return 0;
        }
        let mut slots = (self.concurrency + prefetch).saturating_sub(state.running + state.waiting.len());
        if let Some(permits) = &self.permits {
            slots = slots.min((permits.share() + prefetch).saturating_sub(state.unstarted()));
        }
        if let Some(share) = share.filter(|_| prefetch > 0) {
            slots = slots.min(share.saturating_sub(held));
        }
        slots.min((self.concurrency + prefetch + MAX_UNSETTLED).saturating_sub(held))
    }

    /// Queues messages for a slot, in order.
    pub(crate) fn accept(&self, deliveries: impl IntoIterator<Item = Delivery>) {
        let mut state = lock(&self.state);
        let before = state.waiting.len();
        state.waiting.extend(deliveries);
        if state.waiting.len() > before {
            state.has_last_attempts = state.waiting.range(before..).any(|new| new.message.is_last_attempt());
        }
    }

    /// Returns the number of free slots, if the next read prefetches because of the distance to the database.
    pub(crate) fn free_slots_at_distance(&self) -> Option<usize> {
        let state = lock(&self.state);
        let free_ct = self.concurrency.saturating_sub(state.running + state.waiting.len());
        state.prefetches_for_distance.then_some(free_ct)
    }

    /// Suspends the prefetch for distance after reading a message that a crash would dead-letter, or make run alone.
    pub(crate) fn note_attempts(&self, message: &Message) {
        if message.charged_deliveries() < message.max_attempts - 1 {
            return;
        }
        let mut state = lock(&self.state);
        state.recent.suspend(Instant::now());
        if state.prefetches_for_distance {
            state.overshot_at = Some(Instant::now());
        }
    }

    /// Sets how much work to prefetch because of the distance to the database.
    pub(crate) fn set_window(&self, window: Option<Duration>) {
        lock(&self.state).recent.window = window;
    }

    /// Queues a message that has given up its slot, ahead of the others.
    pub(crate) fn accept_first(&self, delivery: Delivery) {
        lock(&self.state).waiting.push_front(delivery);
    }

    /// Discards the messages that were released while they waited. The handlers have become slow, so prefetching ends.
    pub(crate) fn discard_released(&self) {
        let mut state = lock(&self.state);
        state.waiting.retain(|delivery| delivery.attempt.state().is_prefetched());
        (state.rate, state.measured_ended) = (0.0, state.ended);
    }

    /// Takes a slot for the first message that waits; `None` when there is no slot or no message.
    pub(crate) fn take_slot(&self) -> Option<Delivery> {
        let mut state = lock(&self.state);
        self.take_next(&mut state)
    }

    fn take_next(&self, state: &mut SlotState) -> Option<Delivery> {
        if state.running >= self.concurrency && !self.takes_spare(state) {
            return None;
        }
        let delivery = state.waiting.pop_front()?;
        state.running += 1;
        state.unpermitted += usize::from(self.permits.is_some());
        Some(delivery)
    }

    /// Suspects and last attempts must not wait in a process that may crash. Shards share their slots, and have no spares.
    fn takes_spare(&self, state: &mut SlotState) -> bool {
        let is_ordinary = |next: &Delivery| !next.message.is_suspect && !next.message.is_last_attempt();
        if !self.holds_spares || self.permits.is_some() || !state.waiting.front().is_some_and(is_ordinary) {
            return false;
        }
        state.measure();
        let mut limit = state.max_spares.min(self.concurrency);
        if self.can_revoke.load(Ordering::Relaxed) {
            // Most prefetched messages must stay here, because a read follows when half of them are gone.
            limit =
                limit.max((state.max_spares.min(MAX_PREFETCHED) / 4).min(SPARES_PER_SLOT * self.concurrency));
        }
        state.running - self.concurrency < limit
    }

    /// With shards, waits for a permit to run. Also returns whether it may be time to fetch more.
    pub(crate) async fn permit(&self) -> (Option<SemaphorePermit<'_>>, bool) {
        let Some(permits) = &self.permits else { return (None, false) };
        let permit = permits.take().await;
        let mut state = lock(&self.state);
        state.unpermitted -= 1;
        (Some(permit), state.unstarted() <= state.low_water)
    }

    /// Passes the slot of a finished attempt to the next message, or frees it. Also returns whether it may be time to
    /// fetch more.
    pub(crate) fn pass_slot_on(&self, began_at: Instant, now: Instant) -> (Option<Delivery>, bool) {
        let mut state = lock(&self.state);
        state.recent.note_end(began_at, now);
        state.ended += 1;
        state.running -= 1;
        let next = self.take_next(&mut state);
        (next, state.unstarted() <= state.low_water)
    }

    /// How many messages run or wait for a slot.
    pub(crate) fn load(&self) -> usize {
        let state = lock(&self.state);
        state.running + state.waiting.len()
    }

    /// Whether any message waits for a slot.
    pub(crate) fn has_waiting(&self) -> bool {
        !lock(&self.state).waiting.is_empty()
    }

    /// Discards the messages that wait for a slot.
    pub(crate) fn clear(&self) {
        lock(&self.state).waiting.clear();
    }
}

impl SlotState {
    fn unstarted(&self) -> usize {
        self.waiting.len() + self.unpermitted
    }

    fn measure(&mut self) {
        const SPAN: Duration = Duration::from_millis(50);
        let elapsed = self.measured_at.elapsed();
        if elapsed < SPAN {
            return;
        }
        let now = (self.ended - self.measured_ended) as f64 / elapsed.as_secs_f64();
        self.rate = (self.rate + now) / 2.0;
        // The latest rate applies immediately when the handlers become slow.
        self.max_spares = (self.rate.min(now) * PREFETCH.as_secs_f64()) as usize;
        (self.measured_at, self.measured_ended) = (Instant::now(), self.ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::{Outcome, handler_fn};

    /// Four slots whose handlers process `rate` messages per second.
    fn slots(rate: f64) -> Slots {
        let handler = Arc::new(handler_fn(|_, _| async { Outcome::Done }));
        let slots = Slots::new(4, handler);
        let mut state = lock(&slots.state);
        // A future timestamp prevents the rate from being measured again during a test.
        state.measured_at += Duration::from_secs(3600);
        state.rate = rate;
        drop(state);
        slots
    }

    #[test]
    fn slow_handlers_get_no_prefetch() {
        assert_eq!(slots(0.0).room(0, 1, None), 4);
        assert_eq!(slots(30.0).room(0, 1, None), 4);
    }

    #[test]
    fn prefetched_messages_last_until_the_next_poll() {
        assert_eq!(slots(1000.0).room(0, 1, None), 4 + 30);
        assert_eq!(slots(1000.0).room(0, 8, None), 4 + 240);
        assert_eq!(slots(1e9).room(0, 8, None), 4 + MAX_PREFETCHED);
    }

    #[test]
    fn prefetch_stays_within_the_share_of_max_in_flight() {
        assert_eq!(slots(1000.0).room(0, 1, Some(1000)), 4 + 30);
        assert_eq!(slots(1000.0).room(0, 1, Some(10)), 10);
        // Unrecorded outcomes are still in flight.
        assert_eq!(slots(1000.0).room(7, 1, Some(10)), 3);
        // The slots may use what other workers leave, and the database enforces the limit.
        assert_eq!(slots(1000.0).room(7, 1, Some(2)), 4);
    }

    /// Returns how many of 20 waiting messages the handler gets, if the sixth is changed by `change`.
    fn taken(holds_spares: bool, max_spares: usize, change: fn(&mut Message)) -> usize {
        let mut slots = slots(0.0);
        slots.holds_spares = holds_spares;
        lock(&slots.state).max_spares = max_spares;
        let mut messages: Vec<_> = (0..20).map(|id| Message::example(id, chrono::Utc::now(), 0)).collect();
        messages.iter_mut().for_each(|message| message.max_attempts = 5);
        change(&mut messages[5]);
        slots.accept(messages.into_iter().map(|message| Delivery::new(AttemptRecord::default(), message)));
        std::iter::from_fn(|| slots.take_slot()).count()
    }

    #[test]
    fn fast_handlers_get_at_most_one_ordinary_spare_for_each_slot() {
        assert_eq!([taken(false, 30, |_| {}), taken(true, 0, |_| {})], [4, 4]);
        assert_eq!([taken(true, 2, |_| {}), taken(true, 30, |_| {})], [6, 8]);
        assert_eq!(taken(true, 30, |message| message.is_suspect = true), 5);
        assert_eq!(taken(true, 30, |message| message.max_attempts = 1), 5);
    }

    #[test]
    fn very_fast_handlers_get_more_spares_only_if_those_can_be_revoked() {
        for (can_revoke, max_spares, spare_ct) in
            [(false, 900, 4), (true, 12, 4), (true, 40, 10), (true, 900, 32)]
        {
            let mut slots = slots(0.0);
            slots.holds_spares = true;
            slots.can_revoke.store(can_revoke, Ordering::Relaxed);
            lock(&slots.state).max_spares = max_spares;
            let messages = (0..100).map(|id| Message::example(id, chrono::Utc::now(), 0));
            slots.accept(messages.map(|message| Delivery::new(AttemptRecord::default(), message)));

            assert_eq!(std::iter::from_fn(|| slots.take_slot()).count(), 4 + spare_ct);
        }
    }

    #[test]
    fn distance_adds_no_prefetch_if_a_crash_would_leave_one_attempt_or_none() {
        for (max_attempts, room) in [(1, 4), (2, 4), (3, 5)] {
            let slots = slots(0.0);
            slots.set_window(Some(Duration::from_secs(3600)));
            let message = Message { max_attempts, ..Message::example(1, chrono::Utc::now(), 0) };
            lock(&slots.state).recent.note_end(Instant::now(), Instant::now());
            assert_eq!(slots.room(0, 1, None), 5);
            assert_eq!(slots.free_slots_at_distance(), Some(4));

            slots.note_attempts(&message);

            assert_eq!([slots.room(0, 1, None), slots.room(0, 0, None)], [room, 4]);
        }
    }

    #[test]
    fn backlog_of_unrecorded_outcomes_stops_fetching() {
        assert_eq!(slots(0.0).room(MAX_UNSETTLED, 1, None), 4);
        assert_eq!(slots(0.0).room(MAX_UNSETTLED + 1, 1, None), 3);
        assert_eq!(slots(0.0).room(MAX_UNSETTLED + 4, 1, None), 0);
    }
}
