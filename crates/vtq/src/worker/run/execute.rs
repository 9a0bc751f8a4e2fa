//! Runs one attempt, and handles its timeout, cancellation and panics.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use tracing::Instrument;

use crate::failure::{Failure, clean};
use crate::message::MessageId;
use crate::name::QueueName;
use crate::trace::RunSpan;
use crate::worker::attempt::{Attempt, CancelCause, Event, Location};
use crate::worker::event::WorkerEvent;
use crate::worker::handler::context::{Context, Run};
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::handler::step_warnings::FAILURE_REPLAYED;
use crate::worker::log;
use crate::worker::mutex::lock;
use crate::worker::panic::{self, Panic};
use crate::worker::shared::report::Ended;
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;
use crate::worker::watch::TICK;

/// A sender with a bug may put an invalid trace header on every message, which must not flood the log.
const TRACE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Runs the handler for a message, and sends the outcome to the settler. Calls `on_stuck` if its process has to be
/// replaced.
pub(crate) async fn execute(
    shared: &Arc<Shared>,
    capsule: usize,
    delivery: Delivery,
    on_stuck: impl FnMut(),
) {
    let Delivery { attempt: record, message, seat: _seat, .. } = delivery;
    let (queue, lease, attempt) = (record.queue, message.lease, message.attempt);
    if !shared.begin(&record) {
        return;
    }
    let name = &shared.queues[queue].name;
    shared.events.emit_with(|| WorkerEvent::RunStarted { queue: name.clone(), lease, attempt });

    let wants_result = message.wants_result();
    let context = Context {
        queue: name.clone(),
        worker_id: shared.worker_id.clone(),
        attempt,
        max_attempts: message.max_attempts,
        message: None,
        gate: None,
        lease,
        wants_result,
        record: record.clone(),
        run: Some(Run {
            vtq: shared.vtq.clone(),
            worker: shared.holder(),
            other_workers: if shared.settings.is_once { 0 } else { shared.pollers_of(record.queue) - 1 },
            shard: shared.shard.as_ref().map_or(0, |shard| shard.position),
            step_requests: shared.step_requests.clone(),
            other_kinds: shared.other_kinds.clone(),
        }),
    };
    let handler = &shared.capsules[capsule].handler;
    let traced = if shared.settings.has_spans {
        RunSpan::start(name, &message, &shared.worker_id)
    } else {
        RunSpan::of_sender(&message)
    };
    if let Some(header) = traced.invalid_header() {
        warn_of_trace_header(shared, name, lease.id, header);
    }
    let span = traced.around(|| log::run(name, lease, attempt));
    // The call itself may panic, before there is a future to wait for.
    let start = || traced.around(|| span.in_scope(|| handler.start(message, context)));
    let returned = match panic::catch(start) {
        Ok(future) => {
            supervise(shared, traced.follow(future.instrument(span.clone())), &record, on_stuck).await
        }
        Err(panic) => Returned::Panic(panic),
    };
    let returned = span.in_scope(|| after_steps(name, &record, returned));
    let steps = record.output().steps.as_ref().map(|steps| (steps.suspension.clone(), steps.reopen.clone()));
    let has_failed_step =
        matches!(&returned, Returned::Outcome(Outcome::Failed(failure)) if failure.0.is_from_step);
    let (has_steps, (suspension, reopen)) = (steps.is_some(), steps.unwrap_or_default());
    let suspension = suspension.filter(|_| !has_failed_step).map(Box::new);
    // A suspension takes effect even if the handler has caught it.
    let returned = match returned {
        Returned::Outcome(_) if suspension.is_some() => Returned::Outcome(Outcome::defer(Duration::ZERO)),
        other => other,
    };
    let state = record.state();
    let may_be_innocent = state.rules.location != Location::Local && state.stuck_since().is_none();
    let outcome = match returned {
        // Another job has kept it from finishing, so its timeout does not count.
        Returned::Outcome(released @ Outcome::Released { .. }) if may_be_innocent => released,
        returned => outcome_of(shared, returned, &record, &state),
    };
    // The return value is ignored if the handler has acknowledged the message itself.
    let (name, class) = if state.is_acknowledged { ("done", None) } else { outcome.name_and_class() };
    traced.end(name, class);
    let result = record.output().result.take().or_else(|| wants_result.then(Box::default));
    let caught = record.output().caught.take().filter(|_| matches!(outcome, Outcome::Deferred { .. }));
    let caught = caught.map(|failure| failure.with_worker(&shared.worker_id));
    let now = Instant::now();
    let ended =
        Ended { result, has_steps, suspension, reopen, caught, ..Ended::of(&record, &state, outcome, now) };
    shared.report_run(&record, ended, now);
}

/// Applies an error of a step that the handler may not handle, and warns of a delivery that has only replayed a failure.
fn after_steps(queue: &QueueName, record: &AttemptRecord, returned: Returned) -> Returned {
    let output = record.output();
    let (Some(steps), Returned::Outcome(outcome)) = (&output.steps, &returned) else { return returned };
    if let Some(failure) = &steps.errors.fatal {
        return Returned::Outcome(Outcome::Failed(failure.clone()));
    }
    let has_progressed = steps.has_called || steps.suspension.is_some() || matches!(outcome, Outcome::Done);
    if let Some(step) = steps.errors.replayed.as_ref().filter(|_| !has_progressed) {
        FAILURE_REPLAYED.log(queue, record.kind.as_deref(), step);
    }
    returned
}

