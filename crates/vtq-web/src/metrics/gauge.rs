//! The values of gauges.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::gauge::Gauge;

pub(super) type Number = Gauge<f64, AtomicU64>;

pub(super) fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}
