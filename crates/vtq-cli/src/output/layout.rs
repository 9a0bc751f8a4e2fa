//! Chooses between output for people and output for scripts.

use std::io::{self, IsTerminal};

use chrono::{DateTime, Utc};
use terminal_size::terminal_size_of;

use crate::environment::variable;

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

/// `COLUMNS` overrides the width of a terminal, but does not affect piped output.
fn terminal_width() -> Option<usize> {
    if !io::stdout().is_terminal() {
        return None;
    }
    let wanted = variable("COLUMNS").and_then(|text| text.parse::<u16>().ok()).filter(|width| *width > 0);
    let width = wanted.or_else(|| terminal_size_of(io::stdout()).map(|(width, _)| width.0));
    Some(width.map_or(DEFAULT_WIDTH, usize::from))
}
