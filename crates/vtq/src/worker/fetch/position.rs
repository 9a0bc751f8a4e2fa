//! Chooses where in the queue order a read begins. Most reads begin at the read position, which is after the last
//! message delivered to this worker. Messages whose sending transaction committed late, and delivered messages that are
//! visible again, are before that position. So some reads begin further back.

use std::time::{Duration, Instant};

use crate::queue::read::{Claimed, Position, Positions};

/// Reads from shortly before the position may take a tenth of the time.
const RECENT_SHARE: u32 = 10;
/// Reads from the start may take 1 % of the time. While a long transaction blocks vacuum, they scan several minutes of
/// dead rows.
const START_SHARE: u32 = 100;
/// The minimum time between two reads of the same kind.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time between two reads of the same kind, so that one slow read (a huge message) cannot cause a long gap.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// A read from the start that takes longer than this is slow, and must not delay a newly sent message.
const SLOW: Duration = Duration::from_millis(3);
/// How far a `Recent` read goes back: longer than most sending transactions.
const MOMENT: chrono::TimeDelta = chrono::TimeDelta::seconds(1);

/// Where a read begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadFrom {
    /// After the messages delivered to this worker and to the other workers.
    Position,
    /// `MOMENT` before the last message delivered to this worker.
    Recent,
    /// At the start of the queue.
    Start,
}

/// The read position of each priority level, which is the last message delivered to this worker.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    priorities: Vec<i16>,
    last: Vec<Option<Position>>,
}

impl Cursor {
    /// Resets the positions if the queue's levels have changed, and returns whether they have.
    pub(super) fn set_priorities(&mut self, priorities: &[i16]) -> bool {
        let have_changed = self.priorities != priorities;
        if have_changed {
            *self = Self { priorities: priorities.to_vec(), last: vec![None; priorities.len()] };
        }
        have_changed
    }

    /// The positions to pass to a read; `None` for a read from the start.
    pub(super) fn positions(&self, from: ReadFrom) -> Option<Positions> {
        let position = |last: &Option<Position>| match *last {
            Some((ready_at, _)) if from == ReadFrom::Recent => (Some(ready_at - MOMENT), None),
            Some((ready_at, id)) => (Some(ready_at), Some(id)),
            // If this worker has no position yet, the read begins after the messages delivered to the other workers.
            None => (None, Some(0)),
        };
        (from != ReadFrom::Start).then(|| self.last.iter().map(position).collect())
    }

    /// Advances the positions past the messages that a read of `qty` returned, and classifies the result.
    pub(super) fn advance(&mut self, claimed: &[Claimed], qty: usize) -> ReadResult {
        // Reads return messages in order. So if the last one lies before the read position, more may be left there.
        let last = claimed.last().and_then(|one| self.locate(one));
        let is_before = last.is_some_and(|(index, position)| Some(position) < self.last[index]);
        for one in claimed {
            if let Some((index, position)) = self.locate(one) {
                self.last[index] = self.last[index].max(Some(position));
            }
        }
        match claimed.len() == qty {
            false => ReadResult::Short,
            true if is_before => ReadResult::BeforePosition,
            true => ReadResult::Full,
        }
    }

    fn locate(&self, Claimed { message, .. }: &Claimed) -> Option<(usize, Position)> {
        let index = self.priorities.iter().position(|priority| *priority == message.priority)?;
        Some((index, (message.ready_at, message.lease.id)))
    }
}

/// How many messages a read has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadResult {
    /// Fewer messages than it asked for.
    Short,
    /// As many as it asked for.
    Full,
    /// As many as it asked for, and the last of them lies before the read position.
    BeforePosition,
}

/// When a queue is next read from further back.
#[derive(Debug, Default, Clone)]
pub(super) struct Lookback {
    recent_due: Option<Instant>,
    start_due: Option<Instant>,
    /// How long the last read of each kind took.
    recent_took: Duration,
    start_took: Duration,
    /// Whether the last read from further back was full.
    is_unfinished: bool,
    /// Whether a slow read from the start is due, and has already let one other read go first.
    is_start_next: bool,
}

