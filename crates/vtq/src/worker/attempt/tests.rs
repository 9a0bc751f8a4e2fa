//! Runs every order of up to six events, and checks the rules after each event.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
const GRACE: Duration = Duration::from_secs(10);
const DEPTH: usize = 6;

fn renewed(lease: LeaseState, may_have_expired: bool) -> Event {
    Event::Renewed { lease, with_start: false, may_have_expired }
}

/// Each event, with the time that passes before it.
fn events(location: Location) -> Vec<(Duration, Event)> {
    let is_local = location == Location::Local;
    let immediate = [
        Event::Parked { deadline: None },
        Event::Release("test"),
        Event::Postpone(Duration::ZERO),
        Event::Begin { may_have_expired: false },
        Event::Begin { may_have_expired: true },
        Event::Excused(GRACE),
        renewed(LeaseState::Held, false),
        renewed(LeaseState::Interrupted, false),
        renewed(LeaseState::Cancelled, false),
        renewed(LeaseState::Settled, false),
        renewed(LeaseState::Settled, true),
        renewed(LeaseState::Gone, false),
        Event::Cancel(CancelCause::Shutdown),
        Event::Abandon,
        Event::Orphaned,
        Event::Returned,
        if is_local { Event::Acknowledged } else { Event::Started },
    ];
    let mut events: Vec<_> = immediate.map(|event| (Duration::ZERO, event)).into();
    events.extend([(GRACE, Event::Clock), (TIMEOUT, Event::Clock)]);
    events.extend(is_local.then_some((TIMEOUT + 2 * GRACE, Event::Blocking)));
    events.extend((location == Location::Supervised).then_some((STUCK_WAIT, Event::Clock)));
    events
}

/// An attempt, and what an observer has seen of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Observed {
    attempt: Attempt,
    now: Instant,
    has_begun: bool,
    has_started: bool,
    has_returned: bool,
    is_acknowledged: bool,
    is_settled: bool,
    is_orphaned: bool,
    is_lost: bool,
    is_stuck: bool,
    outcome: Option<Record>,
    /// The cause, and the end of the grace period.
    cancelled: Option<(CancelCause, Instant)>,
}

impl Observed {
    fn new(rules: Rules, now: Instant) -> Self {
        let (has_begun, has_started, has_returned, is_acknowledged, is_settled) = Default::default();
        let (is_orphaned, is_lost, is_stuck, outcome, cancelled) = Default::default();
        let attempt = Attempt::new(rules, Some(now + GRACE));
        Self {
            attempt,
            now,
            has_begun,
            has_started,
            has_returned,
            is_acknowledged,
            is_settled,
            is_orphaned,
            is_lost,
            is_stuck,
            outcome,
            cancelled,
        }
    }

    /// Applies an event, and returns the first rule that it has broken.
    fn step(&mut self, wait: Duration, event: Event) -> Result<(), &'static str> {
        let check = |holds: bool, rule: &'static str| if holds { Ok(()) } else { Err(rule) };
        let (before, Rules { location, has_key, has_retry, .. }) = (*self, self.attempt.rules);
        let is_open = before.outcome.is_none() && !before.is_lost;
        let is_active = before.has_begun && !before.has_returned;
        self.now += wait;
        let actions = self.attempt.step(event, self.now);

        self.has_begun |= actions.run;
        self.has_started |=
            actions.run && location == Location::Local || is_active && event == Event::Started;
        self.has_returned |= is_active && event == Event::Returned;
        self.is_acknowledged |= event == Event::Acknowledged;
        self.is_settled |= matches!(event, Event::Renewed { lease: LeaseState::Settled, .. });
        self.is_orphaned |= event == Event::Orphaned;
        self.is_lost |= actions.lose;
        self.is_stuck |= actions.report_stuck;
        self.outcome = self.outcome.or(actions.record.filter(|record| *record != Record::Late));
        self.cancelled = self.cancelled.or(actions.cancel.map(|cause| (cause, self.now + GRACE)));
        if let (Some((cause, deadline)), Event::Excused(time)) = (&mut self.cancelled, event)
            && *cause != CancelCause::Shutdown
        {
            *deadline += time;
        }

