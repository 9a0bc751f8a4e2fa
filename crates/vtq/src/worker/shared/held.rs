//! Tracks the messages that this process has leased, from the read until their outcomes are recorded.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::message::{BatchId, Lease, MessageId};
use crate::worker::handler::cancel::{Cancel, CancelCause};
use crate::worker::shared::moment::Moment;

/// A message that this process has leased.
#[derive(Debug)]
pub(crate) struct HeldDelivery {
    pub(crate) lease: Lease,
    /// Distinguishes two messages with the same lease, after their queue was dropped and created again.
    pub(crate) enqueued_at: DateTime<Utc>,
    /// When it was due, by the database's clock.
    pub(crate) ready_at: DateTime<Utc>,
    pub(crate) attempt: i32,
    /// Whether the message would be dead-lettered if this process crashed.
    pub(crate) is_last_attempt: bool,
    pub(crate) cancel: Cancel,
    pub(crate) phase: Phase,
    /// Whether the start of the attempt is recorded in the database.
    pub(crate) is_start_recorded: bool,
    /// Whether other messages may be waiting for this one to end, in a group or for an exclusive key.
    pub(crate) has_lane: bool,
    pub(crate) batch_id: Option<BatchId>,
    pub(crate) kind: Option<Arc<str>>,
    /// When the last successful claim or renewal for this lease was sent.
    pub(crate) leased_at: Moment,
    /// The minimum duration of the lease, counted from `leased_at`.
    pub(crate) leased_for: Duration,
    /// How long the message had been due when it was read. `read_at` is when this process received it.
    pub(crate) due_for: Duration,
    pub(crate) read_at: Instant,
    /// How long the message had been due when its attempt started; `None` before that.
    pub(crate) waited: Option<Duration>,
}

impl HeldDelivery {
    /// Whether an expired lease would count as an attempt.
    fn has_started(&self) -> bool {
        self.cancel.started_at().is_some() || matches!(self.phase, Phase::Unrecorded)
    }

    /// Whether the lease may have expired, as far as this process knows.
    fn may_have_expired(&self) -> bool {
        self.leased_at.elapsed() >= self.leased_for
    }
}

#[cfg(test)]
impl HeldDelivery {
    /// The first delivery of a message, leased for an hour.
    pub(crate) fn example(id: MessageId, phase: Phase) -> Self {
        Self {
            lease: Lease { id, read_ct: 1 },
            enqueued_at: Utc::now(),
            ready_at: Utc::now(),
            attempt: 1,
            is_last_attempt: false,
            cancel: Cancel::default(),
            phase,
            is_start_recorded: false,
            has_lane: false,
            batch_id: None,
            kind: None,
            leased_at: Moment::now(),
            leased_for: Duration::from_secs(3600),
            due_for: Duration::ZERO,
            read_at: Instant::now(),
            waited: None,
        }
    }
}

/// The state of a leased message in this process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Phase {
    /// Leased, and not started.
    Waiting,
    /// Passed to its handler. A handler in another process starts later: see [`Cancel::started_at`].
    Running,
    /// Its handler is stuck and cannot be stopped. The lease is renewed, so that the message keeps its key.
    Stuck,
    /// Finished, but not yet recorded in the database.
    Unrecorded,
}

/// The result of adding a delivery to the held deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begun {
    New,
    /// An older delivery of the message was still waiting or running, and has now lost its lease.
    Overtook,
    /// The same delivery is already registered.
    Held,
    /// The queue was dropped and created again, and a handler still runs an old message with the same lease.
    ReusedLease,
}

/// What a renewal has found out about the leases of one queue.
#[derive(Debug)]
pub(crate) struct Renewed {
    /// The messages that are still leased, sorted by ID. Their leases last for `duration` from `asked_at`.
    pub(crate) held: Vec<MessageId>,
    /// The messages that an operator has interrupted. Their leases are extended too.
    pub(crate) interrupted: Vec<MessageId>,
    /// The messages that have an outcome or are gone. A handler that has recorded its own outcome may finish.
    pub(crate) settled: Vec<MessageId>,
    pub(crate) asked_at: Moment,
    pub(crate) duration: Duration,
}

/// All messages that this process has leased, by queue (its index in `Shared::queues`) and ID.
#[derive(Debug, Default)]
pub(crate) struct HeldDeliveries {
    queues: Vec<HashMap<MessageId, HeldDelivery, BuildHasherDefault<IdHasher>>>,
    /// Finished but unrecorded deliveries whose message was redelivered. A message that is due again immediately may be
    /// read before the settler gets the result of recording its failure. Only that result shows whether the lease was
    /// lost.
    overtaken: HashMap<(usize, Lease), HeldDelivery>,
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
    /// Makes an empty map for this number of queues.
    #[cfg(test)]
    pub(crate) fn new(queues: usize) -> Self {
        Self {
            queues: (0..queues).map(|_| HashMap::default()).collect(),
            overtaken: HashMap::new(),
            left_batches: BTreeSet::new(),
            is_checking_batches: false,
        }
    }

