//! Decides what a worker reads, and when. It has no I/O, lock or clock: the fetcher reports what happens, and asks what is due.
//!
//! | A queue is | when | file |
//! |---|---|---|
//! | read | a sender notifies, a message becomes due, it has a backlog, or a check finds work | `queue.rs` |
//! | left to another worker | that worker has the turn | `turn.rs` |
//! | checked | after a read that may have left work, at each poll, and at the slow safety check | this one |
//! | polled | senders do not notify, or would do so too often | `flood.rs`, `pace.rs` |
//!
//! Senders notify only after a worker's *announcement*. A send that began earlier does not see it. So an announced queue is
//! still polled until a check finds that no other transaction is writing to it.

mod flood;
mod pace;
mod queue;
#[cfg(test)]
mod simulation;
mod status;
#[cfg(test)]
mod tests;
mod timers;
mod turn;

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

use self::flood::Flood;
use self::queue::QueuePlan;
pub(super) use self::queue::{Finding, Read, ReadReport, Remainder};
pub(super) use self::status::Status;
use self::timers::{IDLE_POLL, LINGER, SAFETY_CHECK};
use crate::worker::shared::hint::{Heard, Hint};
use crate::worker::shared::wake::News;

#[derive(Debug)]
pub(super) struct Planner {
    /// One for each index of the worker's queues. A removed queue has none.
    queues: Vec<Option<QueuePlan>>,
    is_listening: bool,
    /// The configured interval between the checks of an idle worker.
    slowest_poll: Option<Duration>,
    polled_at: Instant,
    safety_checked_at: Instant,
    /// When the worker last had a message or an outcome.
    active_at: Instant,
    is_asleep: bool,
    flood: Flood,
    /// The jitter factor of the next poll.
    jitter: f64,
    random: StdRng,
}

impl Planner {
    pub(super) fn new(slowest_poll: Option<Duration>, seed: u64, now: Instant) -> Self {
        Self {
            queues: Vec::new(),
            is_listening: false,
            slowest_poll,
            polled_at: now,
            safety_checked_at: now,
            active_at: now,
            is_asleep: false,
            flood: Flood::new(now),
            jitter: 1.0,
            random: StdRng::seed_from_u64(seed),
        }
    }

    pub(super) fn add(&mut self, queue: usize, now: Instant) {
        self.queues.resize_with(self.queues.len().max(queue + 1), || None);
        self.queues[queue] = Some(QueuePlan::new(now));
        self.wake(now);
    }

    pub(super) fn remove(&mut self, queue: usize, now: Instant) {
        self.queues[queue] = None;
        self.wake(now);
    }

    /// Begins a round, with what the listener has heard since the last one.
    pub(super) fn update(
        &mut self,
        is_listening: bool,
        status: impl Fn(usize) -> Status,
        heard: Vec<(usize, Heard)>,
        now: Instant,
    ) {
        self.is_listening = is_listening;
        for (queue, plan) in self.plans_mut() {
            plan.set_status(status(queue), now);
        }
        for (queue, heard) in heard {
            self.hear(queue, heard, now);
        }
        self.plans_mut().for_each(|(_, plan)| plan.tick(now));
        if self.next_poll().is_some_and(|at| at <= now) {
            self.polled_at = now;
            self.jitter = self.new_jitter();
            self.plans_mut().filter(|(_, plan)| plan.needs_polls()).for_each(|(_, plan)| plan.check_by(now));
        }
        if self.next_safety_check().is_some_and(|at| at <= now) {
            self.safety_checked_at = now;
            self.plans_mut().for_each(|(_, plan)| plan.renew(now));
        }
    }

    fn hear(&mut self, queue: usize, heard: Heard, now: Instant) {
        let Some(Some(plan)) = self.queues.get_mut(queue) else { return };
        plan.hear(heard, now);
        if let Heard::Notification = heard {
            self.flood.count_notification(queue);
        }
    }

    pub(super) fn note(&mut self, queue: usize, news: News, now: Instant) {
        self.plan(queue).note(news, now);
        self.wake(now);
    }

