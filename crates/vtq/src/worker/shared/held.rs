//! Tracks the messages that this process has leased, from the read until their outcomes are recorded.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::message::{BatchId, Lease, MessageId};
use crate::worker::attempt::Attempt;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::shared::moment::Moment;

/// A message that this process has leased.
#[derive(Debug)]
pub(crate) struct HeldDelivery {
    pub(crate) record: AttemptRecord,
    /// Distinguishes two messages with the same lease, after their queue was dropped and created again.
    pub(crate) enqueued_at: DateTime<Utc>,
    /// When it was due, by the database's clock.
    pub(crate) ready_at: DateTime<Utc>,
    /// Whether the message would be dead-lettered if this process crashed.
    pub(crate) is_last_attempt: bool,
    /// Whether other messages may be waiting for this one to end, in a group or for an exclusive key.
    pub(crate) has_lane: bool,
    pub(crate) batch_id: Option<BatchId>,
    /// When the last successful claim or renewal for this lease was sent.
    pub(crate) leased_at: Moment,
    /// The minimum duration of the lease, counted from `leased_at`.
    pub(crate) leased_for: Duration,
    /// How long the message had been due when it was read. `read_at` is when this process received it.
    pub(crate) due_for: Duration,
    pub(crate) read_at: Instant,
    /// The run time of the earlier deliveries of this attempt.
    pub(crate) earlier_run: Duration,
}

impl HeldDelivery {
    /// Whether the lease may have expired, as far as this process knows.
    pub(crate) fn may_have_expired(&self, now: Moment) -> bool {
        now.since(self.leased_at) >= self.leased_for
    }

    /// How long the message had been due when it was passed to its handler; `None` before that.
    pub(crate) fn waited(&self) -> Option<Duration> {
        Some(self.due_for + self.record.state().begun_at?.saturating_duration_since(self.read_at))
    }
}

/// All messages that this process has leased, by queue (its index in `Shared::queues`) and ID.
#[derive(Debug, Default)]
pub(crate) struct HeldDeliveries {
    queues: Vec<HashMap<MessageId, HeldDelivery, BuildHasherDefault<IdHasher>>>,
    /// Deliveries whose message was redelivered. A message that is due again immediately may be read before the settler
    /// gets the result of recording its failure. Only that result shows whether the lease was lost.
    overtaken: HashMap<(usize, Lease), HeldDelivery>,
    /// The attempts whose handlers have outlived their leases.
    unleased: Vec<AttemptRecord>,
    /// The batches of the members that were removed since the settler last checked.
    left_batches: BTreeSet<BatchId>,
    /// Whether the settler has taken batches from `left_batches` that it has not checked yet.
    is_checking_batches: bool,
}

