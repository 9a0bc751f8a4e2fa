//! Generates histories. Each seed enables a random subset of the features and uses very few keys, so that a fault that
//! needs many particular steps is likely to occur.

mod by_id;
mod family;
mod many_keys;
mod steps;
mod tries;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::history::History;
use super::jobs::SIGNALS;
use super::step::{
    BatchCall, Call, Filter, Isolation, Item, Outcome, Reader, Redrive, RedriveFunction, Request, SESSIONS,
    Selection, Send, Session, Step, operation_id,
};
use super::world::{BatchEvent, Lane, Message, NAMES, Options, Queue, Span, Stage, World};

/// The first seed that also publishes and resends. The histories of lower seeds do not depend on these steps.
pub(super) const FIRST_COPYING_SEED: u64 = 1 << 40;

/// The first seed that also purges, drops and renames queues, runs paced redrives and interrupts. It has all earlier steps too.
pub(super) const FIRST_ADMIN_SEED: u64 = 1 << 41;

/// The first seed whose jobs have steps. It has all earlier steps too.
pub(super) const FIRST_STEP_SEED: u64 = 1 << 42;

/// From this seed, which only long runs reach, seven of eight histories omit what takes most of the time: they neither drop nor rename
/// queues, and check the stored state after every tenth commit. The rules still check each call.
const FIRST_QUICK_SEED: u64 = FIRST_STEP_SEED + 10_000;

/// The seeds from this one also have steps with attempts.
pub(super) const FIRST_TRY_SEED: u64 = 1 << 43;

/// Added to any other seed, this also generates the calls of `by_id`.
pub(super) const BY_ID_SEED: u64 = 1 << 44;

/// Added to a seed, this also purges archived messages.
pub(super) const ERASING_SEED: u64 = 1 << 55;

/// Added to a seed without steps, this begins the history with more lanes than an admission takes.
pub(super) const MANY_KEYS_SEED: u64 = 1 << 45;

/// Added to a seed without steps, this gives each unique key one of two kinds. In odd seeds, it has one kind or none.
pub(super) const KINDS_SEED: u64 = 1 << 50;

/// Added to any other seed, this gives the history groups and low-water marks. Two of three have [`Marks::AheadOfClock`].
pub(super) const FLOORS_SEED: u64 = 1 << 46;

/// Added to any other seed, this gives the queues a range of priorities, over which the messages are spread.
pub(super) const RANGE_SEED: u64 = 1 << 47;

/// Above this many messages, a history sends no more.
const MAX_MESSAGES: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    UniqueKeys,
    UntilStarted,
    Replace,
    RejectDuplicates,
    UniqueFor,
    Groups,
    ExclusiveKeys,
    SecondKey,
    MixedKeys,
    Batches,
    Delays,
    Deadlines,
    Workers,
    Pgmq,
    SecondQueue,
    Transactions,
    Snapshots,
}

/// Each feature, and the probability that a seed has it.
const FEATURES: [(Feature, f64); 17] = [
    (Feature::UniqueKeys, 0.6),
    (Feature::UntilStarted, 0.7),
    (Feature::Replace, 0.6),
    (Feature::RejectDuplicates, 0.15),
    (Feature::UniqueFor, 0.25),
    (Feature::Groups, 0.6),
    (Feature::ExclusiveKeys, 0.35),
    (Feature::SecondKey, 0.3),
    (Feature::MixedKeys, 0.5),
    (Feature::Batches, 0.5),
    (Feature::Delays, 0.5),
    (Feature::Deadlines, 0.25),
    (Feature::Workers, 0.3),
    (Feature::Pgmq, 0.25),
    (Feature::SecondQueue, 0.5),
    (Feature::Transactions, 0.5),
    (Feature::Snapshots, 0.5),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Send,
    Read,
    Ack,
    Fail,
    Defer,
    Release,
    DeadLetter,
    Extend,
    PassHour,
    Sweep,
    Maintain,
    SetLimit,
    SetPausing,
    RunNow,
    Cancel,
    CancelAll,
    MoveAll,
    Redrive,
    Purge,
    Undo,
    PgmqDelete,
    PgmqSetVt,
    PurgeQueue,
    DropQueue,
    RenameQueue,
    PacedRedrive,
    Interrupt,
    Load,
    Save,
    FailStep,
    Reopen,
    Start,
    Suspend,
    GiveUp,
    Signal,
    SignalByKey,
    Import,
    DeleteSteps,
}

