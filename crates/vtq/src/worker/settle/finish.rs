//! The last step once an outcome is recorded: emit its events, count it, and remove its held delivery.

use std::sync::atomic::Ordering;

use chrono::{DateTime, Utc};

use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::mutex::lock;
use crate::worker::settle::breaker;
use crate::worker::shared::held::HeldDelivery;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::stats::Attempt;
use crate::worker::shared::wake::News;

/// A delivery and its recorded result.
#[derive(Debug)]
pub(super) struct Recorded<'a> {
    pub(super) ended: &'a Ended,
    pub(super) ending: Ending,
    /// When the message is due again, if it failed or was deferred.
    pub(super) visible_at: Option<DateTime<Utc>>,
}

impl<'a> Recorded<'a> {
    pub(super) fn new(ended: &'a Ended, ending: Ending) -> Self {
        Self { ended, ending, visible_at: None }
    }
}

/// Emits events for the failures in `batch`, and then calls [`account_for`].
pub(super) fn finish(shared: &Shared, batch: &[Recorded<'_>]) {
    for one in batch.iter().filter(|one| !one.ended.is_late) {
        let retry_at = one.visible_at.filter(|_| one.ending == Ending::Retried);
        breaker::on_recorded(shared, one.ended, retry_at);
        shared.emit_failure(one.ended, one.ending, retry_at);
    }
    account_for(shared, batch);
}

/// Removes held deliveries, counts them, and emits their results.
pub(super) fn account_for(shared: &Shared, batch: &[Recorded<'_>]) {
    let removed: Vec<Option<HeldDelivery>> = {
        let mut deliveries = shared.deliveries();
        batch.iter().map(|one| deliveries.remove(one.ended.queue, one.ended.lease)).collect()
    };
    for (one, delivery) in batch.iter().zip(removed) {
        if one.ending == Ending::LeaseLost {
            shared.report_late(one.ended);
        }
        // If it is no longer held, the lease was lost before the attempt finished, and the delivery was counted then.
        if let Some(delivery) = delivery {
            count(shared, one, &delivery);
        }
    }
}

fn count(shared: &Shared, &Recorded { ended, ending, .. }: &Recorded<'_>, delivery: &HeldDelivery) {
    let Ended { queue, lease, attempt, ran, .. } = *ended;
    let served = &shared.queues[queue];
    served.add(News::Recorded);
    if delivery.has_lane {
        shared.wake_for(queue, News::Unblocked);
    } else if ending != Ending::Done || lock(&served.setting).max_in_flight.is_some() {
        shared.wake_for(queue, News::Notifying);
    }
    let is_unavailable = ending != Ending::Done && shared.availability(queue).unavailable_since().is_some();
    if is_unavailable || delivery.record.output().lacks_handler {
        shared.wake_for(queue, News::Unhandled);
    } else if matches!(ending, Ending::Retried | Ending::Dead) {
        shared.wake_for(queue, News::Failed);
    }
    if let Some(waited) = delivery.waited() {
        let ran = ran + delivery.earlier_run;
        // The health of a kind comes from these counts, so the failed try of a step must show in them.
        let awaits_try = ended.suspension.as_ref().is_some_and(|wait| wait.kind == "failure");
        let has_failed = ended.caught.is_some()
            || awaits_try
                && delivery.record.output().steps.as_ref().is_some_and(|steps| steps.has_failed_try);
        let ending = if has_failed && ending == Ending::GivenBack { Ending::Retried } else { ending };
        lock(&shared.stats).count(queue, delivery.record.kind.as_deref(), Attempt { ending, waited, ran });
    }
    if let Some(listener) = delivery.record.output().on_recorded.take() {
        // This fails if the handler no longer waits.
        let _ = listener.send((ending, ended.outcome.clone()));
    }
    served.ended_ct.fetch_add(1, Ordering::Relaxed);
    match ending {
        Ending::Done => shared.tally().done += 1,
        Ending::Retried => shared.tally().retried += 1,
        // A superseded message runs again as its newer copy, so it counts as released.
        Ending::GivenBack | Ending::Superseded => shared.tally().given_back += 1,
        Ending::Dead => shared.tally().dead += 1,
        Ending::Unknown => shared.tally().lost += 1,
        Ending::LeaseLost => shared.lease_lost(queue, lease.id),
    }
    shared.events.emit_with(|| WorkerEvent::Settled {
        queue: served.name.clone(),
        lease,
        attempt,
        ending,
        ran,
    });
}
