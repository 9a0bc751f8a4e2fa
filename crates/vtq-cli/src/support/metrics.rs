//! Values that several commands derive from a queue's metrics and health.

use std::collections::HashMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use vtq::admin::{Exact, HealthState, Metrics, QueueHealth};
use vtq::{Vtq, error_summary};

use crate::output::{Cell, Tone, timestamp, truncate, until};

/// Counts up to this one are never estimates; see `vtq.metrics`.
pub(crate) const EXACT_COUNT_LIMIT: u64 = 5000;

/// Counts the queued messages in all states.
pub(crate) fn live_count(metrics: &Metrics) -> u64 {
    let states = [
        metrics.ready,
        metrics.in_flight,
        metrics.delayed,
        metrics.retrying,
        metrics.waiting,
        metrics.exhausted,
        metrics.expired,
    ];
    states.into_iter().flatten().sum()
}

/// Returns how long the oldest ready message of each queue has waited. A queue that cannot be read is omitted.
pub(crate) async fn longest_waits(vtq: &Vtq) -> HashMap<String, Duration> {
    let all = vtq.metrics_all(Exact::No).await.unwrap_or_default();
    all.into_iter().filter_map(|metrics| Some((metrics.queue, metrics.oldest_ready_age?))).collect()
}

/// Returns a cell with the health state alone.
pub(crate) fn state_cell(health: &QueueHealth) -> Cell {
    Cell::text(health.label()).tone(tone(health))
}

/// Returns a cell with the health state, the start of a problem or the end of a pause, and the cause.
pub(crate) fn health_cell(health: &QueueHealth, paused_until: Option<DateTime<Utc>>) -> Cell {
    let period = match health.state {
        HealthState::Paused => until(paused_until),
        _ => health.since.map(|since| format!(" since {}", timestamp(since))).unwrap_or_default(),
    };
    let detail = health.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    let sentence = |error: Option<String>| {
        let error = error.map(|error| format!("; last error: {error}")).unwrap_or_default();
        format!("{}{period}{detail}{error}", health.label())
    };
    let piped = sentence(health.last_error.as_deref().map(truncate));
    let short = sentence(health.last_error.as_deref().map(error_summary));
    Cell::text(sentence(health.last_error.clone())).piped(Some(piped)).short(short).tone(tone(health))
}

fn tone(health: &QueueHealth) -> Tone {
    match health.state {
        _ if health.needs_attention() => Tone::Bad,
        HealthState::Paused => Tone::Notable,
        _ => Tone::Plain,
    }
}