/// Each kind of step, its weight, the probability that a seed has it, and the feature that it requires.
const KINDS: [(Kind, u32, f64, Option<Feature>); 22] = [
    (Kind::Send, 16, 1.0, None),
    (Kind::Read, 16, 1.0, None),
    (Kind::Ack, 12, 1.0, None),
    (Kind::Fail, 12, 0.7, None),
    (Kind::Defer, 6, 0.4, None),
    (Kind::Release, 6, 0.5, None),
    (Kind::DeadLetter, 16, 0.7, None),
    (Kind::Extend, 3, 1.0, Some(Feature::Workers)),
    (Kind::PassHour, 6, 0.7, None),
    (Kind::Sweep, 2, 0.5, None),
    (Kind::Maintain, 1, 0.2, None),
    (Kind::SetLimit, 4, 0.7, Some(Feature::ExclusiveKeys)),
    (Kind::SetPausing, 2, 0.3, Some(Feature::Groups)),
    (Kind::RunNow, 3, 0.5, Some(Feature::Delays)),
    (Kind::Cancel, 3, 0.4, None),
    (Kind::CancelAll, 3, 0.5, None),
    (Kind::MoveAll, 4, 0.8, Some(Feature::SecondQueue)),
    (Kind::Redrive, 10, 0.8, None),
    (Kind::Purge, 4, 0.5, None),
    (Kind::Undo, 8, 0.8, None),
    (Kind::PgmqDelete, 4, 0.8, Some(Feature::Pgmq)),
    (Kind::PgmqSetVt, 3, 0.5, Some(Feature::Pgmq)),
];

/// The further kinds of the seeds from `FIRST_ADMIN_SEED`, each with its weight and the probability that a seed has it.
const ADMIN_KINDS: [(Kind, u32, f64); 5] = [
    (Kind::PurgeQueue, 5, 0.6),
    (Kind::DropQueue, 4, 0.25),
    (Kind::RenameQueue, 7, 0.8),
    (Kind::PacedRedrive, 30, 0.6),
    (Kind::Interrupt, 24, 0.6),
];

/// Whether reads keep a low-water mark with floors, as they do under an old snapshot. `harness.sql` uses the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marks {
    None = 0,
    Current = 1,
    /// The arrival floor is 90 minutes ahead, as if the clock had been set back before each call.
    AheadOfClock = 2,
}

/// The choices of a seed that a replay of its steps needs.
#[derive(Debug, Clone)]
pub(super) struct Setup {
    pub(super) options: Options,
    /// Whether each call runs under the role with the fewest privileges that permit it.
    pub(super) uses_roles: bool,
    /// Whether the invariants include the inspection functions.
    pub(super) inspects: bool,
    pub(super) marks: Marks,
    /// Whether the queues have a range of priorities.
    pub(super) has_range: bool,
    /// Whether the queues have a `max_in_flight`. It is never reached.
    pub(super) is_limited: bool,
    /// Whether the history has batches. `Feature::Batches` is about sending several messages in one call.
    pub(super) has_members: bool,
    /// Whether single acks pass the message's ID as its result, and the invariants of `results.sql` apply.
    pub(super) has_results: bool,
    /// Whether PGMQ clients can use the queues. Such a queue can be purged, but not renamed.
    pub(super) has_pgmq: bool,
    /// Whether jobs have steps. Single acks then pass a result too.
    pub(super) has_steps: bool,
    /// Applies only with steps.
    pub(super) commits_per_check: usize,
}

pub(super) struct Generator {
    rng: StdRng,
    /// The enabled features, each with a factor for how often a step uses it.
    features: Vec<(Feature, f64)>,
    kinds: Vec<(Kind, u32)>,
    /// The last number that was given to a payload or an operation.
    last_number: i64,
    /// The steps that precede the random ones.
    beginning: std::vec::IntoIter<Step>,
    copies: bool,
    has_members: bool,
    has_results: bool,
    has_steps: bool,
    has_tries: bool,
    has_calls_by_id: bool,
    erases: bool,
    /// The kinds that unique keys can have. 0 stands for none.
    key_kinds: [u8; 2],
}

