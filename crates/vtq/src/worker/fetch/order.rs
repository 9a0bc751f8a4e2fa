//! The order in which a worker pool reads its queues.

use crate::worker::shared::state::Shared;

/// A worker pool's queues in priority order. Those that one pattern has matched have the same priority, and take turns.
#[derive(Debug, Default)]
pub(super) struct ReadOrder(Vec<usize>);

impl ReadOrder {
    pub(super) fn queues(&self) -> &[usize] {
        &self.0
    }

    /// Follows a change of the engine's queues. The remaining queues keep their turns.
    pub(super) fn update(&mut self, shared: &Shared, capsule: usize, added: &[usize]) {
        self.0.retain(|&queue| shared.queues[queue].is_current());
        self.0.extend(added.iter().filter(|&&queue| shared.queues[queue].source.capsule == capsule));
        self.0.sort_by_key(|&queue| shared.queues[queue].source.rank);
    }

    /// Passes the turn to the queue after this one, which has filled the pool.
    pub(super) fn pass_turn(&mut self, shared: &Shared, queue: usize) {
        let Some(position) = self.0.iter().position(|&other| other == queue) else { return };
        let rank_of = |queue: &usize| shared.queues[*queue].source.rank;
        let rank = rank_of(&self.0[position]);
        let start = self.0.partition_point(|queue| rank_of(queue) < rank);
        let end = self.0.partition_point(|queue| rank_of(queue) <= rank);
        self.0[start..end].rotate_left(position + 1 - start);
    }
}