/// Hashes consecutive ids to adjacent buckets, for cache locality: such messages are handled one after the other.
/// Collision attacks are no concern, because the ids come from a sequence.
#[derive(Debug, Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_i64(i64::from(*byte));
        }
    }

    fn write_i64(&mut self, id: i64) {
        // The map chooses the bucket by the low bits, and uses the top seven bits as a tag within it.
        const UPPER: u64 = 0x7F << 57;
        let id = self.0 ^ id as u64;
        self.0 = id ^ (id.wrapping_mul(0x9E37_79B9_7F4A_7C15) & UPPER);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl HeldDeliveries {
    /// Makes room for the next index of `Shared::queues`.
    pub(crate) fn add_queue(&mut self) {
        self.queues.push(HashMap::default());
    }

    /// Adds a delivery, and returns the attempt of an older one with the same message ID.
    ///
    /// The same delivery can arrive twice if a crash or a failover has lost its claim. The first handler continues, and the
    /// second delivery is an error. The same lease belongs to a different message if the queue was dropped and recreated.
    pub(crate) fn begin(&mut self, delivery: HeldDelivery) -> Result<Option<AttemptRecord>, AlreadyHeld> {
        let (queue, lease) = (delivery.record.queue, delivery.record.lease);
        if self.get(queue, lease).is_some_and(|older| older.enqueued_at == delivery.enqueued_at) {
            return Err(AlreadyHeld);
        }
        let Some(older) = self.queues[queue].insert(lease.id, delivery) else { return Ok(None) };
        let attempt = older.record.clone();
        if attempt.lease == lease {
            self.unleased.push(attempt.clone());
        } else {
            self.overtaken.insert((queue, attempt.lease), older);
        }
        Ok(Some(attempt))
    }

    /// Removes a delivery. Returns `None` if it is no longer registered.
    pub(crate) fn remove(&mut self, queue: usize, lease: Lease) -> Option<HeldDelivery> {
        let removed = match self.queues[queue].entry(lease.id) {
            Entry::Occupied(delivery) if delivery.get().record.lease == lease => delivery.remove(),
            _ => self.overtaken.remove(&(queue, lease))?,
        };
        self.left_batches.extend(removed.batch_id);
        if removed.record.state().has_handler() {
            self.unleased.retain(|attempt| attempt.state().has_handler());
            self.unleased.push(removed.record.clone());
        }
        Some(removed)
    }

    /// Returns the batches of the members that were removed since the last call.
    pub(crate) fn take_left_batches(&mut self) -> BTreeSet<BatchId> {
        self.is_checking_batches |= !self.left_batches.is_empty();
        std::mem::take(&mut self.left_batches)
    }

    /// Records that the settler has checked all batches that it has taken.
    pub(crate) fn set_batches_checked(&mut self) {
        self.is_checking_batches = false;
    }

    /// Returns whether no message is leased, and no batch is waiting for the check that may send its follow-up.
    pub(crate) fn is_idle(&self) -> bool {
        self.len() == 0 && self.left_batches.is_empty() && !self.is_checking_batches
    }

    /// Returns the batches of the registered deliveries.
    pub(crate) fn held_batches(&self) -> BTreeSet<BatchId> {
        self.queues.iter().flat_map(HashMap::values).filter_map(|delivery| delivery.batch_id).collect()
    }

    /// Returns whether any delivery of a message is registered.
    pub(crate) fn has(&self, queue: usize, id: MessageId) -> bool {
        self.queues[queue].contains_key(&id)
    }

    /// Returns a registered delivery.
    pub(crate) fn get(&self, queue: usize, lease: Lease) -> Option<&HeldDelivery> {
        let latest = self.queues[queue].get(&lease.id).filter(|delivery| delivery.record.lease == lease);
        latest.or_else(|| self.overtaken.get(&(queue, lease)))
    }

    /// Returns the latest delivery of a message, if it has this lease.
    pub(crate) fn get_mut(&mut self, queue: usize, lease: Lease) -> Option<&mut HeldDelivery> {
        self.queues[queue].get_mut(&lease.id).filter(|delivery| delivery.record.lease == lease)
    }

    /// Whether the handler has acknowledged the message itself.
    pub(crate) fn is_settled(&self, queue: usize, lease: Lease) -> bool {
        self.get(queue, lease).is_some_and(|delivery| delivery.record.state().is_acknowledged)
    }

    pub(crate) fn in_queue(&self, queue: usize) -> impl Iterator<Item = &HeldDelivery> {
        self.queues[queue].values()
    }

    /// Returns the attempts whose state meets a condition, including handlers that have outlived their leases.
    pub(crate) fn attempts(&self, is_wanted: impl Fn(&Attempt) -> bool) -> Vec<AttemptRecord> {
        let held = self.all().chain(self.overtaken.values()).map(|delivery| &delivery.record);
        held.chain(&self.unleased).filter(|attempt| is_wanted(&attempt.state())).cloned().collect()
    }

    pub(crate) fn is_last_attempt_running(&self) -> bool {
        self.all().any(|delivery| delivery.is_last_attempt && delivery.record.state().is_awaited())
    }

    /// Returns the number of leased messages in these queues.
    pub(crate) fn of(&self, queues: &[usize]) -> usize {
        queues.iter().map(|&queue| self.queues[queue].len()).sum()
    }

    /// Returns the number of leased messages.
    pub(crate) fn len(&self) -> usize {
        self.queues.iter().map(HashMap::len).sum()
    }

    fn all(&self) -> impl Iterator<Item = &HeldDelivery> {
        self.queues.iter().flat_map(HashMap::values)
    }
}

/// The error for a delivery that is already registered.
#[derive(Debug)]
pub(crate) struct AlreadyHeld;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::settle::LeaseState;
    use crate::worker::attempt::{Event, Rules};
    use crate::worker::shared::state::Shared;

    impl HeldDelivery {
        /// The first delivery of a message, leased for an hour.
        pub(crate) fn example(id: MessageId) -> Self {
            Self::of(Lease { id, read_ct: 1 })
        }

        fn of(lease: Lease) -> Self {
            Self {
                record: AttemptRecord::new(0, lease, 1, None, Attempt::new(Rules::default(), None)),
                enqueued_at: Utc::now(),
                ready_at: Utc::now(),
                is_last_attempt: false,
                has_lane: false,
                batch_id: None,
                leased_at: Moment::now(),
                leased_for: Duration::from_secs(3600),
                due_for: Duration::ZERO,
                read_at: Instant::now(),
                earlier_run: Duration::ZERO,
            }
        }
    }

    impl Shared {
        pub(crate) fn hold(&self, delivery: HeldDelivery) -> AttemptRecord {
            let attempt = delivery.record.clone();
            self.deliveries().begin(delivery).unwrap();
            attempt
        }
    }

    #[tokio::test]
    async fn redelivery_takes_the_lease_only_from_an_unfinished_delivery() {
        let (shared, _reports) = Shared::example();
        let lease = |read_ct| Lease { id: 1, read_ct };
        let [finished, waiting, _] = [1, 2, 3].map(|read_ct| shared.hold(HeldDelivery::of(lease(read_ct))));
        shared.apply(&finished, Event::Release("test"));

        for older in [finished, waiting] {
            shared.apply(
                &older,
                Event::Renewed { lease: LeaseState::Gone, with_start: false, may_have_expired: true },
            );
        }

        let removed = [1, 2, 3, 1].map(|read_ct| shared.deliveries().remove(0, lease(read_ct)).is_some());
        assert_eq!((removed, shared.tally().lost), ([true, false, true, false], 1));
    }

    #[tokio::test]
    async fn lease_that_expired_during_a_suspension_starts_no_attempt() {
        let (shared, _reports) = Shared::example();
        let leased_at = Moment::now().before_suspension(Duration::from_secs(3600));
        let expired = shared.hold(HeldDelivery { leased_at, ..HeldDelivery::example(1) });
        let fresh = shared.hold(HeldDelivery::example(2));

        assert_eq!([shared.begin(&expired), shared.begin(&fresh)], [false, true]);
    }
}
