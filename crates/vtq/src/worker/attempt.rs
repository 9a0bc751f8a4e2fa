//! The life of one attempt: its states, the events that change them, and the actions that follow. This module has no I/O,
//! lock or clock. Renewals, handler processes and the shutdown only report events.
//!
//! ```text
//! Prefetched ──▶ Sent ──▶ Running ──▶ Stopping ──▶ Stuck
//!     └───────────┴──────────┴───────────┴───────────┴──▶ Ended
//! ```
//!
//! The state describes the handler. The message can get its outcome, or lose its lease, while the handler still runs.

use std::time::{Duration, Instant};

use crate::queue::settle::LeaseState;

/// A future is dropped at the end of its grace period. This margin keeps such a handler from counting as stuck.
const DROP_MARGIN: Duration = Duration::from_secs(1);
/// How long a worker waits for a stuck handler before it allows the retry, or before it ends a single run.
pub(crate) const STUCK_WAIT: Duration = Duration::from_secs(300);

/// The reason why a handler is asked to stop early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CancelCause {
    /// The message was redelivered or cancelled, so this attempt can no longer complete it.
    LeaseLost,
    /// The attempt exceeded its timeout. It fails as timed out, unless the handler succeeds or defers its job without
    /// having seen this cause.
    TimedOut,
    /// The worker is stopping, and the drain timeout has expired. The message is released, unless the handler defers its
    /// job, or succeeds without having seen this cause.
    Shutdown,
    /// An operator has interrupted the attempt. The message is released when the handler has stopped, regardless of its result.
    Interrupted,
}

/// Where the handlers of a worker pool run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Location {
    /// In this process.
    #[default]
    Local,
    /// In another process that is not supervised: the worker's parent, or a `--pipe` process, which its handler kills.
    Parent,
    /// In processes that are replaced when a handler is stuck.
    Supervised,
}

/// What is known about an attempt when its message is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Rules {
    pub(crate) location: Location,
    pub(crate) timeout: Option<Duration>,
    pub(crate) grace: Duration,
    /// Whether an outcome would pass a key on to another message.
    pub(crate) has_key: bool,
    /// Whether another attempt follows a failure.
    pub(crate) has_retry: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum State {
    /// Leased, and not passed to a handler. At the deadline, the message returns to its queue.
    Prefetched { deadline: Option<Instant> },
    /// Passed to another process, which has not reported the start.
    Sent,
    /// The deadline is the timeout.
    Running { deadline: Option<Instant> },
    /// Cancelled. The deadline is the end of the grace period.
    Stopping { deadline: Instant },
    /// Still running after the grace period. Only the end of its process stops it.
    Stuck { since: Instant },
    /// The handler has ended, or will never start.
    Ended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The message waits for something other than a slot, which may take long. The deadline replaces the previous one.
    Parked { deadline: Option<Instant> },
    /// The message returns to its queue, unless a handler has it.
    Release(&'static str),
    /// Like `Release`, for a suspect that must not be read again for this long.
    Postpone(Duration),
    /// A slot passes the message to its handler.
    Begin { may_have_expired: bool },
    /// Another process has started the handler.
    Started,
    /// The handler could not run for this long, which counts toward no deadline.
    Excused(Duration),
    /// The handler has itself used this much of the excused time.
    Charged(Duration),
    /// The handler has acknowledged the message through its context.
    Acknowledged,
    /// A renewal has returned. `with_start`: it has told the database that the attempt has started.
    Renewed { lease: LeaseState, with_start: bool, may_have_expired: bool },
    /// Time has passed, and the handler could react to a cancellation.
    Clock,
    /// Time has passed, and a local handler occupies its thread.
    Blocking,
    /// The drain timeout has expired, or a test cancels its handler.
    Cancel(CancelCause),
    /// The worker stops waiting for its handlers.
    Abandon,
    /// The worker has ended or was dropped, so nothing renews the lease or records an outcome.
    Orphaned,
    /// The handler has returned, was dropped, or has ended with its process.
    Returned,
}

/// The outcome to record for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Record {
    /// The handler's outcome.
    Returned,
    /// Only the fact that the handler has finished after its lease was lost.
    Late,
    TimedOut,
    /// A release, with its reason.
    Released(&'static str),
    /// A release with a delay.
    Postponed(Duration),
    /// A release of a handler that the shutdown has cut off.
    CutOff,
}

/// What the worker must do after an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Actions {
    pub(crate) run: bool,
    pub(crate) cancel: Option<CancelCause>,
    /// Drop the handler's future.
    pub(crate) drop: bool,
    pub(crate) report_stuck: bool,
    /// Stop renewing the lease, and count it as lost.
    pub(crate) lose: bool,
    pub(crate) record: Option<Record>,
}

