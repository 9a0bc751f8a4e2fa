//! Isolates suspects, which are messages that may have crashed a handler process or a worker.
//!
//! `sql/core/recovery.sql` decides whether a suspect gets an extra process or the whole worker. A suspect that has blocked
//! an unsupervised handler process is first isolated only briefly, so that long jobs stay concurrent. No message that a
//! crash could dead-letter runs alongside an isolated suspect.
//!
//! Before a suspect starts, the worker releases its waiting messages, whose leases a crash would expire. It also
//! records the start, because a suspect may crash before the next renewal.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::message::{Isolation, Message};
use crate::worker::attempt::{Attempt, Event};
use crate::worker::event::WorkerEvent;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::run::execute::execute;
use crate::worker::run::permit::IsolationPermit;
use crate::worker::shared::gate::{Closed, Pass};
use crate::worker::shared::report::{Report, Starting};
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// How long a suspect waits for other shards to release their messages. One of them may be unavailable.
const OTHER_SHARDS: Duration = Duration::from_secs(1);

/// The duration of the brief isolation, which catches the messages that crash a worker immediately.
const BRIEF_ISOLATION: Duration = Duration::from_secs(5);

/// Returns whether a message must not overlap with a suspect or, if it is a suspect, with any other message.
pub(crate) fn needs_isolation(message: &Message) -> bool {
    // A suspect is charged for at least two deliveries: the one that crashed and this one.
    message.is_last_attempt() || message.is_suspect && message.charged_deliveries() > 2
}

/// Records the start of a suspect that leaves the gate open. Returns `false` if the suspect is not to run.
pub(crate) async fn start_beside(shared: &Shared, attempt: &AttemptRecord, isolation: Isolation) -> bool {
    shared.apply(attempt, Event::Parked { deadline: None });
    if !matches!(timeout(BRIEF_ISOLATION, record_start(shared, attempt)).await, Ok(Some(()))) {
        shared.apply(attempt, Event::Release("its start could not be recorded"));
        return false;
    }
    if isolation == Isolation::Process {
        let (queue, id) = (shared.queues[attempt.queue].name.clone(), attempt.lease.id);
        shared.events.emit(WorkerEvent::RunsAlone { queue, id });
    }
    true
}

/// Runs a suspect while nothing else starts in the worker.
pub(crate) async fn run_alone(shared: &Arc<Shared>, capsule: usize, delivery: Delivery, is_strict: bool) {
    let attempt = &delivery.attempt;
    let Some(closed) = shared.gate.close(|| attempt.state().is_prefetched()).await else { return };
    shared.apply(attempt, Event::Parked { deadline: None });
    let Some(permit) = permit_or_release(shared, attempt).await else { return };
    let Some(pass) = isolate(shared, attempt, closed, is_strict).await else {
        // The suspect's queue may be locked. It is released, so that other messages can run.
        shared.apply(attempt, Event::Release("its start could not be recorded"));
        return;
    };
    let (queue, id) = (shared.queues[attempt.queue].name.clone(), attempt.lease.id);
    shared.events.emit(WorkerEvent::RunsAlone { queue, id });
    let mut running = pin!(execute(shared, capsule, delivery, || {}));
    let limit = if is_strict { Duration::MAX } else { BRIEF_ISOLATION };
    let has_finished = timeout(limit, &mut running).await.is_ok();
    // The permit ends before the gate opens, or its end could follow the request of the next suspect.
    drop(permit);
    if !has_finished {
        shared.gate.clear_only_suspect();
        let _pass = pass.share();
        wake_fetchers(shared);
        running.await;
    }
}

/// Returns `None` if the suspect has returned to its queue.
async fn permit_or_release(shared: &Arc<Shared>, attempt: &AttemptRecord) -> Option<IsolationPermit> {
    let why = match timeout(BRIEF_ISOLATION, IsolationPermit::request(shared)).await {
        Ok(Ok(permit)) => return Some(permit),
        Ok(Err(delay)) => {
            skip_while_refused(shared, delay);
            "too many other workers are isolating suspects"
        }
        Err(_) => "its start could not be recorded",
    };
    shared.apply(attempt, Event::Release(why));
    None
}

/// Makes reads pass over the suspects that need the whole worker, until it could get a permit.
fn skip_while_refused(shared: &Arc<Shared>, mut delay: Duration) {
    shared.gate.is_refused.store(true, Ordering::Release);
    let owned = shared.clone();
    shared.handlers.spawn(async move {
        while owned.stop.run_until_cancelled(sleep(delay)).await.is_some() {
            match timeout(BRIEF_ISOLATION, IsolationPermit::request(&owned)).await {
                Ok(Err(next)) => delay = next,
                _ => break,
            }
        }
        owned.gate.is_refused.store(false, Ordering::Release);
        wake_fetchers(&owned);
    });
}

/// Releases a message that needs isolation from the suspects that are running, and pauses fetching until they finish.
/// The message must not wait here, because a crash would expire its lease.
pub(crate) async fn stand_aside(shared: &Shared, delivery: Delivery) {
    let Some(closed) = shared.gate.close(|| delivery.attempt.state().is_prefetched()).await else { return };
    release_others(shared, None).await;
    report_wait(shared, &delivery.attempt);
    shared.stop.run_until_cancelled(closed.until_none_shares()).await;
}

