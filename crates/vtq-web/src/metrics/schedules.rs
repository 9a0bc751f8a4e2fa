//! The last success of each schedule.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use vtq::schedule::ScheduleOutcome;

use super::gauge::Number;

/// A schedule without a known success has no sample.
pub(super) fn register(registry: &mut Registry, outcomes: &[ScheduleOutcome]) {
    let gauge = Family::<Vec<(&'static str, String)>, Number>::default();
    for outcome in outcomes {
        if let Some(at) = outcome.last_success_at {
            gauge.get_or_create(&vec![("schedule", outcome.name.clone())]).set(at.timestamp() as f64);
        }
    }
    registry.register(
        "schedule_last_success_timestamp_seconds",
        "When a run of the schedule last succeeded",
        gauge,
    );
}
