//! The state that the model derives from a history: messages, undo data, options and the history of unique keys.

use std::collections::BTreeMap;
use std::fmt;

use super::jobs::{Former, Job, JobStep, Name};
use super::order::Position;
use super::step::Redrive;

/// Milliseconds since the start of the history.
pub(super) type Time = i64;

pub(super) const HOUR: Time = 3_600_000;

/// A time that is known only within bounds, because its statement was blocked during other steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) from: Time,
    pub(super) to: Time,
}

impl Span {
    pub(super) fn at(time: Time) -> Self {
        Self { from: time, to: time }
    }

    pub(super) fn plus(self, hours: i64) -> Self {
        Self { from: self.from + hours * HOUR, to: self.to + hours * HOUR }
    }

    pub(super) fn earlier(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), to: self.to.min(other.to) }
    }

    pub(super) fn is_after(self, other: Self) -> bool {
        self.from > other.to
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queue {
    Main,
    Other,
}

impl Queue {
    pub(super) const ALL: [Self; 2] = [Self::Main, Self::Other];

    pub(super) fn opposite(self) -> Self {
        Self::ALL[1 - self as usize]
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES[*self as usize])
    }
}

/// The names that the queues can have. Each queue begins with the first of those whose index has its parity.
pub(super) const NAMES: [&str; 4] = ["q", "other", "q2", "other2"];

/// A queue's entry in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: &'static str,
    pub(super) exists: bool,
    pub(super) drop_ct: usize,
    pub(super) rename_ct: usize,
    /// Whether it has ever taken one of the other queue's names.
    pub(super) has_taken_name: bool,
}

/// A queue's latest paced redrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Paced {
    pub(super) redrive: Redrive,
    pub(super) is_slow: bool,
    pub(super) started_at: Span,
    pub(super) is_running: bool,
    /// How many more dead letters it may retry.
    pub(super) left_ct: usize,
}

/// A queue and a `msg_id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub(super) Queue, pub(super) i64);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.1)
    }
}

/// Each sent payload has a different `n`. A patch changes only `patch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Payload {
    pub(super) n: i64,
    pub(super) patch: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Group(u8),
    Exclusive(u8),
}

/// The stage of a message in its lane. A message without a lane is always a head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Arriving,
    Waiting,
    Head,
}

/// The columns that the model copies from the database. The specification leaves the time of an admission open, and the
/// single-queue model checks the counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observed {
    pub(super) read_ct: i64,
    pub(super) attempts: i64,
    pub(super) unstarted_ct: i64,
    pub(super) stage: Stage,
    pub(super) holds_key: bool,
    /// Whether a send has marked it to wait for older copies.
    pub(super) follows_copy: bool,
    /// Whether a sweep has postponed it because of such a copy.
    pub(super) is_held_back: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) until: Span,
    pub(super) has_started: bool,
    pub(super) is_of_worker: bool,
    pub(super) is_interrupted: bool,
}

/// A unique key has its name in the lowest bit, and its kind in the others. The kind 0 stands for none.
pub(super) fn key_name(key: u8) -> u8 {
    key & 1
}

pub(super) fn key_kind(key: u8) -> Option<u8> {
    Some(key >> 1).filter(|kind| *kind > 0)
}

/// Whether messages with these unique keys are copies of each other.
pub(super) fn are_copies(key: Option<u8>, other: Option<u8>) -> bool {
    key.zip(other).is_some_and(|(key, other)| {
        key_name(key) == key_name(other) && key_kind(key).zip(key_kind(other)).is_none_or(|(a, b)| a == b)
    })
}

/// The slot that a cancelled message keeps until its handler has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) lane: Lane,
    pub(super) lease: Lease,
}

/// A queued message or a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) id: Id,
    pub(super) job: Job,
    pub(super) payload: Payload,
    pub(super) is_dead: bool,
    /// When it was last dead-lettered.
    pub(super) dead_at: Option<Span>,
    pub(super) batch: Option<i64>,
    pub(super) key: Option<u8>,
    pub(super) frees_key_at_start: bool,
    /// Whether it was suspended after it had released its key.
    pub(super) has_left_key: bool,
    pub(super) reserves_key: bool,
    pub(super) lane: Option<Lane>,
    pub(super) position: Position,
    pub(super) sent_at: Span,
    pub(super) due: Span,
    pub(super) has_max_wait: bool,
    pub(super) expires_at: Option<Time>,
    pub(super) retry_until: Option<Time>,
    pub(super) lease: Option<Lease>,
    /// The `read_ct` of an expired lease whose message a sweep dead-lettered. It may still be acknowledged.
    pub(super) swept_lease: Option<i64>,
    /// Whether it is a dead letter whose redrive was undone. The undo of a later redrive then has nothing to do.
    pub(super) is_redrive_undone: bool,
    /// Whether an undo has brought it back.
    pub(super) was_restored: bool,
    /// The steps on which it is suspended.
    pub(super) waits_for: Vec<Name>,
    pub(super) observed: Observed,
}

