//! A queue's counts as the pages show them. For a large queue, they are estimates.
//!
//! Each query draws its own sample, so a page would show several estimates of the same number. The counts of the snapshot
//! are the only ones, and the other queries contribute their proportions.

use vtq::admin::{Backlog, Metrics, WaitCount};

use crate::words::Count;

/// `vtq.metrics` counts up to this many due messages, as many others, and as many dead letters.
const COUNTED_TO: u64 = 5_000;

/// The messages of a queue by state. A count is `None` if the queue cannot be read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counts {
    pub(crate) ready: Option<Count>,
    pub(crate) in_flight: Option<Count>,
    pub(crate) waiting: Option<Count>,
    pub(crate) delayed: Option<Count>,
    pub(crate) retrying: Option<Count>,
    pub(crate) dead: Option<Count>,
}

impl Counts {
    /// `not_due` is the number of waiting messages that are shown as delayed.
    pub(crate) fn new(metrics: &Metrics, not_due: u64) -> Self {
        // The metrics have one flag for all counts. An estimate can be somewhat below the limit.
        let is_sampled = |total: u64| metrics.is_estimated && total >= COUNTED_TO / 2;
        let count = |number: Option<u64>, is_estimated| Some(Count { number: number?, is_estimated });
        let (due, later) = (is_sampled(due(metrics)), is_sampled(later(metrics)));
        Self {
            ready: count(metrics.ready, due),
            in_flight: count(metrics.in_flight, is_sampled(metrics.in_flight.unwrap_or(0))),
            waiting: count(metrics.waiting.map(|waiting| waiting - not_due), later),
            delayed: count(metrics.delayed.map(|delayed| delayed + not_due), later),
            retrying: count(metrics.retrying, later),
            dead: count(metrics.dead, metrics.is_estimated && metrics.dead > Some(COUNTED_TO)),
        }
    }
}

fn due(metrics: &Metrics) -> u64 {
    [metrics.ready, metrics.exhausted, metrics.expired].into_iter().flatten().sum()
}

fn later(metrics: &Metrics) -> u64 {
    [metrics.waiting, metrics.delayed, metrics.retrying].into_iter().flatten().sum()
}

/// Returns a backlog with the total of the metrics, if either is an estimate.
pub(super) fn aligned_backlog(backlog: &Backlog, metrics: &Metrics) -> Backlog {
    let counts = Counts::new(metrics, 0);
    let total: Count = [counts.ready, counts.waiting].into_iter().flatten().sum();
    let mut aligned = backlog.clone();
    if total.is_estimated || backlog.is_estimated {
        (aligned.total, aligned.is_estimated) = (total.number, total.is_estimated);
        for share in &mut aligned.shares {
            share.messages = scaled(share.messages, backlog.total, total.number);
        }
    }
    aligned
}

/// Returns wait counts whose estimates add up to the counts of the metrics.
pub(super) fn aligned_waits(waits: &[WaitCount], metrics: &Metrics) -> Vec<WaitCount> {
    let sum = |is_estimated: bool| -> u64 {
        waits.iter().filter(|wait| wait.is_estimated == is_estimated).map(|wait| wait.messages).sum()
    };
    let (from, to) = (sum(true), (due(metrics) + later(metrics)).saturating_sub(sum(false)));
    let mut aligned = waits.to_vec();
    for wait in aligned.iter_mut().filter(|wait| wait.is_estimated) {
        wait.messages = scaled(wait.messages, from, to);
    }
    aligned
}

/// Returns the same share of `to` as `part` is of `from`.
fn scaled(part: u64, from: u64, to: u64) -> u64 {
    (part as f64 * to as f64 / from.max(1) as f64).round() as u64
}
