//! A worker has an engine for each shard, so that none waits for the database of another. One database has one.
//!
//! The engines share what is a matter of the process: its name, the permits to run a handler, and the gate for suspects.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::worker::builder::{WakeUp, WorkerBuilder};
use crate::worker::engine;
use crate::worker::event::WorkerEvent;
use crate::worker::health::WorkerHealth;
use crate::worker::mutex::lock;
use crate::worker::shared::permits::Permits;
use crate::worker::shared::state::{Engines, Shard, Shared};
use crate::worker::shared::stopped::Stopped;

/// Runs all engines until `shutdown` has ended, or one of them has met what no waiting can mend.
pub(super) async fn run(
    builder: WorkerBuilder,
    health: &WorkerHealth,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<Stopped> {
    let (vtq, stop) = (&builder.vtq, &CancellationToken::new());
    let count = vtq.shards().len();
    let permits: Vec<_> =
        builder.capsules.iter().map(|capsule| Arc::new(Permits::new(capsule.concurrency, count))).collect();
    let filter =
        Arc::new(EventFilter { engines: health.0.clone(), stop: stop.clone(), ..EventFilter::default() });
    let (mut engines, mut running) = (Vec::<Arc<Shared>>::new(), Vec::new());
    for place in 0..count {
        let (sender, reports) = mpsc::unbounded_channel();
        let mut shared =
            Shared::new(of_shard(&builder, place, &filter), Handle::current(), sender, stop.clone())?;
        if vtq.list().is_some() {
            shared.shard = Some(Shard { place, all: vtq.clone(), engines: health.0.clone() });
            for (slots, permits) in shared.capsules.iter_mut().zip(&permits) {
                slots.permits = Some(permits.clone());
            }
        }
        if let Some(first) = engines.first() {
            (shared.worker_id, shared.gate) = (first.worker_id.clone(), first.gate.clone());
        }
        let shared = Arc::new(shared);
        engines.push(shared.clone());
        running.push(async move {
            engine::run(shared, reports).await.map_err(|error| {
                stop.cancel();
                vtq.blame(place, error)
            })
        });
    }
    // A worker runs once.
    let _ = health.0.set(engines.into_iter().map(|shared| Arc::downgrade(&shared)).collect());
    let mut running = pin!(join_all(running));
    let ended = tokio::select! {
        ended = &mut running => ended,
        () = shutdown => {
            stop.cancel();
            running.await
        }
    };
    ended.into_iter().try_fold(Stopped::default(), |all, one| Ok(all.plus(one?)))
}

/// What the engine of one shard is told.
fn of_shard(all: &WorkerBuilder, place: usize, filter: &Arc<EventFilter>) -> WorkerBuilder {
    let mut one = WorkerBuilder { vtq: all.vtq.shards()[place].clone(), ..all.clone() };
    if let WakeUp::ListenAt(other) = &mut one.settings.wake_up {
        *other = other.shards()[place].clone();
    }
    if all.vtq.list().is_some() {
        let filter = filter.clone();
        one.settings.events.filter(move |event| {
            name_shard(event, place);
            filter.passes(event)
        });
    }
    one
}

/// Each engine tells that it starts and stops, and the worker is to say so once.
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
                *running = engines.map(|shared| shared.flights().running().len()).sum();
                // In a worker that runs once, an engine ends by itself while the others go on.
                self.stop.is_cancelled() && !self.has_stopped.swap(true, Ordering::Relaxed)
            }
            _ => true,
        }
    }
}

/// Has an event about a database say which one it means.
fn name_shard(event: &mut WorkerEvent, place: usize) {
    use WorkerEvent as E;
    match event {
        E::DatabaseLost { part, .. } | E::DatabaseBack { part, .. } | E::ConnectionCut { part, .. } => {
            *part = interned(format!("{part} of shard {place}"));
        }
        E::ListenerDeaf { reason: error }
        | E::QueueTrouble { error, .. }
        | E::MaintenanceRefused { error, .. }
        | E::SchedulesRefused { error }
        | E::FiguresRefused { error } => *error = format!("shard {place}: {error}"),
        _ => {}
    }
}

/// Events name a part by a text that lives for ever. Each is made once, and there are a few for each shard.
fn interned(text: String) -> &'static str {
    static KNOWN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut known = lock(&KNOWN);
    let text = known.get(text.as_str()).copied().unwrap_or_else(|| text.leak());
    known.insert(text);
    text
}
