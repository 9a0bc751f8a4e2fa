//! The findings of `vtq doctor` as one gauge, so that every check has a metric and the shipped rules alert on it.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use vtq::admin::{Diagnosis, Severity};

use super::gauge::Number;
use crate::watch::Snapshot;

/// The most findings that get the label `schedule`. Further ones are counted without it.
const MAX_SCHEDULES: usize = 100;

/// Counts the findings by code, severity, and queue or schedule. If doctor could not run, that is the only finding.
///
/// Other objects are not labels. A session or a worker changes while its problem lasts, which would restart the alert.
pub(super) fn register(registry: &mut Registry, findings: Option<&[Diagnosis]>, snapshot: &Snapshot) {
    let counts = Family::<Vec<(&'static str, String)>, Number>::default();
    let count = |code: &str, severity: Severity, object: Option<(&'static str, &str)>| {
        let mut labels = vec![("code", code.to_owned()), ("severity", severity.to_string())];
        labels.extend(object.map(|(label, name)| (label, name.to_owned())));
        counts.get_or_create(&labels).inc();
    };
    if findings.is_none() {
        count("check.failed", Severity::Warning, None);
    }
    let mut schedule_ct = 0;
    for finding in findings.unwrap_or_default() {
        let object = match finding.object.strip_prefix("schedule ") {
            // The absence of all workers is one problem, however many schedules it stops.
            Some(name) if finding.code != "schedule.no_worker" && schedule_ct < MAX_SCHEDULES => {
                schedule_ct += 1;
                Some(("schedule", name))
            }
            _ => snapshot.queue_of(finding).map(|queue| ("queue", queue.name())),
        };
        count(&finding.code, finding.severity, object);
    }
    registry.register("doctor_findings", "Findings of vtq doctor", counts);
}
