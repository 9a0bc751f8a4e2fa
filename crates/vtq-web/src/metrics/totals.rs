//! The statistics that workers record, as counters and histograms.

use std::fmt::{self, Debug};
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use vtq::admin::{Histogram, KindFigures, KindTotals, Totals};

/// The exported bucket bounds in seconds, as powers of two: 4 ms to 68 min. The database has four times the resolution
/// and a wider range, but each exported bucket costs a time series.
const BOUNDS: std::ops::RangeInclusive<i32> = -8..=12;

/// A metric's name, its help, and how to get its value.
type Counter = (&'static str, &'static str, fn(&Totals) -> u64);
type Durations = (&'static str, &'static str, fn(&Totals) -> &Histogram);
type Labels<'a> = Vec<(&'static str, &'a str)>;

/// The totals of all queues.
#[derive(Debug)]
pub(super) struct All(pub(super) Arc<Vec<Totals>>);

impl Collector for All {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let series: Vec<_> = self.0.iter().map(|totals| (vec![("queue", &*totals.queue)], totals)).collect();
        let counters: [Counter; 2] = [
            ("done", "Messages that workers completed", |totals| totals.done),
            ("failed", "Failed attempts that left the message to be retried", |totals| totals.failed),
        ];
        let histograms: [Durations; 2] = [
            ("waited_seconds", "Time from when a message was due until it started", |totals| &totals.waited),
            ("ran_seconds", "Run time of attempts", |totals| &totals.ran),
        ];
        encode_counters(&mut encoder, &counters, &series)?;
        encode_histograms(&mut encoder, &histograms, &series, 1)
    }
}

/// The totals of all job kinds.
#[derive(Debug)]
pub(super) struct ByKind(pub(super) Arc<Vec<KindTotals>>);

impl Collector for ByKind {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let series: Vec<_> = self.0.iter().map(|kind| (kind_labels(kind), &kind.totals)).collect();
        let counters: [Counter; 3] = [
            ("kind_done", "Messages that workers completed, by job kind", |totals| totals.done),
            ("kind_failed", "Failed attempts that left the message to be retried, by job kind", |totals| {
                totals.failed
            }),
            ("kind_died", "Attempts that dead-lettered the message, by job kind", |totals| totals.dead),
        ];
        let histograms: [Durations; 2] = [
            (
                "kind_waited_seconds",
                "Time from when a message was due until it started, by job kind",
                |totals| &totals.waited,
            ),
            ("kind_ran_seconds", "Run time of attempts, by job kind", |totals| &totals.ran),
        ];
        encode_counters(&mut encoder, &counters, &series)?;
        // There are many more kinds than queues, so they get every second bound.
        encode_histograms(&mut encoder, &histograms, &series, 2)
    }
}

/// The label `overflow` keeps the kinds beyond the limit apart from a real kind with the same name.
fn kind_labels(KindTotals { kind, totals, .. }: &KindTotals) -> Labels<'_> {
    match kind {
        Some(kind) => vec![("queue", &totals.queue), ("kind", kind)],
        None => vec![("queue", &totals.queue), ("kind", KindFigures::OTHER_KINDS), ("overflow", "true")],
    }
}

fn encode_counters(
    encoder: &mut DescriptorEncoder<'_>,
    counters: &[Counter],
    series: &[(Labels<'_>, &Totals)],
) -> fmt::Result {
    for (name, help, number) in counters {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, totals) in series {
            family.encode_family(labels)?.encode_counter::<NoLabelSet, _, u64>(&number(totals), None)?;
        }
    }
    Ok(())
}

fn encode_histograms(
    encoder: &mut DescriptorEncoder<'_>,
    histograms: &[Durations],
    series: &[(Labels<'_>, &Totals)],
    bound_step: usize,
) -> fmt::Result {
    for (name, help, durations) in histograms {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, totals) in series {
            let durations = durations(totals);
            let all = durations.buckets.iter().map(|(_, count)| count).sum();
            let buckets = coarse(durations, bound_step);
            family.encode_family(labels)?.encode_histogram::<NoLabelSet>(
                durations.sum,
                all,
                &buckets,
                None,
            )?;
        }
    }
    Ok(())
}

/// Merges the database's buckets into the exported ones.
fn coarse(durations: &Histogram, bound_step: usize) -> Vec<(f64, u64)> {
    let mut buckets: Vec<(f64, u64)> =
        BOUNDS.step_by(bound_step).map(|power| (f64::from(power).exp2(), 0)).collect();
    buckets.push((f64::INFINITY, 0));
    for (bound, count) in &durations.buckets {
        // The factor allows for rounding errors. It is safe because the database's bounds are about a fifth apart or
        // more.
        let position = buckets.partition_point(|(most, _)| *most < bound * 0.99);
        buckets[position].1 += count;
    }
    buckets
}
