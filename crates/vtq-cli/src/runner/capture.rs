//! Forwards a command's output, and keeps the part that describes a failure.

mod buffer;

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::args::start::Output;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

pub(super) use self::buffer::Buffer;
use super::run_result::{ErrorInfo, short};
use crate::output::clean_lines;

/// How long to wait for EOF after the command exits. A process that left the group can keep the pipe open forever.
pub(super) const EOF_TIMEOUT: Duration = Duration::from_millis(500);

/// The longest line that is buffered until it is complete. Buffering keeps concurrent commands' lines from mixing.
const MAX_LINE: usize = 64 * 1024;

const CHUNK_BYTES: usize = 8192;
/// How much output an exited command can have left in its pipe.
const MAX_PIPE_BYTES: usize = 1024 * 1024;

/// A request to read everything that is in the pipe. It is dropped when that is done.
type CatchUp = oneshot::Sender<()>;

/// The stream of vtq to which a command's output is forwarded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stream {
    Out,
    Err,
}

/// A stream that is read in the background until EOF, so that its writer never blocks.
#[derive(Debug)]
pub(super) struct Capture {
    buffer: Arc<Mutex<Buffer>>,
    reader: JoinHandle<()>,
    catch_ups: mpsc::UnboundedSender<CatchUp>,
}

impl Capture {
    /// Starts reading the stream.
    pub(super) fn follow(from: impl AsyncRead + Unpin + Send + 'static, to: Stream, output: Output) -> Self {
        let buffer = Arc::new(Mutex::new(Buffer::default()));
        let (catch_ups, requests) = mpsc::unbounded_channel();
        let source = Source::new(from, output, buffer.clone());
        let reader = tokio::spawn(async move {
            match to {
                Stream::Out => source.forward_all(tokio::io::stdout(), requests).await,
                Stream::Err => source.forward_all(tokio::io::stderr(), requests).await,
            }
        });
        Self { buffer, reader, catch_ups }
    }

    /// Waits for the remaining output of a command that has exited.
    pub(super) async fn end(&mut self) {
        self.end_within(EOF_TIMEOUT).await;
    }

    /// Like [`end`](Self::end), with another time limit. Returns whether the output is complete.
    pub(super) async fn end_within(&mut self, limit: Duration) -> bool {
        // A `JoinHandle` panics if it is polled again after it has completed.
        if self.reader.is_finished() || timeout(limit, &mut self.reader).await.is_ok() {
            return true;
        }
        // The last line may be a reply, which neither a busy machine nor a blocked output of vtq may hide.
        let (request, done) = oneshot::channel();
        let _ = self.catch_ups.send(request);
        let _ = done.await;
        false
    }

    /// Returns the error found in the output, with the head and tail of the output as its detail.
    pub(super) fn error_info(&self) -> ErrorInfo {
        error_in(&mut lock(&self.buffer))
    }

    /// Returns the head and tail of the output.
    pub(super) fn text(&self) -> String {
        lock(&self.buffer).text()
    }

    /// Returns the last line that is not blank.
    pub(super) fn last_line(&self) -> Vec<u8> {
        lock(&self.buffer).last_line().to_vec()
    }

    /// Discards the output of earlier messages.
    pub(super) fn clear(&self) {
        *lock(&self.buffer) = Buffer::default();
    }
}

/// Returns the error found in a buffer, with its head and tail as the detail.
pub(super) fn error_in(buffer: &mut Buffer) -> ErrorInfo {
    let (cause, text) = (buffer.cause(), buffer.text());
    let (class, message) = cause.map_or((None, None), |cause| (cause.class, Some(cause.message)));
    let detail = Some(text).filter(|text| !text.is_empty() && Some(text) != message.as_ref());
    ErrorInfo { class, code: None, message, detail }
}

/// Reduces an indented JSON document from standard output to its last field, unless it names an error.
/// Such a document may be a payload or a response, and alerts quote the message.
pub(super) fn without_data(error: ErrorInfo) -> ErrorInfo {
    let is_data = |text: &&str| text.contains('\n') && !text.to_ascii_lowercase().contains("\"error");
    let Some(document) = error.message.as_deref().filter(is_data) else { return error };
    let field = document.lines().rfind(|line| line.chars().any(char::is_alphanumeric));
    let message = field.map(|line| short(line.trim_start()));
    ErrorInfo { message, detail: error.detail.or(error.message), ..error }
}

