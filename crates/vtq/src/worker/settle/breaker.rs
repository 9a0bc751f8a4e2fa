//! What the ends of runs say about their queue: whether everything fails, so that it rests, or something succeeds again.

use std::time::Instant;

use chrono::{DateTime, Utc};

use crate::failure::Failure;
use crate::worker::event::WorkerEvent;
use crate::worker::mutex::lock;
use crate::worker::shared::report::{Ended, Verdict};
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// Takes note of how a run ended, before that is recorded.
pub(crate) fn on_end(shared: &Shared, ended: &Ended) {
    match &ended.verdict {
        // Whatever has become of its lease.
        Verdict::Done | Verdict::Late { is_success: true } => on_success(shared, ended.queue),
        Verdict::Fail(failure) if ended.attempt == 1 && !failure.is_permanent() => {
            if let Some(began) = Instant::now().checked_sub(ended.ran) {
                lock(&shared.queues[ended.queue].breaker).failed_first(began);
            }
        }
        _ => {}
    }
}

/// Takes note of a success. A queue that rested goes on.
pub(crate) fn on_success(shared: &Shared, queue: usize) {
    let served = &shared.queues[queue];
    let rested = lock(&served.breaker).succeeded(Instant::now());
    if let Some(after) = rested {
        shared.events.emit(WorkerEvent::QueueGoesOn { queue: served.name.clone(), after });
        shared.wake_for(queue, News::BeforePosition);
    }
}

/// Tells whether a failure that is about to be recorded costs no attempt but the first, as its queue rests. It may be the
/// one that brings this about.
pub(crate) fn is_spared(shared: &Shared, ended: &Ended, failure: &Failure) -> bool {
    if !shared.settings.has_breaker || shared.settings.is_once {
        return false;
    }
    let due = shared.flights().get(ended.queue, ended.lease).map(|flight| flight.ready_at);
    let served = &shared.queues[ended.queue];
    let (begins, is_spared) = {
        let (mut breaker, now) = (lock(&served.breaker), Instant::now());
        (due.is_some_and(|due| breaker.fails(due, now)), breaker.spares(now))
    };
    if begins {
        let (error, class) = (failure.told(), failure.0.error.class.clone());
        shared.events.emit(WorkerEvent::QueueRests { queue: served.name.clone(), error, class });
    }
    is_spared
}

/// Takes note of an end that is recorded, and of when its message is due again if it failed.
pub(crate) fn on_recorded(shared: &Shared, ended: &Ended, due_again: Option<DateTime<Utc>>) {
    let breaker = || lock(&shared.queues[ended.queue].breaker);
    let is_inconclusive = match &ended.verdict {
        Verdict::Done | Verdict::Late { .. } => false,
        Verdict::Fail(failure) => failure.is_permanent(),
        Verdict::Defer(..) | Verdict::Release(_) => true,
    };
    if is_inconclusive && breaker().inconclusive(Instant::now()) {
        shared.wake_for(ended.queue, News::Unblocked);
    }
    if let Some(due_again) = due_again.filter(|_| ended.attempt == 1) {
        breaker().comes_round(due_again);
    }
}
