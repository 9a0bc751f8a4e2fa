//! Stores the latest progress that running handlers have reported.

use crate::queue::result;
use crate::worker::connection::Session;
use crate::worker::shared::held::HeldDelivery;
use crate::worker::shared::state::Shared;

pub(super) async fn flush(shared: &Shared, session: &mut Session) {
    for queue in shared.queues.indexes() {
        let report_of =
            |held: &HeldDelivery| Some((held.record.lease, *held.record.output().progress.take()?));
        let reports: Vec<_> = shared.deliveries().in_queue(queue).filter_map(report_of).collect();
        if reports.is_empty() {
            continue;
        }
        let (name, reports) = (&shared.queues[queue].name, &reports);
        let stored = session.run("report progress", |client| async move {
            result::report_progress(&*client, name, reports, shared.holder()).await
        });
        // The session reports an error. The handler's next report replaces the lost one.
        let _ = stored.await;
    }
}
