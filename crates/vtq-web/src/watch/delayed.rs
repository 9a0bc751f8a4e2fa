//! Separates the keyed messages that are not due yet from those that await their turn. Both have the state `waiting`.

use std::collections::HashMap;
use std::sync::Arc;

use vtq::Vtq;
use vtq::admin::{Metrics, WaitCount};

use super::snapshot::Snapshot;

/// The [`due_share`] of each queue that has waiting messages.
pub(crate) type DueShares = HashMap<String, f64>;

pub(super) async fn fetch(vtq: Vtq, snapshot: Arc<Snapshot>) -> vtq::Result<DueShares> {
    let mut shares = DueShares::new();
    for queue in snapshot.queues.iter().filter(|queue| queue.metrics.waiting > Some(0)) {
        let counts = vtq.queue(queue.name())?.wait_counts().await.unwrap_or_default();
        shares.extend(due_share(&counts).map(|share| (queue.name().to_owned(), share)));
    }
    Ok(shares)
}

/// Returns the share of the waiting, delayed and retrying messages that only their key holds back. It is not a count,
/// because the metrics of a large queue come from another sample, and subtracting would show the samples' difference.
pub(crate) fn due_share(counts: &[WaitCount]) -> Option<f64> {
    let sum = |reasons: &[&str]| -> u64 {
        counts.iter().filter(|one| reasons.contains(&one.wait_reason.as_str())).map(|one| one.messages).sum()
    };
    let due = sum(&["key", "key_rate"]);
    let all = due + sum(&["delayed", "retrying", "suspended", "unknown_kind"]);
    (all > 0).then(|| due as f64 / all as f64)
}

/// Returns how many of a queue's waiting messages are not due yet, or 0 if that is unknown.
pub(crate) fn not_due(metrics: &Metrics, due_share: Option<f64>) -> u64 {
    let all: u64 = [metrics.waiting, metrics.delayed, metrics.retrying].into_iter().flatten().sum();
    let due = (all as f64 * due_share.unwrap_or(1.0)).round() as u64;
    metrics.waiting.unwrap_or(0).saturating_sub(due)
}
