//! The result of an attempt: its outcome for the database, and a label for the log.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tokio::time::timeout;
use vtq::worker::{Availability, CancelCause, Outcome};
use vtq::{Context, Failure};

/// The maximum length of an error message in a dead letter, in characters.
pub(super) const MAX_MESSAGE_CHARS: usize = 1000;
/// After a failed spawn, the message is deferred by the first duration, and its slot stays busy for the second.
const SPAWN_RETRY_DELAY: Duration = Duration::from_secs(10);
const SPAWN_PAUSE: Duration = Duration::from_secs(1);

/// A handler's outcome, with a label for the log.
#[derive(Debug)]
pub(super) struct RunResult {
    pub(super) outcome: Outcome,
    /// Names the kind of the failure. It never quotes an error's text, which may quote the message.
    pub(super) why: Option<String>,
    /// The event and the text of a warning to log, if no handler could be started.
    pub(super) warning: Option<(&'static vtq::events::Event, String)>,
}

impl RunResult {
    pub(super) fn done() -> Self {
        Self { outcome: Outcome::Done, why: None, warning: None }
    }

    pub(super) fn failed(why: impl Into<String>, failure: Failure) -> Self {
        Self::other(why, Outcome::Failed(failure))
    }

    pub(super) fn other(why: impl Into<String>, outcome: Outcome) -> Self {
        Self { outcome, why: Some(why.into()), warning: None }
    }

    /// Returns the result of a cancelled attempt.
    ///
    /// The exit status is ignored, because many programs exit with 0 on SIGTERM without finishing their work. The
    /// output may show where the command hung, so it is recorded on a timeout.
    pub(super) fn cancelled(cause: CancelCause, output: &str) -> Self {
        // The engine knows why it cancelled the attempt, and turns these failures into a release or a timeout.
        match cause {
            CancelCause::Shutdown => Self::failed("interrupted", Failure::new("interrupted by shutdown")),
            CancelCause::Interrupted => Self::other("interrupted", Outcome::Released { reason: None }),
            CancelCause::TimedOut => Self::failed("timed out", Failure::new(output)),
            // A failure would be recorded as late, although the command only exited because vtq stopped it.
            _ => Self::other("lease lost", Outcome::Released { reason: Some("lease lost".to_owned()) }),
        }
    }

    /// Defers the message without using an attempt, because a failure to start the command is not its fault.
    ///
    /// The slot stays busy briefly. Otherwise a machine that is out of processes would spin through the whole backlog.
    pub(super) async fn not_started(
        error: &std::io::Error,
        context: &Context,
        availability: &Availability,
    ) -> Self {
        let reason = format!("the command cannot be started: {error}");
        availability.set_error(&reason, Instant::now());
        let _ = timeout(SPAWN_PAUSE, context.until_cancelled()).await;
        let outcome = Outcome::Deferred { delay: SPAWN_RETRY_DELAY, reason: Some(reason.clone()) };
        Self { outcome, why: Some(reason.clone()), warning: Some((vtq::events::NOT_STARTED, reason)) }
    }
}

/// The details of a failure, gathered from the reply, standard error and the exit status.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct ErrorInfo {
    pub(super) class: Option<String>,
    pub(super) code: Option<String>,
    pub(super) message: Option<String>,
    pub(super) detail: Option<String>,
}

impl ErrorInfo {
    /// Fills missing fields from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            class: self.class.or(other.class),
            code: self.code.or(other.code),
            message: self.message.or(other.message),
            detail: self.detail.or(other.detail),
        }
    }

    /// Converts the error to a retryable failure.
    pub(super) fn into_failure(self) -> Failure {
        self.fill(Failure::new(self.text()))
    }

    /// Converts the error to a failure that marks the message as undecodable.
    pub(super) fn into_undecodable(self) -> Failure {
        self.fill(Failure::undecodable(self.text()))
    }

    /// Returns the error message, or a placeholder.
    pub(super) fn text(&self) -> &str {
        self.message.as_deref().unwrap_or("the command gave no reason")
    }

    fn fill(&self, mut failure: Failure) -> Failure {
        if let Some(class) = &self.class {
            failure = failure.class(class);
        }
        if let Some(code) = &self.code {
            failure = failure.code(code);
        }
        if let Some(detail) = &self.detail {
            failure = failure.detail(detail);
        }
        failure
    }

    /// Returns the label for the log. The class is arbitrary text, so it is used only if it looks like a type name.
    pub(super) fn word(&self, otherwise: &str) -> String {
        let is_plain = |class: &&str| {
            (1..=100).contains(&class.len())
                && class.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._:-()\\$ ".contains(&byte))
        };
        self.class.as_deref().filter(is_plain).unwrap_or(otherwise).to_owned()
    }
}

/// Returns the error class and the error code for an exit status.
pub(super) fn name(status: ExitStatus) -> (String, String) {
    if let Some(code) = status.code() {
        return (format!("exit {code}"), format!("exit-{code}"));
    }
    let number = status.signal().unwrap_or_default();
    match Signal::try_from(number) {
        Ok(signal) => (format!("signal {number} ({signal})"), signal.as_str().to_owned()),
        Err(_) => (format!("signal {number}"), format!("signal-{number}")),
    }
}

/// Returns whether a command exited or aborted, as after an uncaught error, rather than being killed.
pub(super) fn ended_by_itself(status: ExitStatus) -> bool {
    status.signal().is_none_or(|signal| signal == Signal::SIGABRT as i32 || signal == Signal::SIGTRAP as i32)
}

/// Returns the beginning of a text that is too long for a message.
pub(super) fn short(text: &str) -> String {
    match text.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some(_) => text.chars().take(MAX_MESSAGE_CHARS - 1).chain(['…']).collect(),
        None => text.to_owned(),
    }
}

/// Returns the end of a text that is too long for a message.
///
/// A traceback ends with its error, but the database keeps only the beginning of a long message.
pub(super) fn tail(text: &str) -> String {
    let length = text.chars().count();
    if length <= MAX_MESSAGE_CHARS {
        return text.to_owned();
    }
    let end: String = text.chars().skip(length - (MAX_MESSAGE_CHARS - 1)).collect();
    format!("…{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_is_described_by_its_code_or_its_signal() {
        let name = |raw| name(ExitStatus::from_raw(raw));

        assert_eq!(name(3 << 8), ("exit 3".into(), "exit-3".into()));
        assert_eq!(name(9), ("signal 9 (SIGKILL)".into(), "SIGKILL".into()));
        assert_eq!(name(34), ("signal 34".into(), "signal-34".into()));
    }

    #[test]
    fn a_long_text_keeps_its_end_in_the_message() {
        let text = format!("{}last words", "ä".repeat(2000));

        let message = tail(&text);

        assert_eq!(message.chars().count(), MAX_MESSAGE_CHARS);
        assert!(message.starts_with("…ä") && message.ends_with("last words"), "{message}");
        assert_eq!(tail("short"), "short");
    }
}
