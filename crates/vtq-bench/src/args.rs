//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};

use crate::peer::Peer;

/// Runs workloads on vtq and on its peers, on a PostgreSQL of its own, and writes a page of ratios.
#[derive(Debug, Parser)]
#[command(name = "vtq-bench", args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    /// What to measure; without any, everything
    #[arg(value_enum)]
    pub(crate) workloads: Vec<Workload>,
    /// How often each is measured; the peers take turns within a run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) runs: u32,
    /// How long each measurement lasts
    #[arg(long, default_value_t = 5.0, value_parser = seconds, value_name = "SECONDS")]
    pub(crate) seconds: f64,
    /// Runs once, for about a second each, with small backlogs: shows that everything still works
    #[arg(long, conflicts_with_all = ["runs", "seconds"])]
    pub(crate) quick: bool,
    /// Runs the workloads of RESULTS.md, which take about 25 minutes
    #[arg(long, conflicts_with_all = [
        "workloads", "runs", "seconds", "quick", "peers", "plot", "producers", "pollers", "rate", "long_seconds", "backlog",
    ])]
    pub(crate) page: bool,
    /// Measures only these; default: all that a workload knows
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) peers: Vec<Peer>,
    /// Writes the page to this file; default: standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Draws the latencies of pickup over the rate into this file, as SVG
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
    /// Has commits wait for a synchronous standby on this machine, whose CPU is not counted
    #[arg(long)]
    pub(crate) standby: bool,
    /// How many producers send at once where messages are sent flat out; with few, everybody waits for their commits
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=200))]
    pub(crate) producers: u16,
    /// How many pollers the client loop has under throughput
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=200))]
    pub(crate) pollers: u16,
    /// Messages per second that the long run sends
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: u32,
    /// How long the workload long holds its snapshot before it measures; default: four times --seconds
    #[arg(long, value_parser = seconds, value_name = "SECONDS")]
    pub(crate) long_seconds: Option<f64>,
    /// How many messages lie in the queue where a workload has a backlog; default: a million
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    pub(crate) backlog: Option<u32>,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// What can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Send, handle and ack, flat out, in batches of 100
    Throughput,
    /// Single sends: from 1 to 32 clients, with keys, of 10 kB, and alongside `vtq.wait`
    Sends,
    /// Single sends from 32 clients, through the HTTP API and in SQL
    Http,
    /// `vtq start --pipe` with failures, dead letters, groups, `max_in_flight` and one slot
    Drain,
    /// The first send, and the first read and ack, in a new connection
    FirstCalls,
    /// The relations of a new queue
    Relations,
    /// The worker, `vtq.read` and `pgmq.read` under an old snapshot, and without one
    Long,
    /// A read of one message behind a million that are not due
    Read,
    /// From commit to handler, idle and at 10 to 10,000 messages/s
    Pickup,
    /// A batch of a million members with 16 workers: its rate, its status and its follow-up
    Batch,
}

/// What the benchmark starts itself as.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Writes this line for each line of standard input, as a handler for `vtq start --pipe`
    #[command(hide = true)]
    Reply { line: String },
}

impl Args {
    /// How often each workload is measured.
    pub(crate) fn runs(&self) -> u32 {
        if self.quick { 1 } else { self.runs }
    }

    /// How long each measurement lasts.
    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs_f64(if self.quick { 1.0 } else { self.seconds })
    }

    /// The duration of the longer measurements, such as a 99th percentile.
    pub(crate) fn sustained_span(&self) -> Duration {
        if self.quick { self.span() } else { self.span() * 4 }
    }

    /// How long the workload `long` holds its snapshot before it measures.
    pub(crate) fn long_span(&self) -> Duration {
        self.long_seconds.map_or(self.sustained_span(), Duration::from_secs_f64)
    }

    /// How many messages make a backlog.
    pub(crate) fn backlog(&self) -> u32 {
        self.backlog.unwrap_or(if self.quick { 20_000 } else { 1_000_000 })
    }

    /// Whether this peer was asked for.
    pub(crate) fn wants(&self, peer: Peer) -> bool {
        peer.is_built() && (self.peers.is_empty() || self.peers.contains(&peer))
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|_| format!("{text:?} is no number of seconds"))?;
    if (0.1..=86_400.0).contains(&seconds) {
        Ok(seconds)
    } else {
        Err(format!("{text} is not allowed: it must be from 0.1 to 86400 seconds"))
    }
}