impl Message {
    /// Whether a newer message with this key supersedes it. Concurrent sends with and without a kind can both get the key.
    fn yields_to(&self, key: Option<u8>) -> bool {
        are_copies(self.key, key) && (self.key == key || self.is_dead || !self.observed.holds_key)
    }

    pub(super) fn is_in_flight(&self, now: Span) -> bool {
        self.lease.is_some_and(|lease| lease.until.is_after(now))
    }

    pub(super) fn is_expired(&self, now: Span) -> bool {
        let unstarted = i64::from(self.lease.is_some_and(|lease| !lease.has_started));
        let retry_until = self.retry_until.filter(|_| self.observed.attempts > unstarted);
        self.expires_at.into_iter().chain(retry_until).any(|deadline| deadline <= now.to)
    }

    pub(super) fn is_in_group(&self) -> bool {
        matches!(self.lane, Some(Lane::Group(_)))
    }
}

/// The state of a queued message, apart from its turn in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    InFlight,
    Delayed,
    Exhausted,
    Expired,
    Superseded,
    /// It waits for an older copy.
    Following,
}

impl State {
    /// Whether the message can only leave the queue.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Exhausted | Self::Expired | Self::Superseded)
    }
}

/// A message as an operation has saved it for undo.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Saved {
    pub(super) message: Message,
    /// The message that a move or a redrive has made of it.
    pub(super) became: Option<(Id, Payload, Job)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) max_attempts: i64,
    pub(super) exclusive_limit: usize,
    pub(super) pauses_groups: bool,
    pub(super) archives: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyEvent {
    /// A send inserted this copy.
    Sent(i64),
    /// This copy succeeded or was moved away.
    Finished(i64),
    /// This copy succeeded, and reserves the key until that time.
    Reserved(i64, Span),
    /// This dead letter was retried, so newer copies no longer count as finished.
    Redriven(i64),
    /// The queue was dropped with the history of its keys.
    Dropped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchEvent {
    Created,
    Sealed,
    Cancelled,
    /// It was cancelled when all members had succeeded. The result depends on whether it had been finished.
    CancelledWhenDone,
    /// A member was sent.
    Added,
    /// The batch counts the job with this number in place of a skipped member.
    Awaits(i64),
    /// It no longer does.
    StopsAwaiting(i64),
    /// A member entered a queue again.
    Returned,
    /// A member was acknowledged.
    Succeeded,
    /// This operation has ended a run that the members descend from. 0 has no undo.
    Orphaned(i64),
    /// That operation was undone.
    Adopted(i64),
}

#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) messages: BTreeMap<Id, Message>,
    /// The messages in the archives, as they were before the call that archived them.
    pub(super) archived: BTreeMap<Id, Message>,
    /// By operation ID and original message ID.
    pub(super) saved: BTreeMap<(i64, Id), Saved>,
    pub(super) slots: BTreeMap<Id, Slot>,
    pub(super) options: [Options; 2],
    pub(super) entries: [Entry; 2],
    pub(super) paced: [Option<Paced>; 2],
    pub(super) key_events: Vec<(Queue, u8, KeyEvent)>,
    pub(super) batch_events: Vec<(i64, BatchEvent)>,
    pub(super) steps: BTreeMap<(Job, Name), JobStep>,
    pub(super) former: BTreeMap<Id, Former>,
    /// The numbers of the jobs that a newer copy has superseded.
    pub(super) superseded_jobs: Vec<i64>,
    /// The numbers of the dead letters that were purged without an undo.
    pub(super) purged_jobs: Vec<i64>,
}

impl World {
    pub(super) fn new(options: Options) -> Self {
        Self {
            messages: BTreeMap::new(),
            archived: BTreeMap::new(),
            saved: BTreeMap::new(),
            slots: BTreeMap::new(),
            options: [options; 2],
            entries: [NAMES[0], NAMES[1]].map(|name| Entry {
                name,
                exists: true,
                drop_ct: 0,
                rename_ct: 0,
                has_taken_name: false,
            }),
            paced: [None; 2],
            key_events: Vec::new(),
            batch_events: Vec::new(),
            steps: BTreeMap::new(),
            former: BTreeMap::new(),
            superseded_jobs: Vec::new(),
            purged_jobs: Vec::new(),
        }
    }

    pub(super) fn options(&self, queue: Queue) -> Options {
        self.options[queue as usize]
    }

    pub(super) fn entry(&self, queue: Queue) -> Entry {
        self.entries[queue as usize]
    }

