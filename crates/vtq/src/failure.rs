//! A handler's error, in the form that is stored with the attempt and the dead letter.

mod convert;
mod reason;
mod search;
mod summary;
pub(crate) mod type_name;

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

pub use self::reason::Reason;
pub use self::summary::{error_summary, shorten_errors};
use crate::error::without_value;

/// The maximum length of a stored message or detail, in bytes. Longer text is truncated with a marker.
const LONGEST: usize = 16 * 1024;

/// A handler's error, which also specifies whether and when the message is retried.
///
/// `?` and `into` convert any error type, `anyhow::Error`, `Box<dyn Error + Send + Sync>` or string into a `Failure`. The
/// error's type becomes the class, its text and causes become the message, and its backtrace becomes the detail. By
/// default, the message is retried after its backoff.
///
/// `Failure` is itself an error. It keeps its whole meaning, such as its delay, its code and the step that has returned it,
/// inside a box, an error of `anyhow` or `eyre`, or your own error type that has it as its `source`. If your error type
/// contains an unboxed `Failure`, add `impl Unpin for MyError {}` so that it converts back.
///
/// # Examples
/// ```
/// use vtq::Failure;
///
/// fn charge(card: &str) -> Result<u32, Box<dyn std::error::Error + Send + Sync>> {
///     if card.is_empty() { return Err(Failure::permanent("no card").into()) }
///     Ok(card.parse()?)
/// }
///
/// fn run(card: &str) -> Result<(), Failure> {
///     let cents = charge(card)?;                      // still permanent
///     if cents == 0 { return Err("nothing to pay")? }
///     Ok(())
/// }
/// # assert_eq!(run("x").unwrap_err().to_string(), "invalid digit found in string");
/// # assert!(run("0").is_err() && run("7").is_ok());
/// ```
#[derive(Clone)]
pub struct Failure(pub(crate) Box<Report>);

/// The contents of a [`Failure`].
///
/// The report is also its failure's `source()`, so it appears in the chain of any error that wraps the failure.
/// [`convert`] looks for it there, because a boxed `anyhow::Error` or a transparent error hides the failure itself but
/// forwards its source. Other callers find it only if it has something to add to the message.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) error: Record,
    pub(crate) disposition: Disposition,
    /// Whether the message is only deferred, for the delay in `disposition`.
    pub(crate) is_deferral: bool,
    /// Replaces the message in logs, if the message quotes sensitive data.
    redacted: Option<String>,
    /// The step that is reopened if this failure dead-letters the message.
    pub(crate) step: Option<String>,
    /// The steps that have raised this error; see `vtq._reopen_steps`.
    pub(crate) reopen: Vec<String>,
    /// Whether a step has returned this failure. It then takes precedence over the suspension of a concurrent wait.
    pub(crate) is_from_step: bool,
    pub(crate) failed_step: Option<FailedStep>,
}

/// The last error of a step with [attempts](crate::steps::StepOptions::attempts). It is the same in every delivery.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[non_exhaustive]
pub struct FailedStep {
    /// The name of the step.
    pub step: String,
    /// The [class](Failure::class) of its function's error.
    pub error_class: Option<String>,
    /// The message of that error, up to 4000 characters.
    #[debug(skip)]
    pub message: String,
    /// The [code](Failure::code) of that error.
    pub code: Option<String>,
}

/// What should happen to the message after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposition {
    Retry(Option<Duration>),
    /// Retry after the backoff, but no sooner than after this delay.
    BackOff(Duration),
    /// Retry without using an attempt, after the default backoff, but no sooner than after this delay.
    Throttle(Option<Duration>),
    /// Move the message to the dead letters.
    DeadLetter(Reason),
}

/// The stored shape of an error. See `vtq._clean_error`.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Record {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) class: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) worker: Option<String>,
}

impl Failure {
    /// Creates a retryable failure.
    pub fn new(message: impl AsRef<str>) -> Self {
        let error = Record { message: Some(clean(message.as_ref())), ..Record::default() };
        Self(Box::new(Report {
            error,
            disposition: Disposition::Retry(None),
            is_deferral: false,
            redacted: None,
            step: None,
            reopen: Vec::new(),
            is_from_step: false,
            failed_step: None,
        }))
    }

    /// Creates a permanent failure. The message is dead-lettered without a retry.
    pub fn permanent(message: impl AsRef<str>) -> Self {
        Self::new(message).into_permanent()
    }

    /// Creates a failure for a payload that cannot be decoded. The message is dead-lettered with the reason
    /// `undecodable`.
    pub fn undecodable(message: impl AsRef<str>) -> Self {
        let mut failure = Self::new(message);
        failure.0.disposition = Disposition::DeadLetter(Reason::Undecodable);
        failure
    }