/// The status of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Fate {
    Leased,
    /// The handler has recorded an outcome in a transaction, or a client has deleted the message.
    Settled,
    /// The worker records an outcome.
    Decided,
    Lost,
}

/// Other modules only see copies, so [`step`](Self::step) makes every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    pub(crate) rules: Rules,
    state: State,
    fate: Fate,
    was_parked: bool,
    /// Only the first cause is kept.
    pub(crate) cause: Option<CancelCause>,
    pub(crate) begun_at: Option<Instant>,
    pub(crate) started_at: Option<Instant>,
    pub(crate) is_start_recorded: bool,
    pub(crate) is_acknowledged: bool,
}

impl Attempt {
    pub(crate) fn new(rules: Rules, deadline: Option<Instant>) -> Self {
        let (cause, begun_at, started_at, is_start_recorded, is_acknowledged) = Default::default();
        let (state, fate) = (State::Prefetched { deadline }, Fate::Leased);
        Self {
            rules,
            state,
            fate,
            was_parked: false,
            cause,
            begun_at,
            started_at,
            is_start_recorded,
            is_acknowledged,
        }
    }

    /// The transition function.
    pub(crate) fn step(&mut self, event: Event, now: Instant) -> Actions {
        let mut actions = Actions::default();
        let is_local = self.rules.location == Location::Local;
        let is_due = self.deadline().is_some_and(|deadline| now >= deadline);
        match (self.state, event) {
            (_, Event::Acknowledged) => self.is_acknowledged = true,
            (_, Event::Renewed { lease, with_start, may_have_expired }) => {
                self.is_start_recorded |= with_start;
                self.renew(lease, may_have_expired, now, &mut actions);
            }
            (State::Ended, _) => {}

            (State::Prefetched { .. }, Event::Parked { deadline }) => {
                self.state = State::Prefetched { deadline };
                self.was_parked = true;
            }
            (State::Prefetched { .. }, Event::Postpone(delay)) => {
                self.state = State::Ended;
                self.decide(Record::Postponed(delay), &mut actions);
            }
            (State::Prefetched { .. }, Event::Release(why)) => self.release(why, &mut actions),
            (State::Prefetched { .. }, Event::Clock) if is_due => {
                self.release("no slot became free in time", &mut actions)
            }
            (State::Prefetched { .. }, Event::Begin { may_have_expired: true }) => {
                self.release("not started in time", &mut actions)
            }
            (State::Prefetched { .. }, Event::Begin { .. }) => {
                (self.state, self.begun_at, actions.run) = (State::Sent, Some(now), true);
                if is_local {
                    self.start(now);
                }
            }
            (State::Prefetched { .. }, Event::Orphaned) => self.state = State::Ended,
            (State::Prefetched { .. }, _)
            | (_, Event::Parked { .. } | Event::Release(_) | Event::Postpone(_) | Event::Begin { .. }) => {}

            (_, Event::Started) => self.start(now),
            (State::Running { deadline }, Event::Excused(time)) => {
                self.state = State::Running { deadline: deadline.and_then(|at| at.checked_add(time)) }
            }
            // A stopping worker cannot wait longer.
            (State::Stopping { deadline }, Event::Excused(time))
                if self.cause != Some(CancelCause::Shutdown) =>
            {
                self.state = State::Stopping { deadline: deadline + time }
            }
            (State::Running { deadline }, Event::Charged(time)) => {
                self.state =
                    State::Running { deadline: deadline.map(|at| at.checked_sub(time).unwrap_or(now)) }
            }
            (State::Stopping { deadline }, Event::Charged(time))
                if self.cause != Some(CancelCause::Shutdown) =>
            {
                self.state = State::Stopping { deadline: deadline.checked_sub(time).unwrap_or(now) }
            }
            (State::Running { .. }, Event::Clock) if is_due => {
                self.cancel(CancelCause::TimedOut, now, &mut actions)
            }
            (State::Stopping { .. } | State::Stuck { .. }, Event::Clock) if is_due && is_local => {
                actions.drop = true
            }
            (State::Stopping { .. }, Event::Clock) if is_due => self.set_stuck(now, &mut actions),
            (State::Stuck { .. }, Event::Clock) if is_due => self.decide_stuck(&mut actions),
            (_, Event::Blocking) if self.stuck_at().is_some_and(|at| now >= at + DROP_MARGIN) => {
                self.cancel(CancelCause::TimedOut, now, &mut actions);
                self.set_stuck(now, &mut actions);
            }
            (_, Event::Excused(_) | Event::Charged(_) | Event::Clock | Event::Blocking) => {}

            (_, Event::Cancel(cause)) => self.cancel(cause, now, &mut actions),
            (_, Event::Abandon) if self.is_awaited() => self.decide(Record::CutOff, &mut actions),
            (_, Event::Orphaned) if is_local => {
                self.cancel(CancelCause::LeaseLost, now, &mut actions);
                if let State::Stopping { deadline } = self.state {
                    self.state = State::Stopping { deadline: deadline.min(now) };
                }
            }
            (_, Event::Abandon | Event::Orphaned) => {}
            (state, Event::Returned) => {
                let was_killed = matches!(state, State::Stuck { .. }) && self.can_be_killed();
                actions.record = (self.fate == Fate::Lost && !was_killed).then_some(Record::Late);
                self.state = State::Ended;
                self.decide(Record::Returned, &mut actions);
            }
        }
        actions
    }

