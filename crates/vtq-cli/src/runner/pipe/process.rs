//! One child process of `--pipe`, and the request-reply exchange with it.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use vtq::Context;
use vtq::events;

use super::group_memory::GroupMemory;
use super::starts::{Started, Starts};
use super::stdin::Stdin;
use super::stdout::{IdleState, MAX_REPLY, Printed, Stdout};
use crate::args::start::Output;
use crate::runner::capture::{Capture, EOF_TIMEOUT, Stream};
use crate::runner::child::{Child, Program};
use crate::runner::log::{Line, Log};
use crate::runner::run_result::{self, ErrorInfo};
use crate::runner::shutdown::Shutdown;

/// How often to check whether a request has been read. The kernel has no notification for that.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check the output of a process that has read its request.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(1);
/// A process that leaves a request unread for this long is stopped.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// No process is stopped sooner than this after a request, because it is probably about to read it.
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// If no reply follows other output within this time, that output may have been meant as the reply. A first reply
/// that takes this long may be in a buffer.
const REPLY_OVERDUE: Duration = Duration::from_secs(10);
/// How long a child may take to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// After each of a child's first replies, vtq briefly waits for extra output. This detects a program that replies twice
/// in separate writes. Waiting after every reply would limit a slot to less than 1,000 messages per second.
const WATCHED_REPLIES: u64 = 10;
const EXTRA_OUTPUT_TIMEOUT: Duration = Duration::from_millis(1);

/// How many characters of an extra key a hint quotes.
const MAX_KEY_CHARS: usize = 64;

const NO_REPLY: &str = "the --pipe process has written to standard output, but has not replied";
const NO_OUTPUT: &str = "the --pipe command has not replied yet; the job may just be slow, but if it has finished, \
    check that the handler and every other program of its pipeline flush standard output after each line";
const LONG_REQUEST: &str = "the request is longer than 64 KiB, which is the default limit of some line readers, \
    such as Go's bufio.Scanner";
const COMMON_LINE_LIMIT: usize = 64 * 1024;

/// A message for a process.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) line: &'a [u8],
    pub(super) context: &'a Context,
    pub(super) timeout: Option<Duration>,
    pub(super) log: &'a Log,
    pub(super) shutdown: &'a Shutdown,
}

/// A child process with its pipes. Dropping it kills its group.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    stdin: Stdin,
    stdout: Stdout,
    stderr: Capture,
    pub(super) memory: GroupMemory,
    /// The number of valid replies that the process has sent.
    pub(super) reply_ct: u64,
    spawned_at: Instant,
    starts: Arc<Starts>,
    started: Option<Started>,
    has_warned: bool,
    has_warned_of_key: bool,
    exchange: Exchange,
}

/// The state of the current request.
#[derive(Debug)]
struct Exchange {
    sent_at: Instant,
    /// When the request was last known to be unread.
    unread_at: Instant,
    is_read: bool,
    /// When the process was sent SIGTERM, because it had not read the request.
    terminated_at: Option<Instant>,
    request_bytes: usize,
}

/// Why there was no reply.
#[derive(Debug)]
pub(super) enum ReplyError {
    /// The child closed its input or output, so it has exited or is about to.
    Gone,
    /// It printed an invalid reply.
    Bad(String),
}

/// A process that has ended without replying to its request.
#[derive(Debug)]
pub(super) struct Exited {
    pub(super) pid: u32,
    pub(super) spawned_at: Instant,
    pub(super) status: Option<ExitStatus>,
    /// Whether it had replied to an earlier request.
    pub(super) has_replied: bool,
    /// How long it ran after reading the request. `None` if it has not read it.
    pub(super) read_for: Option<Duration>,
    /// How long the request was unread, if the process was stopped for that reason.
    pub(super) stalled_for: Option<Duration>,
    /// The error in its output.
    pub(super) printed: ErrorInfo,
    request_bytes: usize,
}

impl Request<'_> {
    /// Logs an event that concerns this message.
    fn log_about(&self, event: &'static events::Event, text: &str) {
        let queue = self.context.queue();
        let id = self.context.lease().id;
        self.log.emit(Line::new(event, format!("{queue}/{id}: {text}")).queue(queue).with("msg_id", id));
    }
}

impl Exchange {
    fn new(request_bytes: usize) -> Self {
        let now = Instant::now();
        Self { sent_at: now, unread_at: now, is_read: false, terminated_at: None, request_bytes }
    }
}

