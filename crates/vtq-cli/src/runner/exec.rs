//! `--exec`: one process per message.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use serde_json::value::RawValue;
use tokio::io::AsyncWriteExt;
use tokio::process::ChildStdin;
use tokio::task::JoinSet;
use vtq::worker::{Availability, Outcome};
use vtq::{Context, Failure, Message};

use super::capture::{Capture, Stream, without_data};
use super::child::{Child, Program};
use super::curl;
use super::reply::Reply;
use super::result::Stdout;
use super::run_result::{self, ErrorInfo, RunResult};
use super::shutdown::{Shutdown, is_stop_signal};
use super::supervisor;
use crate::args::start::Output;
use crate::traceparent;

/// The special exit codes. The first two come from sysexits.h.
const UNDECODABLE: i32 = 65;
const TEMPORARY: i32 = 75;
const PERMANENT: i32 = 100;
/// The exit codes of a shell that cannot run a program.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;

/// How long to wait for the end of output that is a result. Incomplete output must not be stored as one.
const RESULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a command for each message.
#[derive(Debug, Clone)]
pub(super) struct Exec {
    pub(super) program: Program,
    /// How long exit code 75 defers a message.
    pub(super) defer: Duration,
    pub(super) output: Output,
    pub(super) shutdown: Shutdown,
    pub(super) availability: Availability,
}

/// The output of a command that has exited.
struct Printed {
    out: Capture,
    err: Capture,
    /// Whether standard output ends with a reply. It then contains no error of its own.
    is_reply_on_stdout: bool,
}

impl Exec {
    /// Linux limits an environment variable to 128 KiB, including its name.
    pub(super) const MAX_HEADERS_BYTES: usize = 127 * 1024;

    pub(super) async fn run(&self, message: Message, context: &Context) -> RunResult {
        let (id, started_at) = (message.id(), Instant::now());
        let mut child = match self.start(&message, context) {
            Ok(child) => child,
            Err(error) if error.kind() == io::ErrorKind::ArgumentListTooLong => {
                let failure = Failure::permanent(
                    "the headers are too large for an environment variable: use --pipe or --url for such messages",
                );
                return RunResult::failed("headers too long", failure.class("headers too long"));
            }
            Err(error) => return RunResult::not_started(&error, context, &self.availability).await,
        };
        let Some((stdout, stderr)) = child.stdout().zip(child.stderr()) else {
            let error = io::Error::other("the new process has no pipes");
            return RunResult::not_started(&error, context, &self.availability).await;
        };
        let collected = Stdout::new(context);
        let mut out = Capture::follow(collected.inspect(stdout), Stream::Out, self.output);
        let mut err = Capture::follow(stderr, Stream::Err, self.output);
        // Dropping the set aborts the write once the command has exited.
        let mut feed = JoinSet::new();
        if let Some(stdin) = child.stdin() {
            feed.spawn(write(stdin, message.body));
        }
        let status = tokio::select! {
            biased;
            status = child.wait() => status,
            cause = context.until_cancelled() => {
                let _ = child.stop().await;
                tokio::join!(out.end(), err.end());
                return RunResult::cancelled(cause, &err.text());
            }
        };
        tokio::join!(out.end(), err.end());
        let status = match status {
            Ok(status) => status,
            Err(error) => {
                return RunResult::failed(
                    "lost",
                    Failure::new(format!("cannot wait for the command: {error}")),
                );
            }
        };
        if is_stop_signal(status) && self.shutdown.begins_soon(context).await {
            return self.shutdown.release();
        }
        self.report_availability(status);
        let has_result = context.wants_result() && status.success() && out.end_within(RESULT_TIMEOUT).await;
        let reply = collected.take_reply(id);
        let is_reply_on_stdout = reply.is_some();
        let reply = reply.or_else(|| Reply::in_last_line(&err.last_line(), id));
        if !status.success() || reply.as_ref().is_some_and(|reply| !reply.is_done()) {
            return self.classify(status, reply, &Printed { out, err, is_reply_on_stdout });
        }
        // Many programs exit with 0 on SIGTERM without finishing their work.
        if reply.is_none()
            && supervisor::has_signalled(started_at, self.program.groups(), &self.shutdown, context).await
        {
            return self.release_after_signal(context).await;
        }
        if has_result {
            collected.set_result(reply.as_ref());
        } else if context.wants_result() {
            context.reject_result("the command's output was still open after it had exited".to_owned());
        }
        RunResult::done()
    }

