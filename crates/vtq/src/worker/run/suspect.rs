//! Before a suspect starts, the messages that wait in this process are given back, and the database is told that the
//! suspect starts.
//!
//! Otherwise the leases of the waiting messages would lapse each time the suspect kills its worker, until they are dead
//! letters without ever having run. And the suspect, which dies too soon for a heartbeat, would count as never started.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::message::Lease;
use crate::worker::event::WorkerEvent;
use crate::worker::run::execute::execute;
use crate::worker::shared::flight::Phase;
use crate::worker::shared::gate::ALONE_FOR;
use crate::worker::shared::report::{Report, Starting};
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// How long a suspect waits for other shards to take their messages back. One of them may be away.
const OTHER_SHARDS: Duration = Duration::from_secs(1);

/// Runs a suspect: alone at first, and then beside others.
pub(crate) async fn run_alone(shared: &Arc<Shared>, capsule: usize, delivery: Delivery) {
    let (queue, lease) = (delivery.queue, delivery.message.lease);
    let is_waiting =
        || shared.flights().get(queue, lease).is_some_and(|flight| matches!(flight.phase, Phase::Waiting));
    let Some(pass) = shared.gate.enter_alone(is_waiting).await else { return };
    if timeout(ALONE_FOR, make_way(shared, queue, lease)).await.is_err() {
        // The suspect's queue may be locked. It is given back, so that the other messages go on.
        return shared.give_back(queue, lease, "its start could not be recorded");
    }
    shared.events.emit(WorkerEvent::RunsAlone { queue: shared.queues[queue].name.clone(), id: lease.id });
    let mut running = pin!(execute(shared, capsule, delivery));
    if timeout(ALONE_FOR, &mut running).await.is_err() {
        let _pass = pass.share();
        shared.wake.up(WakeReason::SlotFree);
        wake_other_shards(shared);
        running.await;
    }
}

/// Releases the waiting messages and marks the suspect as started. First waits for any claim in progress. Then returns
/// when both are recorded in the database, when the suspect itself is lost or released, or when the worker closes.
async fn make_way(shared: &Arc<Shared>, queue: usize, lease: Lease) {
    give_back_waiting(shared, Some((queue, lease))).await;
    let others = shared.of_other_shards();
    let _ = timeout(OTHER_SHARDS, join_all(others.iter().map(|other| make_way_on(other)))).await;
    let (recorded, is_recorded) = oneshot::channel();
    let Some(cancel) = shared.flights().get(queue, lease).map(|flight| flight.cancel.clone()) else { return };
    // The settler is still there: it ends after the last run, and this run has not begun.
    let _ = shared.reports.send(Report::Starting(Starting { queue, lease, recorded }));
    tokio::select! {
        Ok(()) = is_recorded => {}
        _ = cancel.wait() => {}
        () = shared.close.cancelled() => {}
    }
}

/// Releases the waiting messages of another shard, and returns when its database has recorded that.
async fn make_way_on(other: &Shared) {
    for (queue, lease) in give_back_waiting(other, None).await {
        while other.flights().get(queue, lease).is_some() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Releases all waiting messages except the suspect, and returns their leases.
async fn give_back_waiting(shared: &Shared, suspect: Option<(usize, Lease)>) -> Vec<(usize, Lease)> {
    // Waits for the claim that is under way: the messages that it brings are given back too. The next claim begins
    // when the gate is open again.
    drop(shared.claiming.lock().await);
    shared.give_back_waiting(suspect, "made way for a suspect")
}

/// Wakes the fetchers of the other shards, which also pause while a suspect runs alone.
pub(crate) fn wake_other_shards(shared: &Shared) {
    for other in shared.of_other_shards() {
        other.wake.up(WakeReason::SlotFree);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::handler::outcome::Outcome;
    use crate::worker::shared::flight::Flight;

    #[tokio::test]
    async fn what_a_claim_under_way_brings_is_given_back_before_a_suspect_starts() {
        let (shared, mut reports) = Shared::example();
        shared.flights().begin(0, Flight::example(1, Phase::Waiting));
        let claiming = shared.claiming.lock().await;
        let way = tokio::spawn({
            let shared = shared.clone();
            async move { make_way(&shared, 0, Lease { id: 1, read_ct: 1 }).await }
        });
        tokio::task::yield_now().await;

        shared.flights().begin(0, Flight::example(2, Phase::Waiting));
        drop(claiming);

        let given_back = reports.recv().await.unwrap();
        let Report::Ended(given_back) = given_back else { panic!("{given_back:?}") };
        assert!(matches!(given_back.outcome, Outcome::Released { .. }), "{given_back:?}");
        assert_eq!(given_back.lease.id, 2);
        let starting = reports.recv().await.unwrap();
        assert!(matches!(starting, Report::Starting(_)), "{starting:?}");
        way.abort();
    }
}
