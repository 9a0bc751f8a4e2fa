//! Reads messages and their positions from a file or stream.

use std::io::{self, Read};

use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use vtq::{MAX_MESSAGE_BYTES, Outgoing};

use super::decode::{self, Opened};
use super::envelope::{self, Envelope};
use super::position::{Name, Position};
use super::sniff;
use super::source::Source;
use super::values::{Array, Layout, Location, Piece, Token, Values};
use crate::args::send::Format;

/// Selects the messages to read and their format.
#[derive(Debug, Clone)]
pub(crate) struct ReaderOptions {
    pub(crate) format: Format,
    /// Whether to send exported rows unchanged instead of extracting their payloads.
    pub(crate) is_whole: bool,
    pub(crate) from_line: u64,
    pub(crate) from_message: u64,
    /// The headers of `--header`. They override headers of the same name in an exported row.
    pub(crate) headers: Map<String, Value>,
}

impl Default for ReaderOptions {
    fn default() -> Self {
        Self { format: Format::Auto, is_whole: false, from_line: 1, from_message: 1, headers: Map::new() }
    }
}

impl ReaderOptions {
    /// Reads all values unchanged, from a sequence or from one array.
    pub(crate) fn whole() -> Self {
        Self { is_whole: true, ..Self::default() }
    }

    /// Where reading begins.
    pub(crate) fn start(&self) -> Position {
        match self.from_message {
            1 => Position::Line(self.from_line),
            number => Position::Message { number, from_line: self.from_line },
        }
    }
}

/// The next entry of an input.
#[derive(Debug)]
pub(crate) enum Entry {
    Message(Item),
    /// A remark to print before the following messages are sent.
    Remark(&'static str),
    /// The first line is an array, and it is not yet known whether more messages follow.
    Waiting,
    Stop(Stop),
}

/// Why reading ends before the end of an input.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The input is not a valid message here, for this reason.
    Bad(String),
    Unreadable(io::Error),
}

/// A message and its position.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) message: Outgoing,
    pub(crate) bytes: usize,
    pub(crate) name: Name,
    /// Where to resume after this message has been sent.
    pub(crate) next: Position,
}

/// Reads messages.
pub(crate) struct Reader {
    options: ReaderOptions,
    source: Source,
    values: Values<Box<dyn Read + Send>>,
    layout: Layout,
    /// How many values have been read. In an array all count, otherwise only those from `--from-line` on.
    number: u64,
    /// Whether the previous value was on the same line.
    has_neighbour_before: bool,
    has_rows: bool,
    /// An entry to return before reading further.
    pending: Option<Entry>,
}

const ARRAY: &str = "the input is one array: each of its elements is sent as a message (to send the array itself, use --format lines)";
const MIXED: &str = "the input is one array that mixes scalars with objects or arrays: use --format array to send each \
                     element, or --format lines to send the array itself";
const ROWS: &str = "the input contains exported queue rows: each payload is sent with its headers (to send the rows \
                    unchanged, use --format lines)";

impl Reader {
    /// Detects the input's encoding and layout. Fails for unsupported formats.
    ///
    /// Calls `wait` before it reads past a leading array to check for more input.
    pub(crate) fn open(
        input: impl Read + Send + 'static,
        options: ReaderOptions,
        mut source: Source,
        wait: impl FnMut(),
    ) -> Result<Self, Stop> {
        let text = match decode::open(input).map_err(Stop::Unreadable)? {
            Opened::Text { text, encoding, is_gzipped } => {
                (source.encoding, source.is_gzipped) = (encoding, is_gzipped);
                text
            }
            Opened::Unsupported { unsupported, is_gzipped } => {
                source.is_gzipped = is_gzipped;
                return Err(Stop::Bad(format!("it is {}", source.describe(unsupported))));
            }
        };
        let mut values = Values::new(text, options.from_line, MAX_MESSAGE_BYTES);
        let mut pending = None;
        let layout = match options.format {
            Format::Lines => Layout::Lines,
            Format::Array => Layout::Elements,
            Format::Auto => match values.array(wait).map_err(Stop::Unreadable)? {
                Array::No => Layout::Values,
                Array::Mixed if !options.is_whole => return Err(Stop::Bad(MIXED.into())),
                Array::Mixed | Array::Alone => {
                    pending = (!options.is_whole).then_some(Entry::Remark(ARRAY));
                    Layout::Elements
                }
            },
        };
        if !values.set_layout(layout).map_err(Stop::Unreadable)? {
            return Err(Stop::Bad("it does not begin with an array, which --format array requires".into()));
        }
        Ok(Self {
            options,
            source,
            values,
            layout,
            number: 0,
            has_neighbour_before: false,
            has_rows: false,
            pending,
        })
    }

