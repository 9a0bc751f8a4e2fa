//! Records the shutdown of a worker command with its messages, so that a kill by its supervisor makes no suspects.
//!
//! Other workers do not record it. Their handlers can block the whole process, and so cause the signal and the kill.

use crate::message::Lease;
use crate::queue::settle;
use crate::worker::connection::Session;
use crate::worker::shared::state::Shared;

pub(super) async fn record(shared: &Shared, session: &mut Session) {
    if !shared.stop.is_cancelled() {
        return;
    }
    for queue in shared.queues.indexes() {
        let leases = &supervised_leases(shared, queue);
        if leases.is_empty() {
            continue;
        }
        let recording = session.run("record the shutdown", |client| async move {
            settle::record_stop(&*client, &shared.queues[queue].name, leases, shared.holder()).await
        });
        // The next tick repeats the call in any case.
        let _ = recording.await;
    }
}

fn supervised_leases(shared: &Shared, queue: usize) -> Vec<Lease> {
    let deliveries = shared.deliveries();
    let attempts = deliveries.in_queue(queue).map(|held| &held.record);
    attempts.filter(|attempt| attempt.state().can_be_killed()).map(|attempt| attempt.lease).collect()
}
