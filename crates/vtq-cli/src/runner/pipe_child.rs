//! One child process of `--pipe`, and the request-reply exchange with it.

use std::io;
use std::time::Duration;

use nix::errno::Errno;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::time::timeout;
use vtq::{Context, Failure};

use super::capture::{Buffer, Capture, Stream, error_in};
use super::child::Child;
use super::progress;
use super::run_result::{self, ErrorInfo, RunResult};
use super::shutdown::{Shutdown, is_stop_signal};
use crate::args::start::Output;

/// The maximum size of a reply in bytes, so that a misbehaving child cannot exhaust the memory. It is
/// well above the limit of a result, so that an oversized result rarely makes a successful attempt fail.
const MAX_REPLY: u64 = 16 * 1024 * 1024;
/// How long to wait for the reply after a line of stray output.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a child may take to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// After each of a child's first replies, vtq briefly waits for extra output. This detects a program that replies twice
/// in separate writes. Waiting after every reply would limit a slot to less than 1,000 messages per second.
const WATCHED_REPLIES: u64 = 10;
const EXTRA_OUTPUT_TIMEOUT: Duration = Duration::from_millis(1);

/// A child process with its pipes. Dropping it kills its group.
#[derive(Debug)]
pub(super) struct PipeChild {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    stderr: Capture,
    /// The number of valid replies that the child has sent.
    pub(super) replies: u64,
    /// Whether the child has printed lines that are not replies.
    pub(super) has_stray_output: bool,
    /// Those lines for the current message. PHP prints fatal errors there.
    stray_output: Box<Buffer>,
}

/// Why there was no reply.
#[derive(Debug)]
pub(super) enum ReplyError {
    /// The child closed its input or output, so it has exited or is about to.
    Gone,
    /// It printed an invalid reply.
    Bad(String),
}

/// The state of an idle child.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IdleState {
    Waiting,
    /// The child has exited.
    Gone,
    /// It printed extra output, which would be mistaken for its next reply.
    UnexpectedOutput,
}

impl PipeChild {
    pub(super) fn new(mut child: Child, output: Output) -> io::Result<Self> {
        let pipes = child.stdin().zip(child.stdout()).zip(child.stderr());
        let ((stdin, stdout), stderr) =
            pipes.ok_or_else(|| io::Error::other("the new process has no pipes"))?;
        let stderr = Capture::follow(stderr, Stream::Err, output);
        Ok(Self {
            child,
            stdin,
            stdout: BufReader::new(stdout),
            stderr,
            replies: 0,
            has_stray_output: false,
            stray_output: Box::default(),
        })
    }

    /// Writes a line and reads the reply concurrently, because the reply may begin before the write completes.
    ///
    /// Lines that are not JSON objects are skipped as stray output, if the reply follows in time. A progress line
    /// shows that the child is still working, so no time limit applies after it.
    pub(super) async fn ask(&mut self, line: &[u8], context: &Context) -> Result<Vec<u8>, ReplyError> {
        if self.has_stray_output {
            *self.stray_output = Buffer::default();
        }
        let mut reply = self.exchange(line).await?;
        loop {
            if progress::report(&reply, context) {
                reply = read_line(&mut self.stdout).await?;
                continue;
            } else if reply.trim_ascii_start().starts_with(b"{") {
                break;
            }
            self.has_stray_output = true;
            self.stray_output.push(&reply);
            match timeout(REPLY_TIMEOUT, read_line(&mut self.stdout)).await {
                Ok(next) => reply = next?,
                Err(_) => break,
            }
        }
        Ok(reply)
    }

    async fn exchange(&mut self, line: &[u8]) -> Result<Vec<u8>, ReplyError> {
        let Self { stdin, stdout, stderr, .. } = self;
        stderr.clear();
        let write = async {
            stdin.write_all(line).await.map_err(|_| ReplyError::Gone)?;
            stdin.flush().await.map_err(|_| ReplyError::Gone)
        };
        tokio::try_join!(write, read_line(stdout)).map(|((), reply)| reply)
    }

