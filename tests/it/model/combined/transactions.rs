//! What each session can see: the committed state, and the uncommitted writes of each transaction.

use std::collections::BTreeMap;

use super::jobs::{Former, Job, JobStep, Name};
use super::order::commit_late;
use super::step::{Isolation, SESSIONS, Session};
use super::world::{
    BatchEvent, Entry, Id, KeyEvent, Message, Options, Paced, Queue, Saved, Slot, Time, World,
};

/// The difference between two states. Row locks ensure that concurrent transactions write different entries.
#[derive(Debug, Default)]
pub(super) struct Writes {
    messages: BTreeMap<Id, Option<Message>>,
    archived: BTreeMap<Id, Option<Message>>,
    saved: BTreeMap<(i64, Id), Option<Saved>>,
    slots: BTreeMap<Id, Option<Slot>>,
    steps: BTreeMap<(Job, Name), Option<JobStep>>,
    former: BTreeMap<Id, Option<Former>>,
    options: BTreeMap<usize, Options>,
    entries: BTreeMap<usize, Entry>,
    paced: BTreeMap<usize, Option<Paced>>,
    key_events: Vec<(Queue, u8, KeyEvent)>,
    batch_events: Vec<(i64, BatchEvent)>,
    superseded_jobs: Vec<i64>,
    purged_jobs: Vec<i64>,
}

impl Writes {
    pub(super) fn add(&mut self, before: &World, after: &World) {
        add_difference(&mut self.messages, &before.messages, &after.messages);
        add_difference(&mut self.archived, &before.archived, &after.archived);
        add_difference(&mut self.saved, &before.saved, &after.saved);
        add_difference(&mut self.slots, &before.slots, &after.slots);
        add_difference(&mut self.steps, &before.steps, &after.steps);
        add_difference(&mut self.former, &before.former, &after.former);
        self.options.extend(changed_elements(&before.options, &after.options));
        self.entries.extend(changed_elements(&before.entries, &after.entries));
        self.paced.extend(changed_elements(&before.paced, &after.paced));
        self.key_events.extend(&after.key_events[before.key_events.len()..]);
        self.batch_events.extend(&after.batch_events[before.batch_events.len()..]);
        self.superseded_jobs.extend(&after.superseded_jobs[before.superseded_jobs.len()..]);
        self.purged_jobs.extend(&after.purged_jobs[before.purged_jobs.len()..]);
    }

    pub(super) fn applied_to(&self, world: &World) -> World {
        let mut world = world.clone();
        apply(&self.messages, &mut world.messages);
        apply(&self.archived, &mut world.archived);
        apply(&self.saved, &mut world.saved);
        apply(&self.slots, &mut world.slots);
        apply(&self.steps, &mut world.steps);
        apply(&self.former, &mut world.former);
        world.options = with_elements(world.options, &self.options);
        world.entries = with_elements(world.entries, &self.entries);
        world.paced = with_elements(world.paced, &self.paced);
        world.key_events.extend(&self.key_events);
        world.batch_events.extend(&self.batch_events);
        world.superseded_jobs.extend(&self.superseded_jobs);
        world.purged_jobs.extend(&self.purged_jobs);
        world
    }
}

fn changed_elements<V: Copy + PartialEq>(
    before: &[V; 2],
    after: &[V; 2],
) -> impl Iterator<Item = (usize, V)> {
    (0..2).filter(|index| before[*index] != after[*index]).map(|index| (index, after[index]))
}

fn with_elements<V: Copy>(values: [V; 2], writes: &BTreeMap<usize, V>) -> [V; 2] {
    [0, 1].map(|index| writes.get(&index).copied().unwrap_or(values[index]))
}

fn add_difference<K: Ord + Copy, V: Clone + PartialEq>(
    writes: &mut BTreeMap<K, Option<V>>,
    before: &BTreeMap<K, V>,
    after: &BTreeMap<K, V>,
) {
    writes.extend(before.keys().filter(|key| !after.contains_key(key)).map(|key| (*key, None)));
    let changed = after.iter().filter(|(key, value)| before.get(key) != Some(value));
    writes.extend(changed.map(|(key, value)| (*key, Some(value.clone()))));
}

fn apply<K: Ord + Copy, V: Clone>(writes: &BTreeMap<K, Option<V>>, map: &mut BTreeMap<K, V>) {
    for (key, value) in writes {
        match value {
            Some(value) => map.insert(*key, value.clone()),
            None => map.remove(key),
        };
    }
}

#[derive(Debug)]
struct Transaction {
    isolation: Isolation,
    began_at: Time,
    writes: Writes,
    /// The earlier committed states that the current statement may have seen.
    older_states: Vec<World>,
    has_called: bool,
    /// Whether it may hold a lock that keeps readers from a queue, or be waiting for one.
    locks_queue: bool,
    has_overlapped: bool,
    /// The highest exclusive limit before or after a change that this transaction made.
    changed_limit: usize,
}

/// What a statement may have seen, and which results the specification leaves open for it.
#[derive(Debug)]
pub(super) struct Visibility {
    /// The latest state, with the transaction's own writes.
    pub(super) latest: World,
    /// The same for each earlier state, under a snapshot or after a wait.
    pub(super) older: Vec<World>,
    /// No other transaction holds locks or has committed unseen, so the result can be predicted.
    pub(super) is_alone: bool,
    /// Whether another transaction may have held locks during the statement.
    pub(super) may_meet_locks: bool,
    /// Under a snapshot, a read may leave lanes to a later read.
    pub(super) has_snapshot: bool,
    /// Whether any transactions have overlapped in this history.
    pub(super) has_overlapped: bool,
    pub(super) needs_repair: [bool; 2],
    pub(super) old_limit: usize,
}