    /// Makes room for the next index of `Shared::queues`.
    pub(crate) fn add_queue(&mut self) {
        self.queues.push(HashMap::default());
    }

    /// Adds a delivery. An older one of the same message that has not ended has lost its lease, and is cancelled.
    ///
    /// The same delivery can arrive twice if a server crash rolled back its claim. The first handler continues, and no
    /// second one may start.
    ///
    /// The same lease can also belong to a different message if the queue was dropped and recreated. The old message's
    /// handler is cancelled. The new delivery must not run under the same lease, so it ends here, and the caller
    /// releases it.
    pub(crate) fn begin(&mut self, queue: usize, mut delivery: HeldDelivery) -> Begun {
        let lease = delivery.lease;
        if let Some(older) = self.get(queue, lease) {
            if older.enqueued_at == delivery.enqueued_at {
                return Begun::Held;
            }
            delivery.phase = Phase::Unrecorded;
            if let Some(older) = self.queues[queue].insert(lease.id, delivery) {
                older.cancel.give(CancelCause::LeaseLost);
            }
            return Begun::ReusedLease;
        }
        match self.queues[queue].insert(lease.id, delivery) {
            Some(older) if matches!(older.phase, Phase::Unrecorded) => {
                self.overtaken.insert((queue, older.lease), older);
                Begun::New
            }
            Some(older) => {
                older.cancel.give(CancelCause::LeaseLost);
                Begun::Overtook
            }
            None => Begun::New,
        }
    }

    /// Marks a delivery as running `now`, and returns its cancellation signal. Returns `None` if its lease was lost or
    /// released, or may have expired while it waited.
    pub(crate) fn start(&mut self, queue: usize, lease: Lease, now: Instant) -> Option<Cancel> {
        let delivery = self.held(queue, lease)?;
        if delivery.may_have_expired() || !matches!(delivery.phase, Phase::Waiting) {
            return None;
        }
        delivery.phase = Phase::Running;
        delivery.waited = Some(delivery.due_for + now.saturating_duration_since(delivery.read_at));
        Some(delivery.cancel.clone())
    }

    /// Marks a running delivery as stuck.
    pub(crate) fn set_stuck(&mut self, queue: usize, lease: Lease) {
        if let Some(delivery) = self.held(queue, lease).filter(|one| matches!(one.phase, Phase::Running)) {
            delivery.phase = Phase::Stuck;
        }
    }

    /// Marks a delivery as ended; false when its lease is lost or something else has ended it.
    pub(crate) fn end(&mut self, queue: usize, lease: Lease) -> bool {
        match self.held(queue, lease) {
            Some(delivery) if !matches!(delivery.phase, Phase::Unrecorded) => {
                delivery.phase = Phase::Unrecorded;
                true
            }
            _ => false,
        }
    }

