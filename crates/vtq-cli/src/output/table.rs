//! Tables: columns without lines, so that `grep` and `awk` can read them too.
//!
//! On a terminal, a list has one line for each row: it omits columns and cuts free text until it fits. Only errors
//! get more lines. A table without a header describes one item, so it omits nothing and wraps its values instead.

use comfy_table::presets::NOTHING;
use comfy_table::{Attribute, CellAlignment};
use textwrap::{Options, WordSplitter};
use vtq::shorten_errors;

use super::cell::{Cell, Content, Tone};
use super::layout::Layout;
use super::text::ellipsize;

/// The spaces between columns.
const GAP: usize = 2;

/// The width that free text keeps at the expense of spare columns.
const READABLE: usize = 36;

/// The width that free text keeps even if long names make the row overflow.
const NARROWEST: usize = 10;

/// What precedes each line of an error below its row.
const ERROR_INDENT: &str = "    ";

/// The lines that an error below its row may fill.
const ERROR_LINES: usize = 2;

/// The placeholder for a [`Cell::whole`] during layout. No other cell can contain it, because cells escape it.
const WHOLE: &str = "\u{1}";

/// A table to be printed.
#[derive(Debug, Default)]
pub(crate) struct Table {
    heads: Vec<&'static str>,
    /// The heads on a terminal.
    labels: Vec<&'static str>,
    rows: Vec<Vec<Cell>>,
    /// The labels of the columns that a terminal may omit, the most important first.
    spare: Vec<&'static str>,
    /// The lines below each row, once its error has been moved there.
    below: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table. It has no header line if `heads` is empty.
    pub(crate) fn new(heads: impl IntoIterator<Item = &'static str>) -> Self {
        let heads: Vec<_> = heads.into_iter().collect();
        Self { labels: heads.clone(), heads, ..Self::default() }
    }

    /// Gives the first column that has this head another one on a terminal.
    pub(crate) fn label(mut self, head: &str, label: &'static str) -> Self {
        if let Some(known) = self.labels.iter_mut().find(|known| **known == head) {
            *known = label;
        }
        self
    }

    /// Names the columns that a terminal shows only if it has room, the most important first.
    pub(crate) fn spare(self, labels: &[&'static str]) -> Self {
        Self { spare: labels.to_vec(), ..self }
    }

    /// Adds a row.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        self.rows.push(cells.into_iter().collect());
    }

    pub(super) fn render(mut self, layout: Layout, is_coloured: bool) -> String {
        self.rows.iter_mut().flatten().for_each(|cell| cell.adapt(layout));
        let mut footer = None;
        match layout {
            Layout::Fitted { width, .. } | Layout::Wide { width: Some(width) } if self.heads.is_empty() => {
                self.wrap_values(width)
            }
            Layout::Fitted { width, .. } => footer = self.fit(width),
            Layout::Wide { width: Some(width) } if self.has_text_beyond(width) => {
                self = self.into_items();
                self.wrap_values(width);
            }
            Layout::Piped | Layout::Wide { .. } => {}
        }
        let mut lines = self.draw(layout, is_coloured);
        lines.extend(footer);
        lines.join("\n")
    }

    fn cells(&self, column: usize) -> impl Iterator<Item = &Cell> {
        self.rows.iter().filter_map(move |row| row.get(column))
    }

    /// Returns the width of these columns if free text takes at most `limit`.
    fn width(&self, columns: &[usize], limit: usize) -> usize {
        let of_cell = |cell: &Cell| match cell.content {
            Content::Prose | Content::Error | Content::Whole => cell.width().min(limit),
            _ => cell.width(),
        };
        let of_column = |&column: &usize| {
            let head = self.labels.get(column).map_or(0, |label| label.len());
            self.cells(column).map(of_cell).fold(head, usize::max) + GAP
        };
        columns.iter().map(of_column).sum::<usize>().saturating_sub(GAP)
    }

    /// Whether the list has free text, and is wider than the terminal, which would break its words.
    fn has_text_beyond(&self, width: usize) -> bool {
        let all: Vec<usize> = (0..self.heads.len()).collect();
        self.rows.iter().flatten().any(Cell::is_free_text) && self.width(&all, usize::MAX) > width
    }

    /// Turns a list into a table without a header, which has a line for each value and a blank line between the rows.
    fn into_items(self) -> Self {
        let mut items = Self::new([]);
        for row in self.rows {
            if !items.rows.is_empty() {
                items.row([Cell::text(""), Cell::text("")]);
            }
            for (head, mut cell) in self.heads.iter().zip(row) {
                if cell.content == Content::Number {
                    // Numbers are aligned to the right only among other numbers.
                    cell.content = Content::Name;
                }
                items.row([Cell::text(head.to_uppercase()), cell]);
            }
        }
        items
    }

