//! The standard output of a `--pipe` process, which contains replies, progress and stray output.

use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::task::yield_now;
use tokio::time::timeout_at;
use vtq::Context;

use super::forward::Forwarder;
use super::line::{self, Keys, Kind};
use super::log_entries::{LogEntries, Meaning};
use crate::args::start::Output;
use crate::runner::capture::{Buffer, error_in, without_data};
use crate::runner::progress;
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
    /// Whether the process has ever printed stray output that was not forwarded.
    pub(super) has_hidden_output: bool,
    forwarder: Option<Forwarder>,
    pub(super) log_entries: LogEntries,
    /// The stray output for the current message. PHP prints fatal errors there.
    stray: Option<Box<Buffer>>,
    /// The last line, if it was stray output.
    last_stray_line: Vec<u8>,
    /// When output first arrived after the request, or after the last progress line.
    pub(super) unanswered_since: Option<Instant>,
}

/// What one read has found.
#[derive(Debug)]
pub(super) enum Printed {
    Reply(Vec<u8>),
    /// A log entry that may be the reply.
    Candidate(Keys, Vec<u8>),
    OversizedReply,
    /// Progress, stray output, or a part of a line.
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
    pub(super) fn new(stdout: ChildStdout, output: Option<Output>, log_entries: LogEntries) -> Self {
        Self {
            reader: BufReader::new(stdout),
            line: Vec::new(),
            is_truncated: false,
            position: 0,
            has_hidden_output: false,
            forwarder: Forwarder::new(output),
            log_entries,
            stray: None,
            last_stray_line: Vec::new(),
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
            self.end_stray_line();
            return Printed::End;
        };
        let length = chunk.iter().position(|byte| *byte == b'\n').map_or(chunk.len(), |at| at + 1);
        let length = length.min(MAX_REPLY - self.line.len());
        self.line.extend_from_slice(&chunk[..length]);
        self.reader.consume(length);
        self.position += length as u64;
        self.unanswered_since.get_or_insert_with(Instant::now);
        self.last_stray_line.clear();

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
            self.end_stray_line();
        } else if context.is_some_and(|context| progress::report(&self.line, context)) {
            self.line.clear();
            self.unanswered_since = None;
        } else {
            match line::kind(&self.line) {
                Kind::Reply => {
                    self.log_entries.note_plain_reply();
                    return Printed::Reply(std::mem::take(&mut self.line));
                }
                Kind::LogEntry(keys) => return self.end_log_entry(keys),
                Kind::Other => self.end_stray_line(),
            }
        }
        Printed::Other
    }

    fn end_log_entry(&mut self, keys: Keys) -> Printed {
        let meaning = self.log_entries.meaning(keys);
        if meaning == Some(Meaning::Log) {
            self.end_stray_line();
            return Printed::Other;
        }
        let line = std::mem::take(&mut self.line);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.push(&line);
        }
        if meaning.is_some() { Printed::Reply(line) } else { Printed::Candidate(keys, line) }
    }

    /// Forwards the lines that have been read.
    ///
    /// Cancel safe.
    pub(super) async fn flush(&mut self) {
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.flush().await;
        }
    }

    /// Reads and forwards the remaining output of a process that has exited.
    pub(super) async fn end(&mut self) {
        self.drain().await;
        if let Some(forwarder) = self.forwarder.take() {
            forwarder.end().await;
        }
    }

    fn truncate_line(&mut self) -> Printed {
        let is_reply = !self.is_truncated && line::begins_like_reply(&self.line);
        self.is_truncated = true;
        self.end_stray_line();
        if is_reply { Printed::OversizedReply } else { Printed::Other }
    }

    fn end_stray_line(&mut self) {
        if !self.line.is_empty() {
            match &mut self.forwarder {
                Some(forwarder) => forwarder.push(&self.line),
                None => self.has_hidden_output = true,
            }
            self.stray.get_or_insert_default().push(&self.line);
            self.last_stray_line = std::mem::take(&mut self.line);
        }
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
                Printed::Candidate(keys, _) => self.log_entries.learn(keys, Meaning::Log),
                Printed::Other => {}
            }
        }
        self.flush().await;
        self.position = 0;
        self.stray = None;
        self.last_stray_line = Vec::new();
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

    pub(super) fn last_stray_line(&self) -> &[u8] {
        &self.last_stray_line
    }

    /// Returns the error found in the stray output.
    pub(super) fn error_info(&mut self) -> ErrorInfo {
        self.stray.as_deref_mut().map(error_in).map(without_data).unwrap_or_default()
    }
}
