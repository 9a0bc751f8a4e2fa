//! The workloads: each measures some peers once, and says what to compare.

mod batch;
mod drain;
mod first_calls;
mod http;
mod long;
mod percentiles;
mod pickup;
mod read;
mod relations;
mod sends;
mod throughput;

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::args::{Args, Workload};
use crate::cluster::Bench;
use crate::measurement::{Measurements, Section};
use crate::peer::Peer;
use crate::pipe;

impl Workload {
    fn section(self, args: &Args) -> Section {
        match self {
            Self::Throughput => throughput::section(args),
            Self::Sends => sends::section(args),
            Self::Http => http::section(args),
            Self::Drain => drain::section(args),
            Self::FirstCalls => first_calls::section(args),
            Self::Relations => relations::section(args),
            Self::Long => long::section(args),
            Self::Read => read::section(args),
            Self::Pickup => pickup::section(args),
            Self::Batch => batch::section(args),
        }
    }

    async fn measure(self, bench: &Bench, args: &Args, measurements: &mut Measurements) -> Result<()> {
        match self {
            Self::Throughput => throughput::measure(bench, args, measurements).await,
            Self::Sends => sends::measure(bench, args, measurements).await,
            Self::Http => http::measure(bench, args, measurements).await,
            Self::Drain => drain::measure(bench, args, measurements).await,
            Self::FirstCalls => first_calls::measure(bench, args, measurements).await,
            Self::Relations => relations::measure(bench, args, measurements).await,
            Self::Long => long::measure(bench, args, measurements).await,
            Self::Read => read::measure(bench, args, measurements).await,
            Self::Pickup => pickup::measure(bench, args, measurements).await,
            Self::Batch => batch::measure(bench, args, measurements).await,
        }
    }

    fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

fn chosen(args: &Args) -> Vec<Workload> {
    let all = Workload::value_variants().iter().copied();
    all.filter(|one| args.workloads.is_empty() || args.workloads.contains(one)).collect()
}

/// Checks what the chosen workloads need, before any of them starts.
pub(crate) async fn prepare(args: &Args) -> Result<()> {
    let chosen = chosen(args);
    anyhow::ensure!(
        args.plot.is_none() || chosen.contains(&Workload::Pickup),
        "--plot draws the workload pickup: name it too"
    );
    if chosen.contains(&Workload::Drain) && args.wants(Peer::VtqWorker) {
        pipe::prepare().await?;
    }
    Ok(())
}

/// Runs the chosen workloads.
pub(crate) async fn run_all(bench: &Bench, args: &Args) -> Result<Vec<Section>> {
    let chosen = chosen(args);
    let pickup_at = chosen.iter().position(|one| *one == Workload::Pickup);
    let mut sections: Vec<Section> = chosen.iter().map(|workload| workload.section(args)).collect();
    for run in 1..=args.runs() {
        for (workload, section) in chosen.iter().zip(&mut sections) {
            let mut measurements = Measurements::new(run);
            workload
                .measure(bench, args, &mut measurements)
                .await
                .with_context(|| format!("workload {}, run {run}", workload.name()))?;
            section.runs.push(measurements.into_vec());
        }
    }
    if let (Some(path), Some(position)) = (&args.plot, pickup_at) {
        let svg = pickup::picture(&sections[position])?;
        std::fs::write(path, svg).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(sections)
}