impl Generator {
    pub(super) fn new(seed: u64) -> (Self, Setup) {
        let mut rng = StdRng::seed_from_u64(seed);
        let (erases, seed) = (seed & ERASING_SEED != 0, seed & !ERASING_SEED);
        let (has_calls_by_id, seed) = (seed & BY_ID_SEED != 0, seed & !BY_ID_SEED);
        let (has_many_keys, seed) = (seed & MANY_KEYS_SEED != 0, seed & !MANY_KEYS_SEED);
        let (has_floors, seed) = (seed & FLOORS_SEED != 0, seed & !FLOORS_SEED);
        let (has_kinds, seed) = (seed & KINDS_SEED != 0, seed & !KINDS_SEED);
        let (has_range, seed) = (seed & RANGE_SEED != 0, seed & !RANGE_SEED);
        let administers = seed >= FIRST_ADMIN_SEED;
        let has_steps = seed >= FIRST_STEP_SEED;
        let is_quick = seed >= FIRST_QUICK_SEED && !seed.is_multiple_of(8);
        // Changing this recreates the queues, so neighboring seeds agree.
        let has_pgmq = !administers || seed % 24 < 16;
        let mut features = Vec::new();
        for (feature, probability) in FEATURES {
            let probability = match feature {
                Feature::Transactions | Feature::SecondQueue if has_steps => 0.75,
                Feature::Transactions if administers => 0.9,
                Feature::Groups if has_floors => 1.0,
                Feature::UniqueKeys if has_kinds => 1.0,
                Feature::Replace if has_kinds => 0.8,
                // Concurrent sends do not see each other if only one of them has a kind.
                Feature::Transactions if has_kinds && !seed.is_multiple_of(2) => 0.0,
                Feature::Pgmq if !has_pgmq => 0.0,
                _ => probability,
            };
            if rng.random_bool(probability) {
                features.push((feature, *[0.7, 1.0, 1.5].choose(&mut rng).unwrap()));
            }
        }
        let mut kinds = Vec::new();
        for (kind, weight, probability, feature) in KINDS {
            if rng.random_bool(if has_steps { f64::sqrt(probability) } else { probability })
                && feature.is_none_or(|feature| features.iter().any(|(f, _)| *f == feature))
            {
                kinds.push((kind, weight * rng.random_range(1..=3)));
            }
        }
        for (kind, weight, probability) in ADMIN_KINDS {
            let is_possible = kind != if has_pgmq { Kind::RenameQueue } else { Kind::PurgeQueue }
                && !(is_quick && matches!(kind, Kind::DropQueue | Kind::RenameQueue));
            if administers && is_possible && rng.random_bool(probability * if has_steps { 0.6 } else { 1.0 })
            {
                kinds.push((kind, weight));
            }
        }
        for (kind, weight, probability) in steps::STEP_KINDS {
            if has_steps && rng.random_bool(probability) {
                kinds.push((kind, weight * rng.random_range(1..=3)));
            }
        }
        if has_steps {
            // Fewer jobs each go through more steps.
            for (kind, weight) in &mut kinds {
                match kind {
                    Kind::Send | Kind::Ack | Kind::DeadLetter | Kind::Fail => *weight /= 2,
                    Kind::Read | Kind::MoveAll | Kind::Undo => *weight *= 2,
                    _ => {}
                }
            }
        }
        let options = Options {
            max_attempts: *[1, 2, 2, 3, 3, 4].choose(&mut rng).unwrap(),
            exclusive_limit: rng.random_range(1..=3),
            pauses_groups: rng.random(),
            archives: rng.random(),
        };
        let mut setup = Setup {
            options,
            uses_roles: rng.random(),
            inspects: rng.random_bool(0.06),
            marks: match (has_floors, seed % 3, seed % 5) {
                (true, 1.., _) => Marks::AheadOfClock,
                (true, _, _) | (_, _, 2) => Marks::Current,
                _ => Marks::None,
            },
            has_range,
            is_limited: seed % 10 == 3,
            has_members: if administers {
                rng.random_bool(if has_steps { 0.8 } else { 0.6 })
            } else {
                matches!(seed % 12, 2 | 6 | 7 | 11)
            },
            has_results: administers && rng.random_bool(0.3),
            has_pgmq,
            has_steps,
            commits_per_check: if is_quick { 10 } else { 1 },
        };
        let has_family = has_steps && seed.is_multiple_of(4);
        let has_late_child = seed >= FIRST_TRY_SEED && seed % 4 == 1;
        setup.has_members |= has_family || has_late_child;
        let mut generator = Self {
            rng,
            features,
            kinds,
            last_number: 0,
            beginning: Vec::new().into_iter(),
            copies: seed >= FIRST_COPYING_SEED,
            has_members: setup.has_members,
            has_results: setup.has_results,
            has_steps,
            has_tries: seed >= FIRST_TRY_SEED,
            has_calls_by_id,
            erases,
            key_kinds: if has_kinds { [1, if seed.is_multiple_of(2) { 2 } else { 0 }] } else { [0, 0] },
        };
        if has_family {
            let mut steps = generator.family();
            if has_calls_by_id {
                // These steps create the family, and the later ones would end it.
                steps.truncate(5);
            }
            generator.beginning = steps.into_iter();
        } else if has_late_child {
            generator.beginning = generator.late_child().into_iter();
        } else if has_many_keys {
            generator.beginning = generator.many_keys(if seed.is_multiple_of(2) { 3 } else { 1 }).into_iter();
        }
        (generator, setup)
    }