    /// Returns the next message, or why there is none; `None` at the end of the input.
    pub(crate) fn next(&mut self) -> Option<Entry> {
        if self.pending.is_some() {
            return self.pending.take();
        }
        loop {
            let piece = match self.values.next() {
                Ok(Token::Value(piece)) => piece,
                Ok(Token::End) => return None,
                Ok(Token::TooLong { location, bytes }) => {
                    let length = match bytes {
                        Some(bytes) => format!("{bytes} bytes long"),
                        None => "too long".into(),
                    };
                    return Some(bad(format!(
                        "{} is {length}, and must not be longer than {MAX_MESSAGE_BYTES}",
                        Name::of(self.layout, false, self.number + 1, location.line)
                    )));
                }
                Ok(Token::Broken { location: Location { line, column }, why }) => {
                    return Some(bad(format!("line {line} is not JSON: {why} at column {}", column + 1)));
                }
                Err(error) => return Some(Entry::Stop(Stop::Unreadable(error))),
            };
            let text = std::str::from_utf8(piece.text).map(str::trim);
            if text == Ok("") {
                continue;
            }
            self.number += 1;
            let shares_line =
                std::mem::replace(&mut self.has_neighbour_before, piece.has_neighbour) || piece.has_neighbour;
            if self.number < self.options.from_message || piece.location.line < self.options.from_line {
                continue;
            }
            let name = Name::of(self.layout, shares_line, self.number, piece.location.line);
            let next = match (self.layout, piece.has_neighbour) {
                (Layout::Elements, _) => Position::Message { number: self.number + 1, from_line: 1 },
                (_, true) => Position::Message { number: self.number + 1, from_line: self.options.from_line },
                (_, false) => Position::Line(piece.next_line),
            };
            let Ok(text) = text else {
                return Some(bad(format!("{name} {}", self.source.undecodable(piece.text, piece.location))));
            };
            let (body, headers) = match self.options.format {
                Format::Auto if !self.options.is_whole => match envelope::of(text) {
                    Envelope::None => (text, None),
                    Envelope::Row { message, headers } => (message, Some(headers)),
                    Envelope::Unsupported(why) => return Some(bad(format!("{name} {why}"))),
                },
                _ => (text, None),
            };
            let is_row = headers.is_some();
            let message = match outgoing(body, headers, &self.options.headers) {
                Ok(message) => message,
                Err(error) => {
                    let why = match serde_json::from_str::<IgnoredAny>(text) {
                        Err(error) => not_json(&error, text, &piece, &self.source),
                        // The position in the input replaces the library's leading "message".
                        Ok(_) => error.to_string().trim_start_matches("message ").to_owned(),
                    };
                    return Some(bad(format!("{name} {why}")));
                }
            };
            let entry = Entry::Message(Item { message, bytes: body.len(), name, next });
            if is_row && !std::mem::replace(&mut self.has_rows, true) {
                self.pending = Some(entry);
                return Some(Entry::Remark(ROWS));
            }
            return Some(entry);
        }
    }
}

fn bad(why: String) -> Entry {
    Entry::Stop(Stop::Bad(why))
}

fn outgoing(
    body: &str,
    own: Option<Map<String, Value>>,
    of_all: &Map<String, Value>,
) -> vtq::Result<Outgoing> {
    let message = Outgoing::from_json(body)?;
    match own {
        // A message without headers gets the common ones from the send options.
        Some(mut headers) if !headers.is_empty() => {
            headers.extend(of_all.clone());
            message.headers(&headers)
        }
        _ => Ok(message),
    }
}

/// Describes invalid JSON: its likely format, or else the position of the syntax error.
fn not_json(error: &serde_json::Error, text: &str, piece: &Piece<'_>, source: &Source) -> String {
    let ahead = String::from_utf8_lossy(&piece.ahead[..piece.ahead.len().min(4096)]);
    let mut lines = text.lines().chain(ahead.trim_start_matches('\n').lines());
    let (line, next) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    if let Some(unsupported) = sniff::of_text(line.trim_end(), next.trim_end()) {
        return format!("is not JSON but {}", source.describe(unsupported));
    }
    let sentence = error.to_string();
    let column = error.column();
    let lines: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let (before, rest) = text.split_at_checked(lines + column.saturating_sub(1)).unwrap_or((text, ""));
    let has_comma_before = before.trim_end().ends_with(',') && rest.starts_with(['}', ']']);
    let what = match NO_VALUES.iter().find(|word| rest.starts_with(**word)) {
        Some(word) => &format!("JSON has no {word}"),
        None if has_comma_before && error.is_syntax() => "trailing comma",
        None => sentence.split(" at line ").next().unwrap_or_default(),
    };
    let column = column as u64;
    match error.line() as u64 {
        0 | 1 => format!("is not JSON: {what} at column {}", piece.location.column + column),
        line => format!("is not JSON: {what} at line {} column {column}", piece.location.line + line - 1),
    }
}

/// JavaScript and Python literals that are invalid in JSON.
const NO_VALUES: [&str; 7] = ["NaN", "Infinity", "-Infinity", "undefined", "None", "True", "False"];

#[cfg(test)]
mod tests;
