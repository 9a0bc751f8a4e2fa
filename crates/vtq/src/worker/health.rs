//! A worker's health, which other tasks can query while it runs.

use std::fmt;
use std::sync::Weak;

use crate::admin::workers::SILENCE;
use crate::worker::builder::WakeUp;
use crate::worker::handler::remote::Readiness;
use crate::worker::mutex::lock;
use crate::worker::shared::state::{Engines, Shared};
use crate::worker::shared::stopped::Stopped;

/// Reports a worker's health without querying the database, for health probes and metrics. Created by
/// [`Worker::health`](crate::Worker::health).
#[derive(Clone, Default)]
pub struct WorkerHealth(pub(super) Engines);

/// The state of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Condition {
    /// The worker is waiting for the database, or has not been run yet.
    Starting,
    /// The worker is reading its queues or processing messages.
    Working,
    /// The database is unavailable. The worker reconnects automatically.
    Disconnected,
    /// The worker has free slots, but has not tried to read for over 2 minutes. It must be restarted.
    Stalled,
    /// The worker has stopped reading, and exits when its running handlers finish.
    Stopping,
    /// The worker has stopped.
    Stopped,
    /// The server has rejected the password of the connection options for at least 10 s, as after a rotation. The
    /// process must be restarted with the new password. A password file never causes this state.
    PasswordRejected,
    /// Stuck handlers keep the worker from processing messages, so it is stopping. The process must be restarted.
    Stuck,
    /// No handler process is ready, so the worker does not read. This applies only to `--pipe`, and to the Python and
    /// TypeScript commands.
    NoHandlerProcess,
}

impl WorkerHealth {
    /// Returns the worker's current state. With several shards, it is `Working` if at least one shard is working and
    /// none is stalled.
    pub fn condition(&self) -> Condition {
        use Condition::{
            Disconnected, NoHandlerProcess, PasswordRejected, Stalled, Starting, Stopped, Stopping, Stuck,
            Working,
        };
        let Some(engines) = self.0.get() else { return Starting };
        let all: Vec<_> = engines.iter().filter_map(Weak::upgrade).map(|shared| condition(&shared)).collect();
        [Stuck, Stopping, PasswordRejected, NoHandlerProcess, Stalled, Working, Disconnected, Starting]
            .into_iter()
            .find(|one| all.contains(one))
            .unwrap_or(Stopped)
    }

    /// Stops the worker with an error, because its handlers' process does not respond. For `vtq start`.
    #[doc(hidden)]
    pub fn give_up(&self, reason: String) {
        if let Some(shared) = self.0.get().into_iter().flatten().find_map(Weak::upgrade) {
            shared.give_up(reason);
        }
    }

    /// Returns the worker's counts so far. They are zero after the worker stops, when
    /// [`Worker::run`](crate::Worker::run) returns the final counts.
    pub fn so_far(&self) -> Stopped {
        let engines = self.0.get().into_iter().flatten().filter_map(Weak::upgrade);
        engines.map(|shared| *shared.tally()).fold(Stopped::default(), Stopped::plus)
    }
}

fn condition(shared: &Shared) -> Condition {
    let slowest = shared.settings.slowest_poll.unwrap_or_default();
    let has_asked = |at: std::time::Instant| at.elapsed() < SILENCE.max(3 * slowest);
    match *lock(&shared.last_claim) {
        _ if shared.stuck_reason.get().is_some() => Condition::Stuck,
        _ if shared.stop.is_cancelled() => Condition::Stopping,
        _ if is_password_rejected(shared) => Condition::PasswordRejected,
        _ if shared.readiness() == Readiness::Missing => Condition::NoHandlerProcess,
        _ if shared.connectivity.is_down() => Condition::Disconnected,
        None => Condition::Starting,
        Some(at) if has_asked(at) || shared.deliveries().len() > 0 => Condition::Working,
        Some(_) => Condition::Stalled,
    }
}

fn is_password_rejected(shared: &Shared) -> bool {
    shared.vtq.is_password_rejected()
        || matches!(&shared.settings.wake_up, WakeUp::ListenAt(listener) if listener.is_password_rejected())
}

impl fmt::Debug for WorkerHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkerHealth").field(&self.condition()).finish()
    }
}
