//! Prints the demo's progress to standard error, as a bar on a terminal and as plain lines otherwise.

use std::cell::Cell;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use vtq::admin::Metrics;

use crate::args::Global;
use crate::output::{accepts_escapes, clean, clean_lines, is_coloured};
use crate::support::metrics::live_count;

/// Prints the demo's progress.
#[derive(Debug)]
pub(super) struct Progress {
    /// Hidden unless standard error is a terminal.
    bar: ProgressBar,
    began: Cell<Instant>,
    is_quiet: bool,
    has_colour: bool,
}

impl Progress {
    /// Detects whether standard error is a terminal.
    pub(super) fn new(global: &Global) -> Self {
        let is_terminal = std::io::stderr().is_terminal() && accepts_escapes();
        let bar = if is_terminal && !global.quiet { ProgressBar::no_length() } else { ProgressBar::hidden() };
        Self {
            bar,
            began: Cell::new(Instant::now()),
            is_quiet: global.quiet,
            has_colour: is_coloured(global.color, is_terminal),
        }
    }

    /// Prints a permanent line, unless `--quiet` is given.
    pub(super) fn info(&self, line: &str) {
        if !self.is_quiet {
            self.print_always(line);
        }
    }

    /// Prints a line even with `--quiet`.
    pub(super) fn print_always(&self, line: &str) {
        self.write(&clean_lines(line));
    }

    fn write(&self, line: &str) {
        self.bar.suspend(|| {
            // Write errors are ignored.
            let _ = writeln!(std::io::stderr(), "{line}");
        });
    }

    /// Prints a step with a coloured marker, unless `--quiet` is given.
    fn mark(&self, colour: &str, mark: &str, text: &str) {
        if !self.is_quiet {
            let mark = if self.has_colour { format!("\x1b[{colour}m{mark}\x1b[0m") } else { mark.to_owned() };
            self.write(&format!("  {mark} {}", clean(text)));
        }
    }

    /// Begins a step. A terminal shows it immediately.
    pub(super) fn begin(&self, doing: &str) {
        self.began.set(Instant::now());
        self.bar.set_style(style("{spinner} {msg}"));
        self.bar.set_message(format!("{doing} ..."));
        self.bar.enable_steady_tick(Duration::from_millis(100));
    }

    /// Ends a step, and prints it with its duration.
    pub(super) fn done(&self, did: &str) {
        let took = self.began.get().elapsed().as_secs_f64();
        self.bar.disable_steady_tick();
        self.bar.set_message("");
        self.mark("32", "ok", &format!("{did} ({took:.1} s)"));
    }

    /// Reports a crashed worker.
    pub(super) fn lost(&self, what: &str) {
        self.mark("33", "!!", what);
    }

    /// Shows the progress bar.
    pub(super) fn work(&self, total: u64) {
        let bar = if self.has_colour { "{bar:16.cyan/blue}" } else { "{bar:16}" };
        self.began.set(Instant::now());
        self.bar.set_length(total);
        self.bar
            .set_style(style(&format!("  {bar} {{pos}}/{{len}} finished{{wide_msg}}")).progress_chars("━╸─"));
    }

    /// Updates the bar from the queue's metrics.
    pub(super) fn show(&self, metrics: &Metrics) {
        let count = |count: Option<u64>| count.unwrap_or_default();
        self.bar.set_position(count(metrics.sent_total).saturating_sub(live_count(metrics)));
        let parts = [
            ("ready", count(metrics.ready)),
            ("in flight", count(metrics.in_flight)),
            ("waiting", count(metrics.delayed) + count(metrics.retrying) + count(metrics.waiting)),
            ("dead", count(metrics.dead)),
        ];
        let shown = parts.iter().filter(|(_, count)| *count > 0);
        self.bar.set_message(shown.map(|(state, count)| format!(" · {count} {state}")).collect::<String>());
    }

    /// Removes the bar or the unfinished step.
    pub(super) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

impl Drop for Progress {
    /// Clears the bar, so that an error message starts on a clean line.
    fn drop(&mut self) {
        self.clear();
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are fixed and sound")
}
