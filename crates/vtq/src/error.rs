//! The library's error type, and the mapping from SQLSTATE codes to its kinds.
//!
//! Errors of PostgreSQL and the driver may quote a payload, so they are stored only as a [`DriverError`], which omits row
//! data.

mod cause;

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use vtq_connect::DriverError;
pub(crate) use vtq_connect::without_value;

pub use self::cause::join_causes;
pub(crate) use self::cause::{causes, chain};

/// The result type of this library.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Describes why a call failed.
///
/// `Display` states what failed, and [`source`](StdError::source) returns the cause. Neither contains a password or a
/// payload.
pub struct Error(Box<Inner>);

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is invalid. The error message names the argument, the value and the rule.
    InvalidArgument,
    /// The payload cannot be stored: it is not JSON, is too large, or contains NUL, NaN or an out-of-range number.
    InvalidPayload,
    /// The connection options are invalid. A retry cannot succeed.
    InvalidConfig,
    /// No queue has this name.
    QueueNotFound,
    /// A queue with this name exists with different options.
    QueueExists,
    /// No message has this id.
    MessageNotFound,
    /// No schedule has this name.
    ScheduleNotFound,
    /// The vtq schema is missing or outdated. Run `vtq migrate`.
    NotMigrated,
    /// The schema was installed by a newer vtq than this one.
    NewerSchema,
    /// One of the queue's tables is missing. Create the queue again to repair it.
    TableMissing,
    /// The state of the queue or the message does not allow this.
    Refused,
    /// Another message has the unique key. The error message includes its id.
    KeyTaken,
    /// The role lacks a privilege, or the server rejected the login.
    PermissionDenied,
    /// A step timed out. The error message names the step and the limit. The statement may still have run.
    Timeout,
    /// The database is unreachable, restarting or read-only after a failover, or the connection was lost.
    Unavailable,
    /// TLS could not be set up as configured.
    Tls,
    /// Any other database error.
    Database,
    /// No batch has this ID.
    BatchNotFound,
    /// A worker has stopped, because stuck handlers keep it from processing messages. Exit the process.
    Stuck,
}

/// The fields of a server's error. The section "Errors" of sql/README.md defines how vtq uses them.
pub(crate) struct Fields<'a> {
    pub(crate) schema: Option<&'a str>,
    pub(crate) table: Option<&'a str>,
    pub(crate) column: Option<&'a str>,
    pub(crate) constraint: Option<&'a str>,
}

struct Inner {
    kind: ErrorKind,
    message: String,
    code: Option<String>,
    index: Option<usize>,
    /// The batch element that the database reported. Only a call that takes a batch copies it to `index`.
    reported_index: Option<usize>,
    queues: Vec<String>,
    condition: Option<String>,
    /// It may quote a payload.
    job_message: Option<String>,
    shard: Option<usize>,
    retryable: bool,
    closed: bool,
    /// Whether the statement is known to have changed nothing, although the error is a timeout or an outage.
    had_no_effect: bool,
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl Error {
    /// Returns the category of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns whether the same call may succeed later.
    ///
    /// After a lost connection or a timeout, the statement may have run. Retry only operations that are safe to repeat.
    pub fn is_retryable(&self) -> bool {
        self.0.retryable
    }

    /// Returns whether the failed statement may have been committed, because its response was lost or timed out.
    ///
    /// If this is false for a send, no message was stored, and a retry cannot create a duplicate. Examples are a refused
    /// connection and a read-only standby.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self.kind(), ErrorKind::Timeout | ErrorKind::Unavailable) && !self.0.had_no_effect
    }

    /// Records that the statement was never sent, or was never committed.
    pub(crate) fn without_effect(mut self) -> Self {
        self.0.had_no_effect = true;
        self
    }

    /// Returns whether the connection used for the call is closed.
    pub fn is_closed(&self) -> bool {
        self.0.closed
    }

