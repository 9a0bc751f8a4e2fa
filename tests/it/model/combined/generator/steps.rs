//! Generates the calls for jobs with steps.

use std::iter::repeat_n;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::super::jobs::{ANY, CHECKPOINTS, CHILDREN, Name, SIGNALS, SLEEP, StepState};
use super::super::step::{Call, Item, Request, Restart};
use super::super::world::{Message, Queue, World};
use super::{Feature, Generator, Kind, MAX_MESSAGES};

/// The further kinds of the seeds from `FIRST_STEP_SEED`, each with its weight and the probability that a seed has it.
pub(super) const STEP_KINDS: [(Kind, u32, f64); 11] = [
    (Kind::Load, 12, 0.9),
    (Kind::Save, 10, 0.7),
    (Kind::FailStep, 8, 0.5),
    (Kind::Reopen, 8, 0.5),
    (Kind::Start, 14, 0.8),
    (Kind::Suspend, 24, 0.9),
    (Kind::GiveUp, 12, 0.7),
    (Kind::Signal, 8, 0.8),
    (Kind::SignalByKey, 4, 0.6),
    (Kind::Import, 3, 0.5),
    (Kind::DeleteSteps, 2, 0.6),
];

impl Generator {
    /// Picks a message. With steps, it prefers the parents of unfinished children.
    pub(super) fn some_message<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a Message>,
        world: &World,
    ) -> Option<&'a Message> {
        if !self.has_steps {
            return messages.choose(&mut self.rng);
        }
        let is_parent =
            |m: &Message| world.steps_of(m.job).any(|(_, step)| step.unfinished_batch().is_some());
        messages.flat_map(|m| repeat_n(m, if is_parent(m) { 3 } else { 1 })).choose(&mut self.rng)
    }

    pub(super) fn restart(&mut self, dead: &Message, world: &World) -> Option<Restart> {
        // `sql/internals/step_tries.rs` reopens children.
        let failed =
            world.steps_of(dead.job).filter(|(name, step)| step.has_failed() && !CHILDREN.contains(name));
        if self.has_tries
            && let Some((name, _)) = failed.choose(&mut self.rng)
            && self.rng.random_bool(0.7)
        {
            return Some(Restart::Reopen(name));
        }
        let step = world.steps_of(dead.job).map(|(name, _)| Restart::FromStep(name)).choose(&mut self.rng);
        self.pick(&[None, Some(Restart::FromStart), step, step])
    }

    pub(super) fn signal(&mut self, queue: Queue, world: &World) -> Option<Call> {
        let is_former = self.rng.random_bool(0.3);
        let n = if is_former {
            world
                .former
                .iter()
                .filter(|(id, _)| id.0 == queue && id.1 > 0)
                .map(|(_, f)| f.job.n)
                .choose(&mut self.rng)?
        } else {
            let is_any = self.rng.random_bool(0.3);
            let has_steps = |m: &&Message| is_any || world.steps_of(m.job).next().is_some();
            world.messages.values().filter(|m| m.id.0 == queue).filter(has_steps).choose(&mut self.rng)?.job.n
        };
        Some(Call::Signal { n, is_former, name: self.name(SIGNALS), value: self.number() })
    }

    pub(super) fn request(&mut self, kind: Kind, queue: Queue, world: &World) -> Option<Call> {
        // Only the engine saves failures.
        let is_engine = kind == Kind::FailStep || kind != Kind::Reopen && self.rng.random_bool(0.3);
        let is_any = self.rng.random_bool(0.05);
        let qty = if is_engine && kind != Kind::Start { self.pick(&[1, 2]) } else { 1 };
        let leased = world.queued(queue).filter(|m| is_any || m.lease.is_some()).sample(&mut self.rng, qty);
        let steps: Vec<_> = world.steps_of(leased.first()?.job).collect();
        let request = match kind {
            Kind::Load if steps.is_empty() && self.rng.random_bool(0.8) => return None,
            Kind::Load => Request::Load,
            Kind::Save => Request::Save { name: self.name(CHECKPOINTS), value: self.number() },
            Kind::FailStep => Request::Fail { name: self.name(CHECKPOINTS), value: self.number() },
            Kind::Reopen => {
                Request::Reopen { name: steps.iter().find(|(name, _)| CHECKPOINTS.contains(name))?.0 }
            }
            Kind::Start if !self.has_members || world.messages.len() >= MAX_MESSAGES + 2 => return None,
            Kind::Start => {
                let children = (0..self.pick(&[0, 1, 1, 1, 2, 2, 3])).map(|_| {
                    let queue = if self.uses(Feature::SecondQueue, 0.4) { queue.opposite() } else { queue };
                    (queue, Item { key: None, ..self.item() })
                });
                Request::Start { children: children.collect(), name: self.name(CHILDREN) }
            }
            Kind::Suspend => {
                let mut names = vec![self.name(SIGNALS), self.name(SIGNALS), SLEEP, ANY];
                for (name, step) in &steps {
                    if step.state == StepState::Open || CHILDREN.contains(name) {
                        names.extend([*name; 4]);
                    }
                }
                let name = self.pick(&names);
                let among = if name == ANY {
                    vec![SIGNALS[0], self.pick(&[SIGNALS[1], CHILDREN[0]])]
                } else {
                    vec![]
                };
                Request::Suspend { name, timeout: self.pick(&[0, 1, 1, 2, 2]), among }
            }
            _ => {
                let failed = steps.iter().filter(|(_, step)| match step.state {
                    StepState::TimedOut | StepState::Failed => true,
                    _ => self.rng.random_bool(0.05),
                });
                Request::GiveUp { name: failed.last()?.0 }
            }
        };
        let ns = leased.iter().map(|m| m.payload.n).collect();
        Some(Call::Handle { ns, request, is_engine, is_stale: self.rng.random_bool(0.05) })
    }

    /// Mostly the first name, so that calls meet.
    pub(super) fn name(&mut self, names: [Name; 2]) -> Name {
        names[usize::from(self.rng.random_bool(0.25))]
    }
}
