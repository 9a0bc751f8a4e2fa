//! Finds the error class and message in a command's standard error.
//!
//! Languages print the error in different places: Python last, Java first with its cause further down, and Go before a
//! long list of goroutines. So each line is checked as it arrives, and a match is kept regardless of how much output
//! follows.

mod languages;

pub(super) use self::languages::Cause;
use self::languages::{
    Headline, above_frames, end_of_traceback, headline, indented_cause, is_error_line, is_frame,
};
use super::curl::without_meter;
use super::run_result::short;

/// A longer JSON document is treated as separate lines, because the end that a cut would remove may name the error.
const MAX_DOCUMENT_BYTES: usize = 8 * 1024;

/// Scans output line by line, in bounded memory.
#[derive(Debug, Default)]
pub(super) struct Finder {
    /// The last error that matched a known format.
    cause: Option<Cause>,
    awaited: Awaited,
    /// The last unindented line. Sometimes only the stack frames below it show that it names an exception.
    margin: String,
    /// Whether an error class was found since the last stack frame. If so, the line above the next frame is only more
    /// of that error's text.
    is_named: bool,
    /// The last line with an error keyword, and the last line with a letter or digit. An indented JSON document counts
    /// as one line.
    error_line: Option<String>,
    last: Option<String>,
    /// The lines of an indented JSON document that has not ended yet.
    document: Option<String>,
}

/// What the previous lines lead the parser to expect.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Awaited {
    #[default]
    Nothing,
    /// Python's traceback ends with the first line that is not indented.
    EndOfTraceback {
        /// Whether the interpreter ignored the exception, in which case it did not cause the exit.
        is_ignored: bool,
    },
    /// The next line is the text of a panic in Rust, or of an exception in C++.
    Text,
    /// The lines below name the causes of an error in Rust.
    Causes,
}

impl Finder {
    /// Processes the next line, which must not include its newline.
    pub(super) fn line(&mut self, line: &str) {
        let line = without_frame(without_meter(line.trim_end()));
        // Replies are parsed separately.
        if line.is_empty() || line.starts_with('{') && line.contains("\"outcome\"") {
            return;
        }
        if !self.takes_awaited(line) {
            self.look(line);
        }
        if !line.starts_with([' ', '\t']) {
            self.margin = short(line);
        }
        if line.chars().any(char::is_alphanumeric) {
            self.last = Some(short(line.trim_start()));
        }
        self.follow_document(line);
    }

    /// Collects an indented JSON document, because different errors often have the same last field.
    fn follow_document(&mut self, line: &str) {
        let extended = self.document.take().map(|start| start + "\n" + line);
        let extended = extended.filter(|document| document.len() <= MAX_DOCUMENT_BYTES);
        match (line, extended) {
            ("{" | "[", _) => self.document = Some(line.to_owned()),
            ("}" | "]", Some(document)) => self.last = Some(document),
            (_, document) if line.starts_with([' ', '\t']) => self.document = document,
            _ => {}
        }
    }

    /// Returns the error, or `None` if the output contained no text.
    pub(super) fn cause(&self) -> Option<Cause> {
        let plain = || self.error_line.as_ref().or(self.last.as_ref());
        let plain = || plain().map(|line| Cause { class: None, message: line.clone() });
        self.cause.clone().or_else(plain)
    }

    /// Handles a line that an earlier one has announced.
    fn takes_awaited(&mut self, line: &str) -> bool {
        let is_indented = line.starts_with([' ', '\t']);
        match self.awaited {
            Awaited::Nothing => return false,
            Awaited::EndOfTraceback { .. } if is_indented => {}
            Awaited::EndOfTraceback { is_ignored } => {
                self.awaited = Awaited::Nothing;
                if !is_ignored {
                    self.found(end_of_traceback(line));
                }
            }
            Awaited::Text => {
                self.awaited = Awaited::Nothing;
                if let Some(cause) = &mut self.cause {
                    cause.message = short(line.trim_start().trim_start_matches("what():").trim_start());
                }
            }
            Awaited::Causes if is_indented => {
                if let Some(cause) = &mut self.cause {
                    cause.message = short(&format!("{}: {}", cause.message, indented_cause(line)));
                }
            }
            Awaited::Causes => {
                self.awaited = Awaited::Nothing;
                return false;
            }
        }
        true
    }

    fn look(&mut self, line: &str) {
        match headline(line) {
            Headline::Error(cause) => self.found(cause),
            Headline::TextFollows(cause) => {
                self.found(cause);
                self.awaited = Awaited::Text;
            }
            Headline::Traceback => {
                let is_ignored = self.margin.starts_with("Exception ignored in");
                self.awaited = Awaited::EndOfTraceback { is_ignored };
            }
            Headline::Thrown => self.found(Cause { class: None, message: self.margin.clone() }),
            Headline::CausesFollow if self.cause.is_some() => self.awaited = Awaited::Causes,
            Headline::None if is_frame(line) => {
                let margin = std::mem::take(&mut self.margin);
                if let Some(cause) = above_frames(&margin).filter(|_| !self.is_named) {
                    self.found(cause);
                }
                self.is_named = false;
            }
            Headline::CausesFollow | Headline::None => {
                if is_error_line(line) {
                    self.error_line = Some(short(line.trim_start()));
                }
            }
        }
    }

    fn found(&mut self, cause: Cause) {
        self.is_named = cause.class.is_some();
        self.cause = Some(Cause { class: cause.class, message: short(&cause.message) });
    }
}

/// Python draws a frame around the exceptions of a group.
fn without_frame(line: &str) -> &str {
    let inner = line.trim_start();
    inner.strip_prefix("| ").or_else(|| inner.strip_prefix("+ ")).unwrap_or(line)
}

#[cfg(test)]
mod tests;