fn lock(buffer: &Mutex<Buffer>) -> MutexGuard<'_, Buffer> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A command's stream, and what has been read from it.
struct Source<R> {
    from: R,
    output: Output,
    buffer: Arc<Mutex<Buffer>>,
    chunk: Vec<u8>,
    /// The bytes that have yet to be forwarded.
    held: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Source<R> {
    fn new(from: R, output: Output, buffer: Arc<Mutex<Buffer>>) -> Self {
        Self { from, output, buffer, chunk: vec![0; CHUNK_BYTES], held: Vec::new() }
    }

    async fn forward_all(
        mut self,
        mut to: impl AsyncWrite + Unpin,
        mut catch_ups: mpsc::UnboundedReceiver<CatchUp>,
    ) {
        let output = self.output;
        loop {
            let searched = self.held.len();
            tokio::select! {
                biased;
                Some(_request) = catch_ups.recv() => self.read_available(),
                is_open = self.read() => if !is_open { break },
            }
            let lines = self.take_lines(searched);
            if lines.is_empty() {
                continue;
            }
            let mut forwarding = pin!(forward(&mut to, &lines, output));
            loop {
                tokio::select! {
                    biased;
                    Some(_request) = catch_ups.recv() => self.read_available(),
                    () = &mut forwarding => break,
                }
            }
        }
        if output == Output::Show && self.held.last().is_some_and(|byte| *byte != b'\n') {
            self.held.push(b'\n');
        }
        if !self.held.is_empty() {
            forward(&mut to, &self.held, output).await;
        }
    }

    /// Reads one chunk, and returns `false` at the end.
    ///
    /// Cancel safe.
    async fn read(&mut self) -> bool {
        let Ok(length @ 1..) = self.from.read(&mut self.chunk).await else { return false };
        lock(&self.buffer).push(&self.chunk[..length]);
        if self.output != Output::Hide {
            self.held.extend_from_slice(&self.chunk[..length]);
        }
        true
    }

    /// Reads until that would block. The limit is for a process that has left the group, and keeps writing.
    fn read_available(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..MAX_PIPE_BYTES / CHUNK_BYTES {
            if pin!(unconstrained(self.read())).poll(&mut context) != Poll::Ready(true) {
                break;
            }
        }
    }

    /// Takes the bytes that can be forwarded. The search for a line break skips the first `searched`.
    fn take_lines(&mut self, searched: usize) -> Vec<u8> {
        let end = match self.output {
            Output::Raw => self.held.len(),
            _ => end_of_lines(&self.held, searched),
        };
        self.held.drain(..end).as_slice().to_vec()
    }
}

/// Returns how many buffered bytes can be forwarded: all complete lines, or a line that has reached `MAX_LINE`.
/// The first `searched` bytes are known to have no line break.
fn end_of_lines(held: &[u8], searched: usize) -> usize {
    match held[searched..].iter().rposition(|byte| *byte == b'\n') {
        Some(position) => searched + position + 1,
        None if held.len() < MAX_LINE => 0,
        // Do not split a character.
        None => {
            let start = held.iter().rposition(|byte| byte & 0b1100_0000 != 0b1000_0000);
            // A UTF-8 character has at most four bytes, so an earlier lead byte cannot be incomplete.
            start.filter(|position| position + 4 > held.len()).unwrap_or(held.len())
        }
    }
}

async fn forward(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8], output: Output) {
    let clean;
    let bytes = match output {
        Output::Raw => bytes,
        _ => {
            clean = clean_lines(&String::from_utf8_lossy(bytes));
            clean.as_bytes()
        }
    };
    // Write errors are ignored, so that a closed output does not affect the command.
    let _ = to.write_all(bytes).await;
    let _ = to.flush().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the output that is forwarded for these chunks.
    async fn passed_on(pieces: &[&[u8]], output: Output) -> Vec<u8> {
        let (mut command, from) = tokio::io::duplex(8);
        let mut to = Vec::new();
        let source = Source::new(from, output, Arc::default());
        let (_, catch_ups) = mpsc::unbounded_channel();
        let write = async move {
            for piece in pieces {
                command.write_all(piece).await.unwrap();
            }
        };
        tokio::join!(write, source.forward_all(&mut to, catch_ups));
        to
    }

    #[tokio::test]
    async fn lines_are_forwarded_complete_and_escaped() {
        let pieces = [&b"\x1b[31mcaf\xc3"[..], b"\xa9\x1b[0m\ta\r\nno end"];

        let shown = passed_on(&pieces, Output::Show).await;
        assert_eq!(String::from_utf8(shown).unwrap(), "\\u001b[31mcafé\\u001b[0m\ta\nno end\n");
        assert_eq!(passed_on(&pieces, Output::Raw).await, pieces.concat());
        assert_eq!(passed_on(&pieces, Output::Hide).await, b"");
    }

    #[tokio::test]
    async fn endless_line_is_forwarded_in_chunks_of_complete_characters() {
        let line = "é".repeat(MAX_LINE);

        let shown = passed_on(&[b"x", line.as_bytes()], Output::Show).await;

        assert_eq!(String::from_utf8(shown).unwrap(), format!("x{line}\n"));
    }
}