impl Lookback {
    /// Where the next read begins. A slow read from the start lets one quick read go first, so that new messages do not
    /// wait for it.
    pub(super) fn next(&self, now: Instant) -> ReadFrom {
        let is_due = |due: Option<Instant>| due.is_none_or(|due| due <= now);
        let may_start = self.start_took <= SLOW || self.start_due.is_none() || self.is_start_next;
        if is_due(self.start_due) && may_start {
            ReadFrom::Start
        } else if is_due(self.recent_due) {
            ReadFrom::Recent
        } else {
            ReadFrom::Position
        }
    }

    /// Schedules the next reads from further back, after a read that ended `now`. `took` is its duration multiplied by
    /// the number of the queue's workers.
    ///
    /// Reads of each kind are spaced so that they use only their share of the time. The shorter of the last two
    /// durations counts. Otherwise a brief server stall, or the planning of a session's first read, would delay
    /// messages that committed late by seconds.
    ///
    /// A full read from further back is repeated immediately if it ended before the read position. After any other full
    /// one, the next follows as soon as a read from the position returns fewer messages than requested.
    pub(super) fn note(&mut self, read_from: ReadFrom, result: ReadResult, now: Instant, took: Duration) {
        self.is_start_next = read_from != ReadFrom::Start
            && self.start_took > SLOW
            && self.start_due.is_some_and(|due| due <= now);
        let before = match read_from {
            ReadFrom::Position => {
                if self.is_unfinished && result == ReadResult::Short {
                    self.step_back();
                }
                return;
            }
            ReadFrom::Recent => std::mem::replace(&mut self.recent_took, took),
            ReadFrom::Start => std::mem::replace(&mut self.start_took, took),
        };
        let due = |share: u32| Some(now + (took.min(before) * share).clamp(MIN_INTERVAL, MAX_INTERVAL));
        let next = |share: u32| if result == ReadResult::BeforePosition { None } else { due(share) };
        (self.recent_due, self.start_due) = match read_from {
            ReadFrom::Start => (due(RECENT_SHARE), next(START_SHARE)),
            _ => (next(RECENT_SHARE), self.start_due),
        };
        self.is_unfinished = result != ReadResult::Short;
    }

    /// Whether a read from the start was postponed for the last read, and must follow immediately.
    pub(super) fn is_start_next(&self) -> bool {
        self.is_start_next
    }

    /// Makes the next read begin shortly before the position, or further back.
    fn step_back(&mut self) {
        self.recent_due = None;
    }

