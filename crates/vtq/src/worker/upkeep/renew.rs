//! Periodically extends all leases of this process.

use std::time::Duration;

use crate::message::MessageId;
use crate::queue::settle::{self, LeaseState};
use crate::worker::attempt::Event;
use crate::worker::connection::Session;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::shared::held::HeldDelivery;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::report::Starting;
use crate::worker::shared::state::Shared;

/// An attempt's start is recorded in the database after this long, unless a renewal has already done so. If the
/// worker crashes sooner, the attempt counts as never started.
const RECORD_START_AFTER: Duration = Duration::from_secs(1);
/// A running attempt's lease is renewed this often by default, however long it is, because a renewal detects an interruption.
const CHECK_RUNNING_AFTER: Duration = Duration::from_secs(10);

/// When this process last extended its leases.
#[derive(Debug, Default)]
pub(crate) struct Renewal {
    last_renewal: Option<Moment>,
}

impl Renewal {
    /// How often to check whether a statement is due.
    pub(crate) fn interval(shared: &Shared) -> Duration {
        shared.renew_interval().min(RECORD_START_AFTER)
    }

    /// Extends every lease if a renewal is due. Otherwise it only records the attempts that have started.
    pub(crate) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        // Send a renewal that is due within half an interval now, because it would be late at the next check.
        let early = Self::interval(shared) / 2;
        let is_due = self.last_renewal.is_none_or(|last| last.elapsed() + early >= shared.renew_interval());
        let mut all_went_through = true;
        for queue in shared.queues.indexes() {
            let needs_check = shared.settings.renew_interval.is_none();
            let to_renew = |held: &HeldDelivery| {
                let state = held.record.state();
                let is_wanted = match state.started_at {
                    _ if is_due => true,
                    _ if state.is_start_recorded => {
                        needs_check && held.leased_at.elapsed() >= CHECK_RUNNING_AFTER
                    }
                    at => state.needs_outcome() && at.is_some_and(|at| at.elapsed() >= RECORD_START_AFTER),
                };
                // If the lease of a finished attempt expires, that counts as an attempt too.
                let has_started = state.started_at.is_some() || !state.needs_outcome();
                (is_wanted && !state.is_acknowledged).then(|| (held.record.clone(), has_started))
            };
            let leases: Vec<_> = shared.deliveries().in_queue(queue).filter_map(to_renew).collect();
            all_went_through &= leases.is_empty() || extend(shared, session, queue, &leases).await;
        }
        if is_due && all_went_through {
            self.last_renewal = Some(Moment::now());
        }
    }
}

/// Extends the leases of attempts, each with whether it has started. Returns `false` if the statement failed.
async fn extend(
    shared: &Shared,
    session: &mut Session,
    queue: usize,
    attempts: &[(AttemptRecord, bool)],
) -> bool {
    let (name, duration) = (&shared.queues[queue].name, shared.visibility_timeout(queue));
    let leases: &[_] =
        &attempts.iter().map(|(attempt, started)| (attempt.lease, *started)).collect::<Vec<_>>();
    let renewal = session.run("extend leases", |client| async move {
        Ok((Moment::now(), settle::renew(&*client, name, leases, duration, shared.holder()).await?))
    });
    let Ok((asked_at, states)) = renewal.await else { return false };
    for ((attempt, with_start), lease) in attempts.iter().zip(states) {
        let mut deliveries = shared.deliveries();
        let Some(held) = deliveries.get_mut(queue, attempt.lease) else { continue };
        if matches!(lease, LeaseState::Held | LeaseState::Interrupted | LeaseState::Cancelled) {
            (held.leased_at, held.leased_for) = (asked_at, duration);
        }
        let event = Event::Renewed {
            lease,
            with_start: *with_start,
            may_have_expired: held.may_have_expired(Moment::now()),
        };
        drop(deliveries);
        shared.apply(attempt, event);
    }
    true
}

/// Records the starts of waiting suspects in the database, and signals each that it may run. Suspects whose start could
/// not be recorded stay in the list.
pub(crate) async fn record_starts(shared: &Shared, session: &mut Session, starting: &mut Vec<Starting>) {
    let mut left = std::mem::take(starting);
    while let Some(queue) = left.first().map(|one| one.attempt.queue) {
        let mut of_queue: Vec<_> = left.extract_if(.., |one| one.attempt.queue == queue).collect();
        // A renewal skips locked messages without an error, so check for locks first: these starts must be recorded.
        let locked_ids = locked(shared, session, queue, &of_queue).await;
        starting.extend(of_queue.extract_if(.., |one| locked_ids.contains(&one.attempt.lease.id)));
        let leases: Vec<_> = of_queue.iter().map(|one| (one.attempt.clone(), true)).collect();
        if leases.is_empty() || !extend(shared, session, queue, &leases).await {
            starting.extend(of_queue);
            continue;
        }
        for one in of_queue {
            // This fails if the suspect has given up waiting.
            let _ = one.recorded.send(());
        }
    }
}

async fn locked(
    shared: &Shared,
    session: &mut Session,
    queue: usize,
    starting: &[Starting],
) -> Vec<MessageId> {
    let ids: Vec<_> = starting.iter().map(|one| one.attempt.lease.id).collect();
    let Some(client) = session.client().await else { return ids };
    let look_up = settle::locked(&*client, &shared.queues[queue].name, &ids);
    session.bounded("look up locks", look_up).await.unwrap_or_default()
}