    /// Removes a delivery. Returns `None` if it is no longer registered.
    pub(crate) fn remove(&mut self, queue: usize, lease: Lease) -> Option<HeldDelivery> {
        let removed = match self.queues[queue].entry(lease.id) {
            Entry::Occupied(delivery) if delivery.get().lease == lease => delivery.remove(),
            _ => self.overtaken.remove(&(queue, lease))?,
        };
        self.left_batches.extend(removed.batch_id);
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

    /// Removes a delivery whose lease is lost. A finished delivery stays, because recording its outcome will show its
    /// result.
    fn lose(&mut self, queue: usize, lease: Lease) -> Option<HeldDelivery> {
        self.get(queue, lease).filter(|delivery| !matches!(delivery.phase, Phase::Unrecorded))?;
        self.remove(queue, lease)
    }

    /// Returns a registered delivery.
    pub(crate) fn get(&self, queue: usize, lease: Lease) -> Option<&HeldDelivery> {
        let latest = self.queues[queue].get(&lease.id).filter(|delivery| delivery.lease == lease);
        latest.or_else(|| self.overtaken.get(&(queue, lease)))
    }

    /// Whether the handler has acknowledged the message itself.
    pub(crate) fn is_settled(&self, queue: usize, lease: Lease) -> bool {
        self.get(queue, lease).is_some_and(|delivery| delivery.cancel.is_settled())
    }

    fn held(&mut self, queue: usize, lease: Lease) -> Option<&mut HeldDelivery> {
        self.queues[queue].get_mut(&lease.id).filter(|delivery| delivery.lease == lease)
    }

    /// Returns the leases to extend in a queue, each with whether its attempt has started.
    pub(crate) fn leases(&self, queue: usize) -> Vec<(Lease, bool)> {
        let of_queue = self.queues[queue].values().filter(|delivery| !delivery.cancel.is_settled());
        of_queue.map(|delivery| (delivery.lease, delivery.has_started())).collect()
    }

    /// Returns a queue's attempts that started at least `least` ago and whose start is not recorded yet.
    pub(crate) fn unrecorded_starts(&self, queue: usize, least: Duration) -> Vec<(Lease, bool)> {
        let is_due = |delivery: &HeldDelivery| match (delivery.phase, delivery.cancel.started_at()) {
            (Phase::Running | Phase::Stuck, Some(since)) => {
                !delivery.is_start_recorded && !delivery.cancel.is_settled() && since.elapsed() >= least
            }
            _ => false,
        };
        let of_queue = self.queues[queue].values();
        of_queue.filter(|delivery| is_due(delivery)).map(|delivery| (delivery.lease, true)).collect()
    }

    /// Returns a queue's running attempts whose start is recorded, and whose last renewal is at least `least` ago.
    pub(crate) fn running_unrenewed(&self, queue: usize, least: Duration) -> Vec<(Lease, bool)> {
        let is_due = |one: &&HeldDelivery| {
            one.is_start_recorded && !one.cancel.is_settled() && one.leased_at.elapsed() >= least
        };
        self.queues[queue].values().filter(is_due).map(|delivery| (delivery.lease, true)).collect()
    }

    /// Applies the result of a renewal, and removes and returns the deliveries whose leases are lost.
    ///
    /// Both happen in one step, so that a lost delivery cannot start in between.
    pub(crate) fn extended(
        &mut self,
        queue: usize,
        leases: &[(Lease, bool)],
        renewed: &Renewed,
    ) -> Vec<HeldDelivery> {
        let mut lost = Vec::new();
        for (lease, has_started) in leases {
            let Some(delivery) = self.held(queue, *lease) else { continue };
            let has_handler = !matches!(delivery.phase, Phase::Waiting);
            // If no start is reported before the lease ends, the message was deleted while it waited for a process.
            let may_have_run = delivery.has_started() || has_handler && !delivery.may_have_expired();
            if renewed.held.binary_search(&lease.id).is_ok()
                || has_handler && renewed.interrupted.contains(&lease.id)
            {
                (delivery.leased_at, delivery.leased_for) = (renewed.asked_at, renewed.duration);
                delivery.is_start_recorded |= has_started;
            } else if !(may_have_run && renewed.settled.contains(&lease.id)) {
                lost.extend(self.lose(queue, *lease));
            }
        }
        lost
    }

    /// Returns the number of deliveries that are stuck.
    pub(crate) fn stuck_ct(&self) -> usize {
        self.all().filter(|(_, delivery)| matches!(delivery.phase, Phase::Stuck)).count()
    }

    /// Returns the deliveries whose handlers are running.
    pub(crate) fn running(&self) -> Vec<(usize, Lease, Cancel)> {
        self.all()
            .filter(|(_, delivery)| matches!(delivery.phase, Phase::Running))
            .map(|(queue, delivery)| (queue, delivery.lease, delivery.cancel.clone()))
            .collect()
    }

    /// Returns the deliveries that have not started.
    pub(crate) fn waiting(&self) -> Vec<(usize, Lease)> {
        self.all()
            .filter(|(_, delivery)| matches!(delivery.phase, Phase::Waiting))
            .map(|(queue, delivery)| (queue, delivery.lease))
            .collect()
    }

    /// Returns the deliveries on their last attempt that have waited for a slot for `limit` or longer.
    pub(crate) fn delayed_last_attempts(&self, limit: Duration) -> Vec<(usize, Lease)> {
        self.all()
            .filter(|(_, delivery)| delivery.is_last_attempt && matches!(delivery.phase, Phase::Waiting))
            .filter(|(_, delivery)| delivery.read_at.elapsed() >= limit)
            .map(|(queue, delivery)| (queue, delivery.lease))
            .collect()
    }

    pub(crate) fn is_last_attempt_running(&self) -> bool {
        self.all().any(|(_, delivery)| delivery.is_last_attempt && matches!(delivery.phase, Phase::Running))
    }

    /// Returns the number of leased messages in these queues.
    pub(crate) fn of(&self, queues: &[usize]) -> usize {
        queues.iter().map(|&queue| self.queues[queue].len()).sum()
    }

    /// Returns the number of leased messages.
    pub(crate) fn len(&self) -> usize {
        self.queues.iter().map(HashMap::len).sum()
    }

    fn all(&self) -> impl Iterator<Item = (usize, &HeldDelivery)> {
        let queues = self.queues.iter().enumerate();
        queues.flat_map(|(queue, deliveries)| deliveries.values().map(move |delivery| (queue, delivery)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewed(held: &[MessageId], interrupted: &[MessageId], settled: &[MessageId]) -> Renewed {
        let [held, interrupted, settled] = [held, interrupted, settled].map(Vec::from);
        Renewed { held, interrupted, settled, asked_at: Moment::now(), duration: Duration::from_secs(3600) }
    }

    #[test]
    fn lost_lease_leaves_a_finished_delivery_to_its_pending_response() {
        let mut deliveries = HeldDeliveries::new(1);
        for id in [1, 2] {
            deliveries.begin(0, HeldDelivery::example(id, Phase::Waiting));
        }
        let lease = |id| Lease { id, read_ct: 1 };
        assert!(deliveries.end(0, lease(1)));

        assert!(deliveries.lose(0, lease(1)).is_none());
        assert!(deliveries.lose(0, lease(2)).is_some());

        assert!(deliveries.get(0, lease(1)).is_some());
        assert!(deliveries.get(0, lease(2)).is_none());
    }

    #[test]
    fn redelivery_takes_the_lease_only_from_an_unfinished_delivery() {
        let mut deliveries = HeldDeliveries::new(1);
        let lease = |read_ct| Lease { id: 1, read_ct };
        let delivery =
            |read_ct| HeldDelivery { lease: lease(read_ct), ..HeldDelivery::example(1, Phase::Waiting) };
        deliveries.begin(0, delivery(1));
        assert!(deliveries.end(0, lease(1)));

        assert_eq!(deliveries.begin(0, delivery(2)), Begun::New);
        assert_eq!(deliveries.begin(0, delivery(3)), Begun::Overtook);

        assert!(deliveries.get(0, lease(1)).is_some());
        let removed = [1, 2, 3, 1].map(|read_ct| deliveries.remove(0, lease(read_ct)).is_some());
        assert_eq!(removed, [true, false, true, false]);
    }

    #[test]
    fn lease_that_expired_during_a_suspension_starts_no_attempt() {
        let mut deliveries = HeldDeliveries::new(1);
        let hour = Duration::from_secs(3600);
        let slept = Moment::now().before_suspension(hour);
        deliveries.begin(
            0,
            HeldDelivery { leased_at: slept, leased_for: hour, ..HeldDelivery::example(1, Phase::Waiting) },
        );
        deliveries.begin(0, HeldDelivery::example(2, Phase::Waiting));

        assert!(deliveries.start(0, Lease { id: 1, read_ct: 1 }, Instant::now()).is_none());
        assert!(deliveries.start(0, Lease { id: 2, read_ct: 1 }, Instant::now()).is_some());
    }

    #[test]
    fn renewal_extends_held_leases_and_removes_lost_ones() {
        let mut deliveries = HeldDeliveries::new(1);
        let lease = |id| Lease { id, read_ct: 1 };
        for id in [1, 2] {
            deliveries.begin(
                0,
                HeldDelivery { leased_for: Duration::ZERO, ..HeldDelivery::example(id, Phase::Waiting) },
            );
        }

        let asked = [(lease(1), false), (lease(2), false)];
        let lost = deliveries.extended(0, &asked, &renewed(&[2], &[], &[]));

        assert_eq!(lost.iter().map(|delivery| delivery.lease.id).collect::<Vec<_>>(), [1]);
        assert!(deliveries.start(0, lease(1), Instant::now()).is_none());
        assert!(deliveries.start(0, lease(2), Instant::now()).is_some());
    }

    #[test]
    fn interrupted_or_settled_delivery_stays_only_if_it_started_before_the_renewal_returned() {
        let mut deliveries = HeldDeliveries::new(1);
        let lease = |id| Lease { id, read_ct: 1 };
        let asked = [1, 2, 3, 4].map(|id| {
            deliveries.begin(0, HeldDelivery::example(id, Phase::Waiting));
            (lease(id), false)
        });
        for id in [1, 3] {
            assert!(deliveries.start(0, lease(id), Instant::now()).is_some());
        }

        let lost = deliveries.extended(0, &asked, &renewed(&[], &[1, 2], &[3, 4]));

        assert_eq!(lost.iter().map(|delivery| delivery.lease.id).collect::<Vec<_>>(), [2, 4]);
    }

    #[test]
    fn deleted_message_is_lost_if_no_start_is_reported_before_its_lease_ends() {
        let mut deliveries = HeldDeliveries::new(1);
        let lease = |id| Lease { id, read_ct: 1 };
        let asked = [1, 2].map(|id| {
            let delivery = HeldDelivery::example(id, Phase::Running);
            deliveries.begin(0, HeldDelivery { leased_for: Duration::ZERO, ..delivery });
            (lease(id), false)
        });
        deliveries.get(0, lease(1)).unwrap().cancel.start(Instant::now());

        let lost = deliveries.extended(0, &asked, &renewed(&[], &[], &[1, 2]));

        assert_eq!(lost.iter().map(|delivery| delivery.lease.id).collect::<Vec<_>>(), [2]);
    }
}
