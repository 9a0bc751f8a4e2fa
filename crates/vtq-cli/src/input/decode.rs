//! Decodes input to UTF-8: decompresses gzip, and transcodes UTF-16.

use std::io::{self, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::bufread::MultiGzDecoder;

use super::sniff::{self, Kind, Unsupported};

/// How many bytes to read for format detection, unless a line ends earlier.
const HEAD: usize = 4096;
/// Limits nested compression, as a guard against gzip bombs.
const MAX_LAYERS: usize = 3;
/// Marks undecodable input. It is invalid in UTF-8, so the reader reports an error at its position.
const UNREADABLE: u8 = 0xFF;

/// A file's text, or its unsupported format.
pub(super) enum Opened {
    Text { text: Box<dyn Read + Send>, encoding: &'static Encoding, is_gzipped: bool },
    Unsupported { unsupported: &'static Unsupported, is_gzipped: bool },
}

/// Detects the format and decodes the input as text.
pub(super) fn open(input: impl Read + Send + 'static) -> io::Result<Opened> {
    let mut input: Box<dyn Read + Send> = Box::new(input);
    for layer in 0..MAX_LAYERS {
        let head = head(&mut input)?;
        let kind = sniff::of(&head);
        let whole = Cursor::new(head).chain(input);
        let encoding = match kind {
            Kind::Text(encoding) => encoding,
            Kind::Unsupported(unsupported) => {
                return Ok(Opened::Unsupported { unsupported, is_gzipped: layer > 0 });
            }
            Kind::Gzip => {
                input = Box::new(MultiGzDecoder::new(BufReader::new(whole)));
                continue;
            }
        };
        let text: Box<dyn Read + Send> =
            if encoding == UTF_8 { Box::new(whole) } else { Box::new(Transcoder::new(whole, encoding)) };
        return Ok(Opened::Text { text, encoding, is_gzipped: layer > 0 });
    }
    Err(io::Error::other(format!("it is compressed more than {MAX_LAYERS} times")))
}

/// Reads only until the first non-blank line is complete, so that interactive input does not block.
fn head(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut chunk = [0; HEAD];
    while head.len() < HEAD && !has_line(&head) {
        match input.read(&mut chunk) {
            Ok(0) => break,
            Ok(length) => head.extend_from_slice(&chunk[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(head)
}

fn has_line(head: &[u8]) -> bool {
    let start = head.iter().position(|byte| !matches!(byte, 0 | b' ' | b'\t' | b'\r' | b'\n'));
    start.is_some_and(|start| head[start..].contains(&b'\n'))
}

/// Transcodes UTF-16 to UTF-8. Unlike `encoding_rs_io`, it does not replace invalid input with a valid character.
struct Transcoder<R> {
    input: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    text: Cursor<Vec<u8>>,
}

impl<R: Read> Transcoder<R> {
    fn new(input: R, encoding: &'static Encoding) -> Self {
        Self { input, decoder: Some(encoding.new_decoder()), text: Cursor::default() }
    }
}

impl<R: Read> Read for Transcoder<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.text.position() == self.text.get_ref().len() as u64
            && let Some(decoder) = &mut self.decoder
        {
            let mut chunk = [0; HEAD];
            let length = self.input.read(&mut chunk)?;
            self.text = Cursor::new(transcode(decoder, &chunk[..length]));
            if length == 0 {
                self.decoder = None;
            }
        }
        self.text.read(out)
    }
}

/// Transcodes the next chunk of the input. An empty chunk is its end.
fn transcode(decoder: &mut Decoder, mut chunk: &[u8]) -> Vec<u8> {
    let is_last = chunk.is_empty();
    let mut text = Vec::new();
    let mut buffer = [0; HEAD];
    loop {
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(chunk, &mut buffer, is_last);
        text.extend_from_slice(&buffer[..written]);
        chunk = &chunk[read..];
        match result {
            DecoderResult::InputEmpty => return text,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => text.push(UNREADABLE),
        }
    }
}
