//! The findings of `vtq doctor` as one gauge, so that every check has a metric and the shipped rules alert on it.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use vtq::admin::{Diagnosis, Severity};

use super::gauge::Number;
use crate::watch::Snapshot;

/// Counts the findings by code, severity and queue. If doctor could not run, that is the only finding.
///
/// Objects other than queues are not labels. A session or a worker changes while its problem lasts, which would restart
/// the alert.
pub(super) fn register(registry: &mut Registry, findings: Option<&[Diagnosis]>, snapshot: &Snapshot) {
    let counts = Family::<Vec<(&'static str, String)>, Number>::default();
    let count = |code: &str, severity: Severity, queue: Option<&str>| {
        let mut labels = vec![("code", code.to_owned()), ("severity", severity.to_string())];
        labels.extend(queue.map(|queue| ("queue", queue.to_owned())));
        counts.get_or_create(&labels).inc();
    };
    match findings {
        Some(findings) => findings.iter().for_each(|finding| {
            count(&finding.code, finding.severity, snapshot.queue_of(finding).map(|queue| queue.name()));
        }),
        None => count("check.failed", Severity::Warning, None),
    }
    registry.register("doctor_findings", "Findings of vtq doctor", counts);
}