    /// Whether the seed has these features and kinds of step, and few others.
    pub(super) fn concentrates_on(&self, features: &[Feature], kinds: &[Kind]) -> bool {
        features.iter().all(|feature| self.has(*feature))
            && kinds.iter().all(|kind| self.kinds.iter().any(|(k, _)| k == kind))
            && self.features.len() + self.kinds.len()
                <= features.len() + kinds.len() + if self.has_steps { 32 } else { 10 }
    }

    /// Returns a step that is likely to have an effect in the current state.
    pub(super) fn step(&mut self, history: &History<'_>) -> Step {
        if let Some(step) = self.beginning.next() {
            return step;
        }
        loop {
            let session =
                if self.has(Feature::Transactions) { self.rng.random_range(0..SESSIONS.len()) } else { 0 };
            if !history.is_blocked(session)
                && let Some(step) = self.step_of(session, history)
            {
                return step;
            }
        }
    }

    fn step_of(&mut self, session: Session, history: &History<'_>) -> Option<Step> {
        if history.has_next_batch(session) && self.rng.random_bool(0.5) {
            return Some(Step::NextBatch(session));
        }
        if history.transactions.is_open(session) {
            if self.rng.random_bool(0.3) {
                return Some(if self.rng.random_bool(0.85) {
                    Step::Commit(session)
                } else {
                    Step::Rollback(session)
                });
            }
        } else if self.uses(Feature::Transactions, 0.1) {
            let levels = [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable];
            let level = if self.has(Feature::Snapshots) { self.pick(&levels) } else { levels[0] };
            return Some(Step::Begin(session, level));
        }
        if self.has_results
            && history.transactions.active_ct() == 0
            && self.rng.random_bool(if self.has_steps { 0.02 } else { 0.15 })
        {
            return Some(Step::Await);
        }
        if self.erases
            && self.rng.random_bool(0.15)
            && let Some(message) = history.transactions.view(session).archived.values().choose(&mut self.rng)
        {
            return Some(Step::Call(session, message.id.0, Call::PurgeArchived { n: message.payload.n }));
        }
        if self.copies && self.rng.random_bool(if self.has_steps { 0.01 } else { 0.1 }) {
            return self.copy(session, &history.transactions.view(session));
        }
        let kind = self.kinds.choose_weighted(&mut self.rng, |(_, weight)| *weight).unwrap().0;
        if matches!(kind, Kind::PassHour) {
            return Some(Step::PassHour);
        }
        let share = if matches!(kind, Kind::Send) { 0.25 } else { 0.4 };
        let queue = if self.uses(Feature::SecondQueue, share) { Queue::Other } else { Queue::Main };
        let (world, now) = (history.transactions.view(session), Span::at(history.now));
        if let Some(dropped) = Queue::ALL.into_iter().find(|queue| !world.entry(*queue).exists)
            && self.rng.random_bool(0.2)
        {
            return Some(Step::Call(session, dropped, Call::CreateQueue));
        }
        // Beside a lock on a whole queue, the calls that must succeed are the most interesting.
        let share = if history.transactions.is_queue_locked() { 0.15 } else { 0.04 };
        if self.has_members && self.rng.random_bool(if self.has_steps { share / 3.0 } else { share }) {
            return Some(Step::Call(session, queue, self.batch_call(&world)));
        }
        if self.has_calls_by_id && self.rng.random_bool(0.2) {
            // A family is found without locks, so the rules know it only if the call runs alone.
            let is_alone = history.transactions.open_ct() + history.transactions.active_ct() == 0;
            let call = if self.has_steps && is_alone && self.rng.random() {
                self.family_retry(queue, &world)
            } else {
                self.call_by_id(queue, &world)
            };
            return Some(Step::Call(session, queue, call?));
        }
        // The engine's requests take no locks, so the rules know their effect only if they run alone.
        if self.has_tries
            && history.transactions.open_ct() + history.transactions.active_ct() == 0
            && self.rng.random_bool(0.3)
        {
            return Some(Step::Call(session, queue, self.next_try(queue, &world)?));
        }
        let mut call = self.call(kind, queue, &world, now).filter(|_| world.entry(queue).exists)?;
        if let Call::Handle { is_engine, ns, .. } = &mut call
            && history.transactions.is_open(session)
        {
            *is_engine = false;
            ns.truncate(1);
        }
        if let Call::Handle { request: Request::Fail { .. }, is_engine, .. } = &call
            && (!is_engine || history.transactions.active_ct() > 0)
        {
            return None;
        }
        if matches!(call, Call::Import { .. }) && history.transactions.open_ct() > 0 {
            return None;
        }
        if matches!(call, Call::RenameQueue(name) if !history.may_take(queue, name)) {
            return None;
        }
        if let Call::Send(send) = &mut call
            && self.has_members
            && self.rng.random_bool(if self.has_steps { 0.25 } else { 0.75 })
        {
            send.batch = self.some_batch(&world);
        }
        // Beside an open transaction, even a call without an effect may wait or take locks.
        let is_wanted = history.transactions.open_ct() > 0 || may_have_effect(&call, queue, &world, now);
        (is_wanted || self.rng.random_bool(0.15)).then_some(Step::Call(session, queue, call))
    }

