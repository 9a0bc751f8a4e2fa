//! Reports the time to the attempts whose own tasks cannot: prefetched messages, and handlers on a blocked runtime. It runs
//! no SQL, so a slow database does not delay it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use crate::worker::attempt::{Attempt, Event, Location};
use crate::worker::handler::record::AttemptRecord;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

pub(super) const TICK: Duration = Duration::from_millis(100);
/// A tick that takes this long shows that the whole process was frozen, as by `docker pause`.
const FROZEN_AFTER: Duration = Duration::from_secs(1);
/// How long the runtime may stay blocked after a handler has exceeded its timeout and grace period.
const BLOCKED_LIMIT: Duration = Duration::from_secs(30);

pub(super) async fn run(shared: Arc<Shared>) {
    tokio::join!(watch_attempts(&shared), watch_readiness(&shared));
}

async fn watch_attempts(shared: &Shared) {
    let mut runtime = Runtime::default();
    loop {
        let slept_at = Instant::now();
        tokio::time::sleep(TICK).await;
        let now = Instant::now();
        if now - slept_at >= FROZEN_AFTER {
            shared.apply_to_all(Attempt::has_handler, Event::Excused(now - slept_at));
        }
        release_delayed(shared, now);
        let is_local = |state: &Attempt| state.has_handler() && state.rules.location == Location::Local;
        let local = shared.deliveries().attempts(is_local);
        runtime.check(shared, &local, (now - slept_at).min(FROZEN_AFTER), now);
        if local.is_empty() && shared.deliveries().len() == 0 {
            shared.has_attempts.notified().await;
        }
    }
}

/// Releases the prefetched messages that have waited too long.
fn release_delayed(shared: &Shared, now: Instant) {
    let is_delayed = |state: &Attempt| state.is_prefetched() && state.deadline().is_some_and(|at| now >= at);
    let released = shared.apply_to_all(is_delayed, Event::Clock);
    for (capsule, pool) in shared.capsules.iter().enumerate() {
        if released.iter().any(|attempt| shared.queues[attempt.queue].source.capsule == capsule) {
            pool.discard_released();
        }
    }
}

/// Wakes the fetcher when a handler process becomes ready.
async fn watch_readiness(shared: &Shared) {
    let Some(mut readiness) = shared.settings.readiness.clone() else { return };
    while readiness.changed().await.is_ok() {
        if shared.readiness().accepts_job() {
            shared.wake.up(WakeReason::SlotFree);
        }
    }
}

/// What is known about the runtime of the handlers.
#[derive(Debug, Default)]
struct Runtime {
    /// An empty task on that runtime, and when it was spawned.
    probe: Option<(JoinHandle<()>, Instant)>,
    /// Since when the runtime has been blocked beyond the limits of a handler.
    overdue_since: Option<Instant>,
}

impl Runtime {
    /// Excuses the handlers that wait for a blocked runtime, and stops the worker if that does not end.
    fn check(&mut self, shared: &Shared, handlers: &[AttemptRecord], elapsed: Duration, now: Instant) {
        self.probe.take_if(|(probe, _)| probe.is_finished());
        let blocked_for = self.probe.as_ref().map(|(_, spawned_at)| now - *spawned_at);
        for attempt in handlers {
            if attempt.is_polled.load(Ordering::Relaxed) {
                shared.apply(attempt, Event::Blocking);
            } else if blocked_for.is_some() {
                shared.apply(attempt, Event::Excused(elapsed));
            }
        }
        let is_overdue = |attempt: &&AttemptRecord| {
            let state = attempt.state();
            blocked_for.is_some_and(|time| {
                state.stuck_since().is_some() || state.stuck_at().is_some_and(|at| now + time >= at)
            })
        };
        let overdue = handlers
            .iter()
            .filter(is_overdue)
            .max_by_key(|attempt| attempt.is_polled.load(Ordering::Relaxed));
        self.overdue_since = overdue.map(|_| self.overdue_since.unwrap_or(now));
        if let Some((attempt, _)) =
            overdue.zip(self.overdue_since.filter(|since| now - *since >= BLOCKED_LIMIT))
        {
            let (queue, id) = (&shared.queues[attempt.queue].name, attempt.lease.id);
            shared.give_up(format!(
                "the async runtime is blocked, and the handler of {queue}/{id} cannot be stopped"
            ));
        }
        if self.probe.is_none() && !handlers.is_empty() {
            self.probe = Some((shared.handlers.spawn(async {}), now));
        }
    }
}