    fn start(&mut self, now: Instant) {
        self.started_at.get_or_insert(now);
        if self.state == State::Sent {
            self.state =
                State::Running { deadline: self.rules.timeout.and_then(|limit| now.checked_add(limit)) };
        }
    }

    fn renew(&mut self, lease: LeaseState, may_have_expired: bool, now: Instant, actions: &mut Actions) {
        let is_prefetched = self.is_prefetched();
        // Another process reports a start late. Without a report before the lease ends, a client has deleted the message.
        let has_handler = self.started_at.is_some() || !is_prefetched && !may_have_expired;
        match lease {
            _ if !self.needs_outcome() || self.is_acknowledged => {}
            LeaseState::Held => {}
            LeaseState::Interrupted if is_prefetched => self.release("interrupted", actions),
            LeaseState::Interrupted => self.cancel(CancelCause::Interrupted, now, actions),
            LeaseState::Cancelled if is_prefetched => self.release("cancelled", actions),
            LeaseState::Cancelled => self.cancel(CancelCause::LeaseLost, now, actions),
            LeaseState::Settled if has_handler => self.fate = Fate::Settled,
            LeaseState::Settled | LeaseState::Gone => {
                (self.fate, actions.lose) = (Fate::Lost, true);
                self.cancel(CancelCause::LeaseLost, now, actions);
                if is_prefetched {
                    self.state = State::Ended;
                }
            }
        }
    }

    /// Every cause of cancellation takes this path.
    fn cancel(&mut self, cause: CancelCause, now: Instant, actions: &mut Actions) {
        if matches!(self.state, State::Sent | State::Running { .. }) {
            (self.state, self.cause) = (State::Stopping { deadline: now + self.rules.grace }, Some(cause));
            actions.cancel = Some(cause);
        }
    }