    fn call(&mut self, kind: Kind, queue: Queue, world: &World, now: Span) -> Option<Call> {
        let queued = self.some_message(world.queued(queue), world);
        let dead = self.some_message(world.dead(queue), world);
        let (qty, delay, operation) = (self.pick(&[1, 1, 2, 100]), self.delay().unwrap_or(0), self.number());
        Some(match kind {
            Kind::Send if world.queued(queue).count() >= MAX_MESSAGES => return None,
            Kind::Send => Call::Send(self.send()),
            Kind::Read => queued.map(|_| Call::Read { reader: self.reader(), qty })?,
            Kind::Ack if self.rng.random_bool(0.3) => self.settle(Outcome::AckOne, queue, world)?,
            Kind::Ack => self.settle(Outcome::Ack, queue, world)?,
            Kind::Fail => self.settle(Outcome::Fail(delay), queue, world)?,
            Kind::Defer => self.settle(Outcome::Defer(delay), queue, world)?,
            Kind::Release => self.settle(Outcome::Release, queue, world)?,
            Kind::DeadLetter => self.settle(Outcome::DeadLetter, queue, world)?,
            Kind::Extend => self.settle(Outcome::Extend, queue, world)?,
            Kind::Interrupt => {
                let outcomes = [
                    Outcome::Interrupt,
                    Outcome::Interrupt,
                    Outcome::ExtendInterrupted,
                    Outcome::ReleaseInterrupted,
                ];
                let outcome = self.pick(&outcomes);
                self.settle(outcome, queue, world)?
            }
            Kind::PassHour => return None,
            Kind::Load
            | Kind::Save
            | Kind::FailStep
            | Kind::Reopen
            | Kind::Start
            | Kind::Suspend
            | Kind::GiveUp => self.request(kind, queue, world)?,
            Kind::Signal => self.signal(queue, world)?,
            Kind::SignalByKey => {
                let key = queued.and_then(|m| m.key).or(dead.and_then(|m| m.key))?;
                Call::SignalByKey { key, name: self.name(SIGNALS), value: operation }
            }
            Kind::Import if world.messages.len() >= MAX_MESSAGES + 2 => return None,
            Kind::Import => {
                let to_other_queue = self.uses(Feature::SecondQueue, 0.3);
                Call::Import { n: dead?.payload.n, new_n: operation, to_other_queue }
            }
            Kind::DeleteSteps if self.rng.random() => Call::DropSteps,
            Kind::DeleteSteps => Call::ExpireSteps,
            Kind::Sweep => Call::Sweep,
            Kind::Maintain => Call::Maintain,
            Kind::SetLimit => Call::SetLimit(self.rng.random_range(1..=3)),
            Kind::SetPausing => Call::SetPausing(!world.options(queue).pauses_groups),
            Kind::RunNow => {
                let message =
                    world.queued(queue).filter(|m| m.due.is_after(now)).choose(&mut self.rng).or(queued)?;
                let selections =
                    [Selection::One(message.payload.n), Selection::Matching(self.filter(message))];
                Call::RunNow(self.pick(&selections))
            }
            Kind::Cancel => Call::Cancel { n: queued?.payload.n },
            Kind::CancelAll => Call::CancelAll { filter: self.filter(queued?), qty, operation },
            Kind::MoveAll => Call::MoveAll { filter: self.filter(queued?), qty, operation },
            Kind::Redrive => Call::Redrive(self.redrive(dead?, world, qty, operation)),
            Kind::Purge if self.rng.random_bool(0.3) => Call::Purge { n: dead?.payload.n },
            Kind::Purge => Call::PurgeAll { filter: self.filter(dead?), qty, operation },
            Kind::Undo => {
                let recent = world.saved.keys().rev().filter(|(_, id)| id.0 == queue).take(6);
                let operation = (recent.choose(&mut self.rng)?.0 - operation_id(0)).div_euclid(2);
                Call::Undo { operation, qty: self.pick(&[1, 100, 100]) }
            }
            Kind::PgmqDelete => Call::PgmqDelete { n: queued?.payload.n, archives: self.rng.random() },
            Kind::PgmqSetVt => Call::PgmqSetVt { n: queued?.payload.n, delay: self.pick(&[0, 1]) },
            Kind::PurgeQueue => queued.map(|_| Call::PurgeQueue)?,
            Kind::DropQueue => queued.or(dead).map(|_| Call::DropQueue)?,
            Kind::RenameQueue => {
                let name = self.pick(&NAMES);
                (!world.names().contains(&name)).then_some(Call::RenameQueue(name))?
            }
            Kind::PacedRedrive => match world.paced[queue as usize] {
                Some(paced) if self.rng.random_bool(if paced.is_running { 0.9 } else { 0.1 }) => {
                    Call::RedriveStep
                }
                _ => {
                    let function = RedriveFunction::With { operation, patches: self.rng.random_bool(0.3) };
                    let filter =
                        if self.rng.random() { self.filter(dead?) } else { dead.map(|_| Filter::All)? };
                    let to_other_queue = self.uses(Feature::SecondQueue, 0.3);
                    let redrive =
                        Redrive { function, filter, qty, delay: None, to_other_queue, restart: None };
                    Call::StartRedrive { redrive, is_slow: self.rng.random() }
                }
            },
        })
    }

