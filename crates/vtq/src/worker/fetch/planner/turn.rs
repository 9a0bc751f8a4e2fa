//! Decides which worker answers a queue's notifications and due times. That worker has the *turn*.
//!
//! The turn is no lock, and needs no election: the last claim counts, and two holders only cost an empty read. The holder
//! repeats its claim soon after each notification. If the others do not hear that, or hear an offer, they all prepare to
//! claim. The least loaded worker does so first, which stops the rest.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::status::Status;
use super::timers::set_by;
use crate::worker::shared::hint::Hint;

/// The holder repeats its claim this long after a notification, so that one claim covers several.
const CONFIRM_AFTER: Duration = Duration::from_millis(450);
/// The others wait this long for that claim.
const TAKE_OVER_AFTER: Duration = Duration::from_millis(700);
/// The unit of the waits before a claim. It is about twice the time that a claim takes to reach the others.
const STAGGER: Duration = Duration::from_millis(4);
/// The holder offers the turn when it has this many more jobs than before. It takes one more if its jobs are short.
const MIN_QUOTA: usize = 2;
/// Failures cause no more offers per second than this.
const MAX_OFFERS: usize = 10;
/// A worker that had no handler for a message waits at least this much longer than the others. That exceeds their staggers.
const HEAD_START: Duration = Duration::from_millis(50);
/// It does so for longer than the message can be deferred.
const YIELD_FOR: Duration = Duration::from_secs(70);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Holder {
    #[default]
    Nobody,
    This,
    Another {
        claimed_at: Instant,
    },
}

#[derive(Debug, Default)]
pub(super) struct Turn {
    holder: Holder,
    /// When this worker makes or repeats its claim.
    pub(super) claim_at: Option<Instant>,
    /// The notifications since the last hint. A claim that counts fewer has crossed one of them.
    notified_ct: u32,
    /// Whether this worker's claim has yet to come back. It then overrides the claims that arrive first.
    awaits_echo: bool,
    /// The worker's lowest load during its turn.
    base_load: usize,
    /// Since when the holder has had a job of this queue without finishing one.
    running_since: Option<Instant>,
    has_finished_job: bool,
    failed_at: Option<Instant>,
    unhandled_at: Option<Instant>,
    /// The times of all workers' offers in the last second.
    offers: VecDeque<Instant>,
}

impl Turn {
    pub(super) fn is_held(&self) -> bool {
        self.holder == Holder::This
    }

    /// Returns whether messages may be waiting for a worker to claim the turn.
    pub(super) fn is_vacant(&self) -> bool {
        self.holder == Holder::Nobody && self.claim_at.is_some()
    }

    /// Returns whether another worker has the turn, and has not been heard from recently.
    pub(super) fn is_holder_silent(&self, now: Instant) -> bool {
        matches!(self.holder, Holder::Another { claimed_at } if now > claimed_at + TAKE_OVER_AFTER)
    }

    pub(super) fn update(&mut self, status: Status, now: Instant) {
        self.base_load = self.base_load.min(status.load);
        self.offers.retain(|at| now < *at + Duration::from_secs(1));
    }

    /// How many jobs the holder takes. The quota grows with the rate of offers, which keeps that rate low.
    pub(super) fn quota(&self) -> usize {
        (MIN_QUOTA + usize::from(self.has_finished_job)).max(self.offers.len())
    }

    pub(super) fn has_used_quota(&self, load: usize) -> bool {
        load >= self.base_load + self.quota()
    }

    pub(super) fn has_long_job(&self, load: usize, now: Instant) -> bool {
        load > self.base_load && self.running_since.is_some_and(|since| now >= since + CONFIRM_AFTER * 3 / 4)
    }

    pub(super) fn note_start(&mut self, now: Instant) {
        self.running_since.get_or_insert(now);
    }

    pub(super) fn note_outcome(&mut self) {
        self.has_finished_job |= self.running_since.take().is_some();
    }