    /// Checks every queue, because notifications or the announcement may have been lost.
    pub(super) fn distrust(&mut self, now: Instant) {
        self.plans_mut().for_each(|(_, plan)| plan.distrust(now));
        self.wake(now);
    }

    /// Returns the queues whose senders should stop notifying. They are polled from now on.
    pub(super) fn take_withdrawals(&mut self, now: Instant) -> Vec<usize> {
        let workers = self.plans().map(|(_, plan)| plan.status.workers).fold(1, u32::max);
        let flooded = self.flood.take_flooded(workers, self.plans().count(), now);
        let is_listening = self.is_listening;
        let mut withdrawn = Vec::new();
        for (queue, plan) in self.plans_mut() {
            let was_announced = plan.is_announced();
            if flooded.contains(&queue) {
                plan.poll_until(now + flood::POLL_FOR, now);
            } else if was_announced && !is_listening {
                plan.poll_until(now, now);
            }
            if was_announced && !plan.is_announced() {
                withdrawn.push(queue);
            }
        }
        withdrawn
    }

    pub(super) fn due_announcements(&self, now: Instant) -> Vec<usize> {
        self.due(|plan| plan.next_announcement(now).filter(|_| self.is_listening), now)
    }

    /// How long an announcement must last. A safety check renews it well before then.
    pub(super) fn announcement_duration(&self) -> Duration {
        self.idle_interval() + 2 * SAFETY_CHECK
    }

    pub(super) fn after_announcement(&mut self, queue: usize, has_worked: bool, now: Instant) {
        match has_worked {
            true => self.plan(queue).after_announcement(now),
            false => self.plan(queue).poll_until(now + IDLE_POLL, now),
        }
    }

    pub(super) fn due_checks(&self, now: Instant) -> Vec<usize> {
        self.due(|plan| plan.next_check(now), now)
    }

    /// Returns whether the check of this queue must look for transactions that have not seen the announcement.
    pub(super) fn awaits_writers(&self, queue: usize) -> bool {
        self.queues[queue].as_ref().is_some_and(QueuePlan::awaits_writers)
    }

    pub(super) fn after_check(&mut self, queue: usize, finding: Finding, now: Instant) {
        if self.plan(queue).has_new_message(finding, now) {
            // Another worker was quicker. This one must keep doing its share of the polls.
            self.wake(now);
        }
        let idle_interval = self.idle_interval();
        self.plan(queue).after_check(finding, idle_interval, now);
    }

    /// Returns the hints to send now.
    pub(super) fn take_hints(&mut self, now: Instant) -> Vec<(usize, Hint)> {
        self.plans_mut().filter_map(|(queue, plan)| Some((queue, plan.take_hint(now)?))).collect()
    }

    /// Returns the hints of a worker that stops.
    pub(super) fn leave(&mut self, now: Instant) -> Vec<(usize, Hint)> {
        self.plans_mut().filter_map(|(queue, plan)| Some((queue, plan.give_up_turn(now)?))).collect()
    }

    /// Returns the due reads of a worker pool, whose queues are in priority order.
    pub(super) fn due_reads(&self, order: &[usize], now: Instant) -> Vec<Read> {
        let mut reads = Vec::new();
        for &queue in order.iter().rev() {
            let outranks_another = !reads.is_empty();
            reads
                .extend(self.queues[queue].as_ref().and_then(|plan| plan.read(queue, outranks_another, now)));
        }
        reads.reverse();
        reads
    }

    /// Returns whether a worker pool may read more than it can start. Without a backlog, another worker may be idle.
    pub(super) fn may_prefetch(&self, queues: &[usize]) -> bool {
        queues.iter().any(|&queue| self.queues[queue].as_ref().is_some_and(QueuePlan::is_in_series))
    }

    /// Returns whether a probe must precede the next read.
    pub(super) fn needs_probe(&self, queue: usize, may_be_locked: bool) -> bool {
        self.queues[queue].as_ref().is_some_and(|plan| plan.needs_probe(may_be_locked))
    }