    /// Returns a publish or a resend.
    fn copy(&mut self, session: Session, world: &World) -> Option<Step> {
        if world.messages.values().filter(|m| !m.is_dead).count() >= MAX_MESSAGES {
            return None;
        }
        // The copies of each step get a separate range of payload numbers.
        let offset = self.number() * 1_000_000;
        if let Some(original) =
            world.archived.values().choose(&mut self.rng).filter(|_| self.rng.random_bool(0.6))
        {
            let n = original.payload.n;
            return Some(Step::Call(session, original.id.0, Call::Resend { n, offset: offset - n }));
        }
        let Send { mut items, delay, expires_in, .. } = self.send();
        for item in &mut items {
            (item.key, item.lane) = (None, item.lane.filter(|lane| matches!(lane, Lane::Group(_))));
        }
        let choices: [&'static [Queue]; 5] = [&[], &[Queue::Main], &[Queue::Other], &Queue::ALL, &Queue::ALL];
        let send = Send { items, delay, expires_in, ..Send::default() };
        Some(Step::Call(session, Queue::Main, Call::Publish { send, receivers: self.pick(&choices), offset }))
    }

    fn batch_call(&mut self, world: &World) -> Call {
        let number = self.number();
        match (self.some_batch(world), self.rng.random_range(0..10)) {
            (Some(batch), 0..4) => Call::Batch(batch, BatchCall::Seal),
            (Some(batch), 4) => Call::Batch(batch, BatchCall::Cancel { operation: number }),
            (_, 5 | 6) => Call::Batch(number, BatchCall::Finish),
            (_, 7) => {
                let items = (0..self.rng.random_range(0..3)).map(|_| Item {
                    n: self.number(),
                    key: None,
                    lane: None,
                });
                Call::Batch(number, BatchCall::FanOut(items.collect()))
            }
            _ => Call::Batch(number, BatchCall::Create),
        }
    }

    /// Picks a batch, usually one that is open or has queued members.
    fn some_batch(&mut self, world: &World) -> Option<i64> {
        let is_any = self.rng.random_bool(0.1);
        let is_active =
            |batch: &i64| !world.has(*batch, BatchEvent::Sealed) || world.batch_counts(*batch)[1] > 0;
        world.batch_ids().filter(|batch| is_any || is_active(batch)).choose(&mut self.rng)
    }

    fn send(&mut self) -> Send {
        let item_ct = if self.uses(Feature::Batches, 0.4) { self.rng.random_range(2..=3) } else { 1 };
        let items: Vec<Item> = (0..item_ct).map(|_| self.item()).collect();
        let mut send = Send { reports: self.rng.random(), delay: self.delay(), ..Send::default() };
        if self.uses(Feature::Deadlines, 0.5) {
            let deadline = if self.rng.random() { &mut send.expires_in } else { &mut send.retries_for };
            *deadline = Some(self.rng.random_range(0..2));
        }
        if items.iter().any(|item| item.key.is_some()) {
            if self.uses(Feature::Replace, 0.6) {
                (send.on_conflict, send.reports) = (Some("replace"), true);
                send.has_max_wait = send.delay.is_some() && self.rng.random();
            } else if self.uses(Feature::RejectDuplicates, 0.4) {
                send.on_conflict = Some("error");
            }
            let default = self.pick(&[None, Some("done")]);
            send.unique_until = if self.uses(Feature::UntilStarted, 0.7) { Some("started") } else { default };
            send.has_unique_for = self.uses(Feature::UniqueFor, 0.3);
        }
        Send { items, ..send }
    }

    fn item(&mut self) -> Item {
        // A lane needs several messages to show its order, so not all of them may have the one unique key.
        let has_lanes = self.has(Feature::Groups) || self.has(Feature::ExclusiveKeys);
        let key = self.uses(Feature::UniqueKeys, if has_lanes { 0.55 } else { 0.9 }).then(|| self.key());
        let mut lanes = Vec::new();
        lanes.extend(self.has(Feature::Groups).then(|| Lane::Group(self.key())));
        lanes.extend(self.has(Feature::ExclusiveKeys).then(|| Lane::Exclusive(self.key())));
        let lane = lanes.choose(&mut self.rng).copied().filter(|_| !self.uses(Feature::MixedKeys, 0.25));
        let n = self.number();
        Item { n, key: key.map(|key| key | self.key_kinds[usize::from(n % 3 == 0)] << 1), lane }
    }

    fn reader(&mut self) -> Reader {
        if self.uses(Feature::Workers, 0.7) {
            self.pick(&[Reader::Worker, Reader::QuickClaim, Reader::Prefetcher])
        } else if self.uses(Feature::Pgmq, 0.3) {
            self.pick(&[Reader::PgmqRead, Reader::PgmqPop])
        } else {
            Reader::Client
        }
    }

    fn settle(&mut self, outcome: Outcome, queue: Queue, world: &World) -> Option<Call> {
        let is_single = matches!(
            outcome,
            Outcome::AckOne
                | Outcome::DeadLetter
                | Outcome::Extend
                | Outcome::Interrupt
                | Outcome::ExtendInterrupted
        );
        let qty = if is_single { 1 } else { self.pick(&[1, 1, 3]) };
        let leased =
            |m: &&Message| m.id.0 == queue && (m.lease.is_some() || m.is_dead && m.swept_lease.is_some());
        let ns: Vec<i64> =
            world.messages.values().filter(leased).map(|m| m.payload.n).sample(&mut self.rng, qty);
        let outcome = match (outcome, &ns[..]) {
            (Outcome::Release, [n, ..]) if n % 6 == 3 => Outcome::PostponeSuspects(1),
            (Outcome::Extend, [n]) if n % 4 == 0 => Outcome::RecordStop,
            (Outcome::Release, [n, ..]) if n % 2 == 0 => Outcome::ReleaseSuspects,
            (Outcome::Fail(delay), [n]) if n % 4 == 0 => Outcome::FailCulprit(delay),
            _ => outcome,
        };
        (!ns.is_empty()).then(|| Call::Settle { ns, outcome, is_stale: self.rng.random_bool(0.04) })
    }

    fn redrive(&mut self, dead: &Message, world: &World, qty: usize, operation: i64) -> Redrive {
        let with = RedriveFunction::With { operation, patches: self.rng.random_bool(0.4) };
        let to_other_queue = self.uses(Feature::SecondQueue, 0.3);
        let function = if to_other_queue {
            self.pick(&[RedriveFunction::To, with])
        } else {
            self.pick(&[RedriveFunction::One, RedriveFunction::All, RedriveFunction::Batch, with, with])
        };
        let is_one = function == RedriveFunction::One;
        let filter = if is_one { Filter::Payload(dead.payload.n) } else { self.filter(dead) };
        let delay = self.delay().filter(|_| is_one || function == with && !to_other_queue);
        let restart = if self.has_steps && function == with { self.restart(dead, world) } else { None };
        // The rules cannot follow a child that one call both retries and cancels. A SQL test covers that.
        let has_dead_child =
            world.dead(dead.id.0).any(|m| m.batch.is_some_and(|b| world.step_of_batch(b).is_some()));
        let filter =
            if restart.is_some() && has_dead_child { Filter::Payload(dead.payload.n) } else { filter };
        Redrive { function, filter, qty, delay, to_other_queue, restart }
    }

    /// A filter that matches the message.
    fn filter(&mut self, message: &Message) -> Filter {
        let mut filters = vec![Filter::All, Filter::Payload(message.payload.n)];
        filters.extend(message.key.map(Filter::Key));
        if let Some(Lane::Group(key)) = message.lane {
            filters.push(Filter::Group(key));
        }
        self.pick(&filters)
    }

    fn delay(&mut self) -> Option<i64> {
        self.uses(Feature::Delays, 0.35).then(|| self.pick(&[1, 1, 2]))
    }

    fn key(&mut self) -> u8 {
        u8::from(self.uses(Feature::SecondKey, 0.4))
    }

    fn number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.iter().any(|(f, _)| *f == feature)
    }