    /// Returns the column of the errors, if a terminal would cut or omit one.
    fn column_of_long_errors(&self, width: usize) -> Option<usize> {
        let is_error = |cell: &Cell| cell.content == Content::Error && !cell.is_empty();
        let column = (0..self.labels.len()).find(|column| self.cells(*column).any(is_error))?;
        let (shown, _) = self.choose_columns(width);
        (!shown.contains(&column) || self.width(&shown, usize::MAX) > width).then_some(column)
    }

    /// Moves each error from its column to the lines below its row. Returns whether one was shortened.
    fn move_errors_below(&mut self, column: usize, width: usize) -> bool {
        let take = |cell: &mut Cell| {
            let cell = std::mem::replace(cell, Cell::text(""));
            if cell.is_empty() { String::new() } else { cell.text }
        };
        let errors: Vec<String> = self.rows.iter_mut().map(|row| take(&mut row[column])).collect();
        // Wrapping at words leaves the end of a line unused.
        let room = ERROR_LINES * width.saturating_sub(ERROR_INDENT.len() + NARROWEST).max(NARROWEST);
        let shortened = shorten_errors(&errors, room);
        let options = wrapping(width).initial_indent(ERROR_INDENT).subsequent_indent(ERROR_INDENT);
        let lines = |error: &String| match error.is_empty() {
            true => Vec::new(),
            false => textwrap::wrap(error, &options).into_iter().map(String::from).collect(),
        };
        self.below = shortened.iter().map(lines).collect();
        shortened != errors
    }

    /// Fits a list to a terminal. Returns the line that says what is missing.
    fn fit(&mut self, width: usize) -> Option<String> {
        let long_errors = self.column_of_long_errors(width);
        let mut is_shortened = long_errors.is_some_and(|column| self.move_errors_below(column, width));
        let (shown, omitted) = self.choose_columns(width);
        let limits: Vec<usize> = (NARROWEST + 1..=width).collect();
        let limit = NARROWEST + limits.partition_point(|limit| self.width(&shown, *limit) <= width);
        self.heads = shown.iter().map(|column| self.labels[*column]).collect();
        for row in &mut self.rows {
            *row = shown.iter().map(|column| row[*column].clone()).collect();
        }
        for cell in self.rows.iter_mut().flatten() {
            if cell.content == Content::Prose && cell.width() > limit {
                cell.text = ellipsize(&cell.text, limit);
                is_shortened = true;
            }
            is_shortened |= cell.content == Content::Summary;
        }
        if omitted.is_empty() {
            return is_shortened.then(|| "Use --wide for the full text.".to_owned());
        }
        let named = format!("Use --wide for {}.", omitted.join(", ").to_uppercase());
        Some(if named.len() <= width { named } else { "Use --wide for more columns.".to_owned() })
    }

    /// Returns the columns to show, and the labels of the omitted ones that have content.
    fn choose_columns(&self, width: usize) -> (Vec<usize>, Vec<&'static str>) {
        let rank = |column: usize| self.spare.iter().position(|label| *label == self.labels[column]);
        let mut columns: Vec<usize> = (1..self.labels.len()).collect();
        columns.retain(|column| self.cells(*column).any(|cell| !cell.text.is_empty()));
        columns.sort_by_key(|column| rank(*column));
        let (empty, filled): (Vec<_>, Vec<_>) =
            columns.into_iter().partition(|column| self.cells(*column).all(Cell::is_empty));
        let (mut shown, mut omitted) = (vec![0], Vec::new());
        for column in filled {
            shown.push(column);
            // The start of a text is better than none of it.
            let limit = if self.cells(column).any(Cell::is_free_text) { READABLE / 2 } else { READABLE };
            if rank(column).is_some() && self.width(&shown, limit) > width {
                shown.pop();
                omitted.push(self.labels[column]);
            }
        }
        // Empty columns get only the room that is left.
        for column in empty {
            shown.push(column);
            if self.width(&shown, usize::MAX) > width {
                shown.pop();
            }
        }
        shown.sort_unstable();
        (shown, omitted)
    }

    /// Wraps the second column, which has the values of a single item.
    fn wrap_values(&mut self, width: usize) {
        let count = self.rows.first().map_or(0, Vec::len);
        let others: Vec<usize> = (0..count).filter(|column| *column != 1).collect();
        let room = width.saturating_sub(self.width(&others, usize::MAX) + GAP).max(NARROWEST);
        let values = self.rows.iter_mut().filter_map(|row| row.get_mut(1));
        for cell in values.filter(|cell| cell.content != Content::Whole) {
            // A long ID overflows, so that it can be copied, unless a column follows. Some scripts have no spaces.
            let splits_words = count > 2 || !cell.text.is_ascii();
            cell.text = textwrap::fill(&cell.text, wrapping(room).break_words(splits_words));
        }
    }

