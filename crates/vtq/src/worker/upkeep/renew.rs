//! Periodically extends all leases of this process.

use std::time::Duration;

use crate::message::Lease;
use crate::queue::settle;
use crate::worker::connection::Session;
use crate::worker::handler::cancel::CancelCause;
use crate::worker::shared::held::{Phase, Renewed};
use crate::worker::shared::moment::Moment;
use crate::worker::shared::report::Starting;
use crate::worker::shared::state::Shared;

/// An attempt's start is recorded in the database after this long, unless a renewal has already done so. If the
/// worker crashes sooner, the attempt counts as never started.
const RECORD_START_AFTER: Duration = Duration::from_secs(1);
/// How long a prefetched message on its last attempt may wait for a slot.
const LAST_ATTEMPT_WAIT: Duration = Duration::from_secs(1);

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
        release_delayed_last_attempts(shared);
        // Send a renewal that is due within half an interval now, because it would be late at the next check.
        let early = Self::interval(shared) / 2;
        let is_due = self.last_renewal.is_none_or(|last| last.elapsed() + early >= shared.renew_interval());
        let mut all_went_through = true;
        for queue in shared.queues.indexes() {
            let leases = if is_due {
                shared.deliveries().leases(queue)
            } else {
                let mut deliveries = shared.deliveries().unrecorded_starts(queue, RECORD_START_AFTER);
                if shared.settings.renew_interval.is_none() {
                    deliveries.extend(shared.deliveries().running_unrenewed(queue, CHECK_RUNNING_AFTER));
                }
                deliveries
            };
            all_went_through &= leases.is_empty() || extend(shared, session, queue, &leases).await;
        }
        if is_due && all_went_through {
            self.last_renewal = Some(Moment::now());
        }
    }
}

/// Extends leases, and cancels the attempts whose leases are lost. Returns `false` if the statement failed.
async fn extend(shared: &Shared, session: &mut Session, queue: usize, leases: &[(Lease, bool)]) -> bool {
    let (name, duration) = (&shared.queues[queue].name, shared.visibility_timeout(queue));
    let extended = session.run("extend leases", |client| async move {
        let asked_at = Moment::now();
        let held = settle::renew(&*client, name, leases, duration, shared.holder()).await?;
        // The attempt of any missing lease may have started by now. A handler process reports its start late.
        let gone: Vec<(Lease, bool)> =
            leases.iter().copied().filter(|(lease, _)| held.binary_search(&lease.id).is_err()).collect();
        let mut renewed = Renewed { held, asked_at, duration, interrupted: Vec::new(), settled: Vec::new() };
        if !gone.is_empty() {
            // An interrupted message is leased to the negated holder until its handler has stopped.
            renewed.interrupted = settle::renew(&*client, name, &gone, duration, -shared.holder()).await?;
            // A lease may be gone because the handler recorded the outcome itself. Such a handler continues.
            let gone: Vec<Lease> = gone.into_iter().map(|(lease, _)| lease).collect();
            let endings = settle::endings(&*client, name, &gone).await?;
            renewed.settled = endings.into_iter().map(|(id, _)| id).collect();
        }
        let lost = shared.deliveries().extended(queue, leases, &renewed);
        for (lease, _) in leases.iter().filter(|(lease, _)| renewed.interrupted.contains(&lease.id)) {
            shared.interrupt(queue, *lease);
        }
        Ok(lost)
    });
    let Ok(lost) = extended.await else { return false };
    for delivery in &lost {
        delivery.cancel.give(CancelCause::LeaseLost);
        shared.lease_lost(queue, delivery.lease.id);
    }
    let waiting = lost.iter().filter(|delivery| matches!(delivery.phase, Phase::Waiting));
    let waiting: &[Lease] = &waiting.map(|delivery| delivery.lease).collect::<Vec<_>>();
    if !waiting.is_empty() {
        // No handler has to stop first. If this fails, the leases expire.
        let _ = session
            .run("release interrupted messages", |client| async move {
                settle::release_interrupted(&*client, name, waiting, shared.holder()).await
            })
            .await;
    }
    true
}

/// Records the starts of waiting suspects in the database, and signals each that it may run. Suspects whose start could
/// not be recorded stay in the list.
pub(crate) async fn record_starts(shared: &Shared, session: &mut Session, starting: &mut Vec<Starting>) {
    for one in std::mem::take(starting) {
        // A renewal skips locked messages without an error, so check for a lock first: this start must be recorded.
        if !is_locked(shared, session, &one).await
            && extend(shared, session, one.queue, &[(one.lease, true)]).await
        {
            // This fails if the suspect has given up waiting.
            let _ = one.recorded.send(());
        } else {
            starting.push(one);
        }
    }
}

async fn is_locked(shared: &Shared, session: &mut Session, one: &Starting) -> bool {
    let Some(client) = session.client().await else { return true };
    let (name, ids) = (&shared.queues[one.queue].name, [one.lease.id]);
    let locked = session.bounded("look up locks", settle::locked(&*client, name, &ids)).await;
    locked.is_ok_and(|locked| !locked.is_empty())
}

/// Releases prefetched messages that a crash would dead-letter although they have not started.
fn release_delayed_last_attempts(shared: &Shared) {
    // A suspect that has closed the gate is the only waiting message, and must keep its place.
    if shared.gate.has_suspect() {
        return;
    }
    let delayed = shared.deliveries().delayed_last_attempts(LAST_ATTEMPT_WAIT);
    for (queue, lease) in delayed {
        shared.release(queue, lease, "waited too long for a slot on its last attempt");
    }
}
