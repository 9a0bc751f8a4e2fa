//! A worker has one engine for each shard, so that a slow database does not delay the others. Without shards it has one.
//!
//! The engines share the state of the process: the worker's id, the permits to run a handler, and the gate for suspects.

use std::collections::BTreeSet;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, ErrorKind, Result};
use crate::worker::attempt::Attempt;
use crate::worker::builder::{WakeUp, WorkerBuilder};
use crate::worker::engine;
use crate::worker::event::WorkerEvent;
use crate::worker::health::WorkerHealth;
use crate::worker::mutex::lock;
use crate::worker::shared::permits::Permits;
use crate::worker::shared::state::{Engines, Shard, Shared};
use crate::worker::shared::stopped::Stopped;

/// Runs all engines until `shutdown` completes, or one of them fails with a permanent error.
///
/// `shutdown` is a trait object, so that this function is not compiled again for each caller.
pub(super) async fn run(
    builder: WorkerBuilder,
    health: &WorkerHealth,
    shutdown: Pin<&mut (dyn Future<Output = ()> + Send)>,
) -> Result<Stopped> {
    let stuck_reason = Arc::<OnceLock<String>>::default();
    let (vtq, stop) = (&builder.vtq, &CancellationToken::new());
    let count = vtq.shards().len();
    let permits: Vec<_> =
        builder.capsules.iter().map(|capsule| Arc::new(Permits::new(capsule.concurrency, count))).collect();
    let filter =
        Arc::new(EventFilter { engines: health.0.clone(), stop: stop.clone(), ..EventFilter::default() });
    let (mut engines, mut running) = (Vec::<Arc<Shared>>::new(), Vec::new());
    for position in 0..count {
        let (sender, reports) = mpsc::unbounded_channel();
        let mut shared =
            Shared::new(of_shard(&builder, position, &filter), Handle::current(), sender, stop.clone())?;
        shared.stuck_reason = stuck_reason.clone();
        if vtq.list().is_some() {
            shared.shard = Some(Shard { position, all: vtq.clone(), engines: health.0.clone() });
            for (slots, permits) in shared.capsules.iter_mut().zip(&permits) {
                slots.permits = Some(permits.clone());
            }
        }
        if let Some(first) = engines.first() {
            (shared.worker_id, shared.gate) = (first.worker_id.clone(), first.gate.clone());
            for (slots, of_first) in shared.capsules.iter_mut().zip(&first.capsules) {
                slots.waiting_suspects = of_first.waiting_suspects.clone();
            }
        }
        let shared = Arc::new(shared);
        engines.push(shared.clone());
        running.push(async move {
            engine::run(shared, reports).await.map_err(|error| {
                stop.cancel();
                vtq.with_shard_number(position, error)
            })
        });
    }
    // `set` cannot fail: `Worker::run` consumes the worker.
    let _ = health.0.set(engines.into_iter().map(|shared| Arc::downgrade(&shared)).collect());
    let mut running = pin!(join_all(running));
    let ended = tokio::select! {
        ended = &mut running => ended,
        () = shutdown => {
            stop.cancel();
            running.await
        }
    };
    if let Some(reason) = stuck_reason.get() {
        return Err(Error::new(
            ErrorKind::Stuck,
            format!("the worker cannot continue: {reason}. Restart the process"),
        ));
    }
    ended.into_iter().try_fold(Stopped::default(), |all, one| Ok(all.plus(one?)))
}

/// Returns the configuration for the engine of one shard.
fn of_shard(all: &WorkerBuilder, position: usize, filter: &Arc<EventFilter>) -> WorkerBuilder {
    let mut one = WorkerBuilder { vtq: all.vtq.shards()[position].clone(), ..all.clone() };
    if let WakeUp::ListenAt(other) = &mut one.settings.wake_up {
        *other = other.shards()[position].clone();
    }
    if all.vtq.list().is_some() {
        let filter = filter.clone();
        one.settings.events.filter(move |event| {
            name_shard(event, position);
            filter.passes(event)
        });
    }
    one
}

/// Every engine emits `Started` and `Stopping`. This filter lets only one of each through.
#[derive(Default)]
struct EventFilter {
    engines: Engines,
    stop: CancellationToken,
    has_started: AtomicBool,
    has_stopped: AtomicBool,
}

impl EventFilter {
    fn passes(&self, event: &mut WorkerEvent) -> bool {
        match event {
            WorkerEvent::Started { .. } => !self.has_started.swap(true, Ordering::Relaxed),
            WorkerEvent::Stopping { running } => {
                let engines = self.engines.get().into_iter().flatten().filter_map(Weak::upgrade);
                *running =
                    engines.map(|shared| shared.deliveries().attempts(Attempt::is_awaited).len()).sum();
                // In a worker that runs once, one engine can stop while the others continue.
                self.stop.is_cancelled() && !self.has_stopped.swap(true, Ordering::Relaxed)
            }
            _ => true,
        }
    }
}

/// Adds the shard's number to events that concern a database.
fn name_shard(event: &mut WorkerEvent, position: usize) {
    use WorkerEvent as E;
    match event {
        E::DatabaseLost { part, .. } | E::DatabaseBack { part, .. } | E::ConnectionCut { part, .. } => {
            *part = interned(format!("{part} of shard {position}"));
        }
        E::ListenerDeaf { reason: error }
        | E::QueueTrouble { error, .. }
        | E::StatementFailed { error, .. }
        | E::MaintenanceRefused { error, .. }
        | E::SchedulesRefused { error }
        | E::BatchTrouble { error, .. }
        | E::FiguresRefused { error } => *error = format!("shard {position}: {error}"),
        _ => {}
    }
}

/// Leaks each distinct text once, because events name a part by a `&'static str`. There are only a few for each shard.
fn interned(text: String) -> &'static str {
    static KNOWN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut known = lock(&KNOWN);
    let text = known.get(text.as_str()).copied().unwrap_or_else(|| text.leak());
    known.insert(text);
    text
}