    fn set_stuck(&mut self, now: Instant, actions: &mut Actions) {
        (self.state, actions.report_stuck) = (State::Stuck { since: now }, true);
        let runs_again = self.rules.has_retry
            || matches!(self.cause, Some(CancelCause::Interrupted | CancelCause::LeaseLost));
        match self.cause {
            // The process is about to be killed.
            Some(CancelCause::Shutdown) if self.can_be_killed() => {}
            Some(CancelCause::Shutdown) => self.decide_stuck(actions),
            _ if self.would_pass_key_on() => {}
            // The next attempt would run beside this one, whose process ends after its other jobs.
            _ if runs_again && self.can_be_killed() && self.fate == Fate::Leased => {}
            _ => self.decide_stuck(actions),
        }
    }

    fn would_pass_key_on(&self) -> bool {
        self.rules.has_key && self.has_key()
    }

    /// Records the outcome of a handler that still runs.
    fn decide_stuck(&mut self, actions: &mut Actions) {
        match self.cause {
            Some(CancelCause::Shutdown) => self.decide(Record::CutOff, actions),
            Some(CancelCause::Interrupted) => self.decide(Record::Released("interrupted"), actions),
            // Only the lease of a cancelled message still needs an outcome.
            Some(CancelCause::LeaseLost) => self.decide(Record::Released("cancelled"), actions),
            _ => self.decide(Record::TimedOut, actions),
        }
    }

    fn release(&mut self, why: &'static str, actions: &mut Actions) {
        self.state = State::Ended;
        self.decide(Record::Released(why), actions);
    }

    /// Only the first outcome is recorded.
    fn decide(&mut self, record: Record, actions: &mut Actions) {
        if self.needs_outcome() {
            (self.fate, actions.record) = (Fate::Decided, Some(record));
        }
    }

    /// Returns when [`Event::Clock`] next has an effect.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Prefetched { deadline } | State::Running { deadline } => deadline,
            State::Stopping { deadline } => Some(deadline),
            State::Stuck { since } if self.rules.location == Location::Local => Some(since),
            State::Stuck { since } if self.is_awaited() && !self.would_pass_key_on() => {
                Some(since + STUCK_WAIT)
            }
            State::Stuck { .. } | State::Sent | State::Ended => None,
        }
    }

    /// Returns when to check the deadline again. The start of a handler wakes no task, and only postpones that time.
    pub(crate) fn check_at(&self, now: Instant) -> Option<Instant> {
        match self.state {
            State::Sent => now.checked_add(self.rules.timeout?),
            _ => self.deadline(),
        }
    }

    /// Returns when the handler becomes stuck, unless it ends or is excused.
    pub(crate) fn stuck_at(&self) -> Option<Instant> {
        match self.state {
            State::Running { deadline } => deadline?.checked_add(self.rules.grace),
            State::Stopping { deadline } => Some(deadline),
            _ => None,
        }
    }

    pub(crate) fn stuck_since(&self) -> Option<Instant> {
        if let State::Stuck { since } = self.state { Some(since) } else { None }
    }

    pub(crate) fn is_prefetched(&self) -> bool {
        matches!(self.state, State::Prefetched { .. })
    }

    /// Returns whether the message is on its way from a read to an ordinary handler process.
    pub(crate) fn awaits_process(&self) -> bool {
        !self.was_parked && matches!(self.state, State::Prefetched { .. } | State::Sent)
    }

    /// Returns whether a handler has the message.
    pub(crate) fn has_handler(&self) -> bool {
        !self.is_prefetched() && self.state != State::Ended
    }

    pub(crate) fn needs_outcome(&self) -> bool {
        matches!(self.fate, Fate::Leased | Fate::Settled)
    }

    /// Returns whether another handler with the same key must wait. An outcome of the handler itself passes the key on.
    pub(crate) fn has_key(&self) -> bool {
        self.state != State::Ended && self.fate != Fate::Settled && !self.is_acknowledged
    }

    pub(crate) fn can_be_killed(&self) -> bool {
        self.rules.location == Location::Supervised
    }

    /// Returns whether a stopping worker waits for the handler.
    pub(crate) fn is_awaited(&self) -> bool {
        self.has_handler() && (self.stuck_since().is_none() || self.can_be_killed() && self.needs_outcome())
    }
}

#[cfg(test)]
mod tests;
