//! What a workload gives: measured values, and what to compare.

use std::io::Write;

use anyhow::{Context, Result};

use crate::peer::Peer;

/// What a value is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Metric {
    Rate,
    CpuPerMessage,
    WalPerMessage,
    CpuPercent,
    P50,
    P99,
    TableBytes,
    Time,
    Notifies,
    Relations,
}

impl Metric {
    /// Whether its values are whole numbers.
    pub(crate) fn is_count(self) -> bool {
        matches!(self, Self::Notifies | Self::Relations)
    }

    /// The head of its column, with the unit.
    pub(crate) fn head(self) -> &'static str {
        match self {
            Self::Rate => "messages/s",
            Self::CpuPerMessage => "server CPU, µs/message",
            Self::WalPerMessage => "WAL, bytes/message",
            Self::CpuPercent => "server CPU, % of a core",
            Self::P50 => "p50, ms",
            Self::P99 => "p99, ms",
            Self::TableBytes => "table, MB",
            Self::Time => "time, ms",
            Self::Notifies => "NOTIFYs",
            Self::Relations => "relations",
        }
    }
}

/// One measurement.
#[derive(Debug, Clone)]
pub(crate) struct Measurement {
    /// The case within the workload, such as "delete on ack".
    pub(crate) case: String,
    /// The name of the measured peer or baseline.
    pub(crate) who: &'static str,
    pub(crate) values: Vec<(Metric, f64)>,
}

impl Measurement {
    pub(crate) fn new(case: impl Into<String>, who: impl Into<Who>, values: Vec<(Metric, f64)>) -> Self {
        Self { case: case.into(), who: who.into().0, values }
    }
}

/// The measurements of one run of a workload. Each is printed as soon as it is added.
#[derive(Debug)]
pub(crate) struct Measurements {
    run: u32,
    all: Vec<Measurement>,
}

impl Measurements {
    pub(crate) fn new(run: u32) -> Self {
        Self { run, all: Vec::new() }
    }

    pub(crate) fn add(&mut self, case: impl Into<String>, who: impl Into<Who>, values: Vec<(Metric, f64)>) {
        let measurement = Measurement::new(case, who, values);
        let values: Vec<String> = measurement
            .values
            .iter()
            .map(|(metric, value)| format!("{} {value:.2}", metric.head()))
            .collect();
        let Measurement { case, who, .. } = &measurement;
        let _ = writeln!(std::io::stderr(), "run {}: {case}, {who}: {}", self.run, values.join("; "));
        self.all.push(measurement);
    }

    /// Adds what a measurement returned, or names the case and the peer in its error.
    pub(crate) fn try_add(
        &mut self,
        case: &str,
        who: impl Into<Who>,
        values: Result<Vec<(Metric, f64)>>,
    ) -> Result<()> {
        let who = who.into();
        self.add(case, who, values.with_context(|| format!("{case}, {}", who.0))?);
        Ok(())
    }

    pub(crate) fn into_vec(self) -> Vec<Measurement> {
        self.all
    }
}

/// The name of a peer, or of a baseline such as the handlers without a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Who(pub(crate) &'static str);

impl From<Peer> for Who {
    fn from(peer: Peer) -> Self {
        Self(peer.name())
    }
}

/// A ratio to show: of a metric, one measurement to another of the same run.
#[derive(Debug, Clone)]
pub(crate) struct Ratio {
    pub(crate) metric: Metric,
    pub(crate) of: (String, &'static str),
    pub(crate) to: (String, &'static str),
}

impl Ratio {
    pub(crate) fn new(
        metric: Metric,
        of: (impl Into<String>, impl Into<Who>),
        to: (impl Into<String>, impl Into<Who>),
    ) -> Self {
        Self { metric, of: (of.0.into(), of.1.into().0), to: (to.0.into(), to.1.into().0) }
    }
}

/// A workload's part of the page.
#[derive(Debug, Clone, Default)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    /// What was done, in a few sentences.
    pub(crate) about: String,
    /// The measurements of each run.
    pub(crate) runs: Vec<Vec<Measurement>>,
    pub(crate) ratios: Vec<Ratio>,
}
