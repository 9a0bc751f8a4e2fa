//! Generates the calls of `reschedule`, `cancel_with_undo` and `redrive_family`.

use rand::RngExt as _;

use super::super::step::{Call, Outcome};
use super::super::world::{Queue, World};
use super::Generator;

impl Generator {
    pub(super) fn call_by_id(&mut self, queue: Queue, world: &World) -> Option<Call> {
        let message = self.some_message(world.queued(queue), world)?;
        let n = message.payload.n;
        Some(if self.rng.random_bool(0.8) {
            let delay = self.pick(&[0, 1, 1, 2]);
            match message.key {
                Some(key) if n % 2 == 0 => Call::RescheduleByKey { key, delay },
                _ => Call::Reschedule { n, delay },
            }
        } else {
            Call::CancelWithUndo { n, operation: self.number() }
        })
    }

    /// Dead-letters the running jobs one by one, and then retries a family.
    pub(super) fn family_retry(&mut self, queue: Queue, world: &World) -> Option<Call> {
        if let Some(running) =
            world.queued(queue).find(|m| m.lease.is_some_and(|lease| !lease.is_interrupted))
        {
            return Some(Call::Settle {
                ns: vec![running.payload.n],
                outcome: Outcome::DeadLetter,
                is_stale: false,
            });
        }
        let job = self.some_message(world.dead(queue).chain(world.queued(queue).take(1)), world)?;
        Some(Call::RedriveFamily { n: job.payload.n })
    }
}
