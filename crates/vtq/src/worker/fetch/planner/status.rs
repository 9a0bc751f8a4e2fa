//! The planner's view of the worker.

use std::time::Instant;

/// What the fetcher knows about a queue at the start of a round.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Status {
    /// Whether its worker pool could start another message.
    pub(crate) has_room: bool,
    /// How many jobs this worker has, in all queues.
    pub(crate) load: usize,
    /// Whether this worker has leased any of the queue's messages.
    pub(crate) has_leases: bool,
    /// How many workers the queue has, and this worker's position among them. Both can be out of date.
    pub(crate) workers: u32,
    pub(crate) rank: u32,
    /// Set while an error or the circuit breaker decides the time of the next read.
    pub(crate) retry_at: Option<Instant>,
}
