//! Reads of a queue that rests: one message now and then, first of all one that has never run.

use std::time::Instant;

use crate::connect::NamingClient;
use crate::error::Result;
use crate::queue::read::{self, Claimed, Positions};
use crate::worker::fetch::Fetcher;
use crate::worker::shared::mutex::lock;

/// From where to read, and how many messages.
#[derive(Debug)]
pub(crate) struct Trial {
    pub(crate) positions: Option<Positions>,
    pub(crate) qty: usize,
}

impl Fetcher {
    /// When a queue that rests is to be read next, if that is yet to come.
    pub(crate) fn rests_until(&self, queue: usize) -> Option<Instant> {
        lock(&self.shared.queues[queue].breaker).next_try().filter(|next_try| *next_try > Instant::now())
    }

    /// Tells whether any queue rests. Then the worker does not sleep: it has something to try each second.
    pub(crate) fn is_any_resting(&self) -> bool {
        self.shared.queues.iter().any(|served| lock(&served.breaker).is_resting())
    }

    /// What to read of a queue that rests; nothing for one that does not.
    pub(crate) async fn trial(
        &self,
        queue: usize,
        room: usize,
        client: &NamingClient,
    ) -> Result<Option<Trial>> {
        let served = &self.shared.queues[queue];
        let qty = {
            let breaker = lock(&served.breaker);
            if !breaker.is_resting() {
                return Ok(None);
            }
            breaker.tries(room)
        };
        let untried = read::untried(client, &served.name);
        let positions = self.session.bounded("look for what has never run", untried).await?;
        Ok(Some(Trial { positions, qty }))
    }

    /// Takes note of what such a read brought.
    pub(crate) fn note_trial(&self, queue: usize, claimed: &[Claimed]) {
        let first = claimed.first().map(|one| &one.message);
        let pollers = self.shared.pollers_of(queue);
        lock(&self.shared.queues[queue].breaker).tried(first, pollers, Instant::now());
    }
}
