//! A table's cell, and its text in each layout.

use std::fmt::Display;

use chrono::{DateTime, Utc};
use unicode_width::UnicodeWidthStr;
use vtq::error_summary;

use super::clean::clean;
use super::layout::Layout;
use super::text::{relative, timestamp, truncate};

/// A table cell.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    pub(super) text: String,
    pub(super) content: Content,
    pub(super) tone: Tone,
    piped: Option<String>,
    short: Option<String>,
}

/// What a cell contains, which determines how it may be shortened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Name,
    Number,
    Time(DateTime<Utc>),
    Prose,
    Error,
    Summary,
    Whole,
}

/// The colour of a cell. The text must carry the same information.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Good,
    Notable,
    Bad,
    Faint,
}

impl Cell {
    /// Text that is never cut, such as a name or an ID. It is made safe for a terminal.
    pub(crate) fn text(text: impl Display) -> Self {
        let text = clean(&text.to_string());
        Self { text, content: Content::Name, tone: Tone::Plain, piped: None, short: None }
    }

    /// Text to be copied, for the last column: it stays on one line, however long, and widens no column.
    pub(crate) fn whole(text: impl Display) -> Self {
        Self { content: Content::Whole, ..Self::text(text) }
    }

    /// A right-aligned number.
    pub(crate) fn number(number: impl Display) -> Self {
        Self { content: Content::Number, ..Self::text(number) }
    }

    /// Text that may be missing.
    pub(crate) fn optional(text: Option<impl Display>) -> Self {
        text.map_or_else(|| Self::text("-").tone(Tone::Faint), Self::text)
    }

    /// A timestamp, which a list on a terminal shows as an age.
    pub(crate) fn time(at: impl Into<Option<DateTime<Utc>>>) -> Self {
        let at = at.into();
        Self { content: at.map_or(Content::Name, Content::Time), ..Self::optional(at.map(timestamp)) }
    }

    /// A list of names. A terminal shows the first ones, and counts the others.
    pub(crate) fn names(names: &[String]) -> Self {
        const ROOM: usize = 30;
        let all = Self::text(names.join(","));
        match (1..names.len()).find(|count| names[..=*count].join(",").width() > ROOM) {
            Some(count) => all.summary(format!("{} +{}", names[..count].join(","), names.len() - count)),
            None => all,
        }
    }

    /// A handler's error. A terminal shows its summary, below the row if the column is too narrow.
    pub(crate) fn error(text: Option<&str>) -> Self {
        let short = text.map(|text| clean(&error_summary(text)));
        Self { content: Content::Error, short, ..Self::optional(text) }
    }

    /// Like [`Cell::error`], but truncated in a pipe.
    pub(crate) fn error_excerpt(text: Option<&str>) -> Self {
        Self::error(text).piped(text.map(truncate))
    }

    /// Marks free text, which a terminal may cut with an ellipsis.
    pub(crate) fn prose(self) -> Self {
        Self { content: Content::Prose, ..self }
    }

    /// Sets another text for a pipe.
    pub(crate) fn piped(self, text: Option<String>) -> Self {
        Self { piped: text.as_deref().map(clean), ..self }
    }

    /// Sets an equivalent text for a terminal.
    pub(crate) fn short(self, text: impl Display) -> Self {
        Self { short: Some(clean(&text.to_string())), ..self }
    }

    /// Sets a text for a terminal that omits details. The line below the table then says so.
    pub(crate) fn summary(self, text: impl Display) -> Self {
        Self { content: Content::Summary, ..self.short(text) }
    }

    /// Sets the colour.
    pub(crate) fn tone(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }

    /// Selects the text for a layout.
    pub(super) fn adapt(&mut self, layout: Layout) {
        let other = match (layout, self.content) {
            (Layout::Piped, _) => self.piped.take(),
            (Layout::Wide { .. }, _) => None,
            (Layout::Fitted { now: Some(now), .. }, Content::Time(at)) => Some(relative(at, now)),
            (Layout::Fitted { .. }, _) => self.short.take(),
        };
        if let Some(text) = other {
            self.text = text;
        }
    }

    pub(super) fn width(&self) -> usize {
        self.text.width()
    }

    pub(super) fn is_free_text(&self) -> bool {
        matches!(self.content, Content::Prose | Content::Error)
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!((self.text.as_str(), self.content), ("" | "-", _) | ("0", Content::Number))
    }
}
