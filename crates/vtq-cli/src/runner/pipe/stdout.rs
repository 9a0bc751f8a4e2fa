//! The standard output of a `--pipe` process, which contains replies, progress and log lines.

use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::task::yield_now;
use tokio::time::timeout_at;
use vtq::Context;

use super::forward::Forwarder;
use crate::args::start::Output;
use crate::runner::capture::{Buffer, error_in, without_data};
use crate::runner::progress;
use crate::runner::reply::line::{self, Kind};
use crate::runner::run_result::ErrorInfo;

/// The maximum size of a reply in bytes, so that a misbehaving child cannot exhaust the memory. It is
/// well above the limit of a result, so that an oversized result rarely makes a successful attempt fail.
pub(super) const MAX_REPLY: usize = 16 * 1024 * 1024;
/// How long an idle process may take to finish a line. Many programs write a line in several parts.
const LINE_END_TIMEOUT: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Stdout {
    reader: BufReader<ChildStdout>,
    /// The incomplete line.
    line: Vec<u8>,
    /// Whether the beginning of that line was dropped, because it is too long.
    is_truncated: bool,
    /// The number of bytes consumed since the last request.
    position: u64,
    forwarder: Forwarder,
    /// The log lines for the current message. PHP prints fatal errors there.
    logged: Option<Box<Buffer>>,
    /// The key that has kept the latest object with `outcome` from being the reply.
    pub(super) extra_key: Option<String>,
    /// When output first arrived after the request or the last progress line, or when an extra key first did.
    pub(super) unanswered_since: Option<Instant>,
}

/// What one read has found.
#[derive(Debug)]
pub(super) enum Printed {
    Reply(Vec<u8>),
    OversizedReply,
    /// Progress, a log line, or a part of a line.
    Other,
    End,
}

/// The state of an idle process.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IdleState {
    Waiting,
    /// The process has exited.
    Gone,
    /// It has replied again, so its replies cannot be matched with messages.
    ExtraReply,
    /// The rest of its line could be mistaken for the next reply, or hide it.
    UnfinishedLine,
}

impl Stdout {
    pub(super) fn new(stdout: ChildStdout, output: Output) -> Self {
        Self {
            reader: BufReader::new(stdout),
            line: Vec::new(),
            is_truncated: false,
            position: 0,
            forwarder: Forwarder::new(output),
            logged: None,
            extra_key: None,
            unanswered_since: None,
        }
    }

    /// Reads at most one line, and reports progress to the attempt, if there is one.
    ///
    /// Cancel safe.
    pub(super) async fn read(&mut self, context: Option<&Context>) -> Printed {
        self.flush().await;
        // Endless output would use up the task's budget, and the timer of the attempt's timeout would never be polled.
        if self.position > 0 && self.reader.buffer().is_empty() {
            yield_now().await;
        }
        let Ok(chunk @ [_, ..]) = self.reader.fill_buf().await else {
            // The last line needs no newline.
            return if self.line.is_empty() { Printed::End } else { self.end_line(context) };
        };
        let length = chunk.iter().position(|byte| *byte == b'\n').map_or(chunk.len(), |at| at + 1);
        let length = length.min(MAX_REPLY - self.line.len());
        self.line.extend_from_slice(&chunk[..length]);
        if !chunk[..length].trim_ascii().is_empty() {
            self.unanswered_since.get_or_insert_with(Instant::now);
        }
        self.reader.consume(length);
        self.position += length as u64;

        if self.line.ends_with(b"\n") {
            self.end_line(context)
        } else if self.line.len() == MAX_REPLY {
            self.truncate_line()
        } else {
            Printed::Other
        }
    }

    fn end_line(&mut self, context: Option<&Context>) -> Printed {
        if std::mem::take(&mut self.is_truncated) {
            self.log_line();
        } else if self.line.trim_ascii().is_empty() {
            self.line.clear();
        } else if context.is_some_and(|context| progress::report(&self.line, context)) {
            self.line.clear();
            self.unanswered_since = None;
        } else {
            match line::kind(&self.line) {
                Kind::Reply => return Printed::Reply(std::mem::take(&mut self.line)),
                Kind::ExtraKey(key) => self.note_extra_key(key),
                Kind::Other => {}
            }
            self.log_line();
        }
        Printed::Other
    }

    fn note_extra_key(&mut self, key: String) {
        if self.extra_key.replace(key).is_none() {
            self.unanswered_since = Some(Instant::now());
        }
    }

    /// Forwards the lines that have been read.
    ///
    /// Cancel safe.
    pub(super) async fn flush(&mut self) {
        self.forwarder.flush().await;
    }

    /// Reads and forwards the remaining output of a process that has exited.
    pub(super) async fn end(&mut self) {
        self.drain().await;
        self.forwarder.end().await;
    }

    fn truncate_line(&mut self) -> Printed {
        let is_reply = !self.is_truncated && line::begins_like_reply(&self.line);
        self.is_truncated = true;
        self.log_line();
        if is_reply { Printed::OversizedReply } else { Printed::Other }
    }

    fn log_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        self.forwarder.push(&line);
        self.logged.get_or_insert_default().push(&line);
    }

    /// Discards what the process has printed so far, so that none of it belongs to the next message.
    pub(super) async fn skip_pending(&mut self) -> IdleState {
        // Ask the kernel, because tokio may not have noticed new output yet.
        let in_pipe = ioctl_fionread(self.reader.get_ref()).unwrap_or_default();
        let end = self.position + self.reader.buffer().len() as u64 + in_pipe;
        let mut line_deadline = None;
        while self.position < end || !self.line.is_empty() {
            let printed = if self.position < end {
                self.read(None).await
            } else {
                let deadline = *line_deadline.get_or_insert_with(|| Instant::now() + LINE_END_TIMEOUT);
                let Ok(printed) = timeout_at(deadline.into(), self.read(None)).await else {
                    return IdleState::UnfinishedLine;
                };
                printed
            };
            match printed {
                Printed::Reply(_) | Printed::OversizedReply => return IdleState::ExtraReply,
                Printed::End => return IdleState::Gone,
                Printed::Other => {}
            }
        }
        self.flush().await;
        self.position = 0;
        self.logged = None;
        self.extra_key = None;
        self.unanswered_since = None;
        IdleState::Waiting
    }

    /// Keeps reading while `future` runs, so that a process that prints while it exits is not blocked.
    pub(super) async fn drain_during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        tokio::select! {
            output = &mut future => output,
            () = self.drain() => future.await,
        }
    }

    pub(super) async fn drain(&mut self) {
        while !matches!(self.read(None).await, Printed::End) {}
    }

    /// Returns the error found in the log lines.
    pub(super) fn error_info(&mut self) -> ErrorInfo {
        self.logged.as_deref_mut().map(error_in).map(without_data).unwrap_or_default()
    }
}
