//! What went wrong with a run, in the shape that is stored with the attempt and the dead letter.

mod convert;
mod reason;

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

pub use self::reason::Reason;
use crate::error::without_value;

/// The longest message or detail that is kept, in bytes; what is longer is cut with a marker.
const LONGEST: usize = 16 * 1024;

/// Why a run failed, and what that means for the message.
///
/// Made from any error by `?` or `into`: from types of errors, `anyhow::Error`, `Box<dyn Error + Send + Sync>` and plain
/// text. The error's type becomes the class, its text with all its causes the message, its backtrace the detail. By itself
/// it asks for a retry after the policy's backoff.
///
/// It is an error as well, and keeps its meaning on the way through others: what [`permanent`](Self::permanent),
/// [`retry_after`](Self::retry_after), [`class`](Self::class) and [`code`](Self::code) say still holds when it comes back
/// inside an `anyhow::Error`, with context or without, or as the source of an error of yours. Such an error of yours, if it
/// holds the `Failure` itself and not a box, needs a line to become one again: `impl Unpin for MyError {}`.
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

/// All that is known of a failure.
///
/// The report is also its failure's `source()`, so it appears in the chain of any error that wraps the failure.
/// [`convert`] looks for it there, because a boxed `anyhow::Error` or a transparent error hides the failure itself but
/// forwards its source.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) error: Record,
    pub(crate) wish: Wish,
    /// Whether the message is only deferred, for the delay in `wish`.
    is_deferral: bool,
    /// Replaces the message in logs, if the message quotes sensitive data.
    discreet: Option<String>,
}

/// What should happen to the message after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    Retry(Option<Duration>),
    /// Move the message to the dead letters.
    Die(Reason),
}

/// The stored shape of an error. See `sql/settle/history.sql`.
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
    /// A failure with a text, to be retried.
    pub fn new(message: impl AsRef<str>) -> Self {
        let error = Record { message: Some(clean(message.as_ref())), ..Record::default() };
        Self(Box::new(Report { error, wish: Wish::Retry(None), is_deferral: false, discreet: None }))
    }

    /// A failure that no retry can mend: the message goes to the dead letters.
    pub fn permanent(message: impl AsRef<str>) -> Self {
        Self::new(message).into_permanent()
    }

    /// A message that cannot be read: it goes to the dead letters, with that reason.
    pub fn undecodable(message: impl AsRef<str>) -> Self {
        let mut failure = Self::new(message);
        failure.0.wish = Wish::Die(Reason::Undecodable);
        failure
    }

    /// No failure at all, but a message that is put off: due again after this long, and the run does not count as an attempt.
    ///
    /// For handlers that can say so by an error alone, as a [`Job`](crate::Job) does; others have
    /// [`Outcome::defer`](crate::Outcome::defer), and [`Queue::defer`](crate::Queue::defer) without a worker.
    pub fn defer(delay: Duration) -> Self {
        let mut failure = Self::new("not now").retry_after(delay);
        failure.0.is_deferral = true;
        failure
    }

    /// Makes this failure one that no retry can mend.
    pub fn into_permanent(mut self) -> Self {
        (self.0.wish, self.0.is_deferral) = (Wish::Die(Reason::PermanentFailure), false);
        self
    }

    /// Asks for the next run after this long, instead of the policy's backoff. Never shortened by jitter.
    ///
    /// The longest wait is 36500 days: a worker cuts a longer one to that, and [`Queue::fail`](crate::Queue::fail) refuses it.
    pub fn retry_after(mut self, wait: Duration) -> Self {
        (self.0.wish, self.0.is_deferral) = (Wish::Retry(Some(wait)), false);
        self
    }

    /// Sets the class, such as a type's name; cut at 200 characters.
    pub fn class(mut self, class: impl AsRef<str>) -> Self {
        self.0.error.class = Some(clean(class.as_ref()));
        self
    }

    /// Sets the code: letters, digits, `.`, `_` and `-`, at most 128; others are left out.
    pub fn code(mut self, code: impl AsRef<str>) -> Self {
        self.0.error.code = Some(clean(code.as_ref()));
        self
    }

    /// Sets the detail, such as a backtrace.
    pub fn detail(mut self, detail: impl AsRef<str>) -> Self {
        self.0.error.detail = Some(clean(detail.as_ref()));
        self
    }

    /// Tells whether no retry can mend it, so that the message goes to the dead letters.
    pub fn is_permanent(&self) -> bool {
        !matches!(self.0.wish, Wish::Retry(_))
    }

    /// Returns the wait that was asked for.
    pub fn wait(&self) -> Option<Duration> {
        match self.0.wish {
            Wish::Retry(wait) => wait,
            Wish::Die(_) => None,
        }
    }

    /// Returns how long the message is put off, if this is no failure.
    pub(crate) fn deferral(&self) -> Option<Duration> {
        self.wait().filter(|_| self.0.is_deferral)
    }

    /// Returns the text.
    pub fn message(&self) -> &str {
        self.0.error.message.as_deref().unwrap_or_default()
    }

    /// Sets the text to log in place of a message that quotes sensitive data.
    pub(crate) fn discreetly(mut self, text: impl Into<String>) -> Self {
        self.0.discreet = Some(text.into());
        self
    }

    /// Returns the text for logs. A database error loses its DETAIL and any quoted value, since they contain row data.
    pub(crate) fn told(&self) -> String {
        let text = self.0.discreet.as_deref().unwrap_or(self.message());
        let text = text.split("\nDETAIL: ").next().unwrap_or_default();
        without_value(self.0.error.code.as_deref().unwrap_or_default(), text)
    }

    /// Returns the outcome as the attempts table records it.
    pub(crate) fn ending(&self) -> &'static str {
        match self.0.wish {
            Wish::Die(reason) => reason.outcome(),
            Wish::Retry(_) => self.0.error.outcome.unwrap_or("failed"),
        }
    }

    /// Sets the outcome of a run that did not end by the handler's returning.
    pub(crate) fn outcome(mut self, outcome: &'static str) -> Self {
        self.0.error.outcome = Some(outcome);
        self
    }

    /// Adds what the worker knows, and not the handler: which worker it is.
    pub(crate) fn signed(mut self, worker_id: &str) -> Self {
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
        self.0.fmt_as("Failure", f)
    }
}

