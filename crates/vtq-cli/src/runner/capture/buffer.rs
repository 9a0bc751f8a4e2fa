//! A bounded buffer for a command's output.

use super::super::stack_trace::{Cause, Finder};

/// The sizes of the retained head and tail, in bytes. Together they fit in an attempt's error detail.
const HEAD: usize = 4 * 1024;
const TAIL: usize = 11 * 1024;
/// The longest line that is retained in full. A reply can be long, because it may contain an error detail.
const LINE: usize = 64 * 1024;
/// Only this many bytes at the start of a line are searched for an error.
const HEADLINE: usize = 4 * 1024;

/// The head and tail of a stream, and the error found in it.
#[derive(Debug, Default)]
pub(in crate::runner) struct Buffer {
    head: Vec<u8>,
    tail: Vec<u8>,
    /// The number of bytes omitted between the head and the tail.
    left_out: u64,
    /// The current incomplete line, and the last non-blank line.
    line: Vec<u8>,
    last_line: Vec<u8>,
    finder: Finder,
}

impl Buffer {
    pub(in crate::runner) fn push(&mut self, chunk: &[u8]) {
        let (head, tail) = chunk.split_at(chunk.len().min(HEAD - self.head.len()));
        self.head.extend_from_slice(head);
        self.tail.extend_from_slice(tail);
        let surplus = self.tail.len().saturating_sub(TAIL);
        self.tail.drain(..surplus);
        self.left_out += surplus as u64;

        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            let room = LINE - self.line.len();
            self.line.extend_from_slice(&piece[..piece.len().min(room)]);
            if piece.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        let line = line.trim_ascii_end();
        if !line.is_empty() {
            self.finder.line(&String::from_utf8_lossy(&line[..line.len().min(HEADLINE)]));
            self.last_line = line.to_vec();
        }
    }

    /// Returns the error found in the output.
    pub(super) fn cause(&mut self) -> Option<Cause> {
        self.end_line();
        self.finder.cause()
    }

    pub(super) fn last_line(&mut self) -> &[u8] {
        self.end_line();
        &self.last_line
    }

    /// Returns the head and the tail, with a marker between them if bytes were omitted.
    pub(super) fn text(&self) -> String {
        if self.left_out == 0 {
            return last(&[&self.head[..], &self.tail[..]].concat(), HEAD + TAIL);
        }
        let is_middle = |byte: &&u8| **byte & 0b1100_0000 == 0b1000_0000;
        // The tail may begin in the middle of a character. Skip the remaining bytes of that character.
        let rest = self.tail.iter().take(3).take_while(is_middle).count();
        let (head, tail) = (first(&self.head, HEAD), last(&self.tail[rest..], TAIL));
        format!("{head}\n[... {} bytes omitted ...]\n{tail}", self.left_out)
    }
}

/// Decodes the bytes, and keeps at most the first `most` bytes of the text.
fn first(bytes: &[u8], most: usize) -> String {
    let text = text(bytes);
    text[..text.floor_char_boundary(most)].trim_end_matches('\u{FFFD}').trim().to_owned()
}

/// Decodes the bytes, and keeps at most the last `most` bytes of the text.
fn last(bytes: &[u8], most: usize) -> String {
    let text = text(bytes);
    let start = match text.len().checked_sub(most) {
        Some(surplus @ 1..) => text.floor_char_boundary(surplus + 3),
        _ => 0,
    };
    text[start..].trim().to_owned()
}

/// Decodes lossily. A replacement character takes three bytes, so the result can be longer than the input.
fn text(bytes: &[u8]) -> String {
    // PostgreSQL cannot store NUL. Replacing it here lets the length limit account for it.
    String::from_utf8_lossy(bytes).replace('\0', "\u{FFFD}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(chunks: &[&[u8]]) -> Buffer {
        let mut buffer = Buffer::default();
        chunks.iter().for_each(|chunk| buffer.push(chunk));
        buffer
    }

    #[test]
    fn short_text_is_kept_completely() {
        assert_eq!(buffer(&[b"a\xff", b"b\n", "é\n".as_bytes()]).text(), "a\u{FFFD}b\né");
        assert_eq!(buffer(&[]).text(), "");
    }

    #[test]
    fn long_text_keeps_its_beginning_and_its_end() {
        let middle = "é".repeat(1_000_000);

        let text = buffer(&[b"first words ", middle.as_bytes(), b" last words\n"]).text();

        assert!(text.starts_with("first words é") && text.ends_with("é last words"), "{text}");
        assert!(text.contains("é\n[... 198") && text.contains(" bytes omitted ...]\né"), "{text}");
        assert!(text.len() <= 16 * 1024, "{}", text.len());
    }

    #[test]
    fn invalid_utf_8_leaves_room_for_the_end_of_the_output() {
        let text = buffer(&[&[0xff; 100_000], b"last words"]).text();

        assert!(text.ends_with("last words") && text.len() <= 16 * 1024, "{}", text.len());
    }

    #[test]
    fn memory_is_bounded_for_any_input() {
        let mut buffer = Buffer::default();
        for _ in 0..1_000 {
            buffer.push(&[b'x'; 8192]);
        }

        assert!(buffer.line.len() <= LINE && buffer.tail.len() <= TAIL && buffer.head.len() <= HEAD);
        assert_eq!(buffer.last_line().len(), LINE);
    }

    #[test]
    fn the_last_line_is_the_last_that_is_not_blank() {
        let mut buffer = buffer(&[b"one\ntw", b"o\r\n \n\n"]);

        assert_eq!(buffer.last_line(), b"two");
        buffer.push(b"three");
        assert_eq!(buffer.last_line(), b"three");
    }
}
