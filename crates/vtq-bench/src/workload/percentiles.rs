//! The percentiles that workloads report.

use std::time::Duration;

use crate::measurement::Metric;

/// Returns the median and the 99th percentile. `times` must not be empty.
pub(super) fn percentiles(mut times: Vec<Duration>) -> [(Metric, f64); 2] {
    times.sort_unstable();
    let at = |part: f64| times[((times.len() - 1) as f64 * part) as usize].as_secs_f64() * 1000.0;
    [(Metric::P50, at(0.5)), (Metric::P99, at(0.99))]
}