    /// Decides whether this step uses a feature.
    fn uses(&mut self, feature: Feature, probability: f64) -> bool {
        let factor = self.features.iter().find(|(f, _)| *f == feature).map_or(0.0, |(_, factor)| *factor);
        self.rng.random_bool((probability * factor).min(1.0))
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.rng).unwrap()
    }
}

/// Recognizes the most common calls that change nothing.
fn may_have_effect(call: &Call, queue: Queue, world: &World, now: Span) -> bool {
    match call {
        Call::Send(send) => send.items.iter().any(|item| {
            let mut holders = world.copies(queue, item.key).filter(|copy| copy.observed.holds_key);
            holders.all(|m| !m.is_in_flight(now) && (send.on_conflict.is_some() || m.observed.read_ct > 0))
        }),
        Call::Read { .. } => world
            .queued(queue)
            .any(|m| !m.is_in_flight(now) && !m.due.is_after(now) && m.observed.stage != Stage::Waiting),
        Call::Redrive(redrive) => {
            let target = redrive.target(queue);
            world.dead(queue).any(|m| redrive.filter.matches(m) && !world.is_key_in_use(target, m.key, now))
        }
        Call::MoveAll { filter, .. } => {
            world.queued(queue).any(|m| filter.matches(m) && !m.is_in_flight(now))
        }
        Call::Undo { operation, .. } => world.saved.iter().any(|((id, _), saved)| {
            *id == operation_id(*operation)
                && saved.became.is_none_or(|(copy, ..)| world.messages.contains_key(&copy))
        }),
        _ => true,
    }
}