#[derive(Debug)]
pub(super) struct Transactions {
    pub(super) committed: World,
    pub(super) commit_ct: usize,
    open: [Option<Transaction>; SESSIONS.len()],
    /// For each queue, whether transactions have overlapped since its last short read or sweep.
    pub(super) needs_repair: [bool; 2],
    /// For each queue, the highest limit that may still be in use because its change overlapped a transaction.
    old_limits: [usize; 2],
    has_overlapped: bool,
}

impl Transactions {
    pub(super) fn new(options: Options) -> Self {
        Self {
            committed: World::new(options),
            commit_ct: 0,
            open: Default::default(),
            needs_repair: [false; 2],
            old_limits: [0; 2],
            has_overlapped: false,
        }
    }

    pub(super) fn is_open(&self, session: Session) -> bool {
        self.open[session].is_some()
    }

    pub(super) fn open_ct(&self) -> usize {
        self.open.iter().flatten().count()
    }

    pub(super) fn old_limit(&self) -> usize {
        self.old_limits[0].max(self.old_limits[1])
    }

    pub(super) fn has_snapshot(&self, session: Session) -> bool {
        self.open[session].as_ref().is_some_and(|own| own.isolation != Isolation::ReadCommitted)
    }

    pub(super) fn view(&self, session: Session) -> World {
        self.open[session]
            .as_ref()
            .map_or_else(|| self.committed.clone(), |t| t.writes.applied_to(&self.committed))
    }

    pub(super) fn begin(&mut self, session: Session, isolation: Isolation, now: Time) {
        self.open[session] = Some(Transaction {
            isolation,
            began_at: now,
            writes: Writes::default(),
            older_states: Vec::new(),
            has_called: false,
            locks_queue: false,
            // A snapshot also counts, because any commit in the cluster makes it outdated.
            has_overlapped: isolation != Isolation::ReadCommitted,
            changed_limit: 0,
        });
    }

    pub(super) fn start_statement(&mut self, session: Session, locks_queue: bool) {
        let own = self.open[session].as_mut().unwrap();
        own.has_called = true;
        own.locks_queue |= locks_queue;
        if own.isolation == Isolation::ReadCommitted {
            own.older_states.clear();
        }
        if own.has_overlapped || self.active_ct() > 1 {
            (self.needs_repair, self.has_overlapped) = ([true; 2], true);
            self.open.iter_mut().flatten().filter(|t| t.has_called).for_each(|t| t.has_overlapped = true);
        }
    }

    pub(super) fn is_queue_locked(&self) -> bool {
        self.open.iter().flatten().any(|transaction| transaction.locks_queue)
    }

    /// The number of open transactions that may hold locks.
    pub(super) fn active_ct(&self) -> usize {
        self.open.iter().flatten().filter(|transaction| transaction.has_called).count()
    }

    pub(super) fn visibility(&self, session: Session, has_waited: bool) -> Visibility {
        let own = self.open[session].as_ref().unwrap();
        Visibility {
            latest: self.view(session),
            older: own.older_states.iter().map(|state| own.writes.applied_to(state)).collect(),
            is_alone: !has_waited && own.older_states.is_empty() && self.active_ct() == 1,
            may_meet_locks: has_waited || self.active_ct() > 1,
            has_snapshot: self.has_snapshot(session),
            has_overlapped: self.has_overlapped,
            needs_repair: self.needs_repair,
            old_limit: self.old_limit().max(if own.has_overlapped { own.changed_limit } else { 0 }),
        }
    }

    pub(super) fn record(&mut self, session: Session, before: &World, after: &World) {
        let own = self.open[session].as_mut().unwrap();
        own.writes.add(before, after);
        for (old, new) in before.options.iter().zip(&after.options) {
            if old.exclusive_limit != new.exclusive_limit {
                own.changed_limit = own.changed_limit.max(old.exclusive_limit).max(new.exclusive_limit);
            }
        }
    }

    pub(super) fn commit(&mut self, session: Session, now: Time) {
        let mut own = self.open[session].take().unwrap();
        if own.has_overlapped || self.open_ct() > 0 {
            self.old_limits = self.old_limits.map(|limit| limit.max(own.changed_limit));
        }
        if own.has_overlapped {
            let written = own.writes.messages.values_mut().flatten().map(|message| &mut message.position);
            commit_late(written.collect(), own.began_at, now);
        }
        self.record_unseen_commit();
        self.commit_ct += 1;
        self.committed = own.writes.applied_to(&self.committed);
    }

    /// Records that the open transactions may not see what is committed next.
    pub(super) fn record_unseen_commit(&mut self) {
        for other in self.open.iter_mut().flatten() {
            other.older_states.push(self.committed.clone());
        }
    }

    pub(super) fn roll_back(&mut self, session: Session) {
        self.open[session] = None;
    }

    /// Records a sweep or a short read that was committed while no transaction was open.
    pub(super) fn record_repair(&mut self, queue: Queue, is_sweep: bool) {
        self.needs_repair[queue as usize] = false;
        if is_sweep {
            self.old_limits[queue as usize] = 0;
        }
    }
}
