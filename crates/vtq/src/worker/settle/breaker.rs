//! Reports the outcomes of attempts to their queue's circuit breaker.

use std::time::Instant;

use chrono::{DateTime, Utc};

use crate::worker::event::WorkerEvent;
use crate::worker::handler::outcome::Outcome;
use crate::worker::mutex::lock;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// Reports a finished attempt to the breaker, before the outcome is recorded.
pub(super) fn on_end(shared: &Shared, ended: &Ended) {
    match &ended.outcome {
        // A success counts even if its lease was lost.
        Outcome::Done => on_success(shared, ended.queue),
        // A retry that sleeps or waits has got past its failure, and may not end for days. A first attempt proves nothing,
        // because the work that fails may come after the wait.
        Outcome::Deferred { .. }
            if ended.attempt > 1 && ended.suspension.as_ref().is_some_and(|wait| wait.kind != "failure") =>
        {
            on_success(shared, ended.queue)
        }
        // The handler had committed its success before it returned this.
        _ if shared.deliveries().is_settled(ended.queue, ended.lease) => on_success(shared, ended.queue),
        Outcome::Failed(failure) if !ended.is_late && !failure.is_permanent() => {
            let (mut breaker, now) = (lock(&shared.queues[ended.queue].breaker), Instant::now());
            if breaker.counts(ended.attempt, now)
                && let Some(began) = now.checked_sub(ended.ran)
            {
                breaker.count_failure(ended.lease.id, began);
            }
        }
        _ => {}
    }
    if ended.attempt == 1 {
        lock(&shared.queues[ended.queue].breaker).note_first_attempt();
    }
}

/// Reports a success to the breaker, which closes it.
fn on_success(shared: &Shared, queue: usize) {
    let served = &shared.queues[queue];
    let open_for = lock(&served.breaker).succeeds(Instant::now());
    if let Some(after) = open_for {
        shared.events.emit(WorkerEvent::QueueGoesOn { queue: served.name.clone(), after });
        shared.wake_for(queue, News::BeforePosition);
    }
}

/// Reports failures that are about to be recorded, which may open the breaker.
pub(super) fn on_failures<'a>(shared: &Shared, queue: usize, batch: impl Iterator<Item = &'a Ended>) {
    let served = &shared.queues[queue];
    if !served.has_breaker(&shared.settings) {
        return;
    }
    for ended in batch {
        let due = shared.deliveries().get(queue, ended.lease).map(|delivery| delivery.ready_at);
        if let (Outcome::Failed(failure), Some(due)) = (&ended.outcome, due)
            && !failure.is_permanent()
            && lock(&served.breaker).fails(due, Instant::now())
        {
            let (error, class) = (failure.log_text(), failure.0.error.class.clone());
            shared.events.emit(WorkerEvent::QueueRests { queue: served.name.clone(), error, class });
        }
    }
}

/// Reports a recorded outcome to the breaker. `due_again` is the time of the retry, if the attempt failed.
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
    if let Some(due_again) = due_again.filter(|_| breaker().counts(ended.attempt, Instant::now())) {
        breaker().retry_is_due(due_again);
    }
}
