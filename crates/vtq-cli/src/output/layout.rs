//! Chooses between output for people and output for scripts.

use std::io::{self, IsTerminal};

use chrono::{DateTime, Utc};
use terminal_size::terminal_size_of;

/// The width of a terminal that reports none.
const DEFAULT_WIDTH: usize = 80;

/// How much of a table is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// All columns, in a format that scripts depend on.
    Piped,
    /// All columns with their full text, for `--wide`. `width` is the terminal's, if there is one.
    Wide { width: Option<usize> },
    /// What fits a terminal. Timestamps become ages if `now` is set.
    Fitted { width: usize, now: Option<DateTime<Utc>> },
}

impl Layout {
    pub(super) fn of_stdout() -> Self {
        terminal_width().map_or(Self::Piped, |width| Self::Fitted { width, now: None })
    }

    pub(super) fn wide() -> Self {
        Self::Wide { width: terminal_width() }
    }
}

fn terminal_width() -> Option<usize> {
    let width = || terminal_size_of(io::stdout()).map_or(DEFAULT_WIDTH, |(width, _)| width.0.into());
    io::stdout().is_terminal().then(width)
}
