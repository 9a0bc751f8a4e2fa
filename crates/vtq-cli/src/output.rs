//! Prints results to standard output and remarks to standard error, as JSON or text.

mod cell;
mod clean;
mod layout;
mod live_table;
mod progress;
mod stdio;
mod table;
mod text;

use std::io::{self, IsTerminal};

use serde::Serialize;
use vtq::Vtq;

pub(crate) use self::cell::{Cell, Tone};
pub(crate) use self::clean::{clean, clean_lines, escape};
use self::layout::Layout;
pub(crate) use self::live_table::LiveTable;
pub(crate) use self::progress::Progress;
use self::stdio::print_raw;
pub(crate) use self::stdio::{BrokenPipe, ask, print, print_error, stdout_closed};
pub(crate) use self::table::Table;
pub(crate) use self::text::{
    age, brief, error_line, letters, messages, millis, short_error, timestamp, truncate, unquoted, until,
    wait_reason,
};
use crate::args::{Color, Global};
use crate::environment::{is_set, variable};

/// The output settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    is_json: bool,
    is_quiet: bool,
    is_coloured: bool,
    layout: Layout,
}

impl Output {
    /// Takes the settings from the global options.
    pub(crate) fn of(global: &Global) -> Self {
        Self {
            is_json: global.json,
            is_quiet: global.quiet,
            layout: if global.wide { Layout::wide() } else { Layout::of_stdout() },
            is_coloured: is_coloured(global.color, io::stdout().is_terminal()),
        }
    }

    /// Makes tables on a terminal show ages by the database's clock. If that cannot be read, they keep their timestamps.
    pub(crate) async fn with_ages(mut self, vtq: &Vtq) -> Self {
        if let (Layout::Fitted { now, .. }, false) = (&mut self.layout, self.is_json) {
            *now = vtq.now().await.ok();
        }
        self
    }

    /// Tells whether text is fitted to a terminal.
    pub(crate) fn is_fitted(self) -> bool {
        matches!(self.layout, Layout::Fitted { .. })
    }

    /// Tells whether text must keep the format that scripts depend on.
    pub(crate) fn is_piped(self) -> bool {
        self.layout == Layout::Piped
    }

    /// Tells whether JSON was asked for.
    pub(crate) fn is_json(self) -> bool {
        self.is_json
    }

    /// Prints a JSON document, indented on a terminal and on one line otherwise.
    pub(crate) fn json(self, document: &impl Serialize) -> anyhow::Result<()> {
        let text = match io::stdout().is_terminal() {
            true => serde_json::to_string_pretty(document)?,
            false => serde_json::to_string(document)?,
        };
        self.line(&text)
    }

    /// Prints a line of results.
    pub(crate) fn line(self, text: &str) -> anyhow::Result<()> {
        print(&format!("{text}\n"))
    }

    /// Prints sentences, which are wrapped on a terminal.
    pub(crate) fn paragraph(self, text: &str) -> anyhow::Result<()> {
        match self.layout {
            Layout::Fitted { width, .. } => self.line(&textwrap::fill(text, width)),
            Layout::Piped | Layout::Wide { .. } => self.line(text),
        }
    }

    /// Prints a line of data for another program. It is escaped only on a terminal.
    pub(crate) fn data(self, text: &str) -> anyhow::Result<()> {
        match io::stdout().is_terminal() {
            true => self.line(text),
            false => print_raw(&format!("{text}\n")),
        }
    }

    /// Prints a table. Its cells are already escaped, and its colour codes must not be.
    pub(crate) fn table(self, table: Table) -> anyhow::Result<()> {
        print_raw(&format!("{}\n", table.render(self.layout, self.is_coloured)))
    }

    /// Prints a list as JSON or as a table. An empty table is not printed.
    pub(crate) fn list(
        self,
        documents: impl IntoIterator<Item: Serialize>,
        table: impl FnOnce() -> Table,
    ) -> anyhow::Result<()> {
        let documents: Vec<_> = documents.into_iter().collect();
        match (self.is_json, documents.is_empty()) {
            (true, _) => self.json(&documents),
            (false, false) => self.table(table()),
            (false, true) => Ok(()),
        }
    }

    /// Prints one of several JSON documents on a single line, even on a terminal.
    pub(crate) fn json_line(self, document: &impl Serialize) -> anyhow::Result<()> {
        self.line(&serde_json::to_string(document)?)
    }

    /// Starts a table that is redrawn in place.
    pub(crate) fn live_table(self) -> LiveTable {
        let is_in_place = io::stdout().is_terminal() && accepts_escapes() && !self.is_json;
        LiveTable::start(is_in_place, self.layout, self.is_coloured)
    }

    /// Prints a result as a line or as JSON. `--quiet` does not suppress it.
    pub(crate) fn result(self, text: &str, document: &impl Serialize) -> anyhow::Result<()> {
        if self.is_json { self.json(document) } else { self.line(text) }
    }

    /// Prints a confirmation unless `--quiet` is given. With `--json`, prints the document instead.
    pub(crate) fn done(self, text: &str, document: &impl Serialize) -> anyhow::Result<()> {
        match (self.is_json, self.is_quiet) {
            (true, _) => self.json(document),
            (false, false) => self.line(text),
            (false, true) => Ok(()),
        }
    }

    /// Prints a confirmation, or a remark if nothing changed. With `--json`, prints the document in both cases.
    pub(crate) fn done_or_remark(
        self,
        is_done: bool,
        text: &str,
        remark: &str,
        document: &impl Serialize,
    ) -> anyhow::Result<()> {
        if is_done || self.is_json {
            self.done(text, document)?;
        }
        if !is_done {
            self.remark(remark);
        }
        Ok(())
    }

    /// Prints a remark to standard error, unless `--quiet` is given.
    pub(crate) fn remark(self, text: &str) {
        if !self.is_quiet {
            print_error(text);
        }
    }

    /// Makes a remark that only people need, such as the command to type next. It is left out with `--json`.
    pub(crate) fn advise(self, text: &str) {
        if !self.is_json {
            self.remark(text);
        }
    }

    /// Starts to show progress, if there is a terminal to show it on.
    pub(crate) fn progress(self, what: &'static str, total: Option<u64>) -> Progress {
        Progress::start(what, total, self.shows_progress())
    }

    /// Tells whether to show progress: on a terminal, unless `--quiet` is given.
    pub(crate) fn shows_progress(self) -> bool {
        !self.is_quiet && io::stderr().is_terminal() && accepts_escapes()
    }
}

/// Tells whether a stream is to be coloured.
pub(crate) fn is_coloured(when: Color, is_terminal: bool) -> bool {
    match when {
        Color::Always => true,
        Color::Never => false,
        Color::Auto => is_terminal && accepts_escapes() && !is_set("NO_COLOR"),
    }
}

/// Tells whether the terminal, if there is one, can show colours and move its cursor.
pub(crate) fn accepts_escapes() -> bool {
    variable("TERM").is_none_or(|term| term != "dumb")
}