    /// Makes the next read begin at the start of the queue.
    pub(super) fn rewind(&mut self) {
        *self = Self { recent_took: self.recent_took, start_took: self.start_took, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Where the next two reads begin, if both happen at `now`.
    fn next_two(lookback: &Lookback, now: Instant) -> [ReadFrom; 2] {
        let mut lookback = lookback.clone();
        let first = lookback.next(now);
        lookback.note(first, ReadResult::Short, now, MS);
        let second = lookback.next(now);
        assert_eq!(lookback.is_start_next(), second == ReadFrom::Start);
        [first, second]
    }

    #[test]
    fn slow_read_from_the_start_lets_one_other_go_first_and_a_quick_one_does_not() {
        let (quick, slow) = ([ReadFrom::Start, ReadFrom::Position], [ReadFrom::Recent, ReadFrom::Start]);
        for (took, reads) in [(SLOW, quick), (SLOW + MS, slow)] {
            let (mut lookback, now) = (Lookback::default(), Instant::now());
            lookback.note(ReadFrom::Start, ReadResult::Short, now, took);

            assert_eq!(next_two(&lookback, now + MAX_INTERVAL), reads);
        }
    }

    #[test]
    fn first_read_begins_at_the_start_then_one_is_recent_and_most_begin_at_the_position() {
        let mut lookback = Lookback::default();
        let now = Instant::now();
        assert_eq!(lookback.next(now), ReadFrom::Start);

        lookback.note(ReadFrom::Start, ReadResult::Short, now, 4 * MS);
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 4 * MS);
        assert_eq!(lookback.next(now + 39 * MS), ReadFrom::Position);
        assert_eq!(lookback.next(now + 40 * MS), ReadFrom::Recent);
        assert_eq!(next_two(&lookback, now + 400 * MS), [ReadFrom::Recent, ReadFrom::Start]);

        lookback.rewind();
        assert_eq!(lookback.next(now), ReadFrom::Start);
    }

    #[test]
    fn slow_full_reads_are_rare_but_still_happen() {
        let mut lookback = Lookback::default();
        let now = Instant::now();

        lookback.note(ReadFrom::Start, ReadResult::Short, now, 40 * MS);
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 40 * MS);
        assert_eq!(lookback.next(now + 399 * MS), ReadFrom::Position);
        assert_eq!(lookback.next(now + 400 * MS), ReadFrom::Recent);

        lookback.note(ReadFrom::Start, ReadResult::Short, now, 60_000 * MS);
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 60_000 * MS);
        assert_eq!(lookback.next(now + MAX_INTERVAL - MS), ReadFrom::Position);
        assert_eq!(next_two(&lookback, now + MAX_INTERVAL), [ReadFrom::Recent, ReadFrom::Start]);
    }

    #[test]
    fn one_slow_read_postpones_no_other() {
        let mut lookback = Lookback::default();
        let now = Instant::now();

        // The first read takes long because the server plans the session's statements.
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 500 * MS);
        assert_eq!(next_two(&lookback, now + MIN_INTERVAL), [ReadFrom::Recent, ReadFrom::Start]);
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 4 * MS);
        lookback.note(ReadFrom::Recent, ReadResult::Short, now, 4 * MS);

        lookback.note(ReadFrom::Recent, ReadResult::Short, now, 900 * MS);
        lookback.rewind();
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 900 * MS);
        assert_eq!(lookback.next(now + 40 * MS), ReadFrom::Recent);
        assert_eq!(next_two(&lookback, now + 400 * MS), [ReadFrom::Recent, ReadFrom::Start]);
    }

    #[test]
    fn read_that_left_messages_before_the_position_is_repeated_immediately() {
        let mut lookback = Lookback::default();
        let now = Instant::now();

        lookback.note(ReadFrom::Start, ReadResult::BeforePosition, now, 4 * MS);
        assert_eq!(lookback.next(now), ReadFrom::Start);
        lookback.note(ReadFrom::Start, ReadResult::Short, now, 4 * MS);
        lookback.note(ReadFrom::Recent, ReadResult::BeforePosition, now, 4 * MS);
        assert_eq!(lookback.next(now), ReadFrom::Recent);
    }

    #[test]
    fn full_read_is_repeated_if_no_other_read_finds_messages() {
        let mut lookback = Lookback::default();
        let now = Instant::now();

        lookback.note(ReadFrom::Start, ReadResult::Full, now, 4 * MS);
        lookback.note(ReadFrom::Position, ReadResult::Full, now, 4 * MS);
        assert_eq!(lookback.next(now), ReadFrom::Position);
        lookback.note(ReadFrom::Position, ReadResult::Short, now, 4 * MS);
        assert_eq!(lookback.next(now), ReadFrom::Recent);

        lookback.note(ReadFrom::Recent, ReadResult::Short, now, 4 * MS);
        lookback.note(ReadFrom::Position, ReadResult::Short, now, 4 * MS);
        assert_eq!(lookback.next(now), ReadFrom::Position);
    }

    #[test]
    fn worker_without_deliveries_uses_the_position_of_other_workers() {
        let position = (chrono::DateTime::UNIX_EPOCH, 7);
        let cursor = Cursor { priorities: vec![1, 0], last: vec![Some(position), None] };

        let positions = cursor.positions(ReadFrom::Position).unwrap();
        assert_eq!(positions.msg_id, [Some(7), Some(0)]);
        assert_eq!(positions.ready_at, [Some(position.0), None]);

        let recent = cursor.positions(ReadFrom::Recent).unwrap();
        assert_eq!(recent.msg_id, [None, Some(0)]);
        assert_eq!(recent.ready_at, [Some(position.0 - MOMENT), None]);

        assert!(cursor.positions(ReadFrom::Start).is_none());
    }
}