/// Prepares the process for a suspect. Returns `None` if the suspect is not to run.
async fn isolate<'a>(
    shared: &Shared,
    attempt: &AttemptRecord,
    closed: Closed<'a>,
    is_strict: bool,
) -> Option<Pass<'a>> {
    timeout(BRIEF_ISOLATION, release_others(shared, Some(attempt))).await.ok()?;
    report_wait(shared, attempt);
    let entering = closed.enter(|| !is_strict && !is_last_attempt_running(shared));
    let pass = while_prefetched(attempt, entering).await?;
    timeout(BRIEF_ISOLATION, record_start(shared, attempt)).await.ok()??;
    Some(pass)
}

/// Names the running handlers for which a message waits, if there are any.
fn report_wait(shared: &Shared, waiting: &AttemptRecord) {
    let mut running = Vec::new();
    for engine in shared.of_other_shards().iter().map(|other| &**other).chain([shared]) {
        let attempts = engine.deliveries().attempts(Attempt::has_handler);
        running.extend(attempts.iter().map(|one| (engine.queues[one.queue].name.clone(), one.lease.id)));
    }
    running.truncate(10);
    if !running.is_empty() {
        let (queue, id) = (shared.queues[waiting.queue].name.clone(), waiting.lease.id);
        shared.events.emit(WorkerEvent::AwaitsIsolation { queue, id, running });
    }
}

/// Returns `None` if the message is released or loses its lease first.
pub(super) async fn while_prefetched<T>(
    attempt: &AttemptRecord,
    future: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = attempt.until(|state| (!state.is_prefetched()).then_some(())) => None,
        output = future => Some(output),
    }
}

fn is_last_attempt_running(shared: &Shared) -> bool {
    let is_running = |engine: &Shared| engine.deliveries().is_last_attempt_running();
    is_running(shared) || shared.of_other_shards().iter().any(|other| is_running(other))
}

/// Waits for any claim in progress, and releases the waiting messages of all shards except the suspect.
async fn release_others(shared: &Shared, suspect: Option<&AttemptRecord>) {
    release_waiting(shared, suspect).await;
    let others = shared.of_other_shards();
    let _ = timeout(OTHER_SHARDS, join_all(others.iter().map(|other| release_others_on(other)))).await;
}

/// Returns when the start of the suspect and all earlier outcomes are recorded.
async fn record_start(shared: &Shared, attempt: &AttemptRecord) -> Option<()> {
    let (recorded, is_recorded) = oneshot::channel();
    shared.reports.send(Report::Starting(Starting { attempt: attempt.clone(), recorded })).ok()?;
    while_prefetched(attempt, is_recorded).await?.ok()
}

/// Releases the waiting messages of another shard, and returns when its database has recorded that.
async fn release_others_on(other: &Shared) {
    for attempt in release_waiting(other, None).await {
        while other.deliveries().get(attempt.queue, attempt.lease).is_some() {
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Releases all waiting messages except the suspect, and returns their leases.
async fn release_waiting(shared: &Shared, suspect: Option<&AttemptRecord>) -> Vec<AttemptRecord> {
    // Wait for a claim in progress, so that its messages are released too. The next claim begins when the gate reopens.
    drop(shared.claiming.write().await);
    shared.release_waiting(suspect, "made way for a suspect")
}

/// Wakes the fetchers of all shards, which have paused or passed over suspects.
pub(crate) fn wake_fetchers(shared: &Shared) {
    shared.wake.up(WakeReason::HasNews);
    for other in shared.of_other_shards() {
        other.wake.up(WakeReason::HasNews);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::handler::outcome::Outcome;
    use crate::worker::shared::held::HeldDelivery;

    #[tokio::test]
    async fn reads_pause_before_the_gate_closes_and_only_while_the_suspect_waits() {
        for closes_gate in [true, false] {
            let (shared, _reports) = Shared::example();
            let suspect = shared.hold(HeldDelivery::example(1));

            shared.gate.set_only_suspect(&suspect, closes_gate);
            assert_eq!([0, 1].map(|queue| shared.gate.is_closing_for(&[queue])), [closes_gate, false]);

            shared.apply(&suspect, Event::Release("waited too long"));
            assert!(!shared.gate.is_closing_for(&[0]));
        }
    }

    #[tokio::test]
    async fn messages_of_a_claim_in_progress_are_released_before_a_suspect_starts() {
        let (shared, mut reports) = Shared::example();
        let suspect = shared.hold(HeldDelivery::example(1));
        let claiming = shared.claiming.read().await;
        let way = tokio::spawn({
            let shared = shared.clone();
            async move {
                let closed = shared.gate.close(|| true).await.unwrap();
                isolate(&shared, &suspect, closed, false).await.is_some()
            }
        });
        tokio::task::yield_now().await;

        shared.hold(HeldDelivery::example(2));
        drop(claiming);

        let released = reports.recv().await.unwrap();
        let Report::Ended(released) = released else { panic!("{released:?}") };
        assert!(matches!(released.outcome, Outcome::Released { .. }), "{released:?}");
        assert_eq!(released.lease.id, 2);
        let starting = reports.recv().await.unwrap();
        assert!(matches!(starting, Report::Starting(_)), "{starting:?}");
        way.abort();
    }
}
