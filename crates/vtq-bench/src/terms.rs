//! The parameters that workloads pass to peers.

use tokio_util::sync::CancellationToken;

use crate::tally::Handler;

/// The queue that every workload uses.
pub(crate) const QUEUE: &str = "bench";

/// Connections in the pools of the peers that have one; awa's own benchmark has as many.
#[cfg(feature = "peers")]
pub(crate) const POOL: u32 = 20;

/// Whether a completed message is deleted or archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnAck {
    Delete,
    Archive,
}

/// Everything that a consumer needs to run.
#[derive(Clone)]
pub(crate) struct Consume {
    pub(crate) url: String,
    pub(crate) config: ConsumerConfig,
    pub(crate) on_ack: OnAck,
    pub(crate) handler: Handler,
    pub(crate) stop: CancellationToken,
}

/// The parallelism, batch size and polling mode of a consumer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerConfig {
    /// Connections that read, for peers driven by the client loop.
    pub(crate) pollers: usize,
    /// How many messages each of them reads at once.
    pub(crate) batch: usize,
    /// Handlers at once, for peers with a worker of their own.
    pub(crate) concurrency: usize,
    /// Whether pollers use the peer's long poll, if it has one.
    pub(crate) long_polls: bool,
}

/// What lies in the queue beforehand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Backlog {
    Nothing,
    /// Sent with a delay of a day.
    Delayed,
    /// Read, and failed with a day to wait.
    FailedOnce,
}