    /// The current names of the queues that exist.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.entries.iter().filter(|entry| entry.exists).map(|entry| entry.name).collect()
    }

    pub(super) fn queued(&self, queue: Queue) -> impl Iterator<Item = &Message> {
        self.messages.values().filter(move |m| m.id.0 == queue && !m.is_dead)
    }

    pub(super) fn dead(&self, queue: Queue) -> impl Iterator<Item = &Message> {
        self.messages.values().filter(move |m| m.id.0 == queue && m.is_dead)
    }

    pub(super) fn get_queued(&self, id: Id) -> Option<&Message> {
        self.messages.get(&id).filter(|m| !m.is_dead)
    }

    /// The queued messages in the lane of `message`.
    pub(super) fn lane_of(&self, message: &Message) -> impl Iterator<Item = &Message> {
        let lane = message.lane;
        self.queued(message.id.0).filter(move |m| lane.is_some() && m.lane == lane)
    }

    pub(super) fn is_paused(&self, message: &Message) -> bool {
        let queue = message.id.0;
        message.is_in_group()
            && self.options(queue).pauses_groups
            && self.dead(queue).any(|d| d.lane == message.lane)
    }

    /// The queued messages that have a unique key.
    pub(super) fn copies(&self, queue: Queue, key: Option<u8>) -> impl Iterator<Item = &Message> {
        self.queued(queue).filter(move |m| are_copies(m.key, key))
    }

    /// The events of a unique key, newest first.
    fn events(&self, queue: Queue, is_key: impl Fn(Option<u8>) -> bool) -> impl Iterator<Item = KeyEvent> {
        let events = self.key_events.iter().rev().filter(move |e| e.0 == queue && is_key(Some(e.1)));
        events.map(|e| e.2).take_while(|event| *event != KeyEvent::Dropped)
    }

    /// The `msg_id` for which `unique_for` reserves a key.
    pub(super) fn reserved_by(&self, queue: Queue, key: Option<u8>, now: Span) -> Option<i64> {
        let reserving = |event| match event {
            KeyEvent::Reserved(msg_id, until) if until.is_after(now) => Some(msg_id),
            _ => None,
        };
        self.events(queue, |other| are_copies(key, other)).filter_map(reserving).max()
    }

    /// Whether a key prevents a redrive or a move into the queue.
    pub(super) fn is_key_in_use(&self, queue: Queue, key: Option<u8>, now: Span) -> bool {
        self.copies(queue, key).next().is_some() || self.reserved_by(queue, key, now).is_some()
    }

    /// Whether a newer copy is queued or has finished, unless the message is half done.
    pub(super) fn has_newer_copy(&self, message: &Message) -> bool {
        let mut newer = self.queued(message.id.0).filter(|m| m.id > message.id);
        let is_queued = newer.any(|copy| message.yields_to(copy.key));
        !message.has_left_key && (is_queued || self.has_finished_copy(message))
    }

    /// Whether a newer copy has finished, and no dead letter that is older than that copy has been retried since.
    pub(super) fn has_finished_copy(&self, message: &Message) -> bool {
        let Id(queue, msg_id) = message.id;
        let mut lowest_redriven = i64::MAX;
        // A send takes its ID before it waits for the key, so a higher ID may have finished before it got the key.
        let events = self.events(queue, |key| message.yields_to(key));
        for event in events.take_while(|event| *event != KeyEvent::Sent(msg_id)) {
            match event {
                KeyEvent::Redriven(redriven) => lowest_redriven = lowest_redriven.min(redriven),
                KeyEvent::Finished(newer) if msg_id < newer && newer <= lowest_redriven => return true,
                _ => {}
            }
        }
        false
    }

    /// The older copy that is in flight or half done.
    pub(super) fn unfinished_copy(&self, message: &Message, now: Span) -> Option<&Message> {
        let mut older = self.copies(message.id.0, message.key).filter(|copy| copy.id < message.id);
        older.find(|copy| !copy.observed.holds_key && (copy.has_left_key || copy.is_in_flight(now)))
    }

    /// How many cancelled messages keep a slot in the lane of `message`.
    pub(super) fn kept_slot_ct(&self, message: &Message) -> usize {
        self.slots.iter().filter(|(id, slot)| id.0 == message.id.0 && Some(slot.lane) == message.lane).count()
    }

    pub(super) fn state(&self, message: &Message, now: Span) -> State {
        let Observed { attempts, unstarted_ct, .. } = message.observed;
        if message.is_in_flight(now) {
            State::InFlight
        } else if message.due.is_after(now) {
            State::Delayed
        } else if attempts + unstarted_ct >= self.options(message.id.0).max_attempts {
            State::Exhausted
        } else if message.is_expired(now) {
            State::Expired
        } else if self.has_newer_copy(message) {
            State::Superseded
        } else if message.observed.follows_copy && self.unfinished_copy(message, now).is_some() {
            State::Following
        } else {
            State::Ready
        }
    }
}
