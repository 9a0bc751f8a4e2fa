//! Builds the conversion commands that error messages suggest for unsupported input.

use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use super::sniff::{BINARY, Unsupported};
use super::values::Location;

/// An input and its destination queue.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    /// The shell-quoted path, or `None` for standard input.
    file: Option<String>,
    queue: String,
    pub(super) encoding: &'static Encoding,
    pub(super) is_gzipped: bool,
}

impl Source {
    pub(crate) fn new(file: Option<&Path>, queue: &str) -> Self {
        Self {
            file: file.map(|path| word(&path.to_string_lossy())),
            queue: queue.to_owned(),
            encoding: UTF_8,
            is_gzipped: false,
        }
    }

    /// Names a kind of file, with the command that sends it.
    pub(super) fn describe(&self, unsupported: &Unsupported) -> String {
        match unsupported.command {
            Some(command) => format!("{}: {}", unsupported.what, self.command(command)),
            None => unsupported.what.to_owned(),
        }
    }

    /// Describes an encoding error.
    pub(super) fn undecodable(&self, text: &[u8], location: Location) -> String {
        let start = std::str::from_utf8(text).map_or_else(|error| error.valid_up_to(), str::len);
        let column = location.column as usize + String::from_utf8_lossy(&text[..start]).chars().count() + 1;
        let encoding = self.encoding.name();
        if self.encoding != UTF_8 {
            return format!("is not {encoding}: incomplete character at column {column}");
        }
        let byte = text.get(start).copied().unwrap_or_default();
        if text.contains(&0) {
            return format!("is {BINARY}: byte 0x{byte:02X} at column {column} is not a valid character");
        }
        let command = self.command("iconv -f WINDOWS-1252 -t UTF-8");
        format!(
            "is not {encoding}: byte 0x{byte:02X} at column {column}; if it was written on Windows: {command}"
        )
    }

    /// Builds the pipeline that converts the input and sends it to the queue.
    fn command(&self, command: &str) -> String {
        let mut steps = Vec::new();
        if !command.contains("FILE") {
            if self.is_gzipped {
                steps.push("gzip -dc FILE".to_owned());
            }
            if self.encoding != UTF_8 {
                // Only this name makes iconv remove the byte order mark.
                steps.push("iconv -f UTF-16 -t UTF-8".to_owned());
            }
        }
        steps.push(command.to_owned());
        if !steps[0].contains("FILE") {
            steps[0].push_str(" < FILE");
        }
        steps[0] = match &self.file {
            Some(file) => steps[0].replace("FILE", file),
            None => steps[0].replace(" < FILE", "").replace(" FILE", ""),
        };
        steps.push(format!("vtq send {}", self.queue));
        format!("`{}`", steps.join(" | "))
    }
}

/// Quotes a text as one shell word.
fn word(text: &str) -> String {
    let is_plain = |one: char| one.is_alphanumeric() || "/._-+,@%:=".contains(one);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_command_pipes_the_file_to_the_queue() {
        let of = |path: Option<&str>, encoding, is_gzipped, command| {
            let source = Source { encoding, is_gzipped, ..Source::new(path.map(Path::new), "orders") };
            source.command(command)
        };
        let utf8 = UTF_8;

        assert_eq!(of(Some("a.zst"), utf8, false, "zstd -dc FILE"), "`zstd -dc a.zst | vtq send orders`");
        assert_eq!(of(None, utf8, false, "zstd -dc FILE"), "`zstd -dc | vtq send orders`");
        assert_eq!(of(None, utf8, false, "cut -f2-"), "`cut -f2- | vtq send orders`");
        assert_eq!(of(Some("it's"), utf8, false, "cut -f2-"), r"`cut -f2- < 'it'\''s' | vtq send orders`");
        assert_eq!(
            of(Some("a.gz"), encoding_rs::UTF_16LE, true, "cut -f2-"),
            "`gzip -dc a.gz | iconv -f UTF-16 -t UTF-8 | cut -f2- | vtq send orders`"
        );
    }
}
