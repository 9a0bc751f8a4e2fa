//! The report in Markdown, and the runs that make `RESULTS.md`.

use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use clap::Parser;

use crate::args::Args;
use crate::cluster::Bench;
use crate::{machine, table, workload};

/// The command lines that `--page` runs. Together they should fit into 25 minutes on two cores.
const PAGE: [&str; 6] = [
    "throughput sends http drain first-calls --runs 3 --seconds 2",
    "pickup --peers vtq-worker,pgmq --runs 1 --seconds 2",
    "read --backlog 50000 --runs 1 --seconds 1",
    "batch --runs 1",
    "relations --runs 1",
    "long --long-seconds 600 --runs 1 --seconds 2",
];

/// If the output file has this line, the report replaces only the text after it.
const MARKER: &str = "<!-- vtq-bench writes the rest of this page. -->\n";

/// Runs the workloads, and writes the report.
pub(crate) async fn run(args: Args) -> Result<()> {
    let (out, has_standby) = (args.out.clone(), args.standby);
    let parts = if args.page { page_parts()? } else { vec![args] };
    for part in &parts {
        workload::prepare(part).await?;
    }
    let bench = Bench::start(has_standby).await?;
    let mut report = head(&bench).await?;
    for part in &parts {
        report.extend(workload::run_all(&bench, part).await?.iter().map(table::section));
    }
    let report = format!("{}\n", report.trim_end());
    match out {
        Some(path) => write(&path, &report).with_context(|| format!("cannot write {}", path.display())),
        None => std::io::stdout().write_all(report.as_bytes()).context("cannot write to standard output"),
    }
}

fn page_parts() -> Result<Vec<Args>, clap::Error> {
    PAGE.iter().map(|line| Args::try_parse_from(["vtq-bench"].into_iter().chain(line.split(' ')))).collect()
}

async fn head(bench: &Bench) -> Result<String> {
    let machine = machine::describe(&bench.admin).await?;
    // Reproduce the command line without `--out`.
    let mut given = Vec::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.split_once('=') {
            Some(("--out", _)) => {}
            _ if argument == "--out" => drop(arguments.next()),
            _ => given.push(argument),
        }
    }
    let command = format!("cargo benchmarks -- {}", given.join(" "));
    Ok(format!(
        "## Test setup\n\n```sh\n{}\n```\n\n{machine}\n\n",
        command.trim_end().trim_end_matches(" --")
    ))
}

fn write(path: &Path, report: &str) -> std::io::Result<()> {
    // A device such as /dev/stdout must not be read.
    let before = if path.is_file() { fs::read(path)? } else { Vec::new() };
    fs::write(path, merge(&String::from_utf8_lossy(&before), report))
}

fn merge(before: &str, report: &str) -> String {
    match before.split_once(MARKER) {
        Some((introduction, _)) => format!("{introduction}{MARKER}\n{report}"),
        None => format!("# Benchmarks\n\n{report}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_the_page_are_valid() {
        assert_eq!(page_parts().map(|parts| parts.len()).map_err(|error| error.to_string()), Ok(PAGE.len()));
    }

    #[test]
    fn report_replaces_only_the_text_after_the_marker() {
        assert_eq!(merge(&format!("Summary\n{MARKER}\nold\n"), "new\n"), format!("Summary\n{MARKER}\nnew\n"));
        assert_eq!(merge("old\n", "new\n"), "# Benchmarks\n\nnew\n");
    }
}