    /// Waits for the worker's own signal, so that this worker does not read the message again.
    async fn release_after_signal(&self, context: &Context) -> RunResult {
        if self.shutdown.begins_soon(context).await {
            return self.shutdown.release();
        }
        RunResult::other("interrupted", Outcome::Released { reason: Some("interrupted by a signal".into()) })
    }

    fn start(&self, message: &Message, context: &Context) -> io::Result<Child> {
        let mut command = self.program.command();
        command
            .env("VTQ_MSG_ID", message.id().to_string())
            .env("VTQ_READ_CT", message.lease.read_ct.to_string())
            .env("VTQ_ATTEMPT", message.attempt.to_string())
            .env("VTQ_MAX_ATTEMPTS", context.max_attempts().to_string())
            .env("VTQ_BATCH_ID", message.batch_id().map(|id| id.to_string()).unwrap_or_default())
            .env("VTQ_QUEUE", context.queue().as_str())
            .env("VTQ_HEADERS", message.headers.as_ref().map_or("{}", |headers| headers.get()))
            .envs(traceparent::active().into_iter().map(|(name, value)| (name.to_uppercase(), value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        self.program.start(&mut command)
    }

    /// The error omits the command's output, which may quote the payload.
    fn report_availability(&self, status: ExitStatus) {
        let error = match status.code() {
            Some(NOT_EXECUTABLE) => "the --exec command ended with exit 126: a program is not executable",
            Some(NOT_FOUND) => "the --exec command ended with exit 127: a program was not found",
            _ => return self.availability.set_available(),
        };
        self.availability.set_error(error, Instant::now());
    }

    /// Decides the outcome of a command that has not succeeded. A special exit code takes precedence over the outcome in
    /// its reply. The error details and the delay of a reply are used in either case.
    fn classify(&self, status: ExitStatus, reply: Option<Reply>, printed: &Printed) -> RunResult {
        // A nonzero exit code overrides a `done` reply.
        let reply = reply.filter(|reply| !reply.is_done()).unwrap_or_else(Reply::to_retry);
        let outcome = match status.code() {
            Some(TEMPORARY) => "defer",
            Some(UNDECODABLE) => "undecodable",
            Some(PERMANENT) => "permanent",
            _ => reply.outcome(),
        }
        .to_owned();
        let response = self.http_response(status, printed);
        let known = response.unwrap_or_default().or(known(status, printed));
        let ended = |reply: Reply, known| reply.with_outcome(&outcome).ended(self.defer, known);
        ended(reply, known.clone())
            .or_else(|fault| ended(Reply::to_retry(), ErrorInfo { message: Some(fault), ..known }))
            .expect("the default reply is valid")
    }

    /// Returns the response that made curl fail. Its body distinguishes errors that have the same status.
    fn http_response(&self, status: ExitStatus, printed: &Printed) -> Option<ErrorInfo> {
        let Printed { out, err, is_reply_on_stdout } = printed;
        if status.code() != Some(curl::HTTP_ERROR) || *is_reply_on_stdout {
            return None;
        }
        curl::Failed { command: self.program.line(), stdout: &out.text(), error: &err.error_info() }
            .response()
    }
}

/// Describes a failure from the command's exit status and standard error. Standard output is the fallback, because
/// PHP prints fatal errors there.
fn known(status: ExitStatus, printed: &Printed) -> ErrorInfo {
    let Printed { out, err, is_reply_on_stdout } = printed;
    let (name, code) = run_result::name(status);
    let text = format!("the command ended with {name} and wrote nothing to stderr");
    let mut error_info = err.error_info();
    if error_info.message.is_none() && !is_reply_on_stdout {
        error_info = without_data(out.error_info());
    }
    if !run_result::ended_by_itself(status) {
        // The command was killed, so an error that it printed earlier is not the cause.
        error_info.class = None;
    }
    error_info.or(ErrorInfo { class: Some(name), code: Some(code), message: Some(text), detail: None })
}

/// Writes the payload to a command. The command may exit or close its input without reading it.
async fn write(mut stdin: ChildStdin, body: Box<RawValue>) {
    if stdin.write_all(body.get().as_bytes()).await.is_ok() {
        // The shell's `read` fails without a trailing newline.
        let _ = stdin.write_all(b"\n").await;
    }
}