    /// Returns whether to offer the turn. The cause may lie in this worker, so it must not get all retries.
    pub(super) fn note_failure(&mut self, now: Instant) -> bool {
        self.failed_at = Some(now);
        self.is_held() && self.offers.len() < MAX_OFFERS
    }

    pub(super) fn note_unhandled(&mut self, now: Instant) {
        self.unhandled_at = Some(now);
    }

    /// How long this worker lets others go first, because it recently had no handler. The latest such worker goes last.
    pub(super) fn head_start(&self, now: Instant) -> Duration {
        let age = self.unhandled_at.map(|at| now - at).filter(|age| *age < YIELD_FOR);
        age.map_or(Duration::ZERO, |age| HEAD_START.mul_f64(1.0 + 2.0 / (1.0 + age.as_secs_f64())))
    }

    pub(super) fn count_notification(&mut self) {
        self.notified_ct = self.notified_ct.saturating_add(1);
    }

    /// Records that some worker must read the queue now.
    pub(super) fn expect_read(&mut self, status: Status, now: Instant) {
        let wait = match self.holder {
            Holder::This => CONFIRM_AFTER,
            Holder::Another { .. } => TAKE_OVER_AFTER + self.stagger(status, MIN_QUOTA, now),
            Holder::Nobody => self.stagger(status, MIN_QUOTA, now),
        };
        set_by(&mut self.claim_at, now + wait);
    }

    /// Takes or keeps the turn. The others expect the next claim soon after `due_at`.
    pub(super) fn claim(&mut self, due_at: Option<Instant>, load: usize, now: Instant) -> Hint {
        if !self.is_held() {
            self.holder = Holder::This;
            self.base_load = load;
            self.has_finished_job = false;
            self.running_since = None;
        }
        self.awaits_echo = true;
        self.claim_at = due_at.map(|at| at + CONFIRM_AFTER);
        let due_in_ms = due_at.and_then(|at| (at - now).as_millis().try_into().ok());
        Hint::Claim { notified_ct: self.notified_ct, due_in_ms }
    }

    pub(super) fn hear_echo(&mut self) {
        self.notified_ct = 0;
        self.awaits_echo = false;
    }

    /// Handles another worker's claim, and returns whether it counts.
    pub(super) fn hear_claim(&mut self, notified_ct: u32, status: Status, now: Instant) -> bool {
        let has_crossed = std::mem::take(&mut self.notified_ct) > notified_ct;
        if self.is_held() && self.awaits_echo {
            return false;
        }
        self.holder = Holder::Another { claimed_at: now };
        self.claim_at = None;
        if has_crossed {
            self.expect_read(status, now);
        }
        true
    }

    /// Handles any worker's offer. Returns how many of the ready messages this worker should read immediately.
    pub(super) fn hear_offer(&mut self, ready_ct: usize, load: usize, status: Status, now: Instant) -> usize {
        self.holder = Holder::Nobody;
        self.notified_ct = 0;
        self.offers.push_back(now);
        let for_shares = if ready_ct > 0 { 3 * STAGGER } else { Duration::ZERO };
        self.claim_at = Some(now + for_shares + self.stagger(status, load, now));
        if status.rank as usize >= ready_ct {
            return 0;
        }
        // Repeated offers show that some workers do not take their shares.
        ready_ct.saturating_mul(self.offers.len().div_ceil(2)).div_ceil(status.workers.max(1) as usize)
    }

    /// The wait before a claim. Among equals the same worker always wins, so few sessions keep the queue's plans.
    fn stagger(&self, status: Status, high_load: usize, now: Instant) -> Duration {
        let for_rank = (f64::from(status.rank) + 1.0).log2();
        let for_load = 4.0 * (status.load as f64 / high_load.max(1) as f64).min(1.5);
        let for_failure = self.failed_at.map_or(0.0, |at| 12.0 / (1.0 + (now - at).as_secs_f64()));
        STAGGER.mul_f64(for_rank + for_load + for_failure) + self.head_start(now)
    }
}
