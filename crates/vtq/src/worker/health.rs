//! How a worker does, asked from beside it.

use std::fmt;
use std::sync::Weak;

use crate::queue::inspect::SILENCE;
use crate::worker::mutex::lock;
use crate::worker::shared::state::{Engines, Shared};
use crate::worker::shared::stopped::Stopped;

/// Tells how a worker does, without asking the database: for probes, and for whoever counts. Made by
/// [`Worker::health`](crate::Worker::health).
#[derive(Clone, Default)]
pub struct WorkerHealth(pub(super) Engines);

/// How a worker does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Condition {
    /// It has not begun: it waits for the database, or was not run yet.
    Starting,
    /// It asks for messages, or has its hands full.
    Working,
    /// The database is away. The worker goes on by itself when it is back.
    Disconnected,
    /// It has room, and has not asked for messages for over two minutes: only a restart helps.
    Stalled,
    /// It takes no more messages, and ends when those in hand have.
    Stopping,
    /// It has ended.
    Stopped,
}

impl WorkerHealth {
    /// Returns how the worker does now. With several shards it is working as long as it works on one, and stalls on none.
    pub fn condition(&self) -> Condition {
        use Condition::{Disconnected, Stalled, Starting, Stopped, Stopping, Working};
        let Some(engines) = self.0.get() else { return Starting };
        let all: Vec<_> = engines.iter().filter_map(Weak::upgrade).map(|shared| condition(&shared)).collect();
        [Stopping, Stalled, Working, Disconnected, Starting]
            .into_iter()
            .find(|one| all.contains(one))
            .unwrap_or(Stopped)
    }

    /// Returns what the worker has done so far; nothing once it has ended, which [`Worker::run`](crate::Worker::run) tells.
    pub fn so_far(&self) -> Stopped {
        let engines = self.0.get().into_iter().flatten().filter_map(Weak::upgrade);
        engines.map(|shared| *shared.tally()).fold(Stopped::default(), Stopped::plus)
    }
}

fn condition(shared: &Shared) -> Condition {
    let slowest = shared.settings.slowest_poll.unwrap_or_default();
    let has_asked = |at: std::time::Instant| at.elapsed() < SILENCE.max(3 * slowest);
    match *lock(&shared.last_claim) {
        _ if shared.stop.is_cancelled() => Condition::Stopping,
        _ if shared.connectivity.is_down() => Condition::Disconnected,
        None => Condition::Starting,
        Some(at) if has_asked(at) || shared.flights().len() > 0 => Condition::Working,
        Some(_) => Condition::Stalled,
    }
}

impl fmt::Debug for WorkerHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkerHealth").field(&self.condition()).finish()
    }
}