    /// Postpones the message by `delay` without using an attempt.
    ///
    /// Use it in handlers that can only return an error, such as a [`Job`](crate::Job). Other handlers can return
    /// [`Outcome::defer`](crate::worker::Outcome::defer). Outside a worker, call [`Queue::defer`](crate::Queue::defer).
    pub fn defer(delay: Duration) -> Self {
        let mut failure = Self::new("not now").retry_after(delay);
        failure.0.is_deferral = true;
        failure
    }

    /// Makes this failure permanent.
    pub fn into_permanent(mut self) -> Self {
        (self.0.disposition, self.0.is_deferral) = (Disposition::DeadLetter(Reason::PermanentFailure), false);
        self
    }

    /// Retries the message after this delay instead of its backoff. Jitter never shortens the delay.
    ///
    /// The maximum is 36500 days. A worker caps a longer delay, and [`Queue::fail`](crate::Queue::fail) rejects it.
    pub fn retry_after(mut self, wait: Duration) -> Self {
        (self.0.disposition, self.0.is_deferral) = (Disposition::Retry(Some(wait)), false);
        self
    }

    /// Retries the message after the longer of this delay and its backoff. Only a worker applies the backoff.
    #[doc(hidden)]
    pub fn retry_after_at_least(mut self, wait: Duration) -> Self {
        (self.0.disposition, self.0.is_deferral) = (Disposition::BackOff(wait), false);
        self
    }

    /// Retries the message without using an attempt, after the longer of `wait` and the default backoff for its number of
    /// deliveries. Unlike a deferral, it is a failure for the circuit breaker. Only a worker applies this.
    #[doc(hidden)]
    pub fn into_throttled(mut self, wait: Option<Duration>) -> Self {
        (self.0.disposition, self.0.is_deferral) = (Disposition::Throttle(wait), false);
        self
    }

    /// Sets the error class, such as a type name. It is truncated to 200 characters.
    pub fn class(mut self, class: impl AsRef<str>) -> Self {
        self.0.error.class = Some(clean(class.as_ref()));
        self
    }

    /// Sets the error code: up to 128 letters, digits, `.`, `_` and `-`. Other characters are removed.
    pub fn code(mut self, code: impl AsRef<str>) -> Self {
        self.0.error.code = Some(clean(code.as_ref()));
        self
    }

    /// Sets the detail, such as a backtrace.
    pub fn detail(mut self, detail: impl AsRef<str>) -> Self {
        self.0.error.detail = Some(clean(detail.as_ref()));
        self
    }

    /// Returns whether the message is dead-lettered without a retry.
    pub fn is_permanent(&self) -> bool {
        matches!(self.0.disposition, Disposition::DeadLetter(_))
    }

    /// Returns the requested delay, if any.
    pub fn wait(&self) -> Option<Duration> {
        match self.0.disposition {
            Disposition::Retry(wait) | Disposition::Throttle(wait) => wait,
            Disposition::BackOff(wait) => Some(wait),
            Disposition::DeadLetter(_) => None,
        }
    }

    /// Returns the delay if this is a deferral.
    pub(crate) fn deferral(&self) -> Option<Duration> {
        self.wait().filter(|_| self.0.is_deferral)
    }

    /// Returns the error message.
    pub fn message(&self) -> &str {
        self.0.error.message.as_deref().unwrap_or_default()
    }

    /// Returns the error class. For a converted error, it is the name of the error's type.
    pub fn error_class(&self) -> Option<&str> {
        self.0.error.class.as_deref()
    }

    /// Returns the error code. For a converted error of vtq or tokio-postgres, it is the SQLSTATE. The same applies to sqlx
    /// if its feature is enabled.
    pub fn error_code(&self) -> Option<&str> {
        self.0.error.code.as_deref()
    }

    /// Returns the step and its last error, if this is the final failure of a step with attempts.
    pub fn failed_step(&self) -> Option<&FailedStep> {
        self.0.failed_step.as_ref()
    }

    /// Names the step that has timed out or failed, so that a retry of the dead letter waits for it again.
    #[doc(hidden)]
    pub fn reopening(mut self, step: &str) -> Self {
        (self.0.step, self.0.is_from_step) = (Some(clean(step)), true);
        self
    }

    /// Names a step that has raised this error, so that a retry can reopen it.
    #[doc(hidden)]
    pub fn raised_by(mut self, step: &str) -> Self {
        self.0.reopen.push(clean(step));
        self
    }

    /// Sets the text to log in place of a message that quotes sensitive data.
    pub(crate) fn with_redacted(mut self, text: impl Into<String>) -> Self {
        self.0.redacted = Some(text.into());
        self
    }