    fn draw(&self, layout: Layout, is_coloured: bool) -> Vec<String> {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING);
        if is_coloured {
            table.enforce_styling();
        }
        if layout != Layout::Piped {
            // Padding inside a colour code could not be trimmed, and would make the line overflow.
            table.style_text_only();
        }
        if !self.heads.is_empty() {
            table.set_header(self.heads.iter().enumerate().map(|(column, head)| {
                let cell = comfy_table::Cell::new(head.to_uppercase());
                let cell = if is_coloured { cell.add_attribute(Attribute::Bold) } else { cell };
                let has_numbers = self.cells(column).any(|cell| cell.content == Content::Number);
                if has_numbers { cell.set_alignment(CellAlignment::Right) } else { cell }
            }));
        }
        for row in &self.rows {
            table.add_row(row.iter().map(|cell| styled(cell, is_coloured)));
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, GAP as u16));
        }
        let mut whole = self.rows.iter().flatten().filter(|cell| cell.content == Content::Whole);
        let lines = table.lines().map(|line| match line.split_once(WHOLE) {
            Some((before, _)) => format!("{before}{}", whole.next().map_or("", |cell| &cell.text)),
            None => line.trim_end().to_owned(),
        });
        // The header has nothing below it.
        let below =
            std::iter::once(Vec::new()).chain(self.below.clone()).chain(std::iter::repeat(Vec::new()));
        lines.zip(below).flat_map(|(line, below)| std::iter::once(line).chain(below)).collect()
    }
}

fn wrapping(width: usize) -> Options<'static> {
    Options::new(width).word_splitter(WordSplitter::NoHyphenation)
}

fn styled(cell: &Cell, is_coloured: bool) -> comfy_table::Cell {
    use comfy_table::Color::{DarkGreen, DarkRed, DarkYellow};
    let plain = match cell.content {
        Content::Whole => comfy_table::Cell::new(WHOLE),
        Content::Number => comfy_table::Cell::new(&cell.text).set_alignment(CellAlignment::Right),
        _ => comfy_table::Cell::new(&cell.text),
    };
    match cell.tone {
        Tone::Plain => plain,
        _ if !is_coloured => plain,
        Tone::Good => plain.fg(DarkGreen),
        Tone::Notable => plain.fg(DarkYellow),
        Tone::Bad => plain.fg(DarkRed),
        Tone::Faint => plain.add_attribute(Attribute::Dim),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use unicode_width::UnicodeWidthStr;

    use super::*;

    fn fitted(table: Table, width: usize) -> String {
        table.render(Layout::Fitted { width, now: None }, false)
    }

    #[test]
    fn narrow_terminal_omits_empty_columns_and_then_the_least_important() {
        let shown = |width| {
            let mut table =
                Table::new(["queue", "dead", "last error", "state"]).spare(&["state", "last error"]);
            table.row([
                Cell::text("orders"),
                Cell::number(0),
                Cell::text("ConnectionRefused"),
                Cell::text("running"),
            ]);
            fitted(table, width)
        };

        assert!(shown(40).ends_with("\norders     0  ConnectionRefused  running"));
        assert!(shown(34).ends_with("\norders  ConnectionRefused  running"));
        assert!(shown(33).ends_with("running\nUse --wide for LAST ERROR."));
        assert_eq!(shown(5), "QUEUE\norders\nUse --wide for more columns.");
    }

    #[test]
    fn any_free_text_is_cut_to_the_width_and_a_name_never_is() {
        let pieces = ["a", " ", "語", "e\u{301}", "👩‍👩‍👧", "❤️", "🇩🇪", "\n", "\u{1b}[2J", "لا"];
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let (width, name) = (random.random_range(60..130), "名".repeat(random.random_range(1..24)));
            let error: String = (0..random.random_range(0..90))
                .map(|_| pieces[random.random_range(0..pieces.len())])
                .collect();
            let mut table = Table::new(["name", "error"]);
            table.row([Cell::text(&name), Cell::text(error).prose()]);

            let text = fitted(table, width);

            assert!(
                text.contains(&name) && text.lines().all(|line| line.width() <= width),
                "seed {seed}: {text}"
            );
            assert_eq!(text.lines().count(), 2 + usize::from(text.contains('…')), "seed {seed}: {text}");
        }
    }

    #[test]
    fn copyable_value_stays_on_one_line_on_a_narrow_terminal() {
        let mut table = Table::new([]);
        table.row([Cell::text("error"), Cell::text("a sentence that is longer than the terminal is wide")]);
        table.row([
            Cell::text(""),
            Cell::whole("SELECT a, statement, that, is, longer, than, the, terminal;"),
        ]);

        let text = fitted(table, 40);

        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 3, "{text}");
        assert_eq!(lines[2], "       SELECT a, statement, that, is, longer, than, the, terminal;");
    }
}
