//! What a command prints: passed on, and kept as far as it says how the run went.

mod buffer;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::args::start::Output;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::buffer::Kept;
use super::ending::Account;
use crate::output::clean_lines;

/// How long the end of a stream may come after the end of the command. Only a process that has left the command's
/// group can hold it open, and nobody can say for how long.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// The longest line that is held back until it is whole. Lines of commands that run at once stay apart that way.
const LONGEST_LINE: usize = 64 * 1024;

/// Where it is passed on to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stream {
    Out,
    Err,
}

/// A stream that is being read. Reading goes on, so that its writer never waits, until the stream ends.
#[derive(Debug)]
pub(super) struct Printed {
    kept: Arc<Mutex<Kept>>,
    reader: JoinHandle<()>,
}

impl Printed {
    /// Begins to read.
    pub(super) fn follow(from: impl AsyncRead + Unpin + Send + 'static, to: Stream, output: Output) -> Self {
        let kept = Arc::new(Mutex::new(Kept::default()));
        let shared = kept.clone();
        let reader = tokio::spawn(async move {
            match to {
                Stream::Out => read(from, tokio::io::stdout(), output, &shared).await,
                Stream::Err => read(from, tokio::io::stderr(), output, &shared).await,
            }
        });
        Self { kept, reader }
    }

    /// Waits until all is read of a command that has ended.
    pub(super) async fn end(&mut self) {
        // Polled once more after it has ended, it would panic.
        if !self.reader.is_finished() {
            let _ = timeout(LAST_WORDS, &mut self.reader).await;
        }
    }

    /// Returns what was said of an error: the line that says what happened, and the beginning and the end of the whole.
    pub(super) fn account(&self) -> Account {
        let mut kept = lock(&self.kept);
        let (cause, text) = (kept.cause(), kept.text());
        let (class, message) = cause.map_or((None, None), |cause| (cause.class, Some(cause.message)));
        let detail = Some(text).filter(|text| !text.is_empty() && Some(text) != message.as_ref());
        Account { class, code: None, message, detail }
    }

    /// Returns the beginning and the end of what was said.
    pub(super) fn text(&self) -> String {
        lock(&self.kept).text()
    }

    /// Returns the last line that is not blank.
    pub(super) fn last_line(&self) -> Vec<u8> {
        lock(&self.kept).last_line().to_vec()
    }

    /// Forgets what was said so far: it was about another message.
    pub(super) fn forget(&self) {
        *lock(&self.kept) = Kept::default();
    }
}

fn lock(kept: &Mutex<Kept>) -> MutexGuard<'_, Kept> {
    kept.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn read(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    output: Output,
    kept: &Mutex<Kept>,
) {
    let mut chunk = vec![0; 8192];
    let mut held = Vec::new();
    while let Ok(length @ 1..) = from.read(&mut chunk).await {
        lock(kept).push(&chunk[..length]);
        if output == Output::Hide {
            continue;
        }
        held.extend_from_slice(&chunk[..length]);
        let end = match output {
            Output::Raw => held.len(),
            _ => end_of_lines(&held),
        };
        pass_on(&mut to, &held[..end], output).await;
        held.drain(..end);
    }
    if !held.is_empty() {
        held.push(b'\n');
        pass_on(&mut to, &held, output).await;
    }
}

/// How much can be passed on: whole lines, or what is too long to wait for its end.
fn end_of_lines(held: &[u8]) -> usize {
    match held.iter().rposition(|byte| *byte == b'\n') {
        Some(place) => place + 1,
        None if held.len() < LONGEST_LINE => 0,
        // Not in the middle of a character.
        None => {
            let start = held.iter().rposition(|byte| byte & 0b1100_0000 != 0b1000_0000);
            // What is further away than a character is long is no beginning of one.
            start.filter(|place| place + 4 > held.len()).unwrap_or(held.len())
        }
    }
}

async fn pass_on(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8], output: Output) {
    let clean;
    let bytes = match output {
        Output::Raw => bytes,
        _ => {
            clean = clean_lines(&String::from_utf8_lossy(bytes));
            clean.as_bytes()
        }
    };
    // Nobody may be there to read it; the command must not notice.
    let _ = to.write_all(bytes).await;
    let _ = to.flush().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is passed on of these pieces.
    async fn passed_on(pieces: &[&[u8]], output: Output) -> Vec<u8> {
        let (mut command, from) = tokio::io::duplex(8);
        let mut to = Vec::new();
        let kept = Mutex::new(Kept::default());
        let write = async move {
            for piece in pieces {
                command.write_all(piece).await.unwrap();
            }
        };
        tokio::join!(write, read(from, &mut to, output, &kept));
        to
    }

    #[tokio::test]
    async fn lines_are_passed_on_whole_and_clean() {
        let pieces = [&b"\x1b[31mcaf\xc3"[..], b"\xa9\x1b[0m\ta\r\nno end"];

        let shown = passed_on(&pieces, Output::Show).await;
        assert_eq!(String::from_utf8(shown).unwrap(), "\\u001b[31mcafé\\u001b[0m\ta\nno end\n");
        assert_eq!(passed_on(&pieces, Output::Raw).await, pieces.concat());
        assert_eq!(passed_on(&pieces, Output::Hide).await, b"");
    }

    #[tokio::test]
    async fn an_endless_line_is_passed_on_in_pieces_of_whole_characters() {
        let line = "é".repeat(LONGEST_LINE);

        let shown = passed_on(&[b"x", line.as_bytes()], Output::Show).await;

        assert_eq!(String::from_utf8(shown).unwrap(), format!("x{line}\n"));
    }
}