    /// Returns the text for logs. A database error loses its DETAIL and any quoted value, since they contain row data.
    pub(crate) fn log_text(&self) -> String {
        let text = self.0.redacted.as_deref().unwrap_or(self.message());
        let text = text.split("\nDETAIL: ").next().unwrap_or_default();
        without_value(self.0.error.code.as_deref().unwrap_or_default(), text)
    }

    /// Returns the outcome as the attempts table records it.
    pub(crate) fn ending(&self) -> &'static str {
        match self.0.disposition {
            Disposition::DeadLetter(reason) => reason.outcome(),
            Disposition::Retry(_) | Disposition::BackOff(_) => self.0.error.outcome.unwrap_or("failed"),
            Disposition::Throttle(_) => "deferred",
        }
    }

    /// Sets the outcome of an attempt whose handler did not return.
    pub(crate) fn outcome(mut self, outcome: &'static str) -> Self {
        self.0.error.outcome = Some(outcome);
        self
    }

    /// Adds the worker's id, which the handler does not know.
    pub(crate) fn with_worker(mut self, worker_id: &str) -> Self {
        self.0.error.worker.get_or_insert_with(|| clean(worker_id));
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `Debug` output ends up in logs, so it has the message as the worker logs it, and no detail.
        f.debug_struct("Failure")
            .field("message", &self.log_text())
            .field("class", &self.0.error.class)
            .field("code", &self.0.error.code)
            .field("disposition", &self.0.disposition)
            .finish_non_exhaustive()
    }
}

impl StdError for Failure {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        (self.0.has_details() || search::is_running()).then_some(&*self.0 as _)
    }
}

impl Report {
    fn has_details(&self) -> bool {
        let Record { outcome, class, code, message: _, detail, worker: _ } = &self.error;
        let has_fields = class.is_some() || code.is_some() || detail.is_some() || outcome.is_some();
        has_fields || self.redacted.is_some() || self.disposition != Disposition::Retry(None)
    }
}

/// Shown when an error is printed with its causes. It describes the requested outcome, or else the class or code.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.disposition, &self.error.class, &self.error.code) {
            (Disposition::DeadLetter(reason), ..) => f.write_str(reason.as_cause()),
            (Disposition::Retry(Some(wait)), ..) if self.is_deferral => {
                write!(f, "deferred for {}", crate::duration::brief(wait))
            }
            (Disposition::Retry(Some(wait)) | Disposition::BackOff(wait), ..) => {
                write!(f, "to be retried after {}", crate::duration::brief(wait))
            }
            (Disposition::Throttle(_), ..) => f.write_str("throttled"),
            (Disposition::Retry(None), Some(class), _) => write!(f, "class {class}"),
            (Disposition::Retry(None), None, Some(code)) => write!(f, "code {code}"),
            (Disposition::Retry(None), None, None) => f.write_str("to be retried"),
        }
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The texts are omitted because they may quote the payload.
        f.debug_struct("Report")
            .field("class", &self.error.class)
            .field("disposition", &self.disposition)
            .finish_non_exhaustive()
    }
}

impl StdError for Report {}

/// Truncates text on a character boundary and replaces NUL, which `jsonb` cannot store, so that recording never fails.
pub(crate) fn clean(text: &str) -> String {
    let end = text.floor_char_boundary(LONGEST);
    let marker = if end < text.len() { "…" } else { "" };
    text[..end].replace('\0', "\u{FFFD}") + marker
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_type_text_and_causes() {
        let error = "x".parse::<u8>().expect_err("x is no number");

        let failure = Failure::from(error);

        assert_eq!(failure.0.error.class.as_deref(), Some("core::num::error::ParseIntError"));
        assert_eq!(failure.message(), "invalid digit found in string");
    }

    #[test]
    fn long_texts_are_truncated_at_a_character_boundary() {
        let failure = Failure::new("ä".repeat(LONGEST));

        assert!(failure.message().ends_with('…'));
        assert!(failure.message().len() <= LONGEST + '…'.len_utf8());
    }

    #[test]
    fn nul_is_replaced() {
        assert_eq!(Failure::new("a\0b").message(), "a\u{FFFD}b");
    }

    #[test]
    fn debug_shows_the_message_as_it_is_logged() {
        let shown = format!("{:?}", Failure::new("declined\nDETAIL: S3CRET").detail("S3CRET"));

        assert!(shown.contains("message: \"declined\"") && !shown.contains("S3CRET"), "{shown}");
        assert!(!format!("{:?}", Failure::new("S3CRET").with_redacted("hidden")).contains("S3CRET"));
    }
}