    /// Returns the SQLSTATE, if the database returned one.
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }

    /// Returns the zero-based index of the batch element that caused the error.
    pub fn index(&self) -> Option<usize> {
        self.0.index
    }

    /// Returns the names of the queues that are missing, already exist or lack a table.
    ///
    /// The list is empty for other errors.
    pub fn queues(&self) -> &[String] {
        &self.0.queues
    }

    /// Returns a code that distinguishes this error from others of its [kind](Self::kind).
    ///
    /// | Code | Kind | Meaning |
    /// |---|---|---|
    /// | `queue_renamed` | `QueueNotFound` | The queue has a new name. |
    /// | `table_moved` | `TableMissing` | One of the queue's tables is in another schema. |
    /// | `one_shard_required` | `Refused` | The call needs a handle to a single shard. |
    pub fn condition(&self) -> Option<&str> {
        self.0.condition.as_deref()
    }

    /// Returns the message of a dead job's last error, if the call has asked for that job's result.
    ///
    /// It may quote the payload, so `Display` and `Debug` show only the error's class and code.
    pub fn job_message(&self) -> Option<&str> {
        self.0.job_message.as_deref()
    }

    /// Returns the number of the shard that the error message names as the failed one.
    pub fn shard(&self) -> Option<usize> {
        self.0.shard
    }

    /// Returns whether the statement called a function that does not exist.
    pub(crate) fn is_missing_function(&self) -> bool {
        self.code() == Some("42883")
    }

    /// Returns whether the statement named a table or a sequence that does not exist.
    pub(crate) fn is_missing_relation(&self) -> bool {
        self.code() == Some("42P01")
    }

    /// Returns whether the statement timed out waiting for a lock.
    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.code() == Some("55P03")
    }

    /// Returns whether an earlier error aborted the transaction.
    pub(crate) fn is_in_failed_transaction(&self) -> bool {
        self.code() == Some("25P02")
    }

    /// Reports a missing per-queue function as `QueueNotFound`, for when the transaction is aborted and cannot be
    /// queried for the real cause. The server's error is dropped, because it only names a private function.
    pub(crate) fn without_queue(self, what: &str) -> Self {
        let sentence = format!(
            "cannot {what}: the queue does not exist or is incomplete. Run `vtq queue create` to create or repair it"
        );
        Self(Box::new(Inner { kind: ErrorKind::QueueNotFound, message: sentence, source: None, ..*self.0 }))
    }

    /// Returns whether a shard rejected a key that belongs to another shard.
    pub(crate) fn is_wrong_shard(&self) -> bool {
        self.code() == Some("VT008")
    }

    /// Prefixes the message with the shard, unless the error is about the request and so is the same on every shard.
    pub(crate) fn on_shard(mut self, position: usize) -> Self {
        if !self.is_about_request() {
            self.0.message = format!("shard {position}: {}", self.0.message);
            self.0.shard = Some(position);
        }
        self
    }

    /// Names the shard in an error of any kind, for a request that other shards may accept.
    pub(crate) fn only_on_shard(mut self, position: usize) -> Self {
        if !self.is_about_request() {
            return self.on_shard(position);
        }
        self.0.message = format!("{} (on shard {position})", self.0.message);
        self.0.shard = Some(position);
        self
    }

    fn is_about_request(&self) -> bool {
        matches!(self.kind(), ErrorKind::InvalidArgument | ErrorKind::QueueNotFound | ErrorKind::QueueExists)
    }

    /// Copies the error. Sources cannot be cloned, so they are appended to the message.
    pub(crate) fn copy(&self) -> Self {
        Self(Box::new(Inner {
            message: chain(self),
            code: self.0.code.clone(),
            queues: self.0.queues.clone(),
            condition: self.0.condition.clone(),
            job_message: self.0.job_message.clone(),
            source: None,
            ..*self.0
        }))
    }

    /// Replaces the message, and drops the source.
    pub(crate) fn with_message(self, message: String) -> Self {
        Self(Box::new(Inner { message, source: None, ..*self.0 }))
    }

    /// Creates an error. `message` starts in lower case and has no final period.
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            message: message.into(),
            code: None,
            index: None,
            reported_index: None,
            queues: Vec::new(),
            condition: None,
            job_message: None,
            shard: None,
            retryable: matches!(kind, ErrorKind::Unavailable | ErrorKind::Timeout),
            closed: false,
            had_no_effect: false,
            source: None,
        }))
    }

    /// An argument that breaks a rule; the sentence names the argument, the value and the rule.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }

    /// A payload that cannot be sent or read.
    pub(crate) fn payload(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidPayload, message)
    }

    /// Connection options that cannot work.
    pub(crate) fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidConfig, message)
    }

    /// A database that cannot be reached at the moment.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        let mut error = Self::new(ErrorKind::Unavailable, message);
        error.0.closed = true;
        error
    }

    /// A step that took longer than its limit; `step` as in `` send to `orders` ``.
    pub(crate) fn timeout(step: &str, limit: Duration) -> Self {
        Self::new(ErrorKind::Timeout, format!("{step}: timed out after {}", crate::duration::brief(limit)))
    }

    /// A failure reported by the driver; `what` completes the sentence "cannot ...".
    ///
    /// A message raised by vtq's own SQL becomes the error's message. Any other becomes its source.
    pub(crate) fn db(what: impl AsRef<str>, error: &tokio_postgres::Error) -> Self {
        let made = Self::from_driver(what.as_ref(), DriverError::new(error));
        let Some(answer) = error.as_db_error() else { return made };
        made.with_fields(Fields {
            schema: answer.schema(),
            table: answer.table(),
            column: answer.column(),
            constraint: answer.constraint(),
        })
    }

    /// Adds the details of an error that vtq's own SQL has raised.
    pub(crate) fn with_fields(mut self, fields: Fields<'_>) -> Self {
        if self.code().is_some_and(has_own_message) {
            self.0.queues.extend(fields.table.filter(|_| fields.schema == Some("vtq")).map(str::to_owned));
            self.0.condition = fields.constraint.map(str::to_owned);
            self.0.reported_index = fields.column.and_then(element_index);
        }
        self
    }

    /// A database error for which only the SQLSTATE and the primary message are known.
    pub(crate) fn from_sqlstate(what: &str, code: &str, message: &str) -> Self {
        Self::from_driver(what, DriverError::from_sqlstate(code, message))
    }

    /// Refines the classification of a server's or driver's error with the codes that concern vtq.
    fn from_driver(what: &str, cause: DriverError) -> Self {
        let own_kind = cause.code().and_then(|code| kind_of(code, cause.message()));
        let kind = own_kind.unwrap_or_else(|| convert_kind(cause.kind()));
        let has_own_message = cause.code().is_some_and(has_own_message);
        let message = match kind {
            _ if has_own_message => cause.message().to_owned(),
            ErrorKind::NotMigrated => {
                "the database has no vtq schema, or an older one: run `vtq migrate`".into()
            }
            _ => format!("cannot {what}"),
        };
        let mut made = Self::new(kind, message);
        made.0.code = cause.code().map(str::to_owned);
        made.0.retryable = own_kind.is_none() && cause.is_retryable();
        made.0.closed = cause.is_closed();
        // A read-only server rejects the statement and keeps the session. A FATAL error can arrive after the commit.
        made.0.had_no_effect = kind == ErrorKind::Unavailable && !made.0.closed;
        if has_own_message { made } else { made.with_source(cause) }
    }

    /// Converts the error of invalid options or a failed connection attempt.
    ///
    /// This is not a `From` implementation, which would make `vtq-connect` part of the public API.
    pub(crate) fn from_connect(error: vtq_connect::Error) -> Self {
        use vtq_connect::Error::{AllFailed, Driver, Rejected, Timeout};
        let (kind, is_retryable) = (convert_kind(error.kind()), error.is_retryable());
        let mut made = match error {
            Rejected { message, source, .. } => {
                let mut made = Self::new(kind, message);
                (made.0.source, made.0.closed) = (source, kind == ErrorKind::Unavailable);
                made
            }
            Timeout { step, limit } => Self::timeout(&step, limit),
            Driver { step, cause } => Self::from_driver(&step, *cause),
            AllFailed { message, errors } => {
                let errors: Vec<_> = errors.into_iter().map(Self::from_connect).collect();
                let kind = errors.last().filter(|_| !is_retryable).map_or(kind, Self::kind);
                let causes: Vec<_> = errors.iter().map(|error| chain(error)).collect();
                Self::new(kind, message).with_source(causes.join("; "))
            }
        };
        made.0.retryable = is_retryable;
        made
    }

    /// Adds a cause. It must not quote a payload or a password.
    pub(crate) fn with_source(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.0.source = Some(source.into());
        self
    }

    /// Sets the zero-based index of the batch element that caused the error.
    pub(crate) fn at(mut self, index: usize) -> Self {
        self.0.index = Some(index);
        self
    }

    /// Sets the index to the batch element that the database reported, if it reported one.
    pub(crate) fn at_reported_index(mut self) -> Self {
        self.0.index = self.0.reported_index.or(self.0.index);
        self
    }

    /// Sets the queues that the error concerns.
    pub(crate) fn with_queues(mut self, queues: Vec<String>) -> Self {
        self.0.queues = queues;
        self
    }

    /// Sets what [`job_message`](Self::job_message) returns.
    pub(crate) fn with_job_message(mut self, message: Option<String>) -> Self {
        self.0.job_message = message;
        self
    }

    /// Sets one of the codes that [`condition`](Self::condition) lists.
    pub(crate) fn with_condition(mut self, condition: &str) -> Self {
        self.0.condition = Some(condition.to_owned());
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("vtq::Error");
        debug.field("kind", &self.0.kind).field("message", &self.0.message);
        if let Some(code) = &self.0.code {
            debug.field("code", code);
        }
        if let Some(index) = self.0.index {
            debug.field("index", &index);
        }
        if let Some(source) = &self.0.source {
            debug.field("source", source);
        }
        debug.finish()
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

/// Quotes rejected input for an error message, and truncates it if it is long.
pub(crate) fn quoted(input: &str) -> String {
    const MAX_CHARS: usize = 80;
    let text = format!("{input:?}");
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// Returns whether messages with this code can be shown unchanged. `sql/` raises these codes. PostgreSQL raises 22023
/// too, but also only about an argument.
fn has_own_message(code: &str) -> bool {
    code == "22023" || code.starts_with("VT")
}

/// Converts an error's COLUMN field, such as `messages[3]`, to a zero-based index.
fn element_index(column: &str) -> Option<usize> {
    let (_, subscript) = column.strip_suffix(']')?.split_once('[')?;
    subscript.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the kind of an error that concerns vtq's schema, arguments or payloads.
fn kind_of(code: &str, message: &str) -> Option<ErrorKind> {
    Some(match code {
        "VT001" => ErrorKind::QueueNotFound,
        "VT002" => ErrorKind::QueueExists,
        "VT003" => ErrorKind::MessageNotFound,
        "VT004" => ErrorKind::TableMissing,
        "VT005" | "VT008" => ErrorKind::Refused,
        "VT009" => ErrorKind::BatchNotFound,
        "VT006" => ErrorKind::ScheduleNotFound,
        "VT007" => ErrorKind::KeyTaken,
        "22023" => ErrorKind::InvalidArgument,
        // Not JSON · U+0000 · number out of range · NUL byte or not UTF-8 · jsonb's own limits · nested too deep.
        "22P02" | "22P05" | "22003" | "22021" | "54000" | "54001" => ErrorKind::InvalidPayload,
        // The schema, its functions or its catalogue are missing. A queue's missing table is `TableMissing`, as with
        // VT004.
        "3F000" if message.contains("vtq") => ErrorKind::NotMigrated,
        "42883" if message.contains("vtq.") => ErrorKind::NotMigrated,
        "42P01" if message.contains("vtq._") => ErrorKind::NotMigrated,
        "42P01" if message.contains("vtq.") => ErrorKind::TableMissing,
        _ => return None,
    })
}

fn convert_kind(kind: vtq_connect::ErrorKind) -> ErrorKind {
    match kind {
        vtq_connect::ErrorKind::InvalidConfig => ErrorKind::InvalidConfig,
        vtq_connect::ErrorKind::Tls => ErrorKind::Tls,
        vtq_connect::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
        vtq_connect::ErrorKind::Timeout => ErrorKind::Timeout,
        vtq_connect::ErrorKind::Unavailable => ErrorKind::Unavailable,
        vtq_connect::ErrorKind::Conversion => ErrorKind::InvalidPayload,
        vtq_connect::ErrorKind::Other => ErrorKind::Database,
    }
}

#[cfg(test)]
mod tests;
