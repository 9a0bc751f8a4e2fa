//! What the ends of runs say about their queue: whether everything fails, so that it rests, or something succeeds again.

use std::time::Instant;

use chrono::{DateTime, Utc};

use crate::worker::event::WorkerEvent;
use crate::worker::handler::outcome::Outcome;
use crate::worker::mutex::lock;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// Takes note of how a run ended, before that is recorded.
pub(super) fn on_end(shared: &Shared, ended: &Ended) {
    match &ended.outcome {
        // Whatever has become of its lease.
        Outcome::Done => on_success(shared, ended.queue),
        // The handler had committed its success before it returned this.
        _ if shared.flights().is_settled(ended.queue, ended.lease) => on_success(shared, ended.queue),
        Outcome::Failed(failure) if ended.attempt == 1 && !ended.is_late && !failure.is_permanent() => {
            if let Some(began) = Instant::now().checked_sub(ended.ran) {
                lock(&shared.queues[ended.queue].breaker).failed_first(began);
            }
        }
        _ => {}
    }
}

/// Takes note of a success. A queue that rested goes on.
fn on_success(shared: &Shared, queue: usize) {
    let served = &shared.queues[queue];
    let rested = lock(&served.breaker).succeeded(Instant::now());
    if let Some(after) = rested {
        shared.events.emit(WorkerEvent::QueueGoesOn { queue: served.name.clone(), after });
        shared.wake_for(queue, News::BeforePosition);
    }
}

/// Takes note of failures that are about to be recorded, which may put their queue to rest. Returns whether it rests, so that
/// they cost no attempt but a message's first.
pub(super) fn on_failures<'a>(shared: &Shared, queue: usize, batch: impl Iterator<Item = &'a Ended>) -> bool {
    if !shared.settings.has_breaker || shared.settings.is_once {
        return false;
    }
    let served = &shared.queues[queue];
    for ended in batch {
        let due = shared.flights().get(queue, ended.lease).map(|flight| flight.ready_at);
        if let (Outcome::Failed(failure), Some(due)) = (&ended.outcome, due)
            && !failure.is_permanent()
            && lock(&served.breaker).fails(due, Instant::now())
        {
            let (error, class) = (failure.told(), failure.0.error.class.clone());
            shared.events.emit(WorkerEvent::QueueRests { queue: served.name.clone(), error, class });
        }
    }
    lock(&served.breaker).spares(Instant::now())
}

/// Takes note of an end that is recorded, and of when its message is due again if it failed.
pub(super) fn on_recorded(shared: &Shared, ended: &Ended, due_again: Option<DateTime<Utc>>) {
    let breaker = || lock(&shared.queues[ended.queue].breaker);
    let is_inconclusive = match &ended.outcome {
        Outcome::Done => false,
        Outcome::Failed(failure) => failure.is_permanent(),
        Outcome::Deferred { .. } | Outcome::Released { .. } => true,
    };
    if is_inconclusive && breaker().inconclusive(Instant::now()) {
        shared.wake_for(ended.queue, News::Unblocked);
    }
    if let Some(due_again) = due_again.filter(|_| ended.attempt == 1) {
        breaker().comes_round(due_again);
    }
}