impl Process {
    pub(super) fn start(program: &Program, output: Output, starts: Arc<Starts>) -> io::Result<Self> {
        let spawned_at = Instant::now();
        let (stdin, for_process) = Stdin::new()?;
        let mut child = program
            .start(program.command().stdin(for_process).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let pipes = child.stdout().zip(child.stderr());
        let (stdout, stderr) = pipes.ok_or_else(|| io::Error::other("the new process has no pipes"))?;
        Ok(Self {
            memory: GroupMemory::new(child.pid()),
            child,
            stdin,
            stdout: Stdout::new(stdout, output),
            stderr: Capture::follow(stderr, Stream::Err, output),
            reply_ct: 0,
            spawned_at,
            starts,
            started: None,
            has_warned: false,
            has_warned_of_key: false,
            exchange: Exchange::new(0),
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.pid()
    }

    pub(super) fn is_reusable(&self) -> bool {
        self.exchange.terminated_at.is_none()
    }

    /// Checks whether the process can take another message, and discards its earlier output.
    pub(super) async fn idle_state(&mut self) -> IdleState {
        if self.reply_ct <= WATCHED_REPLIES {
            sleep(EXTRA_OUTPUT_TIMEOUT).await;
        }
        self.stderr.clear();
        match self.stdout.skip_pending().await {
            IdleState::Waiting if !self.child.is_running() => IdleState::Gone,
            state => state,
        }
    }

    /// Writes a request and reads the output concurrently, because either pipe may fill up. Returns the reply.
    pub(super) async fn ask(&mut self, request: &Request<'_>) -> Result<Vec<u8>, ReplyError> {
        self.exchange = Exchange::new(request.line.len());
        self.stdin.begin_request();
        let mut check = std::pin::pin!(sleep(POLL_INTERVAL));
        let mut reply = None;
        loop {
            let is_written = self.stdin.has_written(request.line);
            if let Some(reply) = reply.take_if(|_| is_written) {
                self.stdout.flush().await;
                return Ok(reply);
            }
            tokio::select! {
                biased;
                written = self.stdin.write(request.line), if !is_written => written.map_err(|_| ReplyError::Gone)?,
                () = &mut check => check.set(sleep(self.check(request).await?)),
                printed = self.stdout.read(Some(request.context)) => reply = reply.or(self.receive(printed, request.context)?),
            }
        }
    }

    /// Returns the reply, if that is what the process has printed.
    fn receive(&mut self, printed: Printed, context: &Context) -> Result<Option<Vec<u8>>, ReplyError> {
        match printed {
            Printed::Reply(reply) => {
                self.set_read(context);
                Ok(Some(reply))
            }
            Printed::OversizedReply => {
                Err(ReplyError::Bad(format!("the reply is longer than {MAX_REPLY} bytes")))
            }
            Printed::Other => Ok(None),
            Printed::End => Err(ReplyError::Gone),
        }
    }

    /// Applies the time limits, and returns the time until the next check.
    async fn check(&mut self, request: &Request<'_>) -> Result<Duration, ReplyError> {
        if self.has_read(request.context) {
            self.check_silence(request);
            self.check_output(request);
            return Ok(OUTPUT_INTERVAL);
        }
        let waited = self.exchange.sent_at.elapsed();
        if let Some(at) = self.exchange.terminated_at {
            if at.elapsed() >= self.child.grace() {
                let _ = self.child.kill().await;
                return Err(ReplyError::Gone);
            }
        } else if waited >= read_timeout(self.reply_ct, request.timeout, request.shutdown) {
            // The exchange continues, because a process that handles the signal may still read the request.
            self.child.terminate();
            self.exchange.terminated_at = Some(Instant::now());
        } else if waited >= MIN_READ_TIMEOUT && !self.child.is_running() {
            // A background process of the command keeps the output open.
            let _ = self.child.kill().await;
        }
        Ok(POLL_INTERVAL)
    }

    /// Returns whether the process has read any of the request, and tells the attempt.
    fn has_read(&mut self, context: &Context) -> bool {
        if self.exchange.is_read || !self.stdin.is_unread() {
            self.set_read(context);
            return true;
        }
        // The timeout is already running if the message is being repeated.
        let now = Instant::now();
        context.excuse(now - self.exchange.unread_at);
        self.exchange.unread_at = now;
        false
    }

    fn set_read(&mut self, context: &Context) {
        if !std::mem::replace(&mut self.exchange.is_read, true) {
            context.set_started(self.exchange.unread_at);
            self.started.get_or_insert_with(|| self.starts.count_start());
        }
    }

    /// Hints that the reply may be in a buffer. A slow first job looks the same, so the job continues.
    fn check_silence(&self, request: &Request<'_>) {
        let is_silent =
            self.stdout.unanswered_since.is_none() && self.exchange.unread_at.elapsed() >= REPLY_OVERDUE;
        if is_silent && self.starts.take_flush_hint() {
            request.log_about(events::NO_REPLY_YET, NO_OUTPUT);
        }
    }

    fn check_output(&mut self, request: &Request<'_>) {
        let since = self.stdout.unanswered_since.map(|at| at.max(self.exchange.unread_at));
        if since.is_none_or(|at| at.elapsed() < REPLY_OVERDUE) {
            return;
        }
        // An earlier slow job must not use up the warning that names a key.
        let has_warned = match self.stdout.extra_key {
            Some(_) => &mut self.has_warned_of_key,
            None => &mut self.has_warned,
        };
        if !std::mem::replace(has_warned, true) {
            request.log_about(events::REPLY_OVERDUE, &self.no_reply_hint());
        }
    }

    /// Explains why the output so far is not a reply.
    fn no_reply_hint(&self) -> String {
        match &self.stdout.extra_key {
            Some(key) => format!(
                "{NO_REPLY}; a line with \"outcome\" counts as a log line, because no reply has the key \"{key:.MAX_KEY_CHARS$}\""
            ),
            None => format!("{NO_REPLY}; a reply is a JSON object with \"outcome\", on one line of its own"),
        }
    }

    /// Stops a busy process, whose late reply would be mistaken for the next one. Returns its standard error for this
    /// message, with a hint if it may have tried to reply.
    pub(super) async fn stop(mut self) -> String {
        let hint = match self.stdout.unanswered_since {
            Some(_) => self.no_reply_hint(),
            None if self.starts.has_replies() => String::new(),
            None => NO_OUTPUT.to_owned(),
        };
        let _ = self.stdout.drain_during(self.child.stop()).await;
        let _ = tokio::join!(self.stderr.end(), timeout(EOF_TIMEOUT, self.stdout.end()));
        format!("{}\n{hint}", self.stderr.text()).trim().to_owned()
    }

    /// Closes the input of an idle process, and signals it if it does not exit.
    pub(super) async fn close(mut self) {
        self.stdin.close();
        self.wait().await;
    }

    /// Like [`close`](Self::close), but allows the grace period for cleanup, because the worker is not stopping.
    pub(super) async fn recycle(mut self) {
        self.stdin.close();
        let _ = self.stdout.drain_during(timeout(self.child.grace(), self.child.wait())).await;
        self.wait().await;
    }

    /// Ends a process that is [gone](ReplyError::Gone).
    pub(super) async fn end(mut self, context: &Context) -> Exited {
        // Otherwise the input stays open, because only that shows whether the process reads before it exits.
        if self.has_read(context) {
            self.stdin.close();
        }
        let ran = self.exchange.unread_at.elapsed();
        let status = self.wait().await;
        let in_stderr = Some(self.stderr.error_info()).filter(|error| error.message.is_some());
        Exited {
            pid: self.pid(),
            spawned_at: self.spawned_at,
            status,
            has_replied: self.reply_ct > 0,
            read_for: self.has_read(context).then_some(ran),
            stalled_for: self.exchange.terminated_at.map(|at| at - self.exchange.sent_at),
            request_bytes: self.exchange.request_bytes,
            printed: in_stderr.unwrap_or_else(|| self.stdout.error_info()),
        }
    }

    /// Waits for the exit and the remaining output.
    async fn wait(&mut self) -> Option<ExitStatus> {
        let exit = async {
            match timeout(EXIT_TIMEOUT, self.child.wait()).await {
                Ok(status) => status,
                Err(_) => self.child.stop().await,
            }
        };
        let status = self.stdout.drain_during(exit).await;
        let _ = tokio::join!(self.stderr.end(), timeout(EOF_TIMEOUT, self.stdout.end()));
        status.ok()
    }
}

impl Exited {
    fn class_and_code(&self) -> (String, String) {
        self.status.map_or_else(|| ("lost".to_owned(), "lost".to_owned()), run_result::name)
    }

    pub(super) fn why_unread(&self) -> String {
        match self.stalled_for {
            Some(time) => format!("it did not read its input for {} s", time.as_secs()),
            None => format!("it ended with {} before reading its input", self.class_and_code().0),
        }
    }

    pub(super) fn into_error(mut self) -> ErrorInfo {
        let (class, code) = self.class_and_code();
        let mut text = format!("the --pipe process exited without replying: {class}");
        if self.request_bytes > COMMON_LINE_LIMIT && self.status.is_some_and(|status| status.success()) {
            // What the process has printed is probably no error.
            self.printed.detail = self.printed.detail.or(self.printed.message.take());
            text = format!("{text}; {LONG_REQUEST}");
        }
        self.printed.or(ErrorInfo { class: Some(class), code: Some(code), message: Some(text), detail: None })
    }
}

/// Returns how long a process may leave a request unread. Its work between two messages may take as long as a message.
fn read_timeout(reply_ct: u64, message_timeout: Option<Duration>, shutdown: &Shutdown) -> Duration {
    match message_timeout {
        _ if shutdown.has_begun() => MIN_READ_TIMEOUT,
        Some(limit) if reply_ct > 0 => limit.clamp(MIN_READ_TIMEOUT, READ_TIMEOUT),
        _ => READ_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_process_has_five_minutes_to_read_whatever_the_timeout() {
        for limit in [None, Some(Duration::from_secs(2)), Some(Duration::from_secs(900))] {
            assert_eq!(read_timeout(0, limit, &Shutdown::default()).as_secs(), 300);
        }
    }
}
