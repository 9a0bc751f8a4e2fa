//! The database has answered: a delivery is counted, reported and forgotten.

use std::sync::atomic::Ordering;

use chrono::{DateTime, Utc};

use crate::connect::NamingClient;
use crate::error::Result;
use crate::worker::event::{Ending, WorkerEvent};
use crate::worker::mutex::lock;
use crate::worker::settle::{breaker, elsewhere};
use crate::worker::shared::flight::Flight;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// How a delivery ended, and when its message is due again, if it failed.
pub(super) type Answer = (Ending, Option<DateTime<Utc>>);

/// Applies the database's answers: reports failures, then removes the flights.
pub(super) async fn apply_answers(
    shared: &Shared,
    client: &NamingClient,
    batch: &[&Ended],
    answers: Vec<Answer>,
) -> Result<()> {
    let Some(first) = batch.first() else { return Ok(()) };
    let (mut endings, due): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
    elsewhere::correct(client, &shared.queues[first.queue].name, batch, &mut endings).await?;
    for ((ended, ending), visible_at) in batch.iter().zip(&endings).zip(due) {
        breaker::on_recorded(shared, ended, visible_at);
        shared.emit_failure(ended, *ending, visible_at);
    }
    finish(shared, batch, endings);
    Ok(())
}

/// Takes deliveries out of the flights, and counts them.
pub(super) fn finish(shared: &Shared, batch: &[&Ended], endings: Vec<Ending>) {
    let removed: Vec<Option<Flight>> = {
        let mut flights = shared.flights();
        batch.iter().map(|ended| flights.remove(ended.queue, ended.lease)).collect()
    };
    for ((ended, flight), ending) in batch.iter().zip(removed).zip(endings) {
        count_and_emit(shared, ended, flight.as_ref(), ending);
    }
}

/// Counts a delivery that has left the flights, and tells how it ended. If it was not among them any more, its lease
/// was lost before it ended, and it was counted then.
fn count_and_emit(shared: &Shared, ended: &Ended, flight: Option<&Flight>, ending: Ending) {
    if ending == Ending::LeaseLost {
        shared.record_late(ended);
    }
    let Some(flight) = flight else { return };
    if flight.has_lane || ending == Ending::Retried {
        shared.wake_for(ended.queue, News::Unblocked);
    }
    if let Some(waited) = flight.waited {
        lock(&shared.figures).count(ended.queue, ending, waited, ended.ran);
    }
    shared.queues[ended.queue].ended_ct.fetch_add(1, Ordering::Relaxed);
    match ending {
        Ending::Done => shared.tally().done += 1,
        Ending::Retried => shared.tally().retried += 1,
        // A newer message stands for a superseded one: it is as if that had been given back.
        Ending::GivenBack | Ending::Superseded => shared.tally().given_back += 1,
        Ending::Dead => shared.tally().dead += 1,
        Ending::LeaseLost | Ending::Unknown => shared.tally().lost += 1,
    }
    let queue = &shared.queues[ended.queue].name;
    if ending == Ending::LeaseLost {
        shared.events.emit(WorkerEvent::LeaseLost { queue: queue.clone(), id: ended.lease.id });
    }
    shared.events.emit_with(|| WorkerEvent::Settled {
        queue: queue.clone(),
        lease: ended.lease,
        attempt: ended.attempt,
        ending,
        ran: ended.ran,
    });
}