impl StdError for Failure {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.says_more_than_its_text().then_some(&*self.0 as _)
    }
}

impl Report {
    fn says_more_than_its_text(&self) -> bool {
        let Record { outcome, class, code, message: _, detail, worker: _ } = &self.error;
        let is_told = class.is_some() || code.is_some() || detail.is_some() || outcome.is_some();
        is_told || self.discreet.is_some() || self.wish != Wish::Retry(None)
    }

    fn fmt_as(&self, name: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The texts are omitted because they may quote the payload, and `Debug` output ends up in logs.
        f.debug_struct(name)
            .field("class", &self.error.class)
            .field("wish", &self.wish)
            .finish_non_exhaustive()
    }
}

/// Users see this where they print an error with its causes: it says what the failure asks for, or else what it is.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.wish, &self.error.class, &self.error.code) {
            (Wish::Die(reason), ..) => f.write_str(reason.as_cause()),
            (Wish::Retry(Some(wait)), ..) if self.is_deferral => write!(f, "put off for {wait:?}"),
            (Wish::Retry(Some(wait)), ..) => write!(f, "to be retried after {wait:?}"),
            (Wish::Retry(None), Some(class), _) => write!(f, "class {class}"),
            (Wish::Retry(None), None, Some(code)) => write!(f, "code {code}"),
            (Wish::Retry(None), None, None) => f.write_str("to be retried"),
        }
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_as("Report", f)
    }
}

impl StdError for Report {}

/// Cuts a text on a character boundary and takes out what `jsonb` cannot store, so that recording never fails.
pub(crate) fn clean(text: &str) -> String {
    let end = (0..=text.len().min(LONGEST)).rev().find(|&at| text.is_char_boundary(at)).unwrap_or(0);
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
    fn long_texts_are_cut_on_a_character() {
        let failure = Failure::new("ä".repeat(LONGEST));

        assert!(failure.message().ends_with('…'));
        assert!(failure.message().len() <= LONGEST + '…'.len_utf8());
    }

    #[test]
    fn nul_is_replaced() {
        assert_eq!(Failure::new("a\0b").message(), "a\u{FFFD}b");
    }

    #[test]
    fn debug_shows_no_text() {
        assert!(!format!("{:?}", Failure::new("S3CRET").detail("S3CRET")).contains("S3CRET"));
    }
}
