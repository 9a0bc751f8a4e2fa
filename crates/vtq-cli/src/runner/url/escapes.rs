//! Searches a text in which characters may be escaped for a URL, for HTML or for JSON.
//!
//! Ordinary decoders do not tell where each character came from, which a redaction needs.

use std::ops::Range;

/// How many nested escapes are decoded, such as those of a URL inside JSON inside an HTML page.
const MAX_DEPTH: usize = 4;
/// The length of the longest escape sequence that is recognized.
const MAX_SEQUENCE: usize = 20;
/// Stands for the character of a named HTML entity, and matches any punctuation. UTF-8 never has this byte.
const ANY_PUNCTUATION: u8 = 0xff;

/// A text after some rounds of decoding.
#[derive(Clone, Default)]
pub(super) struct Unescaped {
    bytes: Vec<u8>,
    /// The part of the original text that each byte came from.
    sources: Vec<Range<usize>>,
}

impl Unescaped {
    /// Returns the text itself, and then the result of each round that changes it.
    pub(super) fn layers(text: &str) -> impl Iterator<Item = Self> + use<> {
        let original = Self { bytes: text.into(), sources: (0..text.len()).map(|at| at..at + 1).collect() };
        let next = |layer: &Self| Some(layer.decode()).filter(|next| next.len() < layer.len());
        std::iter::successors(Some(original), next).take(1 + MAX_DEPTH)
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the parts of the original text that spell `wanted`, which must not be empty.
    pub(super) fn find(&self, wanted: &Self) -> impl Iterator<Item = Range<usize>> {
        let is_same = |(own, other): (&u8, &u8)| {
            own == other || *own == ANY_PUNCTUATION && other.is_ascii_punctuation()
        };
        let windows = self.bytes.windows(wanted.len()).enumerate();
        windows
            .filter(move |(_, window)| window.iter().zip(&wanted.bytes).all(is_same))
            .map(|(at, window)| self.source_of(at, window.len()))
    }

    fn source_of(&self, at: usize, length: usize) -> Range<usize> {
        self.sources[at].start..self.sources[at + length - 1].end
    }

    fn decode(&self) -> Self {
        let (mut decoded, mut at) = (Self::default(), 0);
        while at < self.len() {
            let ahead = &self.bytes[at..self.len().min(at + MAX_SEQUENCE)];
            let (bytes, length) = escape_sequence(ahead).unwrap_or_else(|| (vec![ahead[0]], 1));
            decoded.sources.extend(bytes.iter().map(|_| self.source_of(at, length)));
            decoded.bytes.extend(bytes);
            at += length;
        }
        decoded
    }
}

/// Decodes the escape sequence at the start of a text. Returns its value and its length.
fn escape_sequence(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    match text {
        [b'%', digits @ ..] => Some((vec![number(digits.get(..2)?, 16)?.try_into().ok()?], 3)),
        [b'\\', b'x', digits @ ..] => Some((character(digits.get(..2)?, 16)?, 4)),
        [b'\\', b'u', digits @ ..] => Some((character(digits.get(..4)?, 16)?, 6)),
        [b'\\', sign, ..] if sign.is_ascii_punctuation() => Some((vec![*sign], 2)),
        [b'&', rest @ ..] => {
            let name = &rest[..rest.iter().position(|byte| *byte == b';')?];
            Some((entity(name)?, name.len() + 2))
        }
        _ => None,
    }
}

fn entity(name: &[u8]) -> Option<Vec<u8>> {
    match name {
        [b'#', b'x' | b'X', digits @ ..] => character(digits, 16),
        [b'#', digits @ ..] => character(digits, 10),
        b"amp" => Some(vec![b'&']),
        [_, ..] if name.iter().all(u8::is_ascii_alphabetic) => Some(vec![ANY_PUNCTUATION]),
        _ => None,
    }
}

fn character(digits: &[u8], radix: u32) -> Option<Vec<u8>> {
    Some(char::from_u32(number(digits, radix)?)?.to_string().into_bytes())
}

fn number(digits: &[u8], radix: u32) -> Option<u32> {
    let digits = str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
    u32::from_str_radix(digits, radix).ok()
}