    pub(super) fn has_replied(&self) -> bool {
        self.replies > 0
    }

    /// Checks whether the child can take a message.
    pub(super) async fn idle_state(&mut self) -> IdleState {
        if self.replies <= WATCHED_REPLIES {
            let _ = timeout(EXTRA_OUTPUT_TIMEOUT, self.stdout.fill_buf()).await;
        }
        if !self.stdout.buffer().is_empty() {
            return IdleState::UnexpectedOutput;
        }
        // Read the non-blocking pipe directly, because tokio may not have noticed new output yet. A child whose output
        // is consumed here is replaced.
        match nix::unistd::read(self.stdout.get_ref(), &mut [0]) {
            Ok(1..) => IdleState::UnexpectedOutput,
            Err(Errno::EAGAIN) if self.child.is_running() => IdleState::Waiting,
            Ok(0) | Err(_) => IdleState::Gone,
        }
    }

    /// Stops a busy child, whose late reply would be mistaken for the next one. Returns its standard error for this
    /// message.
    pub(super) async fn stop(mut self) -> String {
        let _ = self.child.stop().await;
        self.stderr.end().await;
        self.stderr.text()
    }

    /// Closes the child's input, and signals it if it does not exit.
    pub(super) async fn close(self) -> io::Result<std::process::ExitStatus> {
        self.end().await.0
    }

    /// Closes the child, and returns its exit status and standard error.
    async fn end(self) -> (io::Result<std::process::ExitStatus>, Capture) {
        let Self { mut child, stdin, stdout, mut stderr, .. } = self;
        drop(stdin);
        let status = match timeout(EXIT_TIMEOUT, child.wait()).await {
            Ok(status) => status,
            Err(_) => child.stop().await,
        };
        // Close standard output only now. Otherwise SIGPIPE would kill a child that prints while it exits.
        drop(stdout);
        stderr.end().await;
        (status, stderr)
    }

    /// Stops a child that did not reply, and returns the failure. Returns `None` if it exited with 0 between messages,
    /// as a child with a message limit does. The caller then tries another child.
    pub(super) async fn fail(
        mut self,
        fault: ReplyError,
        shutdown: &Shutdown,
        context: &Context,
    ) -> Option<RunResult> {
        let has_replied = self.has_replied();
        if let ReplyError::Bad(text) = fault {
            self.stop().await;
            return Some(RunResult::failed(
                "bad reply",
                Failure::new(text).class("bad reply").code("bad-reply"),
            ));
        }
        let printed = error_in(&mut self.stray_output);
        let (status, stderr) = self.end().await;
        let is_success = status.as_ref().is_ok_and(|status| status.success());
        if has_replied && is_success && !shutdown.has_begun() {
            return None;
        }
        // A child that handles the signal may exit with 0 and leave its message unanswered.
        let may_be_stopped = is_success || status.as_ref().is_ok_and(|status| is_stop_signal(*status));
        if may_be_stopped && shutdown.begins_soon(context).await {
            return Some(shutdown.release());
        }
        let (name, code) = status.map_or_else(|_| ("lost".to_owned(), "lost".to_owned()), run_result::name);
        let text = format!("the --pipe process exited without replying: {name}");
        let known = ErrorInfo { class: Some(name), code: Some(code), message: Some(text), detail: None };
        let error_info =
            Some(stderr.error_info()).filter(|error| error.message.is_some()).unwrap_or(printed).or(known);
        Some(RunResult::failed(error_info.word("lost"), error_info.into_failure()))
    }
}

async fn read_line(stdout: &mut BufReader<ChildStdout>) -> Result<Vec<u8>, ReplyError> {
    let mut line = Vec::new();
    let length = stdout.take(MAX_REPLY).read_until(b'\n', &mut line).await;
    match (length, line.last()) {
        (Ok(_), Some(b'\n')) => Ok(line),
        (Ok(length), _) if length as u64 == MAX_REPLY => {
            Err(ReplyError::Bad(format!("the reply is longer than {MAX_REPLY} bytes")))
        }
        _ => Err(ReplyError::Gone),
    }
}