    /// Returns whether this is a sender's notification that the worker has asked for.
    pub(super) fn shows_write(&self, queue: usize, heard: Heard) -> bool {
        matches!((heard, self.queues.get(queue)), (Heard::Notification, Some(Some(plan))) if plan.is_announced())
    }

    pub(super) fn after_read(&mut self, read: Read, report: ReadReport, now: Instant) {
        let jitter = self.new_jitter();
        self.plan(read.queue).after_read(read, report, jitter, now);
        if report.found > 0 {
            self.flood.count_messages(read.queue, report.found);
            self.wake(now);
        }
    }

    /// Returns when the next round is needed, unless something happens first.
    pub(super) fn next_round(&self, now: Instant) -> Option<Instant> {
        let idle_at = Some(self.active_at + LINGER).filter(|at| now < *at);
        let queues = self.plans().filter_map(|(_, plan)| plan.next_action(self.is_listening, now));
        queues.chain(self.next_poll()).chain(self.next_safety_check()).chain(idle_at).min()
    }

    /// Returns `true` once each time that the worker becomes idle.
    pub(super) fn falls_asleep(&mut self, now: Instant) -> bool {
        let is_idle = now >= self.active_at + LINGER && self.all_have_room();
        is_idle && !std::mem::replace(&mut self.is_asleep, true)
    }

    pub(super) fn all_have_room(&self) -> bool {
        self.plans().all(|(_, plan)| plan.status.has_room)
    }

    /// Returns whether a message may be due by this time.
    pub(super) fn has_message_by(&self, at: Instant) -> bool {
        self.plans().any(|(_, plan)| plan.has_message_by(at))
    }

    pub(super) fn idle_interval(&self) -> Duration {
        self.slowest_poll.unwrap_or(if self.is_listening { SAFETY_CHECK } else { IDLE_POLL })
    }

    fn next_safety_check(&self) -> Option<Instant> {
        self.is_listening.then(|| self.safety_checked_at + self.idle_interval())
    }

    fn next_poll(&self) -> Option<Instant> {
        let polled = || self.plans().filter(|(_, plan)| plan.needs_polls() && plan.status.has_room);
        let workers = polled().map(|(_, plan)| plan.status.workers).min()?;
        let is_busy = self.polled_at < self.active_at + LINGER;
        let mut interval = self.idle_interval();
        if is_busy || self.is_listening || !self.all_have_room() {
            let quick = pace::between_checks(polled().count(), workers, is_busy, self.jitter);
            interval = interval.min(quick).min(IDLE_POLL);
        }
        Some(self.polled_at + interval)
    }

    fn wake(&mut self, now: Instant) {
        self.active_at = now;
        self.is_asleep = false;
    }

    fn new_jitter(&mut self) -> f64 {
        self.random.random_range(0.75..1.25)
    }

    /// Returns the queues whose time has come, the longest overdue first.
    fn due(&self, time: impl Fn(&QueuePlan) -> Option<Instant>, now: Instant) -> Vec<usize> {
        let times = self.plans().filter_map(|(queue, plan)| Some((time(plan)?, queue)));
        let mut due: Vec<_> = times.filter(|(at, _)| *at <= now).collect();
        due.sort_unstable();
        due.into_iter().map(|(_, queue)| queue).collect()
    }

    fn plan(&mut self, queue: usize) -> &mut QueuePlan {
        self.queues[queue].as_mut().expect("the fetcher reports only on current queues")
    }

    fn plans(&self) -> impl Iterator<Item = (usize, &QueuePlan)> {
        self.queues.iter().enumerate().filter_map(|(queue, plan)| Some((queue, plan.as_ref()?)))
    }

    fn plans_mut(&mut self) -> impl Iterator<Item = (usize, &mut QueuePlan)> {
        self.queues.iter_mut().enumerate().filter_map(|(queue, plan)| Some((queue, plan.as_mut()?)))
    }
}