        check(
            !actions.run || is_open && !before.has_begun && !before.is_orphaned,
            "a handler runs once, under a lease",
        )?;
        match actions.record {
            Some(Record::Late) => check(before.is_lost && is_active, "only a lost lease is late")?,
            Some(_) => check(is_open, "an attempt gets at most one outcome")?,
            None => {}
        }
        check(!actions.lose || is_open, "a lease is lost once, and before its outcome")?;
        check(
            !self.has_returned || self.outcome.is_some() || self.is_lost,
            "a finished handler has an outcome",
        )?;
        check(
            actions.cancel.is_none() || is_active && before.cancelled.is_none(),
            "a handler is cancelled once",
        )?;
        check(!actions.lose || !is_active || self.cancelled.is_some(), "a lost lease cancels its handler")?;
        check(
            !actions.report_stuck || self.cancelled.is_some() && !before.is_stuck,
            "stuck is reported once",
        )?;
        check(
            !actions.drop || location == Location::Local && self.cancelled.is_some(),
            "only a local future is dropped",
        )?;
        check(
            self.outcome != Some(Record::TimedOut) || self.has_started,
            "only a started handler times out",
        )?;
        let is_decided_while_stuck = self.is_stuck
            && !self.has_returned
            && actions.record.is_some_and(|record| record != Record::CutOff)
            && !(self.is_settled || self.is_acknowledged);
        check(!(is_decided_while_stuck && has_key), "a stuck handler keeps its key")?;
        if let (Location::Supervised, Some(since)) = (location, self.attempt.stuck_since()) {
            let runs_again = has_retry || self.outcome != Some(Record::TimedOut);
            check(
                !(is_decided_while_stuck && runs_again) || self.now >= since + STUCK_WAIT,
                "a stuck handler does not run beside its retry",
            )?;
            let mut later = self.attempt;
            later.step(Event::Clock, self.now.max(since + STUCK_WAIT));
            check(has_key || !later.needs_outcome(), "only a key keeps a lease without limit")?;
            let is_last_timeout = !has_retry && self.attempt.cause == Some(CancelCause::TimedOut);
            check(
                has_key || !is_last_timeout || !self.attempt.needs_outcome(),
                "a last attempt fails immediately",
            )?;
        }

        if let Event::Renewed { lease, may_have_expired, .. } = event
            && is_open
            && is_active
            && !self.is_acknowledged
        {
            match lease {
                // The start of a handler in another process may not be reported yet.
                LeaseState::Interrupted | LeaseState::Cancelled => {
                    check(!actions.lose && self.cancelled.is_some(), "an interruption keeps the lease")?
                }
                LeaseState::Settled if self.has_started || !may_have_expired => check(
                    !actions.lose && actions.cancel.is_none(),
                    "a handler that has recorded its outcome continues",
                )?,
                LeaseState::Settled => check(actions.lose, "a deleted message that never starts is lost")?,
                LeaseState::Gone => check(actions.lose, "a lease that is gone is lost")?,
                LeaseState::Held => check(actions == Actions::default(), "a held lease changes nothing")?,
            }
        }
        // Whatever the cause was, the end of the grace period drops the handler or reports it. The report kills a process.
        if let Some((_, deadline)) = self.cancelled.filter(|_| !self.has_returned && !self.is_stuck) {
            let ending = { self.attempt }.step(Event::Clock, deadline.max(self.now));
            check(
                ending.drop || ending.report_stuck,
                "a cancelled handler is stopped after the grace period",
            )?;
            if location == Location::Local {
                let ending = { self.attempt }.step(Event::Blocking, deadline.max(self.now) + DROP_MARGIN);
                check(ending.report_stuck, "a cancelled handler that blocks is reported")?;
            }
        }
        if self.is_orphaned && location == Location::Local && self.has_begun && !self.has_returned {
            let has_deadline = { self.attempt }.step(Event::Clock, self.now).drop;
            check(has_deadline || event != Event::Orphaned, "no handler outlives its worker")?;
        }
        Ok(())
    }
}

/// Returns the number of orders. Orders that lead to the same situation share their continuations.
fn explore(rules: Rules) -> u64 {
    let events = events(rules.location);
    let mut level = vec![(Observed::new(rules, Instant::now()), Vec::new(), 1)];
    for _ in 0..DEPTH {
        let mut next = std::collections::HashMap::<Observed, (Vec<Event>, u64)>::new();
        for (observed, history, orders) in level {
            for &(wait, event) in &events {
                let (mut observed, history) = (observed, [&history[..], &[event]].concat());
                if let Err(rule) = observed.step(wait, event) {
                    panic!("{rule}: {rules:?} after {history:?}");
                }
                next.entry(observed).or_insert((history, 0)).1 += orders;
            }
        }
        level = next.into_iter().map(|(observed, (history, orders))| (observed, history, orders)).collect();
    }
    level.iter().map(|(_, _, orders)| orders).sum()
}

#[test]
fn every_order_of_six_events_keeps_the_rules() {
    for location in [Location::Local, Location::Parent, Location::Supervised] {
        for (has_key, has_retry) in [(false, false), (false, true), (true, true)] {
            let orders =
                explore(Rules { location, timeout: Some(TIMEOUT), grace: GRACE, has_key, has_retry });

            assert_eq!(orders, (events(location).len() as u64).pow(DEPTH as u32));
        }
    }
}

#[test]
fn timeout_counts_only_the_time_in_which_the_handler_could_run() {
    let rules =
        Rules { location: Location::Supervised, timeout: Some(TIMEOUT), grace: GRACE, ..Rules::default() };
    let (mut attempt, sent_at) = (Attempt::new(rules, None), Instant::now());
    attempt.step(Event::Begin { may_have_expired: false }, sent_at);
    let started_at = sent_at + 2 * TIMEOUT;
    assert_eq!(attempt.step(Event::Clock, started_at).cancel, None);

    attempt.step(Event::Started, started_at);
    attempt.step(Event::Excused(3 * GRACE), started_at + 3 * GRACE);
    attempt.step(Event::Charged(2 * GRACE), started_at + 3 * GRACE);

    assert_eq!(attempt.step(Event::Clock, started_at + TIMEOUT).cancel, None);
    assert_eq!(attempt.step(Event::Clock, started_at + TIMEOUT + GRACE).cancel, Some(CancelCause::TimedOut));
}