fn warn_of_trace_header(shared: &Shared, queue: &QueueName, id: MessageId, header: &'static str) {
    let mut last = lock(&shared.last_trace_warning);
    if last.is_none_or(|at| at.elapsed() >= TRACE_WARNING_INTERVAL) {
        *last = Some(Instant::now());
        drop(last);
        shared.events.emit(WorkerEvent::InvalidTraceHeader { queue: queue.clone(), id, header });
    }
}

/// How a handler's future finished.
enum Returned {
    Outcome(Outcome),
    Panic(Panic),
    /// The future was cancelled, and did not finish within the grace period.
    Dropped,
}

/// Polls a handler, and reports the time to its attempt.
async fn supervise(
    shared: &Shared,
    future: impl Future<Output = Outcome>,
    attempt: &AttemptRecord,
    mut on_stuck: impl FnMut(),
) -> Returned {
    let mut future = pin!(Some(future));
    let running =
        poll_fn(|cx| match enter(attempt, || future.as_mut().as_pin_mut().map(|future| future.poll(cx))) {
            Ok(Some(poll)) => poll.map(Returned::Outcome),
            Ok(None) => Poll::Ready(Returned::Dropped),
            Err(panic) => Poll::Ready(Returned::Panic(panic)),
        });
    let must_drop = async {
        loop {
            let changed = attempt.changed();
            let asked_at = Instant::now();
            match attempt.state().check_at(asked_at) {
                Some(at) => {
                    // A timer that fires late could not run, and neither could the handler. The next tick excuses that.
                    if tokio::time::timeout_at(at.into(), changed).await.is_err()
                        && at.max(asked_at).elapsed() > TICK
                    {
                        tokio::time::sleep(2 * TICK).await;
                    }
                }
                None => changed.await,
            }
            let actions = shared.apply(attempt, Event::Clock);
            if actions.drop {
                return;
            } else if actions.report_stuck && attempt.state().can_be_killed() {
                on_stuck();
            }
        }
    };
    let returned = tokio::select! {
        biased;
        returned = running => returned,
        () = must_drop => Returned::Dropped,
    };
    match enter(attempt, || future.set(None)) {
        Err(panic) if !matches!(returned, Returned::Panic(_)) => Returned::Panic(panic),
        _ => returned,
    }
}

/// Runs code of the handler, which may block or panic.
fn enter<T>(attempt: &AttemptRecord, call: impl FnOnce() -> T) -> Result<T, Panic> {
    attempt.is_polled.store(true, Ordering::Relaxed);
    let result = panic::catch(call);
    attempt.is_polled.store(false, Ordering::Relaxed);
    result
}

/// Returns the outcome to record for an attempt. This is the table "How an attempt ends" of the manual.
fn outcome_of(shared: &Shared, returned: Returned, record: &AttemptRecord, state: &Attempt) -> Outcome {
    let returned = match returned {
        Returned::Outcome(outcome) => Returned::Outcome(outcome.resolve_deferral()),
        other => other,
    };
    // A handler that knows of its cancellation may have returned with its work unfinished.
    let has_finished = || state.is_acknowledged || !record.output().has_seen_cancellation;
    match (state.cause, returned) {
        (Some(CancelCause::Interrupted), _) => Outcome::released("interrupted"),
        (Some(_), Returned::Outcome(chosen @ (Outcome::Done | Outcome::Deferred { .. })))
            if has_finished() =>
        {
            chosen
        }
        (Some(CancelCause::TimedOut), returned) => {
            Outcome::Failed(timed_out(shared, returned, record, state.rules.timeout))
        }
        // The shutdown may have caused an error or a panic, so neither is a failure of the message.
        (
            Some(CancelCause::Shutdown),
            Returned::Outcome(Outcome::Done | Outcome::Failed(_)) | Returned::Panic(_) | Returned::Dropped,
        ) => shared.cut_off(),
        (_, Returned::Outcome(Outcome::Failed(failure))) => {
            Outcome::Failed(failure.with_worker(&shared.worker_id))
        }
        (_, Returned::Outcome(outcome)) => outcome,
        (_, Returned::Panic(panic)) => Outcome::Failed(panic.into_failure().with_worker(&shared.worker_id)),
        // The lease is lost, so whatever is recorded will be stale. Any `CancelCause` added in future ends up here too.
        (_, Returned::Dropped) => Outcome::released("cancelled"),
    }
}

/// Returns the failure for a timeout. The handler's error may show where it hung, so it becomes the detail.
fn timed_out(
    shared: &Shared,
    returned: Returned,
    record: &AttemptRecord,
    timeout: Option<Duration>,
) -> Failure {
    let mut failure = shared.timed_out(record, timeout);
    let detail = match returned {
        Returned::Outcome(Outcome::Failed(last)) => last.0.error.message.filter(|text| !text.is_empty()),
        Returned::Panic(panic) => Some(clean(&panic.describe())),
        _ => None,
    };
    failure.0.error.detail = detail.or(failure.0.error.detail.take());
    failure
}
