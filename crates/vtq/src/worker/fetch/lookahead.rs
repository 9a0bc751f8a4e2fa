//! Decides whether a read asks for the queue's outlook, and whether that replaces the check after the read.

use std::time::{Duration, Instant};

use crate::message::MessageId;
use crate::queue::outlook::Upcoming;
use crate::worker::fetch::planner::Remainder;

/// How long reads do without the outlook after a queue has had none.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Lookahead {
    paused_until: Option<Instant>,
    /// Whether the last outlook has shown no work for a sweep.
    pub(super) was_clear: bool,
}

/// What the worker has after a read.
pub(super) struct Leases<'a> {
    pub(super) new_ids: &'a [MessageId],
    pub(super) duration: Duration,
    pub(super) is_held: &'a dyn Fn(MessageId) -> bool,
}

impl Lookahead {
    pub(super) fn is_useful(&self, now: Instant) -> bool {
        self.paused_until.is_none_or(|until| until <= now)
    }

    /// Returns what a read has left, unless that needs a check.
    pub(super) fn after_read(
        &mut self,
        outlook: Option<&[Upcoming]>,
        leases: &Leases<'_>,
        now: Instant,
    ) -> Option<Remainder> {
        self.paused_until = outlook.is_none().then_some(now + PAUSE);
        let remainder = outlook.and_then(|messages| remainder(messages, leases));
        self.was_clear = remainder.is_some();
        remainder
    }
}

fn remainder(messages: &[Upcoming], leases: &Leases<'_>) -> Option<Remainder> {
    let mut left = Remainder { due_in: None, own_lease: leases.new_ids.first().map(|_| leases.duration) };
    for message in messages.iter().filter(|message| !leases.new_ids.contains(&message.id)) {
        let due_in = message.due_in?;
        let is_own = message.is_own && (leases.is_held)(message.id);
        let earliest = if is_own { &mut left.own_lease } else { &mut left.due_in };
        *earliest = Some(earliest.map_or(due_in, |known| known.min(due_in)));
    }
    Some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The read has returned message 1, and the worker also holds 2.
    const LEASES: Leases<'_> =
        Leases { new_ids: &[1], duration: Duration::from_secs(30), is_held: &|id| id <= 2 };

    fn left_beside(id: MessageId, seconds: Option<u64>, is_own: bool) -> Option<[Option<u64>; 2]> {
        let read = Upcoming { id: 1, due_in: None, is_own: false };
        let other = Upcoming { id, due_in: seconds.map(Duration::from_secs), is_own };
        let left = remainder(&[read, other], &LEASES)?;
        Some([left.due_in, left.own_lease].map(|time| time.map(|time| time.as_secs())))
    }

    #[test]
    fn due_message_that_was_not_read_needs_a_check() {
        assert_eq!(left_beside(3, None, false), None);
    }

    #[test]
    fn lease_is_the_workers_own_only_if_it_and_the_database_agree() {
        assert_eq!(left_beside(2, Some(9), true), Some([None, Some(9)]));
        assert_eq!(left_beside(2, Some(9), false), Some([Some(9), Some(30)]));
        assert_eq!(left_beside(3, Some(9), true), Some([Some(9), Some(30)]));
    }

    #[test]
    fn large_queue_is_asked_again_after_a_pause() {
        let (mut lookahead, now) = (Lookahead::default(), Instant::now());

        assert!(lookahead.after_read(None, &LEASES, now).is_none());

        assert_eq!([now, now + PAUSE].map(|at| lookahead.is_useful(at)), [false, true]);
    }
}
