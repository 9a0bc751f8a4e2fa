//! The same workloads on vtq and on its peers, in one run on one throwaway cluster.
//!
//! ```console
//! $ cargo benchmarks -- throughput --runs 5 --seconds 10 --out results.md
//! $ cargo benchmarks -- --quick       # everything, for a second each
//! ```
//!
//! A run that errors says so and exits 2; nothing is printed that was not measured.

mod args;
mod backlog;
mod body;
mod client_loop;
mod cluster;
mod connect;
mod load;
mod machine;
mod measurement;
mod meter;
mod notify;
mod page;
mod peer;
mod pipe;
mod plot;
mod scenario;
mod sql_worker;
mod table;
mod tally;
mod terms;
mod workload;

use std::io::Write;
use std::process::ExitCode;

use clap::Parser;

use crate::args::{Args, Command};

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    let done = match &args.command {
        Some(Command::Reply { line }) => pipe::reply(line),
        None => page::run(args).await,
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "vtq-bench: {error:#}");
            ExitCode::from(2)
        }
    }
}
