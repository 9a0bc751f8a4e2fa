//! The queued messages by why they are not running. Step names are stored text, so they are not labels.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, timeout_at};

use super::gauge::Number;
use crate::watch::{Snapshot, Watch};

/// Registers the counts of the queues that have any. A queue whose counts are not known by the deadline is omitted.
pub(super) async fn register(registry: &mut Registry, watch: &Watch, snapshot: &Snapshot, deadline: Instant) {
    let gauge = Family::<Vec<(&'static str, String)>, Number>::default();
    for queue in &snapshot.queues {
        let metrics = &queue.metrics;
        let counts = [
            metrics.ready,
            metrics.delayed,
            metrics.retrying,
            metrics.waiting,
            metrics.exhausted,
            metrics.expired,
        ];
        let has_any = counts.into_iter().flatten().any(|count| count > 0);
        let Some(handle) = watch.priority_vtq.queue(queue.name()).ok().filter(|_| has_any) else { continue };
        let Ok(counts) = timeout_at(deadline, watch.jobs.waiting(&handle)).await else { break };
        for count in counts.unwrap_or_default().iter() {
            let labels = vec![("queue", queue.name().to_owned()), ("reason", count.wait_reason.clone())];
            gauge.get_or_create(&labels).inc_by(count.messages as f64);
        }
    }
    registry.register("waiting_messages", "Queued messages by why they are not running", gauge);
}
